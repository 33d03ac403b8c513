//! The proxy process: Envoy or the built-in proxy. Both take the same command line and bootstrap, and serve the same admin API.

use super::{
    Sidecar,
    pod::{self, variable},
    xds,
};
use anyhow::{Context as _, Error, Result, anyhow, bail, ensure};
use k8s_core::sidecar::{
    MeshProxy, MetricsTls,
    drain::{ENVOY_STATS, Traffic},
    envoy,
    proxy::Proxy,
    sockets::Sockets,
};
use outbound::{Client, Environment, Request};
use rustix::process::{Pid, Signal, kill_process};
use std::{net::SocketAddr, process::Stdio, sync::Arc, time::Duration};
use tokio::{process::Command, time::timeout};

/// How long the proxy may take to exit after SIGTERM.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
const FETCH_TIMEOUT: Duration = Duration::from_secs(8);
/// The maximum response size for the admin API and the application's metrics endpoint.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The running proxy. Dropping it kills the process.
pub(super) struct Child {
    process: tokio::process::Child,
    pub(super) monitor: Monitor,
}

impl Child {
    pub(super) fn start(sidecar: &Arc<Sidecar>, proxy: &Proxy) -> Result<Self> {
        let monitor = Monitor {
            admin: envoy::admin_address(&sidecar.pod.settings),
            public_port: proxy.inbound_port().filter(|_| !proxy.is_gateway()),
        };
        let mut command = command(sidecar, proxy)?;
        let process = command.stdin(Stdio::null()).kill_on_drop(true).spawn();
        let process =
            process.with_context(|| format!("running {}", command.as_std().get_program().display()))?;
        Ok(Self { process, monitor })
    }

    /// Waits for the proxy to exit unexpectedly, and returns the error. Cancel safe.
    pub(super) async fn exited(&mut self) -> Error {
        match self.process.wait().await {
            Ok(status) => anyhow!("the proxy exited ({status}); see its log above"),
            Err(error) => anyhow!("waiting for the proxy: {error}"),
        }
    }

    /// Sends SIGTERM, which lets the proxy flush its logs, and SIGKILL if that takes too long.
    pub(super) async fn stop(mut self) {
        if let Some(pid) = self.process.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            let _ = kill_process(pid, Signal::TERM);
        }
        let _killed_on_drop = timeout(EXIT_TIMEOUT, self.process.wait()).await;
    }
}

fn has_envoy() -> bool {
    let path = variable("PATH").unwrap_or_default();
    api_client::program::exists("envoy", &path)
}

pub(super) fn is_built_in(choice: MeshProxy) -> bool {
    choice == MeshProxy::BuiltIn || choice == MeshProxy::Auto && !has_envoy()
}

fn program(choice: MeshProxy) -> Result<&'static str> {
    if is_built_in(choice) {
        tracing::info!("running the built-in proxy");
        return Ok("praetor");
    }
    ensure!(
        has_envoy(),
        "global.meshProxy or the annotation mesh-proxy is envoy, but this image has no envoy on its PATH"
    );
    Ok("envoy")
}

fn command(sidecar: &Arc<Sidecar>, proxy: &Proxy) -> Result<Command> {
    let settings = &sidecar.pod.settings;
    let directory = sidecar.pod.private_directory()?;
    let (socket, file) = (format!("{directory}/xds.sock"), format!("{directory}/bootstrap.json"));
    let tls = settings.metrics.as_ref().and_then(|metrics| metrics.tls.as_ref());
    let scraper_cas = tls.map(scraper_cas).transpose()?.unwrap_or_default();
    let bootstrap = envoy::bootstrap(settings, proxy, &socket, &scraper_cas, &variable)
        .map_err(|e| anyhow!("invalid proxy configuration: {e}"))?;
    std::fs::write(&file, format!("{bootstrap:#}")).with_context(|| format!("writing {file}"))?;
    xds::start(sidecar, &socket)?;
    let mut command = Command::new(program(settings.mesh_proxy)?);
    // Stop Envoy's AWS filters from fetching credentials from the node's EC2 metadata service.
    command.args(envoy::arguments(settings, &file)).env("AWS_EC2_METADATA_DISABLED", "true");
    Ok(command)
}

/// The CA certificates for Prometheus clients, as PEM.
fn scraper_cas(tls: &MetricsTls) -> Result<String> {
    let mut files: Vec<String> = tls.ca_file.iter().cloned().collect();
    if let Some(directory) = &tls.ca_path {
        for entry in std::fs::read_dir(directory).with_context(|| format!("reading {directory}"))? {
            files.extend(
                Some(entry?.path()).filter(|path| path.is_file()).map(|path| path.display().to_string()),
            );
        }
    }
    if files.is_empty() {
        bail!("metrics.tls needs a CA certificate in caFile or caPath");
    }
    files.iter().map(|file| Ok(pod::read(file)? + "\n")).collect()
}

/// Observes the running proxy through its admin API.
#[derive(Clone)]
pub(super) struct Monitor {
    admin: SocketAddr,
    /// The public listener's port. `None` for a gateway, whose listeners come from config entries and are all public.
    public_port: Option<u16>,
}

impl Monitor {
    /// Whether the proxy has its configuration and accepts connections.
    pub(super) async fn is_ready(&self) -> bool {
        let is_live = fetch("GET", self.admin, "/ready").await.is_ok();
        let Some(port) = self.public_port.filter(|_| is_live) else { return is_live };
        // Also check the listeners, because a proxy reports itself as live even if it rejected their configuration.
        let listeners = fetch("GET", self.admin, "/listeners").await.unwrap_or_default();
        listeners.lines().any(|listener| listener.ends_with(&format!(":{port}")))
    }

    /// Makes the proxy ask HTTP clients to close their connections. It still accepts new connections from late clients.
    pub(super) async fn drain_listeners(&self) -> Result<(), String> {
        let only = if self.public_port.is_some() { "&inboundonly" } else { "" };
        fetch("POST", self.admin, &format!("/drain_listeners?graceful&skip_exit{only}")).await.map(drop)
    }

    pub(super) async fn traffic(&self) -> Result<Traffic, String> {
        Ok(Traffic::from_envoy(&fetch("GET", self.admin, ENVOY_STATS).await?))
    }
}

/// The TCP sockets of all containers of the pod.
pub(super) async fn sockets() -> Sockets {
    let read = async |path| tokio::fs::read_to_string(path).await.unwrap_or_default();
    Sockets(read("/proc/net/tcp").await + &read("/proc/net/tcp6").await)
}

/// Sends an HTTP request to a port in the pod, and returns the body. Any status but 200 is an error.
pub(super) async fn fetch(method: &str, address: SocketAddr, path: &str) -> Result<String, String> {
    let url = format!("http://{address}/{}", path.trim_start_matches('/'));
    let request = Request {
        method: method.into(),
        url: url.as_str().into(),
        timeout: FETCH_TIMEOUT,
        ..Request::default()
    };
    let response = Client::new(&Environment::default()).fetch(&request, RESPONSE_BYTES_MAX).await?;
    if response.status == 200 { Ok(response.body) } else { Err(format!("{url}: status {}", response.status)) }
}
