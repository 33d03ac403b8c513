//! Status reports of the injected containers. Readers ignore unknown fields.

use super::INIT;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use k8s_openapi::api::core::v1::Pod;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;

/// The endpoint that returns a [`State`]. It is served on the lifecycle and readiness ports.
pub const STATE_PATH: &str = "/praetor/state";

/// The state of a sidecar's connection to the servers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct State {
    /// `None` while the proxy follows its configuration.
    pub outage: Option<Outage>,
    /// The [`fingerprints`] of the trusted CA certificates. Empty without TLS or with the system trust store, and `None` if the CA
    /// file is unreadable.
    pub ca_fingerprints: Option<BTreeSet<String>>,
    /// The application's default port, if the proxy cannot reach it because the application is bound only to other addresses.
    pub unreachable_port: Option<u16>,
}

/// The SHA-256 fingerprint of each certificate in a PEM file.
pub fn fingerprints(pem: &str) -> BTreeSet<String> {
    let fingerprint = |block: &str| {
        let text: String = block.split_once('-')?.0.split_whitespace().collect();
        let digest = Sha256::digest(BASE64_STANDARD.decode(text).ok()?);
        Some(types::text::hex(&digest))
    };
    pem.split("-----BEGIN CERTIFICATE-----").skip(1).filter_map(fingerprint).collect()
}

/// A proxy's failure to follow its configuration. It keeps running with the last one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    /// The duration of the outage so far.
    pub seconds: u64,
    /// The latest error. It is reported only on the loopback port.
    pub error: Option<String>,
    /// What fails. Sidecars of 0.3.0 do not say.
    #[serde(default)]
    pub cause: Cause,
}

/// Why a proxy does not follow its configuration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// The servers cannot check the login, because its auth method is missing or does not work.
    Login,
    /// The auth method does not admit the pod.
    LoginRefused,
    /// The catalog has no proxy for the pod, or the pod's token cannot read it.
    Unregistered,
    /// The pod's token may not run the proxy.
    Denied,
    /// The server cannot build the configuration.
    Unconfigured,
    /// The proxy has rejected a part of the configuration.
    Rejected,
    /// No server answers. It also stands for the causes that only newer sidecars know.
    #[default]
    #[serde(other)]
    Unreachable,
}

/// The init container's termination message. It describes the installed redirection rules, which last for the pod's lifetime.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Installed {
    /// The ports that bypass the proxy because a NodePort or LoadBalancer Service targeted them.
    pub exposed_ports: BTreeSet<u16>,
}

/// The termination message of the init container, once it has succeeded. It is empty if the image is too old to report.
pub fn init_message(pod: &Pod) -> Option<&str> {
    let init = pod.status.as_ref()?.init_container_statuses.iter().flatten().find(|c| c.name == INIT)?;
    let end = init.state.as_ref()?.terminated.as_ref().filter(|end| end.exit_code == 0)?;
    Some(end.message.as_deref().unwrap_or_default())
}
