//! Decodes the documents of manifest files.

use super::objects::PodOwner;
use k8s_openapi::api::core::v1::{LimitRange, Namespace, Pod, ResourceQuota, Service, ServiceAccount};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Why a document is not a Kubernetes object.
#[derive(Debug, thiserror::Error)]
pub enum NotAnObject {
    /// The document has neither `kind` nor `apiVersion`, like a chart's values file.
    #[error("not a Kubernetes object: it has no kind")]
    Unrelated,
    /// The document lacks `kind`, although it has an `apiVersion` or is a `List` item.
    #[error("not a Kubernetes object: it has no kind")]
    NoKind,
    /// An object of this kind lacks its metadata.
    #[error("a {0} has no metadata")]
    NoMetadata(String),
    /// A field that all kinds share has the wrong type.
    #[error("not a Kubernetes object: {0}")]
    Malformed(#[from] serde_json::Error),
}

/// One object of a manifest file.
#[derive(Debug)]
pub struct Manifest {
    pub(super) kind: String,
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) content: Content,
}

#[derive(Debug)]
pub(super) enum Content {
    Namespace(Box<Namespace>),
    Account(Box<ServiceAccount>),
    Service(Box<Service>),
    Range(Box<LimitRange>),
    Quota(Box<ResourceQuota>),
    Pod(Box<Pod>),
    Owner(Box<PodOwner>),
    /// Any other kind, including the custom resources.
    Other(Value),
    /// An object of a known kind that Kubernetes would fail to decode, with the error.
    Invalid(String),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TypeMeta {
    api_version: Option<String>,
    kind: Option<String>,
}

#[derive(Deserialize)]
struct List {
    items: Vec<Value>,
}

#[derive(Deserialize)]
struct Header {
    metadata: Option<Names>,
}

#[derive(Deserialize)]
struct Names {
    name: Option<String>,
    namespace: Option<String>,
}

/// Appends the objects of a document, which may be a `List`. `namespace` is the default namespace.
///
/// # Errors
/// The document is not a Kubernetes object.
pub fn collect(mut document: Value, namespace: &str, objects: &mut Vec<Manifest>) -> Result<(), NotAnObject> {
    match document {
        Value::Null => return Ok(()),
        Value::Object(_) => {}
        _ => return Err(NotAnObject::Unrelated),
    }
    let TypeMeta { api_version, kind } = TypeMeta::deserialize(&document)?;
    let kind =
        kind.ok_or(if api_version.is_some() { NotAnObject::NoKind } else { NotAnObject::Unrelated })?;
    if kind.ends_with("List")
        && let Ok(List { items }) = List::deserialize(&document)
    {
        return match items.into_iter().try_for_each(|item| collect(item, namespace, objects)) {
            Err(NotAnObject::Unrelated) => Err(NotAnObject::NoKind),
            outcome => outcome,
        };
    }
    let Some(names) = Header::deserialize(&document)?.metadata else {
        return Err(NotAnObject::NoMetadata(kind));
    };
    let namespace = names.namespace.filter(|given| !given.is_empty()).unwrap_or_else(|| namespace.to_owned());
    json_patch::merge(&mut document, &json!({ "metadata": { "namespace": namespace } }));
    let content = decode(&api_version.unwrap_or_default(), &kind, document);
    objects.push(Manifest { kind, namespace, name: names.name.unwrap_or_default(), content });
    Ok(())
}

fn decode(api_version: &str, kind: &str, written: Value) -> Content {
    // Kubernetes accepts null for any field. Applying the document as a merge patch drops the nulls.
    let mut document = Value::Null;
    json_patch::merge(&mut document, &written);
    let group = api_version.rsplit_once('/').map_or("", |(group, _)| group);
    let decoded = match (group, kind) {
        ("", "Namespace") => Deserialize::deserialize(&document).map(Content::Namespace),
        ("", "ServiceAccount") => Deserialize::deserialize(&document).map(Content::Account),
        ("", "Service") => Deserialize::deserialize(&document).map(Content::Service),
        ("", "LimitRange") => Deserialize::deserialize(&document).map(Content::Range),
        ("", "ResourceQuota") => Deserialize::deserialize(&document).map(Content::Quota),
        ("", "Pod") => Deserialize::deserialize(&document).map(Content::Pod),
        ("", "ReplicationController")
        | ("apps", "Deployment" | "StatefulSet" | "DaemonSet" | "ReplicaSet")
        | ("batch", "Job" | "CronJob") => Deserialize::deserialize(&document).map(Content::Owner),
        _ => return Content::Other(written),
    };
    decoded.unwrap_or_else(|error| {
        let unquoted = Labelled::deserialize(&document).ok().and_then(|object| object.unquoted());
        Content::Invalid(unquoted.unwrap_or_else(|| format!("invalid manifest: {error}")))
    })
}

/// The labels and annotations of an object and of its templates, with values of any type.
#[derive(Deserialize)]
struct Labelled {
    labels: Option<BTreeMap<String, Value>>,
    annotations: Option<BTreeMap<String, Value>>,
    metadata: Option<Box<Self>>,
    #[serde(alias = "template", alias = "jobTemplate")]
    spec: Option<Box<Self>>,
}

impl Labelled {
    /// Reports an unquoted label or annotation value. This mistake is common, and the decoder's error does not locate it.
    fn unquoted(&self) -> Option<String> {
        let mut entries = self.annotations.iter().chain(&self.labels).flatten();
        match entries.find(|(_, value)| !value.is_string()) {
            Some((key, value)) => Some(format!("{key}: Kubernetes accepts only text; put {value} in quotes")),
            None => self.metadata.iter().chain(&self.spec).find_map(|inner| inner.unquoted()),
        }
    }
}
