//! Decides which queries may wait, and which TCP connections may stay.
//!
//! Every limit is shared by one rule: a party gets a slot only while it holds fewer than are free. One party therefore takes at most half,
//! and busy parties converge on equal shares, with one more share free for a newcomer.

use ahash::AHashMap;
use std::{fmt, hash::Hash, net::IpAddr};
use types::DatacenterName;

/// Queries that wait for the servers of the agent's datacenter.
const LOCAL_MAX: usize = 8192;
/// Queries that wait for other datacenters.
const REMOTE_MAX: usize = 4096;
/// Queries that wait for recursors. Each may hold a socket.
const RECURSING_MAX: usize = 4096;
/// TCP connections, on all addresses.
pub(crate) const TCP_CONNECTIONS_MAX: usize = 2048;
/// TCP connections that wait for recursors, and likewise for other datacenters. The rest remains for local lookups.
const TCP_WAITING_MAX: usize = 512;
/// The sum of the classes.
pub(crate) const WAITING_MAX: usize = LOCAL_MAX + REMOTE_MAX + RECURSING_MAX;

/// What a query waits for.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Class {
    Local,
    Remote(DatacenterName),
    Recursors,
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local => f.write_str("the servers"),
            // The name comes from the query.
            Self::Remote(name) => write!(f, "the datacenter {}", name.as_str().escape_debug()),
            Self::Recursors => f.write_str("the recursors"),
        }
    }
}

/// Who sent a query.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Client {
    /// `None` on a Unix socket.
    pub address: Option<IpAddr>,
    /// Whether the query occupies a connection of the TCP listener while it waits.
    pub holds_connection: bool,
}

/// The slots that each party holds. A party without slots has no entry.
pub(crate) struct Held<K> {
    by_party: AHashMap<K, usize>,
    total: usize,
}

impl<K> Default for Held<K> {
    fn default() -> Self {
        Self { by_party: AHashMap::new(), total: 0 }
    }
}

impl<K: Eq + Hash> Held<K> {
    fn of(&self, party: &K) -> usize {
        self.by_party.get(party).copied().unwrap_or(0)
    }

    /// By how much the free slots of `limit` exceed those of `party`. It may take one unless this is zero.
    pub fn room(&self, party: &K, limit: usize) -> usize {
        limit.saturating_sub(self.total + self.of(party))
    }

    pub fn add(&mut self, party: K) {
        *self.by_party.entry(party).or_default() += 1;
        self.total += 1;
    }

    pub fn remove(&mut self, party: &K) {
        let Some(held) = self.by_party.get_mut(party) else { return };
        *held -= 1;
        self.total -= 1;
        if *held == 0 {
            self.by_party.remove(party);
        }
    }
}

/// One limit, shared among classes, and within each class among addresses.
struct Pool {
    limit: usize,
    classes: Held<Class>,
    addresses: Held<(Class, Option<IpAddr>)>,
}

impl Pool {
    fn new(limit: usize) -> Self {
        Self { limit, classes: Held::default(), addresses: Held::default() }
    }

    fn admits(&self, party: &(Class, Option<IpAddr>)) -> bool {
        let free = match &party.0 {
            datacenter @ Class::Remote(_) => self.classes.room(datacenter, self.limit),
            Class::Local | Class::Recursors => self.limit - self.classes.total,
        };
        self.addresses.of(party) < free
    }
}

/// The queries that wait.
pub(crate) struct Waiting {
    local: Pool,
    /// The pools of all transports, and of TCP.
    remote: [Pool; 2],
    recursors: [Pool; 2],
}

impl Default for Waiting {
    fn default() -> Self {
        Self {
            local: Pool::new(LOCAL_MAX),
            remote: [REMOTE_MAX, TCP_WAITING_MAX].map(Pool::new),
            recursors: [RECURSING_MAX, TCP_WAITING_MAX].map(Pool::new),
        }
    }
}

impl Waiting {
    fn pools(&mut self, class: &Class, client: Client) -> &mut [Pool] {
        let count = 1 + usize::from(client.holds_connection);
        match class {
            Class::Local => std::slice::from_mut(&mut self.local),
            Class::Remote(_) => &mut self.remote[..count],
            Class::Recursors => &mut self.recursors[..count],
        }
    }

    /// Counts a query, or returns `false` if it must be refused.
    pub fn enter(&mut self, class: &Class, client: Client) -> bool {
        let party = (class.clone(), client.address);
        let pools = self.pools(class, client);
        if !pools.iter().all(|pool| pool.admits(&party)) {
            return false;
        }
        for pool in pools {
            pool.classes.add(class.clone());
            pool.addresses.add(party.clone());
        }
        true
    }

    /// Ends the wait of a query that has entered.
    pub fn leave(&mut self, class: &Class, client: Client) {
        let party = (class.clone(), client.address);
        for pool in self.pools(class, client) {
            pool.classes.remove(class);
            pool.addresses.remove(&party);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

    fn client(host: u8, holds_connection: bool) -> Client {
        Client { address: Some([10, 0, 0, host].into()), holds_connection }
    }

    fn remote(number: u8) -> Class {
        Class::Remote(DatacenterName::new(format!("dc{number}")))
    }

    fn flood(waiting: &mut Waiting, class: &Class, client: Client) -> usize {
        std::iter::repeat_with(|| waiting.enter(class, client)).take_while(|entered| *entered).count()
    }

    #[test]
    fn a_full_class_takes_nothing_from_the_others() {
        let mut waiting = Waiting::default();
        for (class, limit) in
            [(Class::Recursors, RECURSING_MAX), (remote(2), REMOTE_MAX / 2), (Class::Local, LOCAL_MAX)]
        {
            let admitted: usize =
                (0..=255).map(|host| flood(&mut waiting, &class, client(host, false))).sum();
            assert_eq!(admitted, limit, "{class:?}");
        }
        assert!(waiting.enter(&remote(3), client(0, false)));
    }

    #[test]
    fn one_address_leaves_room_for_others_and_for_its_own_local_lookups() {
        for (is_tcp, recursing, remote_share) in [(false, 2048, 1366), (true, 256, 171)] {
            let (mut waiting, flooder) = (Waiting::default(), client(1, is_tcp));
            assert_eq!(flood(&mut waiting, &Class::Recursors, flooder), recursing);
            assert_eq!(flood(&mut waiting, &remote(2), flooder), remote_share);
            assert!(waiting.enter(&Class::Recursors, client(2, is_tcp)));
            assert!(waiting.enter(&remote(2), client(2, is_tcp)));
            assert!(waiting.enter(&remote(3), flooder) && waiting.enter(&Class::Local, flooder));
        }
    }

    #[test]
    fn floods_never_starve_a_newcomer_and_leave_nothing_behind() {
        for seed in 0..10 {
            let (mut rng, mut waiting) = (SmallRng::seed_from_u64(seed), Waiting::default());
            let mut entered = std::collections::VecDeque::new();
            let classes = [Class::Local, Class::Recursors, remote(2), remote(3), remote(4)];
            for _ in 0..30_000 {
                let class = &classes[rng.random_range(0..classes.len())];
                let flooder = client(rng.random_range(0..4), rng.random_ratio(1, 4));
                if waiting.enter(class, flooder) {
                    entered.push_back((class, flooder));
                }
                if let Some((class, oldest)) = rng.random_ratio(1, 5).then(|| entered.pop_front()).flatten() {
                    waiting.leave(class, oldest);
                }
                assert!(waiting.enter(class, client(9, true)), "seed {seed}: {class:?}");
                waiting.leave(class, client(9, true));
            }
            for (class, client) in entered {
                waiting.leave(class, client);
            }
            for pool in waiting.remote.iter().chain(&waiting.recursors).chain([&waiting.local]) {
                assert!(pool.classes.by_party.is_empty() && pool.addresses.by_party.is_empty());
            }
        }
    }
}
