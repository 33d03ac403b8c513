//! Queries to upstream DNS recursors.

mod exchange;
mod failures;
mod health;

use crate::{
    flights::{Flights, Role},
    limits::{Class, Client},
    server::Shared,
};
use dns::{DnsConfig, HEADER_BYTES, Name, OwnedData, OwnedRecord, RecursorStrategy, Transport, rcode};
use exchange::{exchange, has_question, name_end};
use failures::Failures;
use health::{Attempt, Change, Health, Route};
use hickory_proto::{op::Message, rr::RData};
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::SliceRandom};
use std::{io, net::SocketAddr, sync::Arc, time::Duration};
use tokio::time::Instant;

/// The TC flag, in the third byte of a message.
const TRUNCATED: u8 = 0x02;
const DNS_PORT: u16 = 53;
/// Maximum records used from one reply to a host name lookup.
const RECORDS_MAX: usize = 64;

/// A recursor that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("Invalid recursor address: {text}: {source}")]
pub struct InvalidRecursor {
    text: String,
    source: io::Error,
}

/// Resolves the configured `recursors` (an IP, `[v6]:port` or `host:port`) to addresses. The default port is 53. Host names are
/// resolved only once, here.
///
/// # Errors
/// The first recursor that cannot be parsed or resolved.
pub async fn resolve_recursors<S: AsRef<str>>(list: &[S]) -> Result<Vec<SocketAddr>, InvalidRecursor> {
    let mut out = Vec::with_capacity(list.len());
    for text in list.iter().map(AsRef::as_ref) {
        let failed = |source| InvalidRecursor { text: text.to_owned(), source };
        if let Ok(ip) = text.trim_matches(['[', ']']).parse() {
            out.push(SocketAddr::new(ip, DNS_PORT));
            continue;
        }
        let with_port = if text.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok()) {
            text.to_owned()
        } else {
            format!("{text}:{DNS_PORT}")
        };
        out.push(runtime::resolver::lookup_first(&with_port).await.map_err(failed)?);
    }
    Ok(out)
}

/// What the queries to recursors share.
#[derive(Default)]
pub(crate) struct Recursors {
    health: Mutex<Health>,
    failures: Mutex<Failures>,
    forwards: Flights<Key, Option<Arc<[u8]>>>,
    hosts: Flights<Key, Option<Arc<[OwnedRecord]>>>,
}

impl Recursors {
    pub(crate) fn failing(&self) -> Vec<SocketAddr> {
        self.health.lock().failing()
    }
}

/// Queries are identical if they differ only in their ID and the case of their name. Flags, EDNS options and signatures can all change the
/// reply, so they count.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Key {
    packet: Arc<[u8]>,
    /// `None` for the agent's own query about a host name, which uses both.
    transport: Option<Transport>,
    recursors: Vec<SocketAddr>,
}

impl Key {
    fn new(packet: &[u8], transport: Option<Transport>, config: &DnsConfig) -> Option<Self> {
        let (end, mut packet) = (name_end(packet)?, packet.to_vec());
        packet[..2].fill(0);
        packet[HEADER_BYTES..end].make_ascii_lowercase();
        Some(Self { packet: packet.into(), transport, recursors: config.recursors.clone() })
    }
}

/// Runs `ask`, unless an identical query is in flight or has just failed, or the client has no room to wait.
async fn merged<V: Clone, F: Future<Output = Option<V>>>(
    shared: &Shared,
    flights: &Flights<Key, Option<V>>,
    key: Key,
    client: Client,
    ask: impl FnOnce() -> F,
) -> Option<V> {
    let _slot = shared.wait_for(Class::Recursors, client)?;
    let failures = &shared.recursors.failures;
    let lead = || async {
        let begun = Instant::now();
        if failures.lock().contains(&key, begun) {
            return None;
        }
        let found = ask().await;
        if found.is_none() {
            failures.lock().record(&key, key.recursors.len(), begun, Instant::now());
        }
        found
    };
    let (found, role) = flights.join(&key, lead).await;
    if role == Role::Follower {
        shared.counters.count_merged();
    }
    found
}

/// Returns the recursors in the order in which to try them.
fn order(shared: &Shared, transport: Transport, config: &DnsConfig, rng: &mut SmallRng) -> Vec<SocketAddr> {
    let mut list = config.recursors.clone();
    if config.recursor_strategy == RecursorStrategy::Random {
        list.shuffle(rng);
    }
    shared.recursors.health.lock().order(list, transport)
}

/// Sends a copy of a query to the avoided recursors that are due. No client waits for it. Only an answered query is suitable: any other may
/// have a name that no recursor resolves, or be in a loop that the probe would keep alive.
fn probe(shared: &Arc<Shared>, packet: &[u8], transport: Transport, config: &DnsConfig, rng: &mut SmallRng) {
    let due = shared.recursors.health.lock().take_probes(transport, Instant::now());
    for to in due {
        let (owned, packet) = (Arc::clone(shared), packet.to_vec());
        let (limit, id) = (config.recursor_timeout, rng.random());
        shared.tasks.spawn_cancellable("dns-probe", async move {
            attempt(&owned, &packet, (to, transport), limit, id).await;
        });
    }
}

/// Asks one recursor and records its health. Returns its reply if that is conclusive or truncated.
async fn attempt(
    shared: &Shared,
    packet: &[u8],
    route: Route,
    limit: Duration,
    id: [u8; 2],
) -> Option<Vec<u8>> {
    let ((recursor, transport), sent) = (route, Instant::now());
    let result = exchange(shared.net.as_ref(), packet, transport, recursor, limit, id).await;
    let (attempt, error) = match &result {
        Ok(reply) if is_conclusive(reply) || reply[2] & TRUNCATED != 0 => (Attempt::Answered, String::new()),
        Ok(reply) => (Attempt::Declined, format!("response code {}", reply[3] & 0x0f)),
        Err(error) => (Attempt::Silent, error.to_string()),
    };
    if attempt != Attempt::Answered {
        shared.counters.count_recursor_failure();
        tracing::debug!(%recursor, %error, "recursor gave no answer");
    }
    let (was_silent, change) = {
        let mut health = shared.recursors.health.lock();
        (health.is_silent(route), health.record(route, attempt, sent, Instant::now()))
    };
    if was_silent && attempt == Attempt::Answered {
        shared.recursors.failures.lock().clear();
    }
    match change {
        Some(Change::Failed) => tracing::warn!(%recursor, ?transport, %error, "recursor is failing"),
        Some(Change::Recovered) => tracing::info!(%recursor, ?transport, "recursor has recovered"),
        None => {}
    }
    result.ok().filter(|_| attempt == Attempt::Answered)
}

/// Forwards a client's query over the transport it arrived on. Returns `None` if it is refused, or no recursor gave a usable reply.
pub(crate) async fn forward(
    shared: &Arc<Shared>,
    packet: &[u8],
    transport: Transport,
    config: &DnsConfig,
    client: Client,
    seed: u64,
) -> Option<Vec<u8>> {
    let ask = || async {
        let mut rng = SmallRng::seed_from_u64(seed);
        for to in order(shared, transport, config, &mut rng) {
            if let Some(reply) =
                attempt(shared, packet, (to, transport), config.recursor_timeout, rng.random()).await
            {
                probe(shared, packet, transport, config, &mut rng);
                return Some(Arc::from(reply));
            }
        }
        None
    };
    let key = Key::new(packet, Some(transport), config)?;
    let mut reply = merged(shared, &shared.recursors.forwards, key, client, ask).await?.to_vec();
    // Each client gets its own ID and its own spelling of the name, which resolvers compare to detect forged replies.
    reply[..2].copy_from_slice(&packet[..2]);
    if has_question(&reply) {
        let name = HEADER_BYTES..name_end(packet)?;
        reply.get_mut(name.clone())?.copy_from_slice(&packet[name]);
    }
    Some(reply)
}

/// Whether the response code makes it unnecessary to ask another recursor.
fn is_conclusive(reply: &[u8]) -> bool {
    matches!(reply[3] & 0x0f, rcode::NOERROR | rcode::NXDOMAIN)
}

/// Resolves a host name's A and CNAME records. There are none if the query is refused or fails.
pub(crate) async fn addresses(
    shared: &Arc<Shared>,
    host: &Name,
    config: &DnsConfig,
    client: Client,
    seed: u64,
) -> Vec<OwnedRecord> {
    // Build a DNS query with recursion desired and one question of type A, class IN.
    let packet = [&[0, 0, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0], host.wire(), &[0, 1, 0, 1]].concat();
    let Some(key) = Key::new(&packet, None, config) else { return Vec::new() };
    let ask = || async { first_records(shared, &packet, config, seed).await.map(Arc::from) };
    let found = merged(shared, &shared.recursors.hosts, key, client, ask).await;
    found.map(|records| records.to_vec()).unwrap_or_default()
}

/// The records from the first recursor that gives a conclusive answer. A truncated answer is retried over TCP. It is kept only as a
/// fallback, in case no recursor returns a complete one.
async fn first_records(
    shared: &Arc<Shared>,
    packet: &[u8],
    config: &DnsConfig,
    seed: u64,
) -> Option<Vec<OwnedRecord>> {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut partial = Vec::new();
    for to in order(shared, Transport::Udp, config, &mut rng) {
        let id = rng.random();
        let ask = |transport| attempt(shared, packet, (to, transport), config.recursor_timeout, id);
        let mut result = ask(Transport::Udp).await;
        if let Some(reply) = &result
            && reply[2] & TRUNCATED != 0
        {
            if partial.is_empty() {
                partial = records(reply).unwrap_or_default();
            }
            result = ask(Transport::Tcp).await;
        }
        if let Some(found) = result.and_then(|reply| records(&reply)) {
            probe(shared, packet, Transport::Udp, config, &mut rng);
            return Some(found);
        }
    }
    (!partial.is_empty()).then_some(partial)
}

/// Parses a reply's records. Returns `None` if the reply is malformed or reports an error other than NXDOMAIN.
fn records(reply: &[u8]) -> Option<Vec<OwnedRecord>> {
    let message = Message::from_vec(reply).ok().filter(|_| is_conclusive(reply))?;
    let name = |n: &hickory_proto::rr::Name| Name::from_labels(n.iter());
    let record = |r: &hickory_proto::rr::Record| {
        let data = match &r.data {
            RData::A(ip) => OwnedData::Address(ip.0.into()),
            RData::AAAA(ip) => OwnedData::Address(ip.0.into()),
            RData::CNAME(target) => OwnedData::Cname(name(&target.0)?),
            _ => return None,
        };
        Some(OwnedRecord { owner: name(&r.name)?, ttl: r.ttl, data })
    };
    Some(message.answers.iter().filter_map(record).take(RECORDS_MAX).collect())
}
