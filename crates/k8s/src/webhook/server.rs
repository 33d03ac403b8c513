//! The listeners of the webhook (TLS) and of the probes and metrics (plain).

use super::{State, review};
use anyhow::{Context as _, Result};
use http::{HeaderValue, Method, Request, StatusCode, header};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use http_endpoint::{Response, TEXT, response};
use hyper::{
    body::{Body as _, Incoming},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use k8s_core::diagnosis::{audit::REFUSED_PATH, datacenter, disks};
use runtime::Tasks;
use serde_json::{Value, json};
use std::{
    convert::Infallible,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    pin::pin,
    sync::Arc,
    time::Duration,
};
use telemetry::metrics::PROMETHEUS_CONTENT_TYPE;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    time::{Instant, sleep, timeout},
};
use tokio_rustls::TlsAcceptor;

/// The maximum number of connections per listener. Excess connections wait in the backlog.
const CONNECTIONS_MAX: u32 = 1024;
const HEAD_BYTES_MAX: usize = 16 << 10;
/// The largest AdmissionReview accepted. It must exceed the API server's own limit of 3 MiB per object.
const BODY_BYTES_MAX: u32 = 4 << 20;
/// The maximum total size of the request bodies in flight.
const BODIES_BYTES_MAX: usize = 32 << 20;
/// The timeout for a TLS handshake, and for reading and handling a request. It equals the API server's default webhook timeout.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long an idle connection stays open. It exceeds the API server's own idle timeout, so that the API server never reuses a connection
/// that is being closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long connections are accepted after SIGTERM, while the pod is removed from its Service.
const DRAIN: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Webhook,
    Probes,
}

struct Server {
    role: Role,
    state: Arc<State>,
    tasks: Tasks,
    body_bytes: Semaphore,
}

/// Starts the webhook listener and the listener for probes and metrics. Returns the webhook's address.
pub(super) async fn start(state: &Arc<State>, tasks: &Tasks) -> Result<SocketAddr> {
    let webhook = bind("PRAETOR_WEBHOOK_ADDR", 8080).await?;
    let probes = bind("PRAETOR_HEALTH_ADDR", 9445).await?;
    let address = webhook.local_addr()?;
    tracing::info!(%address, probes = %probes.local_addr()?, "serving the webhook");
    for (role, listener) in [(Role::Webhook, webhook), (Role::Probes, probes)] {
        let body_bytes = Semaphore::new(BODIES_BYTES_MAX);
        let server = Arc::new(Server { role, state: state.clone(), tasks: tasks.clone(), body_bytes });
        tasks.spawn_critical("webhook", server.listen(listener));
    }
    Ok(address)
}

/// Listens on the address in the environment variable named `variable`. If it is unset, listens on `port` on all interfaces.
async fn bind(variable: &str, port: u16) -> Result<TcpListener> {
    if let Ok(address) = std::env::var(variable) {
        return TcpListener::bind(&address).await.with_context(|| format!("{variable}={address}"));
    }
    // Fall back to IPv4 on hosts without IPv6.
    let all =
        [SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)), SocketAddr::from((Ipv4Addr::UNSPECIFIED, port))];
    TcpListener::bind(&all[..]).await.with_context(|| format!("cannot listen on port {port}; see {variable}"))
}

impl Server {
    async fn listen(self: Arc<Self>, listener: TcpListener) {
        let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX as usize));
        let accepting = async {
            while let Ok(permit) = connections.clone().acquire_owned().await {
                match listener.accept().await {
                    Ok((stream, _)) => {
                        let server = self.clone();
                        self.tasks.spawn("webhook connection", async move {
                            if let Err(error) = server.connection(stream).await {
                                tracing::debug!(error = format!("{error:#}"), "a connection failed");
                            }
                            drop(permit);
                        });
                    }
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept a connection");
                        sleep(Duration::from_millis(100)).await;
                    }
                }
            }
        };
        tokio::select! {
            () = accepting => {}
            () = self.drained() => {}
        }
        drop(listener);
        drop(connections.acquire_many(CONNECTIONS_MAX).await);
    }

    /// Completes when the drain period after SIGTERM ends.
    async fn drained(&self) {
        self.tasks.shutdown().wait().await;
        if self.state.missing().is_none() {
            sleep(DRAIN).await;
        }
    }

    async fn connection(&self, stream: TcpStream) -> Result<()> {
        stream.set_nodelay(true)?;
        match self.role {
            Role::Probes => self.serve(Box::new(stream)).await,
            Role::Webhook => {
                let tls = self.state.tls.load_full().context("there is no certificate yet")?;
                self.serve(Box::new(timeout(TIMEOUT, TlsAcceptor::from(tls).accept(stream)).await??)).await
            }
        }
    }

    async fn serve(&self, stream: Box<dyn Io>) -> Result<()> {
        let service = service_fn(|request| async {
            let mut reply = self.route(request).await;
            if self.tasks.shutdown().is_triggered() {
                // Close the connection, so that the client reconnects to another replica.
                reply.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(reply)
        });
        let mut builder = http1::Builder::new();
        let idle = if self.role == Role::Webhook { IDLE_TIMEOUT } else { TIMEOUT };
        builder.timer(TokioTimer::new()).header_read_timeout(idle).max_buf_size(HEAD_BYTES_MAX);
        let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
        tokio::select! {
            outcome = connection.as_mut() => return Ok(outcome?),
            () = self.drained() => connection.as_mut().graceful_shutdown(),
        }
        Ok(connection.await?)
    }

    async fn route(&self, request: Request<Incoming>) -> Response {
        match (self.role, request.uri().path()) {
            (Role::Probes, "/healthz") => text(StatusCode::OK, "ok"),
            (Role::Probes, "/metrics") => {
                let metrics = self.state.metrics.load().as_deref().cloned().unwrap_or_default();
                response(StatusCode::OK, PROMETHEUS_CONTENT_TYPE, metrics)
            }
            // This port is unauthenticated, so return only UIDs. The reasons are in the pods' events.
            (Role::Probes, REFUSED_PATH) => match self.state.refused.borrow().as_deref() {
                Some(refused) => json_response(&json!(Vec::from_iter(refused.keys()))),
                None => text(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "not the leader, or the catalog has not been written yet",
                ),
            },
            (Role::Probes, disks::PATH) => match self.state.datacenter.disk_problems(Instant::now()).await {
                Some(problems) => json_response(&json!(problems)),
                None => text(StatusCode::SERVICE_UNAVAILABLE, "cannot read the servers' state"),
            },
            (Role::Probes, datacenter::PATH) => {
                match self.state.datacenter.summary(&self.state.install.datacenter, Instant::now()).await {
                    Some(summary) => json_response(&json!(summary)),
                    None => text(StatusCode::SERVICE_UNAVAILABLE, "cannot ask the servers"),
                }
            }
            (Role::Probes, "/readyz") => match self.state.missing() {
                _ if self.tasks.shutdown().is_triggered() => {
                    text(StatusCode::SERVICE_UNAVAILABLE, "shutting down")
                }
                Some(reason) => text(StatusCode::SERVICE_UNAVAILABLE, reason),
                None => text(StatusCode::OK, "ok"),
            },
            (Role::Webhook, "/mutate") if request.method() == Method::POST => {
                let reply = timeout(TIMEOUT, self.mutate(request.into_body())).await;
                reply.unwrap_or_else(|_| text(StatusCode::REQUEST_TIMEOUT, "the request timed out"))
            }
            (Role::Webhook, "/mutate") => text(StatusCode::METHOD_NOT_ALLOWED, "use POST"),
            _ => text(StatusCode::NOT_FOUND, "not found"),
        }
    }

    async fn mutate(&self, body: Incoming) -> Response {
        let too_large = || {
            text(StatusCode::PAYLOAD_TOO_LARGE, &format!("the body is larger than {BODY_BYTES_MAX} bytes"))
        };
        let length = body.size_hint().exact().map_or(Ok(BODY_BYTES_MAX), u32::try_from);
        let Ok(length @ ..=BODY_BYTES_MAX) = length else { return too_large() };
        let _reserved = self.body_bytes.acquire_many(length).await;
        let body = match Limited::new(body, length as usize).collect().await {
            Ok(body) => body.to_bytes(),
            Err(error) if error.is::<LengthLimitError>() => return too_large(),
            Err(error) => return text(StatusCode::BAD_REQUEST, &error.to_string()),
        };
        match review::answer(&self.state, &body).await {
            Ok(review) => json_response(&review),
            Err(error) => text(StatusCode::BAD_REQUEST, &format!("{error:#}")),
        }
    }
}

/// A plain or TLS connection.
trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

fn text(status: StatusCode, message: &str) -> Response {
    response(status, TEXT, format!("{message}\n"))
}

fn json_response(body: &Value) -> Response {
    response(StatusCode::OK, "application/json", body.to_string())
}
