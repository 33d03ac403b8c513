//! One HTTP/2 connection to a server's gRPC port, shared by xDS and DNS and replaced when it fails.

use super::{dial, pod::Pod};
use anyhow::{Context as _, Result};
use http::{HeaderValue, Request, Response, Uri};
use hyper::{body::Incoming, client::conn::http2, rt};
use hyper_util::rt::{TokioIo, TokioTimer};
use k8s_core::install::Servers;
use outbound::dial::HTTP2;
use runtime::{Shutdown, Tasks};
use std::{net::SocketAddr, time::Duration};
use tokio::sync::Mutex;
use tonic::body::Body;
use types::SecretToken;

/// A dead server is detected after the ping interval plus the ping timeout.
const PING_INTERVAL: Duration = Duration::from_secs(4);
const PING_TIMEOUT: Duration = Duration::from_secs(4);

/// Runs hyper's background tasks until `end` is triggered.
#[derive(Clone)]
pub(super) struct Executor {
    tasks: Tasks,
    end: Shutdown,
}

impl Executor {
    /// Creates an executor whose tasks also stop when `tasks` shuts down.
    pub(super) fn new(tasks: &Tasks) -> Self {
        Self { tasks: tasks.clone(), end: tasks.shutdown().child() }
    }
}

impl<F: Future + Send + 'static> rt::Executor<F> for Executor {
    fn execute(&self, task: F) {
        let end = self.end.clone();
        self.tasks.spawn("http2", async move {
            end.race(task).await;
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
    /// Creates the channel without connecting.
    pub(super) fn new(pod: &Pod) -> Result<Self> {
        let servers = pod.settings.servers.clone();
        // Build a dialer now, so that an unusable CA file fails at startup.
        dial::dialer(&servers)?;
        Ok(Self { servers, tasks: pod.tasks.clone(), connection: Mutex::new(None) })
    }

    /// Sends a gRPC request with the ACL `token`, connecting first if necessary.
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

    /// Closes the connection and its streams. The next call picks a server again.
    pub(super) async fn disconnect(&self) {
        self.connection.lock().await.take();
    }

    async fn connect(&self) -> Result<Connection> {
        let (stream, address) = dial::server(&self.servers, self.servers.grpc_port, HTTP2).await?;
        let executor = Executor::new(&self.tasks);
        let mut builder = http2::Builder::new(executor.clone());
        builder.timer(TokioTimer::new()).keep_alive_while_idle(true);
        builder.keep_alive_interval(PING_INTERVAL).keep_alive_timeout(PING_TIMEOUT);
        let (sender, connection) = builder.handshake(TokioIo::new(stream)).await?;
        rt::Executor::execute(&executor, connection);
        tracing::info!(%address, "connected to a server");
        Ok(Connection { sender, address, executor })
    }
}
