//! The parts that all custom resources have.

use super::status::Status;
use crate::consul::nullable;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use std::collections::BTreeMap;

/// The fields that identify an object's kind.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct TypeMeta<'a> {
    pub(super) api_version: &'a str,
    pub(super) kind: &'a str,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Metadata {
    #[serde(deserialize_with = "nullable")]
    pub(super) name: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) namespace: String,
    pub(super) uid: Option<String>,
    pub(super) resource_version: Option<String>,
    pub(super) generation: Option<i64>,
    pub(super) creation_timestamp: Option<String>,
    pub(super) deletion_timestamp: Option<String>,
    pub(super) finalizers: Option<Vec<String>>,
    pub(super) annotations: Option<BTreeMap<String, String>>,
}

/// An object whose parts are decoded separately, so that its identity is known even if a part is malformed.
pub(super) struct Manifest<'a> {
    pub(super) metadata: Metadata,
    /// The raw `spec`. It is not decoded here, because its type depends on the resource kind.
    pub(super) spec: &'a Value,
    pub(super) status: Status,
    /// The first unknown top-level field.
    pub(super) unknown: Option<&'a str>,
    /// Why the metadata or the status could not be decoded.
    pub(super) malformed: Option<String>,
}

impl<'a> Manifest<'a> {
    pub(super) fn decode(object: &'a Value) -> Self {
        let mut manifest = Self {
            metadata: Metadata::default(),
            spec: &Value::Null,
            status: Status::default(),
            unknown: None,
            malformed: None,
        };
        for (name, value) in object.as_object().into_iter().flatten() {
            match name.as_str() {
                "apiVersion" | "kind" => {}
                "metadata" => manifest.metadata = manifest.part(name, value),
                "spec" => manifest.spec = value,
                "status" => manifest.status = manifest.part(name, value),
                name => manifest.unknown = manifest.unknown.or(Some(name)),
            }
        }
        manifest
    }

    fn part<T: DeserializeOwned + Default>(&mut self, name: &str, value: &Value) -> T {
        nullable(value).unwrap_or_else(|error| {
            self.malformed = Some(format!("{name}: {error}"));
            T::default()
        })
    }
}
