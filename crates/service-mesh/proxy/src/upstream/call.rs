//! One request or TCP connection to an endpoint of a cluster.

use super::{Cluster, Failure, Lease, host::Host, http2::Http2, pool::Link, probe::Tunneled};
use crate::{
    http::{Replayable, Source},
    shared::Shared,
    snapshot::Snapshot,
    stream::Stream,
};
use bytes::Bytes;
use http::{HeaderMap, Method, Version, response::Parts};
use proxy_core::{
    balance::Criteria,
    eject::Observation,
    head::Head,
    headers::{accept_response, upstream_request},
    reply::effective_status,
    rewrite,
};
use proxy_plan::{Address, Discovery, UpstreamProtocol};
use rand::rngs::SmallRng;
use std::{
    borrow::Cow,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Weak},
};

/// Maximum endpoints to try per cluster if connecting fails. These attempts do not count as route retries, because nothing was sent.
const CONNECT_ATTEMPTS: usize = 3;
/// Maximum resends of a request that no upstream has processed.
const RESENDS: usize = 3;
/// Maximum size of a response from a JWKS server or trace collector.
const FETCHED_BYTES_MAX: usize = 1 << 20;

/// An upstream response whose body has not been read yet.
pub(crate) struct UpstreamResponse {
    pub(crate) head: Parts,
    pub(crate) body: Source,
    pub(crate) lease: Lease,
    pub(crate) local: Option<SocketAddr>,
}

pub(crate) struct Call<'a> {
    shared: &'a Arc<Shared>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) rng: SmallRng,
    /// The request's hash, for hash-based load balancing.
    pub(crate) hash: Option<u64>,
    /// The address that the client dialed.
    pub(crate) destination: Option<SocketAddr>,
    pub(crate) rewrites_host: bool,
    /// The configuration snapshot in which the request's route was found.
    pub(crate) earlier: Option<Arc<Snapshot>>,
    /// Endpoints to choose only if no other endpoint is available.
    avoided: Vec<u64>,
    /// The last selected endpoint and its cluster, which may be a member of a failover cluster.
    chosen: Option<(Arc<Cluster>, Arc<Host>)>,
    /// The HTTP/2 connection on which a response is awaited.
    awaited: Weak<Http2>,
}

/// The endpoints that failed to connect during one attempt, each paired with its cluster.
#[derive(Default)]
struct Unreachable(Vec<(u64, u64)>);

impl Unreachable {
    /// Returns the cluster's failed endpoints, or `None` once its connection attempts are exhausted.
    fn hosts_of(&self, cluster: &Cluster) -> Option<Vec<u64>> {
        let own = self.0.iter().filter(|(serial, _)| *serial == cluster.serial);
        Some(Vec::from_iter(own.map(|(_, host)| *host))).filter(|hosts| hosts.len() < CONNECT_ATTEMPTS)
    }

    fn last_resort(&self, cluster: &Arc<Cluster>) -> Option<(Arc<Cluster>, Arc<Host>)> {
        Some((cluster.clone(), cluster.last_resort(&self.hosts_of(cluster)?)?))
    }
}

impl<'a> Call<'a> {
    pub(crate) fn new(shared: &'a Arc<Shared>, cluster: Arc<Cluster>, rng: SmallRng) -> Self {
        Self {
            shared,
            cluster,
            rng,
            hash: None,
            destination: None,
            rewrites_host: false,
            earlier: None,
            avoided: Vec::new(),
            chosen: None,
            awaited: Weak::new(),
        }
    }

    pub(crate) fn host(&self) -> Option<&Host> {
        self.chosen.as_ref().map(|(_, host)| &**host)
    }

    /// Makes later attempts avoid the last endpoint if possible.
    pub(crate) fn avoid_last_host(&mut self) {
        self.avoided.extend(self.chosen.as_ref().map(|(_, host)| host.key));
    }

    /// Records a timed-out attempt as a failure of its endpoint.
    pub(crate) fn timed_out(&mut self) {
        if let Some(connection) = self.awaited.upgrade() {
            connection.request_ping();
        }
        // The process behind a pooled connection may hang, which only a handshake tells from a slow application.
        if let Some((cluster, host)) = self.chosen.as_ref().filter(|(cluster, _)| cluster.plan.tls.is_some())
        {
            cluster.probe(&self.shared.common, host);
        }
        self.observe(Observation::LocalFailure);
    }

    /// The chosen endpoint, unless the proxy speaks TLS to it.
    pub(crate) fn into_tunneled(self) -> Option<Tunneled> {
        self.chosen
            .filter(|(cluster, _)| cluster.plan.tls.is_none())
            .map(|(cluster, host)| Tunneled(cluster, host))
    }

    fn observe(&mut self, observation: Observation) {
        if let Some((cluster, host)) = &self.chosen {
            cluster.observe(&self.shared.common, host, observation, &mut self.rng);
        }
    }

    /// Whether connecting to `at` would loop back to this proxy.
    fn is_own(&self, at: SocketAddr) -> bool {
        let snapshot = self.shared.snapshot.load();
        let mut hosts = snapshot.listeners.values().filter_map(|listener| match &listener.plan.address {
            Address::Tcp(host, port) if *port == at.port() => host.parse::<IpAddr>().ok(),
            _ => None,
        });
        hosts.any(|own| own == at.ip() || at.ip().is_loopback() || at.ip().is_unspecified())
    }

    async fn choose(&mut self, failed: &Unreachable) -> Option<(Arc<Cluster>, Arc<Host>)> {
        let (shared, cluster) = (self.shared, self.cluster.clone());
        self.chosen = match &cluster.plan.discovery {
            Discovery::OriginalDestination => {
                let at = self.destination.filter(|at| failed.0.is_empty() && !self.is_own(*at))?;
                Some((cluster.clone(), cluster.dialed(at)))
            }
            Discovery::Failover(names) => {
                let earlier = self.earlier.clone();
                let (members, now) = (
                    names.iter().filter_map(|name| shared.cluster(name, earlier.as_deref())),
                    shared.common.now(),
                );
                let healthy = members.clone().filter(|member| member.has_available(now));
                // Try failover members with healthy endpoints first. Then try the other members, which may use unhealthy endpoints in
                // panic mode.
                let chosen =
                    healthy.chain(members.clone()).find_map(|member| self.choose_in(&member, failed));
                Some(chosen.or_else(|| members.into_iter().find_map(|member| failed.last_resort(&member)))?)
            }
            _ => {
                if let Some(resolved) = cluster.resolved.as_ref().filter(|resolved| !resolved.initialized())
                    && !cluster.has_available(shared.common.now())
                {
                    let limit = cluster.plan.connect_timeout.unwrap_or(proxy_plan::defaults::CONNECT_TIMEOUT);
                    let _ = Box::pin(tokio::time::timeout(limit, resolved.wait())).await;
                }
                Some(self.choose_in(&cluster, failed).or_else(|| failed.last_resort(&cluster))?)
            }
        };
        self.chosen.clone()
    }

    fn choose_in(
        &mut self,
        cluster: &Arc<Cluster>,
        failed: &Unreachable,
    ) -> Option<(Arc<Cluster>, Arc<Host>)> {
        let mut avoid = failed.hosts_of(cluster)?;
        let required = avoid.len();
        avoid.extend(&self.avoided);
        let (hash, now) = (self.hash, self.shared.common.now());
        let mut choose = |avoid| cluster.choose(Criteria { hash, avoid }, now, &mut self.rng);
        let host =
            choose(&avoid).or_else(|| (required < avoid.len()).then(|| choose(&avoid[..required]))?)?;
        Some((cluster.clone(), host))
    }

    fn no_host(&self, last: Option<Failure>) -> Failure {
        last.unwrap_or_else(|| {
            self.cluster.stats.none_healthy.increment();
            Failure::NoHealthyHost
        })
    }

    pub(crate) async fn connect(&mut self) -> Result<Stream, Failure> {
        let (mut failed, mut last) = (Unreachable::default(), None);
        while let Some((cluster, host)) = self.choose(&failed).await {
            let slot = host.slot(&cluster, true).ok_or(Failure::Overflow)?;
            match host.connect(&self.shared.common, &cluster, slot).await {
                Ok(stream) => {
                    self.observe(Observation::Status(200));
                    return Ok(stream);
                }
                Err(Failure::Overflow) => return Err(Failure::Overflow),
                Err(failure) => last = Some(failure),
            }
            self.observe(Observation::ConnectFailure);
            failed.0.push((cluster.serial, host.key));
        }
        Err(self.no_host(last))
    }

    /// Makes one attempt. If the upstream cannot have processed the request, it is resent without counting as a retry.
    pub(crate) async fn send(&mut self, head: &Head, body: &Replayable) -> Result<UpstreamResponse, Failure> {
        let (mut failed, mut last, mut resends) = (Unreachable::default(), None, 0);
        while let Some((cluster, host)) = self.choose(&failed).await {
            let failure = match self.send_to(&cluster, &host, head, body, last == Some(Failure::Stale)).await
            {
                Ok(answer) => {
                    self.observe(Observation::Status(effective_status(
                        answer.head.status,
                        &answer.head.headers,
                    )));
                    return Ok(answer);
                }
                Err(failure) => failure,
            };
            // The upstream may have closed the connection just as the request was sent, so only a request without side effects can
            // be resent.
            let is_safe =
                matches!(head.method, Method::GET | Method::HEAD | Method::OPTIONS) && body.is_empty();
            match failure {
                Failure::Overflow | Failure::Client => return Err(failure),
                Failure::Connect(_) => {
                    self.observe(Observation::ConnectFailure);
                    failed.0.push((cluster.serial, host.key));
                }
                Failure::Refused | Failure::Stale
                    if (is_safe || failure == Failure::Refused)
                        && resends < RESENDS
                        && body.is_complete_so_far() =>
                {
                    resends += 1;
                    cluster.stats.resends.increment();
                }
                _ => {
                    self.observe(Observation::LocalFailure);
                    return Err(failure);
                }
            }
            last = Some(failure);
        }
        Err(self.no_host(last))
    }

    async fn send_to(
        &mut self,
        cluster: &Arc<Cluster>,
        host: &Arc<Host>,
        head: &Head,
        body: &Replayable,
        fresh: bool,
    ) -> Result<UpstreamResponse, Failure> {
        let http2 = !head.websocket
            && match cluster.plan.protocol {
                UpstreamProtocol::Http1 => false,
                UpstreamProtocol::Http2 => true,
                UpstreamProtocol::Downstream => head.version == Version::HTTP_2,
            };
        let mut lease = Lease::new(&self.shared.common, cluster, host, http2, fresh).await?;
        let request = {
            let mut head = Cow::Borrowed(head);
            if let Some(name) = host.hostname.as_ref().filter(|_| self.rewrites_host) {
                rewrite::host(head.to_mut(), name);
            }
            let request = upstream_request(&head, http2, !body.is_empty()).zip(body.reader());
            request.map(|(request, body)| request.map(|()| body)).ok_or(Failure::Client)?
        };
        let (response, local) = match &mut lease.link {
            Some(Link::Http1(connection)) => {
                (connection.send(request, &head.target).await?, connection.local)
            }
            Some(Link::Http2(connection)) => {
                self.awaited = Arc::downgrade(connection);
                (connection.send(&self.shared.common, request).await?, connection.local())
            }
            None => return Err(Failure::Reset),
        };
        let (mut response, body) = response.into_parts();
        if head.websocket {
            // Do not reuse the connection: its state is unknown after a refused upgrade.
            lease.link = None;
        }
        match accept_response(&mut response, head.websocket) {
            true => Ok(UpstreamResponse { head: response, body, lease, local }),
            false => Err(Failure::Protocol),
        }
    }
}

/// Sends a request that originates in the proxy, and returns the body of a successful response.
pub(crate) async fn fetch(
    shared: &Arc<Shared>,
    cluster: &str,
    url: &str,
    body: Option<(&'static str, Bytes)>,
) -> Result<Vec<u8>, String> {
    let cluster = shared.cluster(cluster, None).ok_or("its cluster is missing")?;
    let url: http::Uri = url.parse().map_err(|e| format!("invalid URL: {e}"))?;
    let authority =
        url.authority().and_then(|authority| authority.as_str().parse().ok()).ok_or("the URL has no host")?;
    let mut headers = HeaderMap::from_iter([(http::header::HOST, authority)]);
    headers.extend(
        body.as_ref().map(|(kind, _)| (http::header::CONTENT_TYPE, http::HeaderValue::from_static(kind))),
    );
    if cluster.plan.tls.is_some() {
        headers.insert("x-forwarded-proto", http::HeaderValue::from_static("https"));
    }
    let method = if body.is_some() { Method::POST } else { Method::GET };
    let target = url.path_and_query().cloned().unwrap_or(http::uri::PathAndQuery::from_static("/"));
    let head = Head::new(method, target.into(), headers, body.as_ref().map(|(_, bytes)| bytes.len() as u64));
    let body = Replayable::Whole(body.map(|(_, bytes)| bytes).unwrap_or_default());
    let mut answer = Call::new(shared, cluster, shared.common.rng())
        .send(&head, &body)
        .await
        .map_err(|e| e.to_string())?;
    let read = answer.body.collect(&mut shared.common.bodies.account(), FETCHED_BYTES_MAX).await;
    let (bytes, trailers) = read.ok_or("the response is incomplete or too large")?;
    answer.lease.release(&shared.common);
    match proxy_core::reply::grpc_status(&trailers).or(proxy_core::reply::grpc_status(&answer.head.headers)) {
        Some(code @ 1..) => Err(format!("gRPC status {code}")),
        _ if !answer.head.status.is_success() => Err(format!("HTTP status {}", answer.head.status)),
        _ => Ok(bytes),
    }
}
