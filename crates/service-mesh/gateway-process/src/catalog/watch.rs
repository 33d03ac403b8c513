//! One read, repeated for as long as it is wanted.

use super::{
    Common, Reply,
    model::{InstancesOf, Read, Update},
    pause,
    peers::PeerRead,
    shapes,
};
use poll::{Pace, Poller};
use rand::Rng;
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tokio::{sync::SemaphorePermit, time::Instant};

/// How long an agent may hold a read back.
const WAIT: Duration = Duration::from_secs(300);
/// Patience beyond that: the agent's own jitter (a sixteenth) and the network.
const SLACK: Duration = Duration::from_secs(30);
/// How old endpoints may become when there are more services than reads under way.
const TURN_AROUND: Duration = Duration::from_secs(2);
const WAIT_MIN: Duration = Duration::from_millis(50);
/// How patiently an agent is asked that does not answer, or does not hold back what it should.
const PACE: Pace =
    Pace { wait: WAIT, pause: super::RETRY_FIRST, pause_max: super::RETRY_MAX, gap: Duration::ZERO };
/// Pause after an answer that says no (an agent that does not have the endpoint, a filter it refuses).
const REFUSED_PAUSE: Duration = Duration::from_secs(5);
/// The same for a peering read that the token or the server's version does not allow. Most gateways need none.
const UNAVAILABLE_PAUSE: Duration = Duration::from_secs(30);

/// A repeated read.
pub(super) struct Watch {
    common: Arc<Common>,
    read: Read,
    counted: bool,
}

impl Watch {
    pub(super) fn new(common: Arc<Common>, read: Read) -> Self {
        let counted = match &read {
            Read::Peer(read) => read.is_one_of_many(),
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
        let (mut poller, mut last_refusal) = (Poller::new(PACE, rng.random()), String::new());
        loop {
            let (held, wait) = self.turn().await;
            let started = Instant::now();
            let mut asked = query.clone();
            asked.push(("index", poller.after().to_string()));
            asked.push(("wait", format!("{}ms", wait.as_millis())));
            let answer = self.common.api.get(&path, &asked, wait + wait / 16 + SLACK).await;
            drop(held);
            poller.set_wait(wait);
            let pause = match answer {
                Err(error) => {
                    self.common.metrics.agent_failed(&error);
                    poller.failed()
                }
                Ok(reply) => {
                    self.answered();
                    let update = self.take(&reply, &mut last_refusal);
                    let pause = match &update {
                        Some(_) => poller.answered(reply.index, started.elapsed()).pause,
                        None => {
                            poller.restart();
                            let unavailable =
                                matches!((&self.read, reply.status), (Read::Peer(_), 403 | 404 | 501));
                            let least = if unavailable { UNAVAILABLE_PAUSE } else { REFUSED_PAUSE };
                            least + rng.random_range(Duration::ZERO..=REFUSED_PAUSE)
                        }
                    };
                    // The owner only goes away with everything else.
                    let update = update.unwrap_or_else(|| Update::Refused(self.read.clone()));
                    let _ = self.common.updates.send(update).await;
                    pause
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    fn answered(&self) {
        if self.common.metrics.agent_answered() {
            self.common.api.returned();
        }
    }

    /// Reads of endpoints take turns when there are many; the others always have their connection. Answers how long the agent
    /// may hold the read back.
    async fn turn(&self) -> (Option<SemaphorePermit<'_>>, Duration) {
        if !self.counted {
            return (None, WAIT);
        }
        let held = self.common.places.acquire().await.ok();
        let watches = u32::try_from(self.common.endpoints.load(Relaxed)).unwrap_or(u32::MAX);
        let parallel = u32::try_from(super::PARALLEL).unwrap_or(u32::MAX);
        let wait = if watches <= parallel { WAIT } else { (TURN_AROUND * parallel / watches).max(WAIT_MIN) };
        (held, wait)
    }

    /// The update in an answer; `None` (told once) if it is none.
    fn take(&self, reply: &Reply, last_refusal: &mut String) -> Option<Update> {
        let why = match reply.status {
            200 => match decode(&self.read, &reply.body) {
                Ok(update) => {
                    last_refusal.clear();
                    return Some(update);
                }
                Err(e) => format!("cannot decode the answer: {e}"),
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
        if *last_refusal != why {
            let read = request(&self.read).0;
            if optional {
                tracing::info!(%read, why, "cannot read routes for cluster peering, which needs mesh:read and peering:read");
            } else {
                tracing::warn!(%read, why, "the agent does not answer a question; asking again");
            }
            *last_refusal = why;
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

/// Path and parameters of a read.
fn request(read: &Read) -> (String, Vec<(&'static str, String)>) {
    // Any server may answer: routes should not wait for an election.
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

/// Asks until there is an answer that can be read.
pub(super) async fn until_answered<T>(
    common: &Common,
    path: &'static str,
    read: impl Fn(&[u8]) -> Result<T, String>,
) -> T {
    let mut rng = common.seed.fork(path);
    let mut attempt = 0;
    loop {
        match common.api.get(path, &[], SLACK).await {
            Err(error) => common.metrics.agent_failed(&error),
            Ok(reply) => {
                if common.metrics.agent_answered() {
                    common.api.returned();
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
