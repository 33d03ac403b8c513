//! The servers of the own datacenter, as a client agent sees them.

use parking_lot::Mutex;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use runtime::RngSeed;
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};
use tokio::sync::watch;

/// The delay before a request is retried on a server that it has not tried yet.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(25);
/// The largest mean delay between two attempts of a request.
const RETRY_DELAY_MAX: Duration = Duration::from_millis(400);

/// Servers in the order in which they are tried. The first is used until it fails; then it goes to the end.
pub struct ServerList {
    inner: Mutex<Inner>,
    additions: watch::Sender<()>,
    switches: AtomicU64,
}

struct Inner {
    order: Vec<SocketAddr>,
    rng: ChaCha8Rng,
    /// Whether membership has been told at least once.
    told: bool,
    /// The servers whose contact with their leader is checked, and the queries that wait on each.
    in_use: BTreeMap<SocketAddr, watch::Sender<()>>,
}

impl ServerList {
    /// An empty list.
    pub fn new(seed: RngSeed) -> Self {
        let inner =
            Inner { order: vec![], rng: seed.fork("server list"), told: false, in_use: BTreeMap::new() };
        Self { inner: Mutex::new(inner), additions: watch::Sender::new(()), switches: AtomicU64::new(0) }
    }

    /// Takes over the servers that are alive now; a new one gets a random place, so that load spreads.
    pub fn set(&self, alive: &[SocketAddr]) {
        let mut inner = self.inner.lock();
        let first = inner.order.first().copied();
        inner.told = true;
        inner.order.retain(|s| alive.contains(s));
        for server in alive {
            if !inner.order.contains(server) {
                let len = inner.order.len();
                let at = inner.rng.random_range(0..=len);
                inner.order.insert(at, *server);
                self.additions.send_replace(());
            }
        }
        self.switches.fetch_add((inner.order.first() != first.as_ref()).into(), Relaxed);
    }

    /// Counts how often the server in use has changed or failed. While it stays the same, all requests go over one connection.
    pub(crate) fn switches(&self) -> u64 {
        self.switches.load(Relaxed)
    }

    /// Notified when a server joins or comes back.
    pub fn additions(&self) -> watch::Receiver<()> {
        self.additions.subscribe()
    }

    /// The delay after a request has failed `failures` times. Once it has tried every server, the delay grows and is jittered,
    /// so that the clients of a datacenter neither spin during an outage nor reconnect in the same instant after it.
    pub(crate) fn retry_delay(&self, failures: usize) -> Duration {
        let mut inner = self.inner.lock();
        let Some(repeats) = failures.checked_sub(inner.order.len()) else { return RETRY_DELAY_MIN };
        let mean = RETRY_DELAY_MAX.min(RETRY_DELAY_MIN * (2_u32 << repeats.min(8)));
        mean.mul_f64(inner.rng.random_range(0.5..1.5))
    }

    /// The server to ask.
    pub fn pick(&self) -> Option<SocketAddr> {
        self.inner.lock().order.first().copied()
    }

    /// Moves a server that failed to the end.
    pub fn failed(&self, server: SocketAddr) {
        let mut inner = self.inner.lock();
        if inner.order.first() == Some(&server) {
            inner.order.rotate_left(1);
            self.switches.fetch_add(1, Relaxed);
        }
    }

    /// Has `server` checked at least once, and for as long as the receiver lives. It is notified by [`Self::replace`].
    pub(crate) fn monitor(&self, server: SocketAddr) -> watch::Receiver<()> {
        self.inner.lock().in_use.entry(server).or_default().subscribe()
    }

    /// The servers to check now.
    pub(crate) fn take_monitored(&self) -> Vec<SocketAddr> {
        let mut inner = self.inner.lock();
        let servers = inner.in_use.keys().copied().collect();
        inner.in_use.retain(|_, queries| queries.receiver_count() > 0);
        servers
    }

    /// Puts `better` first, and moves the queries that wait on `server`.
    pub(crate) fn replace(&self, server: SocketAddr, better: SocketAddr) {
        let mut inner = self.inner.lock();
        let Some(at) = inner.order.iter().position(|s| *s == better) else { return };
        inner.order.rotate_left(at);
        self.switches.fetch_add(1, Relaxed);
        if let Some(queries) = inner.in_use.remove(&server) {
            queries.send_replace(());
        }
    }

    /// Moves on to another server from time to time, so that connections spread again after servers joined.
    pub fn rebalance(&self) {
        let mut inner = self.inner.lock();
        if inner.order.len() > 1 {
            let len = inner.order.len();
            let by = inner.rng.random_range(0..len);
            inner.order.rotate_left(by);
            self.switches.fetch_add((by > 0).into(), Relaxed);
        }
    }

    /// Whether membership is known and holds no server: waiting longer is of little use.
    pub fn is_settled_empty(&self) -> bool {
        let inner = self.inner.lock();
        inner.told && inner.order.is_empty()
    }

    /// All of them, in order.
    pub fn all(&self) -> Vec<SocketAddr> {
        self.inner.lock().order.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses() -> Vec<SocketAddr> {
        (1..4).map(|n| SocketAddr::from(([127, 0, 0, n], 8300))).collect()
    }

    #[test]
    fn failed_server_goes_last_and_gone_ones_leave() {
        let a = addresses();
        let list = ServerList::new(RngSeed::fixed(1));
        assert!(!list.is_settled_empty());
        list.set(&a);
        let first = list.pick().unwrap();
        list.failed(first);
        assert_ne!(list.pick(), Some(first));
        assert_eq!(list.all().last(), Some(&first));
        list.set(&a[..1]);
        assert_eq!(list.all(), &a[..1]);
        list.set(&[]);
        assert!(list.is_settled_empty());
    }

    #[test]
    fn only_a_new_server_is_an_addition() {
        let (list, a) = (ServerList::new(RngSeed::fixed(1)), addresses());
        list.set(&a);
        let additions = list.additions();
        list.set(&a[..2]);
        assert!(!additions.has_changed().unwrap());
        list.set(&a);
        assert!(additions.has_changed().unwrap());
    }

    #[test]
    fn retries_back_off_with_jitter_once_every_server_has_failed() {
        let list = ServerList::new(RngSeed::fixed(1));
        list.set(&addresses());
        assert_eq!([1, 2].map(|failures| list.retry_delay(failures)), [RETRY_DELAY_MIN; 2]);
        assert!(list.retry_delay(3) < 3 * RETRY_DELAY_MIN);
        let late = [7, 8, usize::MAX].map(|failures| list.retry_delay(failures));
        assert!(
            late.iter().all(|delay| (RETRY_DELAY_MAX / 2..RETRY_DELAY_MAX * 3 / 2).contains(delay)),
            "{late:?}"
        );
        assert_ne!(late[0], late[1]);
    }
}
