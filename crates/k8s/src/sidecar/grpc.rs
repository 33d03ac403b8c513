//! One HTTP/2 connection to a server's gRPC port, shared by xDS and DNS and replaced when it fails.

use super::pod::{Pod, variable};
use crate::ca_file;
use anyhow::{Context as _, Error, Result, anyhow};
use http::{HeaderValue, Request, Response, Uri};
use hyper::{body::Incoming, client::conn::http2, rt};
use hyper_util::rt::{TokioIo, TokioTimer};
use k8s_core::install::Servers;
use outbound::{
    Environment, TlsOptions,
    dial::{Dialer, HTTP2},
};
use rand::seq::SliceRandom as _;
use runtime::{Shutdown, Tasks};
use std::{net::SocketAddr, time::Duration};
use tokio::{net::lookup_host, sync::Mutex, time::timeout};
use tonic::body::Body;
use types::SecretToken;

/// The timeout of connecting to one address, including the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A server that vanishes without closing the connection is noticed after both of these.
const PING_INTERVAL: Duration = Duration::from_secs(4);
const PING_TIMEOUT: Duration = Duration::from_secs(4);

/// Runs hyper's background tasks until `end` is triggered.
#[derive(Clone)]
pub(super) struct Executor {
    tasks: Tasks,
    end: Shutdown,
}

impl Executor {
    /// Its tasks also end with `tasks`.
    pub(super) fn new(tasks: &Tasks) -> Self {
        Self { tasks: tasks.clone(), end: tasks.shutdown().child() }
    }
}

impl<F: Future + Send + 'static> rt::Executor<F> for Executor {
    fn execute(&self, task: F) {
        let end = self.end.clone();
        self.tasks.spawn("http2", async move {
            tokio::select! {
                _ = task => {}
                () = end.wait() => {}
            }
        });
    }
}

struct Connection {
    sender: http2::SendRequest<Body>,
    address: SocketAddr,
    executor: Executor,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.executor.end.trigger();
    }
}

/// A gRPC channel to any one of the servers.
pub(super) struct Channel {
    servers: Servers,
    tasks: Tasks,
    connection: Mutex<Option<Connection>>,
}

impl Channel {
    /// Does not connect yet.
    pub(super) fn new(pod: &Pod) -> Result<Self> {
        let servers = pod.settings.servers.clone();
        // An unusable CA file is an error at startup.
        dialer(&servers)?;
        Ok(Self { servers, tasks: pod.tasks.clone(), connection: Mutex::new(None) })
    }

    /// Sends a call with the token, after connecting if necessary.
    pub(super) async fn send(
        &self,
        mut request: Request<Body>,
        token: &SecretToken,
    ) -> Result<Response<Incoming>> {
        let (mut sender, address) = {
            let mut current = self.connection.lock().await;
            let connection = match current.take().filter(|connection| !connection.sender.is_closed()) {
                Some(open) => current.insert(open),
                None => current.insert(self.connect().await?),
            };
            (connection.sender.clone(), connection.address)
        };
        let scheme = if self.servers.tls { "https" } else { "http" };
        *request.uri_mut() = Uri::try_from(format!("{scheme}://{address}{}", request.uri().path()))?;
        let mut token = HeaderValue::from_str(token.expose()).context("the ACL token is not printable")?;
        token.set_sensitive(true);
        request.headers_mut().insert("x-consul-token", token);
        sender.send_request(request).await.with_context(|| format!("server {address}"))
    }

    /// Closes the connection and its streams. The next call picks a server anew.
    pub(super) async fn disconnect(&self) {
        self.connection.lock().await.take();
    }

    /// Resolves the hosts anew, and tries them and their addresses in random order, which spreads pods over the servers.
    async fn connect(&self) -> Result<Connection> {
        let dialer = dialer(&self.servers)?;
        let mut failure = anyhow!("no server has an address");
        for host in shuffled(self.servers.hosts.iter()) {
            let addresses = match lookup_host((host.as_str(), self.servers.grpc_port)).await {
                Ok(addresses) => shuffled(addresses),
                Err(error) => {
                    failure = anyhow!("resolving {host}: {error}");
                    continue;
                }
            };
            for address in addresses {
                match timeout(CONNECT_TIMEOUT, self.connect_to(&dialer, host, address)).await {
                    Ok(Ok(connection)) => return Ok(connection),
                    Ok(Err(error)) => failure = error.context(format!("connecting to {address}")),
                    Err(_) => failure = anyhow!("connecting to {address}: timed out"),
                }
            }
        }
        Err(failure)
    }

    async fn connect_to(&self, dialer: &Dialer, host: &str, address: SocketAddr) -> Result<Connection> {
        let server_name = self.servers.server_name.as_deref().unwrap_or(host).into();
        let (target, tls) = (address.to_string(), TlsOptions { server_name, skip_verify: false });
        let stream = dialer.connect(&target, &tls, self.servers.tls.then_some(HTTP2)).await;
        let executor = Executor::new(&self.tasks);
        let mut builder = http2::Builder::new(executor.clone());
        builder.timer(TokioTimer::new()).keep_alive_while_idle(true);
        builder.keep_alive_interval(PING_INTERVAL).keep_alive_timeout(PING_TIMEOUT);
        let (sender, connection) = builder.handshake(TokioIo::new(stream.map_err(Error::msg)?)).await?;
        rt::Executor::execute(&executor, connection);
        tracing::info!(%address, "connected to a server");
        Ok(Connection { sender, address, executor })
    }
}

/// Reads the CA file anew, because the kubelet updates a mounted Secret when the CA is replaced.
fn dialer(servers: &Servers) -> Result<Dialer> {
    let mut environment = Environment::read(variable);
    if let Some(file) = servers.ca_path() {
        environment = environment.trusting(&ca_file::read(file)?).map_err(|e| anyhow!("{file}: {e}"))?;
    }
    Ok(Dialer::new(&environment, None))
}

fn shuffled<T>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut items: Vec<T> = items.collect();
    items.shuffle(&mut rand::rng());
    items
}
