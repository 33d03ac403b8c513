//! Finds the pod that a login token was created for.

use k8s_openapi::api::core::v1::Pod;
use serde::Deserialize;
use types::{Str, names::DEFAULT};

/// A token, as `/v1/acl/tokens` lists it. Its secret is not decoded.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LoginToken {
    /// The accessor ID.
    #[serde(rename = "AccessorID")]
    pub accessor_id: String,
    /// The token's Consul namespace; empty for `default`.
    pub namespace: Str,
    partition: Str,
    auth_method: Str,
    local: bool,
    description: String,
}

/// The login metadata, found at the end of the token's description.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct LoginMeta {
    pod: String,
    pod_uid: Option<String>,
}

/// The pod named in a token's login metadata.
#[derive(Debug, PartialEq, Eq)]
pub struct TokenOwner {
    /// The pod's Kubernetes namespace.
    pub namespace: String,
    /// The pod's name.
    pub name: String,
    /// The pod's UID, if the login provided it.
    pub uid: Option<String>,
}

impl LoginToken {
    /// Returns the token's pod if the auth method `method` in `partition` issued the token. The token's `Local` flag must also equal
    /// `local`, because another datacenter may have an auth method of the same name.
    pub fn owner(&self, method: &str, partition: &str, local: bool) -> Option<TokenOwner> {
        let own_partition = if self.partition.is_empty() { DEFAULT } else { &self.partition };
        if self.auth_method != method || own_partition != partition || self.local != local {
            return None;
        }
        let meta: LoginMeta = serde_json::from_str(&self.description[self.description.find('{')?..]).ok()?;
        let (namespace, name) = meta.pod.split_once('/')?;
        // Validate the names: they are client-supplied and become part of a Kubernetes URL.
        let is_name = |text: &str| {
            text.starts_with(|c: char| c.is_ascii_alphanumeric())
                && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-.".contains(&b))
        };
        let uid = meta.pod_uid.filter(|uid| !uid.is_empty());
        (is_name(namespace) && is_name(name)).then(|| TokenOwner {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            uid,
        })
    }
}

impl TokenOwner {
    /// Whether the token's pod has terminated. `current` is the pod that currently has the same name.
    pub fn has_ended(&self, current: Option<&Pod>) -> bool {
        current.is_none_or(|pod| {
            let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
            (self.uid.is_some() && pod.metadata.uid != self.uid)
                || matches!(phase, Some("Succeeded" | "Failed"))
        })
    }
}
