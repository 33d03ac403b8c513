//! The description of one Helm release, which the chart renders for every component as `config.json`.

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;
use types::names::DEFAULT;

/// A chart value that cannot be used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("chart value {path}: {reason}")]
pub struct InvalidValue {
    path: String,
    reason: String,
}

impl InvalidValue {
    pub(crate) fn new(path: &str, reason: impl std::fmt::Display) -> Self {
        Self { path: path.to_owned(), reason: reason.to_string() }
    }
}

/// The policy that lets the tokens of a namespace discover services in other namespaces.
pub const CROSS_NAMESPACE_POLICY: &str = "cross-namespace-policy";

/// One Helm release.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Install {
    /// The name of the Helm release.
    pub release: String,
    /// The Kubernetes namespace of the release.
    pub namespace: String,
    /// The prefix of the names of the release's objects.
    pub full_name: String,
    /// The image of sidecars and gateways.
    pub image: String,
    /// The image pull policy.
    pub image_pull_policy: String,
    /// The local datacenter.
    pub datacenter: String,
    /// The DNS domain, usually `consul`.
    pub domain: String,
    /// The admin partition of this cluster.
    pub partition: String,
    /// How to reach the servers.
    pub servers: Servers,
    /// How the controllers log in. `None` when ACLs are off.
    #[serde(default)]
    pub login: Option<Login>,
    /// How Kubernetes namespaces map to Consul namespaces.
    #[serde(default)]
    pub namespaces: NamespaceMapping,
    /// Log settings.
    #[serde(default)]
    pub log: Log,
    /// The chart's values under their own names, with `"-"` resolved. Read them with [`Install::section`].
    #[serde(default)]
    pub values: Value,
}

impl Install {
    /// Decodes the values at a dotted path such as `connectInject.metrics`. A missing section gives the default.
    ///
    /// # Errors
    /// A value has the wrong type.
    pub fn section<T: DeserializeOwned + Default>(&self, path: &str) -> Result<T, InvalidValue> {
        match path.split('.').fold(&self.values, |value, key| &value[key]) {
            Value::Null => Ok(T::default()),
            value => T::deserialize(value).map_err(|e| InvalidValue::new(path, e)),
        }
    }

    /// The auth method of mesh pods and API gateways.
    pub fn pod_auth_method(&self) -> String {
        format!("{}-k8s-auth-method", self.full_name)
    }

    /// The ConfigMap, in each namespace with sidecars, that holds the servers' CA bundle.
    pub fn ca_bundle_name(&self) -> String {
        format!("{}-ca-bundle", self.full_name)
    }

    /// The auth method of the chart's own components in the local datacenter.
    pub fn component_auth_method(&self) -> String {
        format!("{}-k8s-component-auth-method", self.full_name)
    }
}

/// The addresses and TLS settings of the servers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Servers {
    /// The servers' DNS names or IP addresses.
    pub hosts: Vec<String>,
    /// The port of the HTTP API, which is HTTPS with `tls`.
    pub http_port: u16,
    /// The gRPC port.
    pub grpc_port: u16,
    /// Whether the HTTP and gRPC ports use TLS.
    #[serde(default)]
    pub tls: bool,
    /// The name to verify in the servers' certificates instead of the host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_name: Option<String>,
    /// The CA certificate file. With `tls` and no file, the system's CAs are trusted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<String>,
}

impl Servers {
    /// The path of the CA certificate file, if one is set and TLS is on.
    pub fn ca_path(&self) -> Option<&str> {
        self.ca_file.as_deref().filter(|_| self.tls)
    }
}

/// An ACL login with the pod's service account token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Login {
    /// The name of the auth method.
    pub method: String,
    /// The datacenter of the auth method. `None` means the local datacenter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub datacenter: Option<String>,
    /// The namespace of the auth method. `None` means `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
}

/// Log settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Log {
    /// The minimum log level.
    pub level: String,
    /// Whether to log in JSON format.
    pub json: bool,
}

impl Default for Log {
    fn default() -> Self {
        Self { level: "info".to_owned(), json: false }
    }
}

/// The Kubernetes namespaces whose pods and gateways may join the mesh. Decoded from the section `connectInject`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MeshNamespaces {
    k8s_allow_namespaces: Option<Vec<String>>,
    k8s_deny_namespaces: Option<Vec<String>>,
    default: Option<bool>,
}

impl MeshNamespaces {
    /// Whether the namespace is allowed and not denied. Without an allow list, all are allowed.
    pub fn admits(&self, namespace: &str) -> bool {
        let allow = self.k8s_allow_namespaces.as_ref();
        allow.is_none_or(|all| all.iter().any(|name| name == "*" || name == namespace))
            && !self.k8s_deny_namespaces.iter().flatten().any(|name| name == namespace)
    }

    /// Whether a new pod gets a sidecar, given the namespace's `connect-inject` label and the pod's `connect-inject` annotation.
    pub(crate) fn injects(&self, namespace: &str, label: &str, annotation: Option<bool>) -> bool {
        let by_namespace = label == "enabled" || label != "disabled" && self.default == Some(true);
        !["kube-system", "kube-public"].contains(&namespace)
            && self.admits(namespace)
            && annotation.unwrap_or(by_namespace)
    }
}

/// Maps Kubernetes namespaces to Consul namespaces.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum NamespaceMapping {
    /// Consul namespaces are off: everything is in `default`.
    #[default]
    Off,
    /// All Kubernetes namespaces map to this one Consul namespace.
    Single(String),
    /// Each Kubernetes namespace has a Consul namespace of its own.
    Mirror {
        /// The prefix added to the Kubernetes namespace name.
        prefix: String,
    },
}

impl NamespaceMapping {
    /// The Consul namespace for objects of a Kubernetes namespace.
    pub fn of(&self, kubernetes_namespace: &str) -> String {
        match self {
            Self::Off => DEFAULT.to_owned(),
            Self::Single(name) => name.clone(),
            Self::Mirror { prefix } => format!("{prefix}{kubernetes_namespace}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn namespaces_are_mapped() {
        let of = |mapping| serde_json::from_value::<NamespaceMapping>(mapping).unwrap().of("team");
        assert_eq!(of(json!("off")), "default");
        assert_eq!(of(json!({ "single": "k8s" })), "k8s");
        assert_eq!(of(json!({ "mirror": { "prefix": "k8s-" } })), "k8s-team");
    }

    #[test]
    fn a_section_is_decoded_or_named_in_the_error() {
        let install = Install { values: json!({ "a": { "b": true, "c": "yes" } }), ..Install::default() };
        assert_eq!(install.section("a.b"), Ok(true));
        assert_eq!(install.section("a.missing.d"), Ok(false));
        assert!(install.section::<bool>("a.c").unwrap_err().to_string().starts_with("chart value a.c: "));
    }
}
