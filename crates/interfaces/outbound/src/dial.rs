//! Opens TCP and TLS connections, directly or through an HTTP proxy.

use crate::{
    allow_list::{AllowList, NOT_ALLOWED},
    environment::Environment,
    proxy::{Proxies, Proxy},
    request::TlsOptions,
    tls::TlsSettings,
    trace::DialTrace,
    wire::{Stream, io_text, send},
};
use bytes::Bytes;
use http::{Method, Request, StatusCode, Uri, header};
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use runtime::resolver::{self, Resolver};
use std::{io, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    net::TcpStream,
    task::{JoinError, JoinSet},
    time::{Instant, sleep},
};

/// ALPN protocols for any HTTP version.
pub(crate) const HTTP: &[&[u8]] = &[b"h2", b"http/1.1"];
/// ALPN protocols for HTTP/2 only.
pub const HTTP2: &[&[u8]] = &[b"h2"];

/// Delay before the next address of a host is tried in parallel (RFC 8305).
const ATTEMPT_DELAY: Duration = Duration::from_millis(300);

/// A separate resolver for host names from the catalog, so that they cannot delay the agent's own lookups.
static CONFINED: Resolver = Resolver::system();

/// Why a connection could not be opened. Each message includes its cause.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages show what the fields hold")]
pub enum DialError {
    /// The target is malformed.
    #[error("dial {network} {target}: address must be host:port")]
    Address { network: &'static str, target: String },
    /// The name did not resolve.
    #[error("dial tcp: lookup {host}: {}", lookup_failure(.cause))]
    Lookup { host: String, cause: io::Error },
    /// None of the host's addresses is on the allow list.
    #[error("dial tcp {0}: {NOT_ALLOWED}")]
    NotAllowed(SocketAddr),
    /// No address accepted the connection. Holds the first failure.
    #[error("dial tcp {address}: connect: {}", io_text(.cause))]
    Connect { address: SocketAddr, cause: io::Error },
    /// The task of a connection attempt panicked or was cancelled.
    #[error("dial tcp: {0}")]
    Task(JoinError),
    /// A [confined](Dialer::confined) dialer failed for a local reason, such as a resolver failure, so its target was not tried.
    #[error("{0}: the checker's resolver or sockets failed")]
    Local(Box<Self>),
    /// The TLS settings are invalid, or the handshake failed.
    #[error("{0}")]
    Tls(String),
    /// The proxy variable is invalid.
    #[error("{0}")]
    ProxySetting(String),
    /// The proxy is unreachable.
    #[error("proxyconnect tcp: {0}")]
    Proxy(Box<Self>),
    /// The proxy did not open a tunnel.
    #[error("proxyconnect tcp: CONNECT {authority}: {reason}")]
    Tunnel { authority: String, reason: String },
}

impl DialError {
    fn lookup(host: &str, cause: io::Error) -> Self {
        Self::Lookup { host: host.to_owned(), cause }
    }

    fn is_local(&self) -> bool {
        match self {
            Self::Lookup { cause, .. } | Self::Connect { cause, .. } => is_local(cause),
            Self::Task(_) | Self::Local(_) => true,
            _ => false,
        }
    }
}

impl From<DialError> for String {
    fn from(error: DialError) -> Self {
        error.to_string()
    }
}

/// Splits `host:port` and removes the brackets of an IPv6 address.
fn split(target: &str) -> Option<(&str, u16)> {
    let (host, port) = target.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host);
    Some((host, port.parse().ok()?))
}

/// Opens connections with one set of proxies and TLS settings.
pub struct Dialer {
    tls: TlsSettings,
    pub(crate) proxies: Proxies,
    confinement: Option<Confinement>,
    resolver: &'static Resolver,
}

struct Confinement {
    allowed: AllowList,
    trace: DialTrace,
}

impl Confinement {
    /// Connects to an allowed address of `host`. The name is resolved only once, so that the checked addresses are the ones dialed.
    async fn connect(
        &self,
        host: &str,
        lookup: impl Future<Output = io::Result<Vec<SocketAddr>>>,
    ) -> Result<Stream, DialError> {
        let progress = &self.trace.0;
        let fail = |error: DialError| {
            progress.lock().target_untried = error.is_local();
            if error.is_local() { DialError::Local(Box::new(error)) } else { error }
        };
        progress.lock().target_untried = true;
        let started = Instant::now();
        let mut addresses = lookup.await.map_err(|cause| fail(DialError::lookup(host, cause)))?;
        progress.lock().lookup_time += started.elapsed();
        if let Some(&first) = addresses.first() {
            addresses.retain(|address| self.allowed.allows(address.ip()));
            if addresses.is_empty() {
                return Err(DialError::NotAllowed(first));
            }
        }
        progress.lock().target_untried = false;
        connect_any(host, addresses).await.map_err(fail)
    }
}

impl Dialer {
    /// Creates a dialer. `agent_tls`, if given, supplies the client certificate and CAs.
    pub fn new(environment: &Environment, agent_tls: Option<Arc<::tls::Tls>>) -> Self {
        Self {
            tls: TlsSettings::new(agent_tls, environment.authorities.clone()),
            proxies: environment.proxies.clone(),
            confinement: None,
            resolver: &resolver::DEFAULT,
        }
    }

    /// A dialer for one request, which connects only to allowed addresses. It presents no client certificate, and uses no proxy,
    /// because a proxy would resolve names itself.
    pub fn confined(environment: &Environment, allowed: AllowList, trace: DialTrace) -> Self {
        let confinement = Some(Confinement { allowed, trace });
        Self { proxies: Proxies::default(), confinement, resolver: &CONFINED, ..Self::new(environment, None) }
    }

    /// Makes the dialer look up host names through `resolver`, subject to that resolver's concurrency limits.
    #[must_use]
    pub fn with_resolver(self, resolver: &'static Resolver) -> Self {
        Self { resolver, ..self }
    }

    /// Opens a TCP connection. All of this dialer's connections go through this method.
    pub(crate) async fn tcp(&self, host: &str, port: u16) -> Result<Stream, DialError> {
        match &self.confinement {
            Some(confinement) => confinement.connect(host, self.resolver.lookup(host, port)).await,
            None => resolve_and_connect(self.resolver, host, port).await,
        }
    }

    /// Connects directly to `host:port`, with TLS if ALPN `protocols` are given.
    ///
    /// # Errors
    /// The address is invalid, or the connection or handshake fails.
    pub async fn connect(
        &self,
        target: &str,
        tls: &TlsOptions,
        protocols: Option<&[&[u8]]>,
    ) -> Result<Stream, DialError> {
        let (host, port) = host_port("tcp", target)?;
        let stream = self.tcp(host, port).await?;
        match protocols {
            None => Ok(stream),
            Some(protocols) => Ok(self.handshake(stream, host, tls, protocols).await?.0),
        }
    }

    /// Starts TLS on `stream`. Also returns whether HTTP/2 was negotiated.
    ///
    /// # Errors
    /// The server name is invalid, or the handshake fails.
    pub async fn handshake(
        &self,
        stream: Stream,
        host: &str,
        tls: &TlsOptions,
        protocols: &[&[u8]],
    ) -> Result<(Stream, bool), DialError> {
        let session = self.tls.connect(stream, host, tls, protocols).await.map_err(DialError::Tls)?;
        let http2 = session.get_ref().1.alpn_protocol() == Some(b"h2");
        Ok((Box::pin(session), http2))
    }

    /// Connects to a host, tunnelling through `HTTPS_PROXY` if that applies to it.
    ///
    /// # Errors
    /// The proxy setting is invalid, or the connection fails.
    pub async fn connect_proxied(&self, host: &str, port: u16) -> Result<Stream, DialError> {
        match self.proxies.choose(true, host, port).map_err(DialError::ProxySetting)? {
            None => self.tcp(host, port).await,
            Some(proxy) => self.tunnel(proxy, host, port).await,
        }
    }

    pub(crate) async fn connect_to_proxy(&self, proxy: &Proxy) -> Result<Stream, DialError> {
        let failed = |e| DialError::Proxy(Box::new(e));
        let (host, port) = proxy.target.host_port();
        let stream = self.tcp(&host, port).await.map_err(failed)?;
        if !proxy.target.secure() {
            return Ok(stream);
        }
        // A request's TLS options apply to its target, not to the proxy.
        Ok(self.handshake(stream, &host, &TlsOptions::default(), &[b"http/1.1"]).await.map_err(failed)?.0)
    }

    async fn tunnel(&self, proxy: &Proxy, host: &str, port: u16) -> Result<Stream, DialError> {
        let stream = self.connect_to_proxy(proxy).await?;
        let authority =
            if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let failed = |e: &dyn std::fmt::Display| DialError::Tunnel {
            authority: authority.clone(),
            reason: e.to_string(),
        };
        let mut request = Request::new(Full::new(Bytes::new()));
        *request.method_mut() = Method::CONNECT;
        *request.uri_mut() = authority.parse::<Uri>().map_err(|e| failed(&e))?;
        let headers = request.headers_mut();
        headers.insert(header::HOST, authority.parse().map_err(|e| failed(&e))?);
        if let Some(value) = &proxy.authorization {
            headers.insert(header::PROXY_AUTHORIZATION, value.clone());
        }
        let mut response = send(stream, request).await.map_err(|e| failed(&e))?;
        if response.status() != StatusCode::OK {
            return Err(failed(&response.status()));
        }
        // Keep `response` alive, because it owns the connection until the upgrade completes.
        let stream = hyper::upgrade::on(&mut response).await.map_err(|e| failed(&e))?;
        Ok(Box::pin(TokioIo::new(stream)))
    }
}

/// Splits `target` into host and port; an empty host means `localhost`. `network` names the protocol in the error.
///
/// # Errors
/// `target` is not `host:port`.
pub fn host_port<'a>(network: &'static str, target: &'a str) -> Result<(&'a str, u16), DialError> {
    let (host, port) =
        split(target).ok_or_else(|| DialError::Address { network, target: target.to_owned() })?;
    Ok((if host.is_empty() { "localhost" } else { host }, port))
}

/// Resolves `host`, and connects to the first of its addresses that accepts a TCP connection.
///
/// # Errors
/// The name does not resolve, or no address accepts the connection.
pub async fn tcp(host: &str, port: u16) -> Result<Stream, DialError> {
    resolve_and_connect(&resolver::DEFAULT, host, port).await
}

async fn resolve_and_connect(
    resolver: &'static Resolver,
    host: &str,
    port: u16,
) -> Result<Stream, DialError> {
    let addresses = resolver.lookup(host, port).await.map_err(|cause| DialError::lookup(host, cause))?;
    connect_any(host, addresses).await
}

/// Describes a failed name lookup: Go's "no such host", unless the resolver itself failed.
pub fn lookup_failure(cause: &io::Error) -> String {
    if is_local(cause) { io_text(cause) } else { "no such host".to_owned() }
}

/// Whether an error is a local failure, unrelated to the target's health.
fn is_local(error: &io::Error) -> bool {
    resolver::is_resolver_failure(error) || error.kind() == io::ErrorKind::AddrNotAvailable
}

async fn connect_any(host: &str, addresses: Vec<SocketAddr>) -> Result<Stream, DialError> {
    // Stagger parallel attempts, so that an address that drops packets does not use up the whole timeout.
    let mut waiting = addresses.into_iter();
    let mut open = JoinSet::new();
    let mut failure = None;
    loop {
        match waiting.next() {
            Some(address) => drop(open.spawn(connect(address))),
            None if open.is_empty() => {
                return Err(
                    failure.unwrap_or_else(|| DialError::lookup(host, io::ErrorKind::NotFound.into()))
                );
            }
            None => {}
        }
        tokio::select! {
            Some(ended) = open.join_next() => match ended {
                Ok(Ok(stream)) => return Ok(Box::pin(stream)),
                // Report the first failure, which is usually that of the preferred address.
                Ok(Err(error)) => failure = failure.or(Some(error)),
                Err(e) => failure = failure.or(Some(DialError::Task(e))),
            },
            () = sleep(ATTEMPT_DELAY), if waiting.len() > 0 => {}
        }
    }
}

async fn connect(address: SocketAddr) -> Result<TcpStream, DialError> {
    let stream = TcpStream::connect(address).await.map_err(|cause| DialError::Connect { address, cause })?;
    // Ignore errors, because `TCP_NODELAY` is only an optimization.
    let _ = stream.set_nodelay(true);
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);

    fn confined_to_loopback() -> Confinement {
        let allowed = AllowList(types::net::Cidr::parse("127.0.0.1/32").into_iter().collect());
        Confinement { allowed, trace: DialTrace::default() }
    }

    #[tokio::test]
    async fn only_a_response_about_the_target_is_conclusive() {
        let dialer = confined_to_loopback();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let open = listener.local_addr().unwrap();
        let failure = |text| Err(io::Error::other(text));
        for (lookup, expected) in [
            (failure("Temporary failure in name resolution"), false),
            (failure("Name or service not known"), true),
            (Ok(vec![([127, 0, 0, 2], open.port()).into()]), false),
            (Ok(vec![open]), true),
        ] {
            let error = dialer.connect("db", async { lookup }).await.err();
            assert_eq!(dialer.trace.is_conclusive(Duration::ZERO, TIMEOUT), expected, "{error:?}");
        }
        let silent = dialer.connect("db", std::future::pending());
        assert!(tokio::time::timeout(Duration::ZERO, silent).await.is_err());
        assert!(!dialer.trace.is_conclusive(TIMEOUT, TIMEOUT));
    }

    #[tokio::test(start_paused = true)]
    async fn a_timeout_after_a_slow_lookup_is_inconclusive() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        for (lookup_seconds, total_seconds, expected) in [(1, 10, true), (8, 9, true), (8, 10, false)] {
            let dialer = confined_to_loopback();
            let lookup = async {
                sleep(Duration::from_secs(lookup_seconds)).await;
                Ok(vec![listener.local_addr()?])
            };
            dialer.connect("db", lookup).await.map(drop).unwrap();
            let is_conclusive = dialer.trace.is_conclusive(Duration::from_secs(total_seconds), TIMEOUT);
            assert_eq!(is_conclusive, expected, "{lookup_seconds} of {total_seconds} s");
        }
    }

    #[test]
    fn a_failing_resolver_is_not_an_unknown_name() {
        let lookup = |text| {
            lookup_failure(&io::Error::other(format!("failed to lookup address information: {text}")))
                .contains(text)
        };
        assert!(lookup("Temporary failure in name resolution") && lookup("Try again"));
        assert!(!lookup("Name or service not known") && !is_local(&io::ErrorKind::ConnectionRefused.into()));
    }
}
