//! Repeats one blocking query until it is cancelled.

use super::{
    Common, Reply,
    model::{InstancesOf, Read, Update},
    pause,
    peers::PeerRead,
    shapes,
};
use poll::{Pace, Poller};
use rand::RngExt;
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tokio::{sync::SemaphorePermit, time::Instant};

/// The wait time of a blocking query.
const WAIT: Duration = Duration::from_secs(300);
/// Slack for network delays in a blocking query's timeout, on top of the wait time and the agent's jitter (1/16).
const TIMEOUT_MARGIN: Duration = Duration::from_secs(30);
/// Maximum staleness of endpoints when there are more services than concurrent queries.
const STALENESS_MAX: Duration = Duration::from_secs(2);
const WAIT_MIN: Duration = Duration::from_millis(50);
/// Backoff for an agent that is unreachable or returns from blocking queries too early.
const PACE: Pace =
    Pace { wait: WAIT, pause: super::BACKOFF.min, pause_max: super::BACKOFF.max, gap: Duration::ZERO };
/// Retry delay after an error response, such as for an unknown endpoint or an invalid filter.
const ERROR_DELAY: Duration = Duration::from_secs(5);
/// Retry delay for a peering query that is denied or unsupported by the server. Most gateways do not need peering.
const UNAVAILABLE_DELAY: Duration = Duration::from_secs(30);

/// A repeated blocking query.
pub(super) struct Watch {
    common: Arc<Common>,
    read: Read,
    counted: bool,
}

impl Watch {
    pub(super) fn new(common: Arc<Common>, read: Read) -> Self {
        let counted = match &read {
            Read::Peer(read) => read.scales_with_catalog(),
            other => matches!(other, Read::Endpoints(_)),
        };
        if counted {
            common.endpoints.fetch_add(1, Relaxed);
        }
        Self { common, read, counted }
    }

    pub(super) async fn run(self) {
        let mut rng = self.common.seed.fork(&format!("{:?}", self.read));
        let (path, query) = request(&self.read);
        let (mut poller, mut last_error) = (Poller::new(PACE, rng.random()), String::new());
        loop {
            let (permit, wait) = self.acquire_slot().await;
            let started = Instant::now();
            let mut params = query.clone();
            params.push(("index", poller.after().to_string()));
            params.push(("wait", format!("{}ms", wait.as_millis())));
            let response = self.common.api.get(&path, &params, wait + wait / 16 + TIMEOUT_MARGIN).await;
            drop(permit);
            poller.set_wait(wait);
            let pause = match response {
                Err(error) => {
                    self.common.metrics.agent_failed(&error);
                    poller.failed()
                }
                Ok(reply) => {
                    self.record_reachable();
                    let update = self.decode_reply(&reply, &mut last_error);
                    let pause = match &update {
                        Some(_) => poller.answered(reply.index, started.elapsed()).pause,
                        None => {
                            poller.restart();
                            let unavailable =
                                matches!((&self.read, reply.status), (Read::Peer(_), 403 | 404 | 501));
                            let minimum = if unavailable { UNAVAILABLE_DELAY } else { ERROR_DELAY };
                            minimum + rng.random_range(Duration::ZERO..=ERROR_DELAY)
                        }
                    };
                    // The receiver is only dropped on shutdown, so a failed send can be ignored.
                    let update = update.unwrap_or_else(|| Update::Refused(self.read.clone()));
                    let _ = self.common.updates.send(update).await;
                    pause
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    fn record_reachable(&self) {
        if self.common.metrics.agent_responded() {
            self.common.api.reconnected();
        }
    }

    /// Waits for a connection permit, which is needed only by queries whose number grows with the catalog. Also returns the blocking
    /// query's wait time, which is shortened when there are more queries than connections.
    async fn acquire_slot(&self) -> (Option<SemaphorePermit<'_>>, Duration) {
        if !self.counted {
            return (None, WAIT);
        }
        let permit = self.common.permits.acquire().await.ok();
        let watches = u32::try_from(self.common.endpoints.load(Relaxed)).unwrap_or(u32::MAX);
        let parallel = u32::try_from(super::PARALLEL).unwrap_or(u32::MAX);
        let wait =
            if watches <= parallel { WAIT } else { (STALENESS_MAX * parallel / watches).max(WAIT_MIN) };
        (permit, wait)
    }

    /// Decodes a response. On an error, returns `None` and logs it unless it repeats the previous error.
    fn decode_reply(&self, reply: &Reply, last_error: &mut String) -> Option<Update> {
        let why = match reply.status {
            200 => match decode(&self.read, &reply.body) {
                Ok(update) => {
                    last_error.clear();
                    return Some(update);
                }
                Err(e) => format!("cannot decode the response: {e}"),
            },
            status => {
                let body: String = String::from_utf8_lossy(&reply.body).trim().chars().take(200).collect();
                format!("status {status}: {body}")
            }
        };
        let optional =
            matches!(self.read, Read::Peer(PeerRead::Mesh | PeerRead::Peerings | PeerRead::Exports));
        if !optional {
            self.common.metrics.agent_errors.fetch_add(1, Relaxed);
        }
        if *last_error != why {
            let read = request(&self.read).0;
            if optional {
                tracing::info!(%read, why, "cannot read routes for cluster peering, which needs mesh:read and peering:read");
            } else {
                tracing::warn!(%read, why, "a catalog query failed; retrying");
            }
            *last_error = why;
        }
        None
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        if self.counted {
            self.common.endpoints.fetch_sub(1, Relaxed);
        }
    }
}

/// Returns the path and parameters of a query.
fn request(read: &Read) -> (String, Vec<(&'static str, String)>) {
    // Use stale reads, so that routes do not wait for a leader election.
    let mut query = vec![("stale", String::new())];
    let path = match read {
        Read::Roots => "/v1/connect/ca/roots".to_owned(),
        Read::Servers | Read::Peer(PeerRead::Servers) => "/v1/health/service/consul".to_owned(),
        Read::Federation => "/v1/internal/federation-states/mesh-gateways".to_owned(),
        Read::Services => "/v1/catalog/services".to_owned(),
        Read::Resolvers => "/v1/config/service-resolver".to_owned(),
        Read::Endpoints(InstancesOf { service, subset }) => {
            if let Some((_, subset)) = subset.as_ref().filter(|(_, s)| !s.filter.is_empty()) {
                query.push(("filter", subset.filter.clone()));
            }
            format!("/v1/health/connect/{service}")
        }
        Read::Peer(PeerRead::Mesh) => "/v1/config/mesh".to_owned(),
        Read::Peer(PeerRead::Peerings) => "/v1/peerings".to_owned(),
        Read::Peer(PeerRead::Exports) => "/v1/exported-services".to_owned(),
        Read::Peer(PeerRead::Chain(service)) => format!("/v1/discovery-chain/{service}"),
        Read::Peer(PeerRead::Imports(peer)) => {
            query.push(("peer", peer.clone()));
            "/v1/catalog/services".to_owned()
        }
        Read::Peer(PeerRead::Import { peer, service }) => {
            query.push(("peer", peer.clone()));
            format!("/v1/health/connect/{service}")
        }
    };
    (path, query)
}

fn decode(read: &Read, body: &[u8]) -> Result<Update, String> {
    Ok(match read {
        Read::Roots => Update::TrustDomain(shapes::trust_domain(body)?),
        Read::Servers => Update::Servers(shapes::servers(body)?),
        Read::Federation => Update::Federation(shapes::federation(body)?),
        Read::Services => Update::Services(shapes::services(body)?),
        Read::Resolvers => Update::Resolvers(shapes::resolvers(body)?),
        Read::Endpoints(of) => {
            let only_passing = of.subset.as_ref().is_some_and(|(_, s)| s.only_passing);
            Update::Endpoints(of.clone(), shapes::endpoints(body, only_passing)?)
        }
        Read::Peer(read) => Update::Peer(read.clone(), shapes::peering::answer(read, body)?),
    })
}

/// Retries a request until its response can be decoded.
pub(super) async fn get_with_retry<T>(
    common: &Common,
    path: &'static str,
    read: impl Fn(&[u8]) -> Result<T, String>,
) -> T {
    let mut rng = common.seed.fork(path);
    let mut attempt = 0;
    loop {
        match common.api.get(path, &[], TIMEOUT_MARGIN).await {
            Err(error) => common.metrics.agent_failed(&error),
            Ok(reply) => {
                if common.metrics.agent_responded() {
                    common.api.reconnected();
                }
                let found = if reply.status == 200 {
                    read(&reply.body)
                } else {
                    Err(format!("status {}", reply.status))
                };
                match found {
                    Ok(found) => return found,
                    Err(error) if attempt == 0 => {
                        tracing::warn!(path, error, "cannot read the agent's settings; retrying");
                    }
                    Err(_) => {}
                }
                common.metrics.agent_errors.fetch_add(1, Relaxed);
            }
        }
        tokio::time::sleep(pause(attempt, &mut rng)).await;
        attempt += 1;
    }
}
