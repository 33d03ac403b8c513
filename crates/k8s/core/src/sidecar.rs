//! The settings of `praetor-k8s connect-init` and `praetor-k8s sidecar`, passed as JSON in one environment variable.
//!
//! Both also read `POD_NAME`, `POD_NAMESPACE`, `POD_UID`, `POD_IP` and `NODE_NAME`, and share a volume at [`SHARED_DIR`].

pub(crate) mod container;
pub mod dns;
pub mod drain;
pub mod envoy;
pub mod probe;
pub mod proxy;
pub mod redirect;
pub mod report;
pub mod sockets;

use crate::install::{Log, Login, Servers};
use serde::{Deserialize, Serialize};

/// The environment variable that holds the [`Settings`].
pub const VARIABLE: &str = "PRAETOR_SIDECAR";
/// The environment variable that holds [`Settings::probes`].
pub const PROBES_VARIABLE: &str = "PRAETOR_SIDECAR_PROBES";
/// The name of the init container that redirects traffic.
pub const INIT: &str = "consul-connect-inject-init";
/// Where the shared in-memory volume is mounted.
pub const SHARED_DIR: &str = "/consul/connect-inject";
/// The volume of the ConfigMap with the servers' current CA bundle, which takes the place of [`Settings::ca_pem`].
pub const CA_BUNDLE_VOLUME: &str = "consul-connect-inject-ca-bundle";
/// The mount path of the CA bundle volume.
pub const CA_BUNDLE_DIR: &str = "/consul/ca-bundle";
/// The ConfigMap key that holds the CA bundle.
pub const CA_BUNDLE_KEY: &str = "ca.pem";
/// The user and group of the sidecar. Its traffic is not redirected.
pub const UID: u32 = 5995;
/// The UID of an unprivileged init container. The CNI agent accepts rules only from this UID.
pub const INIT_UID: u32 = 5996;
/// The proxy's loopback admin port. In a multi-port pod, proxy `i` uses this port plus `i`.
pub const ADMIN_PORT: u16 = 19000;
/// The public listener's port. In a multi-port pod, proxy `i` uses this port plus `i`.
pub const INBOUND_PORT: u16 = 20000;

/// The settings of the init container and the sidecar.
///
/// The chart may pin an older sidecar image, which rejects unknown fields.
/// Serialize a new field only when the pod must not start without it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Settings {
    /// How to reach the servers.
    pub servers: Servers,
    /// The servers' CA certificate, for pods that cannot mount `servers.caFile`.
    pub ca_pem: Option<String>,
    /// The admin partition.
    pub partition: String,
    /// The Consul namespace of the proxy.
    pub namespace: String,
    /// How to log in. `None` when ACLs are off.
    pub login: Option<Login>,
    /// The service account token file to log in with. `None` means the pod's default token.
    pub bearer_token_file: Option<String>,
    /// Log settings.
    pub log: Log,
    /// In a multi-port pod, the service of this proxy.
    pub service: Option<String>,
    /// In a multi-port pod, the index of this proxy's service.
    pub position: u16,
    /// Which proxy to run.
    #[serde(skip_serializing_if = "MeshProxy::is_auto")]
    pub mesh_proxy: MeshProxy,
    /// The proxy's worker threads. The default is 2.
    pub concurrency: Option<u16>,
    /// More arguments for the proxy, in Envoy's syntax.
    pub envoy_args: Vec<String>,
    /// Traffic redirection, applied by the init container.
    pub redirect: Option<Redirect>,
    /// Whether the init container delegates traffic redirection to the node's CNI agent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cni: bool,
    /// The DNS domain that the sidecar serves on `127.0.0.1:8600`, if any.
    pub dns_domain: Option<String>,
    /// The Prometheus endpoint.
    pub metrics: Option<Metrics>,
    /// The port on which the sidecar serves `GET /ready`, bound on all addresses.
    pub ready_port: Option<u16>,
    /// The application's probes that the sidecar runs. Their listener ports are among the excluded inbound ports.
    #[serde(skip)]
    pub probes: Vec<probe::Probe>,
    /// Graceful startup and shutdown.
    pub lifecycle: Lifecycle,
}

impl Settings {
    /// The readiness and metrics ports, which callers reach without mTLS.
    pub fn open_ports(&self) -> impl Iterator<Item = u16> {
        let metrics = self.metrics.as_ref().map(|metrics| metrics.port);
        self.ready_port.into_iter().chain(metrics)
    }
}

/// Which proxy a sidecar or gateway runs. It is set by the chart value `global.meshProxy` or the pod annotation `mesh-proxy`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MeshProxy {
    /// Envoy if the image has it, otherwise the built-in proxy.
    #[default]
    Auto,
    /// Envoy. The container fails if the image lacks it.
    Envoy,
    /// The built-in proxy.
    BuiltIn,
}

impl MeshProxy {
    /// The path of the chart value that selects the proxy.
    pub const VALUE: &str = "global.meshProxy";

    fn is_auto(&self) -> bool {
        *self == Self::Auto
    }
}

/// The traffic to exclude from redirection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Redirect {
    /// Inbound ports or port ranges that bypass the proxy.
    pub exclude_inbound_ports: Vec<String>,
    /// Outbound ports or port ranges that bypass the proxy.
    pub exclude_outbound_ports: Vec<String>,
    /// Destination addresses or CIDR blocks that bypass the proxy.
    pub exclude_outbound_cidrs: Vec<String>,
    /// User IDs whose outbound traffic bypasses the proxy.
    pub exclude_uids: Vec<String>,
}

/// The Prometheus endpoint of a proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Metrics {
    /// The scrape port.
    pub port: u16,
    /// The scrape path.
    pub path: String,
    /// The application's own metrics, appended to the proxy's.
    pub merge: Option<MergedMetrics>,
    /// TLS for the scrape port.
    pub tls: Option<MetricsTls>,
}

/// Where an application serves its metrics, on loopback.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct MergedMetrics {
    /// The application's port.
    pub port: u16,
    /// The HTTP path of the application's metrics.
    pub path: String,
    /// A loopback port that also serves the merged metrics.
    pub local_port: u16,
}

/// TLS files for the scrape port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct MetricsTls {
    /// The path of the server certificate file.
    pub cert_file: String,
    /// The private key.
    pub key_file: String,
    /// A file of CAs for client certificates.
    pub ca_file: Option<String>,
    /// A directory of CA files for client certificates.
    pub ca_path: Option<String>,
}

/// Graceful startup and shutdown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Lifecycle {
    /// The maximum time to wait for open connections after SIGTERM.
    pub shutdown_grace_seconds: u32,
    /// The maximum time that the startup hook waits for the proxy.
    pub startup_grace_seconds: u32,
    /// Whether inbound listeners are drained at shutdown.
    pub drain_listeners: bool,
    /// Whether this is a native sidecar, which the kubelet stops only after the application has exited.
    pub native: bool,
    /// The loopback port of the startup and shutdown hooks.
    pub port: u16,
    /// The HTTP path of the startup hook, which responds once the proxy is ready.
    pub startup_path: String,
    /// The HTTP path of the shutdown hook, which stops the sidecar.
    pub shutdown_path: String,
}

impl Default for Lifecycle {
    fn default() -> Self {
        Self {
            shutdown_grace_seconds: 30,
            startup_grace_seconds: 0,
            drain_listeners: true,
            native: false,
            port: 20600,
            startup_path: "/graceful_startup".to_owned(),
            shutdown_path: "/graceful_shutdown".to_owned(),
        }
    }
}
