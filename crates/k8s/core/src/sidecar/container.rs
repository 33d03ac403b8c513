//! The container spec that injected sidecars and gateways have in common.

use super::{Settings, VARIABLE};
use k8s_openapi::api::core::v1::{Container, EnvVar, EnvVarSource, ObjectFieldSelector};
use serde_json::json;

/// The name of the shared in-memory volume.
pub(crate) const SHARED_VOLUME: &str = "consul-connect-inject-data";
const POD_FIELDS: [(&str, &str); 5] = [
    ("POD_NAME", "metadata.name"),
    ("POD_NAMESPACE", "metadata.namespace"),
    ("POD_UID", "metadata.uid"),
    ("POD_IP", "status.podIP"),
    ("NODE_NAME", "spec.nodeName"),
];

/// An unnamed container that runs `praetor-k8s <command>` with `settings`.
pub(crate) fn base(image: &str, pull_policy: &str, command: &str, settings: &Settings) -> Container {
    let from_field = |(name, path): (&str, &str)| {
        let field = ObjectFieldSelector { field_path: path.to_owned(), api_version: None };
        let source = EnvVarSource { field_ref: Some(field), ..EnvVarSource::default() };
        EnvVar { name: name.to_owned(), value: None, value_from: Some(source) }
    };
    let settings = env_var(VARIABLE, json!(settings).to_string());
    Container {
        image: Some(image.to_owned()),
        image_pull_policy: (!pull_policy.is_empty()).then(|| pull_policy.to_owned()),
        command: Some(vec!["praetor-k8s".to_owned(), command.to_owned()]),
        env: Some(POD_FIELDS.into_iter().map(from_field).chain([settings]).collect()),
        ..Container::default()
    }
}

pub(crate) fn env_var(name: &str, value: String) -> EnvVar {
    EnvVar { name: name.to_owned(), value: Some(value), value_from: None }
}
