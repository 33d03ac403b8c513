//! The settings that a command passes to the process.

use crate::{AdminPages, Bootstrap, Tags, XdsSource};
use proxy::{Limits, Observer};
use proxy_plan::Resource;
use serde_json::Value as Json;
use std::{net::SocketAddr, num::NonZeroUsize, path::PathBuf, sync::Arc, time::Duration};
use telemetry::LogConfig;

/// Looks up a variable of the process's environment.
pub type Environment = Arc<dyn Fn(&str) -> Option<String> + Send + Sync>;

/// The settings of one proxy process.
pub struct Options {
    /// The xDS server, which is preferred over the HTTP API as the source of configuration.
    pub xds: Option<XdsSource>,
    /// The fallback source, used if `xds` is unset, unreachable at startup, or served by an older agent.
    pub http: Option<HttpSource>,
    /// The admin API's address. With `None`, the admin API runs only if a static listener needs it.
    pub admin: Option<AdminAddress>,
    /// Additional admin pages. If set, the admin API is also read-only, and a wildcard admin address is bound on both IPv4 and IPv6.
    pub admin_pages: Option<Arc<dyn AdminPages>>,
    /// Receives connection events for additional metrics.
    pub observer: Option<Arc<dyn Observer>>,
    /// The proxy's connection limits.
    pub limits: Limits,
    /// Whether a drain leaves idle TCP connections open until the drain time ends, instead of closing them early.
    pub keeps_idle_connections: bool,
    /// The labels of all metrics.
    pub tags: Tags,
    /// The listeners for metrics and readiness, and their clusters.
    pub resources: Vec<Resource>,
    /// Worker threads.
    pub concurrency: NonZeroUsize,
    /// How long open connections may last after SIGTERM.
    pub drain_time: Duration,
    /// The Unix socket through which a new process takes over the listeners.
    pub hot_restart_socket: Option<PathBuf>,
    /// Where the configuration is saved for a restart without the servers.
    pub state_directory: Option<PathBuf>,
    /// How failures at startup are handled.
    pub startup: Startup,
    /// The log's settings.
    pub log: LogConfig,
    /// Warnings to log at startup.
    pub warnings: Vec<String>,
    /// Looks up the environment variables that the proxy's configuration refers to.
    pub environment: Environment,
}

/// Where the admin API listens.
#[derive(Clone, Copy, Debug)]
pub struct AdminAddress {
    /// The address.
    pub address: SocketAddr,
    /// Whether startup fails if the admin port is in use. If false, that only logs a warning.
    pub required: bool,
}

/// How to handle a startup failure: the agent rejects the proxy, the first configuration has no listener, or a listener cannot be bound.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Startup {
    /// The process exits with the error.
    FailFast,
    /// The process logs the error and retries, as Envoy does.
    Retry,
}

/// The agent's HTTP API.
pub struct HttpSource {
    /// The address, TLS settings and token.
    pub settings: api_client::Settings,
    /// The proxy whose configuration is requested.
    pub identity: ProxyIdentity,
    /// A service definition that is registered while the proxy runs.
    pub registration: Option<Json>,
}

/// How the HTTP API identifies a proxy.
#[derive(Debug)]
pub enum ProxyIdentity {
    /// The proxy is identified by its service ID on the agent.
    Registered(String),
    /// The proxy is identified by its service ID and its catalog node. The node does not need to run an agent.
    OnNode {
        /// The service ID.
        id: String,
        /// The node's name.
        node: String,
    },
    /// The proxy is identified by a service definition that is not registered.
    Unregistered(Json),
}

impl Options {
    /// Maximum number of worker threads.
    pub const CONCURRENCY_MAX: usize = 1024;

    /// Creates the default options: one worker, Envoy's default drain time and no configuration source.
    pub fn new(environment: Environment) -> Self {
        Self {
            xds: None,
            http: None,
            admin: None,
            admin_pages: None,
            observer: None,
            limits: Limits::default(),
            keeps_idle_connections: false,
            tags: Tags::default(),
            resources: Vec::new(),
            concurrency: NonZeroUsize::MIN,
            drain_time: Duration::from_secs(30),
            hot_restart_socket: None,
            state_directory: None,
            startup: Startup::Retry,
            log: LogConfig::default(),
            warnings: Vec::new(),
            environment,
        }
    }

    /// Takes the xDS server, the admin address, the tags and the static resources from a bootstrap.
    pub fn set_bootstrap(&mut self, bootstrap: Bootstrap) {
        self.xds = Some(bootstrap.xds);
        self.admin = bootstrap.admin.map(|address| AdminAddress { address, required: true });
        (self.tags, self.resources) = (bootstrap.tags, bootstrap.resources);
        let ignored = bootstrap.ignored.iter();
        self.warnings
            .extend(ignored.map(|part| format!("the built-in proxy ignores {part} of the bootstrap")));
    }

    /// The proxy's service ID.
    pub(crate) fn id(&self) -> &str {
        match self.http.as_ref().map(|http| &http.identity) {
            Some(ProxyIdentity::Registered(id) | ProxyIdentity::OnNode { id, .. }) => id,
            Some(ProxyIdentity::Unregistered(definition)) => definition["ID"].as_str().unwrap_or_default(),
            None => self.xds.as_ref().map_or("", |xds| &xds.id),
        }
    }

    /// Returns the name for hot restarts. A process takes over only from a predecessor with the same name.
    pub(crate) fn name(&self, id: &str) -> String {
        let namespace = self.tags.fixed.get("consul.source.namespace");
        format!("{}/{id}", namespace.map_or("default", String::as_str))
    }

    /// Sets the state directory of a sidecar: `PRAETOR_PROXY_STATE_DIR`, which may be `off`, or else the one that systemd or the XDG base
    /// directories give.
    pub fn save_configuration(&mut self) {
        let variable = |name| (self.environment)(name).filter(|value| !value.is_empty());
        let below = |name, path| variable(name).map(|directory| PathBuf::from(directory).join(path));
        self.state_directory = match variable("PRAETOR_PROXY_STATE_DIR") {
            Some(given) => (given != "off").then(|| given.into()),
            None => (variable("STATE_DIRECTORY").and_then(|list| list.split(':').next().map(PathBuf::from)))
                .or_else(|| below("XDG_STATE_HOME", "praetor"))
                .or_else(|| below("HOME", ".local/state/praetor"))
                .filter(|directory| directory.is_absolute()),
        };
    }

    /// Uses one worker for each core.
    pub fn use_all_cores(&mut self) {
        self.concurrency = std::thread::available_parallelism().unwrap_or(NonZeroUsize::MIN);
    }
}
