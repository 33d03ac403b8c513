//! Load balancing among the endpoints of a cluster.
//!
//! Ring hash and Maglev are both implemented as rendezvous hashing, which needs no table, spreads keys exactly by weight, and remaps
//! only the keys of added or removed endpoints.

use crate::eject::{self, Ejections, Observation};
use proxy_plan::{Balancer as Policy, Cluster, Ejection, Ppm, WarmUp, defaults};
use rand::{Rng, RngExt as _};
use std::{cmp::Reverse, collections::HashMap, hash::Hasher as _, time::Duration};

/// How often the weights of warming endpoints are raised.
const WARM_UP_STEP: Duration = Duration::from_millis(100);

/// The balancer's view of an endpoint's runtime state.
pub trait Host {
    /// Returns the [`key`] of the endpoint's address.
    fn key(&self) -> u64;
    /// Returns the number of requests and TCP connections in flight.
    fn active(&self) -> u64;
    /// Returns the host name that resolved to the address, if any.
    fn hostname(&self) -> Option<&str> {
        None
    }
}

impl<H: Host> Host for std::sync::Arc<H> {
    fn key(&self) -> u64 {
        H::key(self)
    }
    fn active(&self) -> u64 {
        H::active(self)
    }
    fn hostname(&self) -> Option<&str> {
        H::hostname(self)
    }
}

/// Hashes an address to a key that is the same in every proxy.
pub fn key(address: &str) -> u64 {
    let mut hasher = fnv::FnvHasher::default();
    hasher.write(address.as_bytes());
    mix(hasher.finish())
}

/// The finalizer of SplitMix64.
fn mix(n: u64) -> u64 {
    let n = (n ^ n >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let n = (n ^ n >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    n ^ n >> 31
}

/// Maps `n` to `0.0..1.0`.
fn fraction(n: u64) -> f64 {
    (n >> 11) as f64 / (1_u64 << 53) as f64
}

/// An endpoint's configured load balancing attributes, such as health and weight.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "the fields of the plan")]
pub struct Placement {
    pub healthy: bool,
    pub weight: u32,
    pub priority: u32,
    /// The index and weight of the endpoint's locality group.
    pub share: Option<(u32, u32)>,
}

impl Placement {
    /// Orders the endpoints of one address: healthy ones first, then by priority, then the larger locality share.
    fn precedence(self) -> impl Ord {
        (!self.healthy, self.priority, Reverse(self.share.map(|(group, weight)| (weight, group))))
    }
}

/// Merges endpoints that share an address, by the agent's rule. The agent cannot do it for host names that resolve to one address, and
/// agents before 0.4.0 do not merge at all.
fn merged<H: Host>(endpoints: impl IntoIterator<Item = (H, Placement)>) -> Vec<(H, Placement)> {
    let (mut merged, mut positions) = (Vec::new(), HashMap::new());
    for (host, new) in endpoints {
        let at = *positions.entry(host.key()).or_insert(merged.len());
        match merged.get_mut(at) {
            None => merged.push((host, new)),
            Some(best) if new.precedence() < best.1.precedence() => *best = (host, new),
            Some((_, best)) if new.precedence() == best.precedence() => {
                best.weight = best.weight.saturating_add(new.weight);
            }
            Some(_) => {}
        }
    }
    merged
}

/// An endpoint in the load balancer, with its runtime state.
pub struct Member<H> {
    /// The endpoint's runtime state.
    pub host: H,
    /// The endpoint's settings from the plan.
    pub placement: Placement,
    healthy_since: Duration,
    ejections: Ejections,
}

impl<H> Member<H> {
    /// Whether outlier detection has ejected the endpoint.
    pub fn is_ejected(&self, now: Duration) -> bool {
        now < self.ejections.until || self.ejections.is_silent
    }

    fn is_available(&self, now: Duration) -> bool {
        self.placement.healthy && !self.is_ejected(now)
    }

    /// Returns the fraction of its weight that the endpoint has reached during slow start.
    fn warmth(&self, plan: &WarmUp, now: Duration) -> f64 {
        let part =
            (now.saturating_sub(self.healthy_since).as_secs_f64() / plan.duration.as_secs_f64()).min(1.0);
        let aggression = plan.aggression.map_or(1.0, |n| n.max(1) as f64 / 10_000.0);
        let floor =
            f64::from(plan.min_share.unwrap_or(defaults::WARM_UP_MIN_SHARE).0.max(1)) / f64::from(Ppm::ALL.0);
        part.powf(1.0 / aggression).max(floor)
    }
}

/// Per-request inputs for endpoint selection.
#[derive(Clone, Copy, Default)]
pub struct Criteria<'a> {
    /// The request's hash, for hash-based balancing.
    pub hash: Option<u64>,
    /// Keys of endpoints that must not be chosen.
    pub avoid: &'a [u64],
}

/// The load balancer over one cluster's endpoints.
pub struct Balancer<H> {
    members: Vec<Member<H>>,
    /// The indexes of the members that receive traffic, with cumulative weights.
    candidates: Vec<(usize, f64)>,
    is_uniform: bool,
    /// When `candidates` must be rebuilt.
    valid_until: Duration,
    /// The round-robin counter. It starts at a random value, so that new proxies do not all pick the same endpoint.
    turn: Option<u64>,
}

impl<H> Default for Balancer<H> {
    fn default() -> Self {
        Self {
            members: Vec::new(),
            candidates: Vec::new(),
            is_uniform: true,
            valid_until: Duration::ZERO,
            turn: None,
        }
    }
}

impl<H: Host> Balancer<H> {
    /// All endpoints.
    pub fn members(&self) -> &[Member<H>] {
        &self.members
    }

    /// Replaces the endpoints. Existing endpoints keep their state, and those that share an address become one.
    pub fn replace(&mut self, endpoints: impl IntoIterator<Item = (H, Placement)>, now: Duration) {
        let mut known: HashMap<_, _> =
            self.members.drain(..).map(|member| (member.host.key(), member)).collect();
        for (host, placement) in merged(endpoints) {
            let (host, healthy_since, ejections) = match known.remove(&host.key()) {
                Some(old) => {
                    // The host name can become a request's `Host`, so it must be that of the endpoint that now stands for the address.
                    let host = if old.host.hostname() == host.hostname() { old.host } else { host };
                    (host, if old.placement.healthy { old.healthy_since } else { now }, old.ejections)
                }
                None => (host, now, Ejections::default()),
            };
            self.members.push(Member { host, placement, healthy_since, ejections });
        }
        self.members.shrink_to_fit();
        self.invalidate();
    }

    /// Discards the cached candidates. Must be called when the cluster's plan changes.
    pub fn invalidate(&mut self) {
        self.valid_until = Duration::ZERO;
    }

    /// Ejects an endpoint unless the ejection limit is reached. Returns whether it was ejected.
    pub fn eject(&mut self, key: u64, plan: &Ejection, cause: Observation, now: Duration) -> bool {
        let found =
            self.members.iter().position(|member| member.host.key() == key && !member.is_ejected(now));
        let Some(at) = found else { return false };
        let ejected = self.members.iter().filter(|member| member.is_ejected(now)).count();
        let has_room = eject::has_room(plan, ejected, self.members.len());
        if !(has_room || plan.max_percent.is_none() && self.make_room(key, cause, now)) {
            return false;
        }
        let ejections = &mut self.members[at].ejections;
        ejections.eject(plan, now);
        ejections.is_provisional = !has_room && cause != Observation::ConnectFailure;
        ejections.exceeds_limit = !has_room;
        self.invalidate();
        true
    }

    /// Decides whether to eject an apparently dead endpoint even though the default ejection limit of 10% has been reached. Without this
    /// exception, a cluster of fewer than ten endpoints could never eject one.
    fn make_room(&mut self, key: u64, cause: Observation, now: Duration) -> bool {
        if matches!(cause, Observation::Status(..502 | 505..)) {
            return false;
        }
        // End any provisional ejection, so that only one exists at a time. An ejection is provisional if it exceeds the limit and was not
        // caused by a failed connect. A sidecar also returns 503 when its application is merely overloaded, and more ejections would worsen
        // that. Rolling restarts also replace one endpoint at a time.
        for member in self.members.iter_mut().filter(|member| member.ejections.is_provisional) {
            member.ejections.until = member.ejections.until.min(now);
        }
        self.invalidate();
        let has_room = self.members.iter().any(|other| other.host.key() != key && other.is_available(now));
        if !has_room {
            // The last available endpoint is failing too, so restore ejected endpoints, which may have recovered.
            for member in self.members.iter_mut().filter(|member| member.ejections.exceeds_limit) {
                member.ejections.until = member.ejections.until.min(now);
            }
        }
        has_room
    }

    /// Records whether an endpoint failed to answer a liveness probe, and returns whether that ejects it. An endpoint that health checks
    /// already exclude is not ejected.
    pub fn set_silent(&mut self, key: u64, is_silent: bool) -> bool {
        self.invalidate();
        let Some(member) = self.members.iter_mut().find(|member| member.host.key() == key) else {
            return false;
        };
        member.ejections.is_silent = is_silent && member.placement.healthy;
        member.ejections.is_silent
    }

    /// Returns a healthy but ejected endpoint, as a fallback when [`Self::choose`] finds none. If the cluster sets `max_percent`, only
    /// endpoints that failed a liveness probe qualify.
    pub fn last_resort(&self, plan: &Cluster, avoid: &[u64]) -> Option<&H> {
        let has_limit = plan.ejection.as_ref().is_some_and(|ejection| ejection.max_percent.is_some());
        let candidates = self.members.iter().filter(|member| {
            member.placement.healthy
                && (member.ejections.is_silent || !has_limit)
                && !avoid.contains(&member.host.key())
        });
        candidates
            .min_by_key(|member| (member.ejections.is_silent, member.ejections.until))
            .map(|member| &member.host)
    }

    /// Whether any endpoint is healthy and not ejected.
    pub fn has_available(&self, now: Duration) -> bool {
        self.members.iter().any(|member| member.is_available(now))
    }

    fn refresh(&mut self, plan: &Cluster, now: Duration, avoid: &[u64]) {
        let all =
            || self.members.iter().enumerate().filter(|(_, member)| !avoid.contains(&member.host.key()));
        let available = self.members.iter().filter(|member| member.is_available(now)).count();
        // A cluster with several priorities fails over first, so it enters panic mode only when no endpoint is available.
        let may_panic = available == 0 || self.members.iter().all(|member| member.placement.priority == 0);
        let threshold = plan.panic_percent.unwrap_or(defaults::PANIC_PERCENT) as usize;
        let panics = may_panic && available * 100 < threshold * self.members.len();
        let usable =
            || all().filter(|(_, member)| panics && !member.ejections.is_silent || member.is_available(now));
        let priority = usable().map(|(_, member)| member.placement.priority).min();
        let weight = |member: &Member<H>| {
            f64::from(member.placement.weight.max(1))
                * plan.warm_up.as_ref().map_or(1.0, |w| member.warmth(w, now))
        };
        let chosen = usable().filter(|(_, member)| Some(member.placement.priority) == priority);
        let mut weights: Vec<_> = chosen.map(|(at, member)| (at, weight(member))).collect();
        let mut groups = HashMap::<u32, f64>::new();
        for (at, weight) in &weights {
            if let Some((group, _)) = self.members[*at].placement.share {
                *groups.entry(group).or_default() += weight;
            }
        }
        for (at, weight) in &mut weights {
            if let Some((group, share)) = self.members[*at].placement.share {
                *weight *= f64::from(share.max(1)) / groups[&group];
            }
        }
        self.is_uniform = weights.windows(2).all(|pair| pair[0].1 == pair[1].1);
        let mut sum = 0.0;
        for (_, weight) in &mut weights {
            sum += *weight;
            *weight = sum;
        }
        self.candidates = weights;
        let is_warming = |member: &Member<H>| {
            plan.warm_up.is_some_and(|w| now < member.healthy_since.saturating_add(w.duration))
        };
        let ends = self.members.iter().map(|member| member.ejections.until).filter(|end| *end > now);
        let step = self.members.iter().any(is_warming).then(|| now + WARM_UP_STEP);
        self.valid_until =
            if avoid.is_empty() { ends.chain(step).min().unwrap_or(Duration::MAX) } else { Duration::ZERO };
    }

    /// Picks the endpoint for the next request or connection.
    pub fn choose(
        &mut self,
        plan: &Cluster,
        criteria: Criteria<'_>,
        now: Duration,
        rng: &mut dyn Rng,
    ) -> Option<&H> {
        if now >= self.valid_until || !criteria.avoid.is_empty() {
            self.refresh(plan, now, criteria.avoid);
        }
        let (count, &(last, total)) = (self.candidates.len(), self.candidates.last()?);
        let by_weight =
            |part: f64| self.candidates.partition_point(|(_, sum)| *sum <= part * total).min(count - 1);
        let host = |at: usize| &self.members[self.candidates[at].0].host;
        let at = match (plan.balancer, criteria.hash) {
            _ if count == 1 => return Some(&self.members[last].host),
            (None | Some(Policy::RoundRobin), _) => {
                // A retry starts from a random position, so that it does not advance the round-robin counter used by first attempts.
                let is_first_try = criteria.avoid.is_empty();
                let turn = self.turn.filter(|_| is_first_try).unwrap_or_else(|| rng.next_u32().into());
                if is_first_try {
                    self.turn = Some(turn + 1);
                }
                // Weighted round robin: successive multiples of the golden ratio, modulo 1, spread the picks evenly over the total weight.
                let weighted = || by_weight(fraction(turn.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
                if self.is_uniform { (turn % count as u64) as usize } else { weighted() }
            }
            (Some(Policy::LeastRequest(choices)), _) => {
                let drawn = (0..choices.unwrap_or(2).clamp(1, 64)).map(|_| by_weight(rng.random()));
                drawn.min_by_key(|at| host(*at).active())?
            }
            (Some(Policy::RingHash(_) | Policy::Maglev), Some(hash)) => {
                let score = |at: usize| {
                    let draw = fraction(mix(hash ^ host(at).key()));
                    let before = at.checked_sub(1).map_or(0.0, |at| self.candidates[at].1);
                    if self.is_uniform { draw } else { draw.ln() / (self.candidates[at].1 - before) }
                };
                (0..count).map(|at| (at, score(at))).max_by(|a, b| a.1.total_cmp(&b.1))?.0
            }
            _ => by_weight(rng.random()),
        };
        Some(&self.members[self.candidates[at].0].host)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{plan, rng};
    use serde_json::{Value as Json, json};

    /// A test host whose value is both its index and its number of requests in flight.
    impl Host for usize {
        fn key(&self) -> u64 {
            key(&self.to_string())
        }
        fn active(&self) -> u64 {
            *self as u64
        }
    }

    const PLAIN: Placement = Placement { healthy: true, weight: 1, priority: 0, share: None };
    const DOWN: Placement = Placement { healthy: false, ..PLAIN };

    fn balancer(all: &[Placement]) -> Balancer<usize> {
        let mut out = Balancer::default();
        out.replace(all.iter().copied().enumerate(), Duration::ZERO);
        out
    }

    /// Returns each endpoint's share of 4,000 picks at the time `seconds`, rounded to tenths.
    fn tenths(balancer: &mut Balancer<usize>, cluster: Json, seconds: u64) -> Vec<u32> {
        let (cluster, mut rng, mut counts) = (plan(cluster), rng(), vec![200; balancer.members.len()]);
        for n in 0..4000 {
            let criteria = Criteria { hash: Some(mix(n)), avoid: &[] };
            if let Some(host) = balancer.choose(&cluster, criteria, Duration::from_secs(seconds), &mut rng) {
                counts[*host] += 1;
            }
        }
        counts.into_iter().map(|count| count / 400).collect()
    }

    #[test]
    fn weights_priorities_and_shares_hold_for_every_policy() {
        let (near, far) =
            (Placement { share: Some((0, 80)), ..PLAIN }, Placement { share: Some((1, 20)), ..PLAIN });
        let all = [Placement { weight: 3, ..near }, near, far, Placement { priority: 1, ..PLAIN }, DOWN];
        for policy in ["RoundRobin", "Random", "Maglev"] {
            assert_eq!(
                tenths(&mut balancer(&all), json!({ "balancer": policy }), 0),
                [6, 2, 2, 0, 0],
                "{policy}"
            );
        }
        let least = json!({ "balancer": { "LeastRequest": 9 } });
        assert_eq!(tenths(&mut balancer(&[PLAIN, PLAIN]), least, 0), [10, 0]);
    }

    #[test]
    fn unhealthy_endpoints_get_traffic_only_in_a_panic() {
        let mut most_down = balancer(&[PLAIN, DOWN, DOWN, DOWN, DOWN]);
        assert_eq!(tenths(&mut most_down, json!({}), 0), [2; 5]);
        most_down.invalidate();
        assert_eq!(tenths(&mut most_down, json!({ "panic_percent": 0 }), 0), [10, 0, 0, 0, 0]);
        assert_eq!(tenths(&mut balancer(&[DOWN]), json!({ "panic_percent": 0 }), 0), [0]);
    }

    #[test]
    fn an_ejection_survives_an_update_and_ends() {
        let (mut two, half) =
            (balancer(&[PLAIN, PLAIN]), Ejection { max_percent: Some(50), ..Ejection::default() });
        assert_eq!(
            [0, 1].map(|host: usize| two.eject(
                host.key(),
                &half,
                Observation::ConnectFailure,
                Duration::ZERO
            )),
            [true, false]
        );
        two.replace([(0, PLAIN), (1, DOWN), (1, PLAIN)], Duration::ZERO);
        assert_eq!([29, 30].map(|second| tenths(&mut two, json!({}), second)), [[0, 10], [5, 5]]);
    }

    #[test]
    fn a_silent_endpoint_is_the_last_resort_until_it_answers() {
        let mut all = balancer(&[PLAIN, PLAIN, DOWN]);
        assert_eq!([0, 2, 3].map(|host: usize| all.set_silent(host.key(), true)), [true, false, false]);
        all.replace([(0, PLAIN), (1, PLAIN)], Duration::ZERO);
        assert_eq!(tenths(&mut all, json!({ "panic_percent": 100 }), 3600), [0, 10]);
        let limited = plan(json!({ "ejection": { "max_percent": 10 } }));
        assert_eq!(all.last_resort(&limited, &[1.key()]), Some(&0));
        all.set_silent(0.key(), false);
        assert_eq!(tenths(&mut all, json!({}), 3600), [5, 5]);
    }

    #[test]
    fn dead_endpoints_of_a_small_service_are_ejected() {
        for (max_percent, cause, expected) in [
            (None, Observation::ConnectFailure, [true; 3]),
            (None, Observation::LocalFailure, [false, false, true]),
            (None, Observation::Status(503), [false, false, true]),
            (None, Observation::Status(500), [false; 3]),
            (Some(10), Observation::ConnectFailure, [false; 3]),
        ] {
            let mut all = balancer(&[PLAIN, PLAIN, PLAIN, PLAIN, DOWN]);
            let plan = Ejection { max_percent, ..Ejection::default() };
            for host in 0..3_usize {
                all.eject(host.key(), &plan, cause, Duration::ZERO);
            }
            let ejected = [0, 1, 2].map(|host| all.members[host].is_ejected(Duration::ZERO));
            assert_eq!(ejected, expected, "{cause:?}");
        }
    }

    proptest::proptest! {
        #[test]
        fn default_ejection_never_hides_the_only_live_endpoint(
            count in 2..25_usize,
            failures in proptest::collection::vec((0..25_usize, proptest::bool::ANY), 0..20),
        ) {
            let mut all = balancer(&vec![PLAIN; count]);
            for (host, connects) in failures {
                let cause = if connects { Observation::Status(503) } else { Observation::ConnectFailure };
                all.eject(host.key(), &Ejection::default(), cause, Duration::ZERO);
                proptest::prop_assert!(all.has_available(Duration::ZERO));
            }
            let cluster = Cluster { panic_percent: Some(0), ejection: Some(Ejection::default()), ..Cluster::default() };
            for live in 0..count {
                let avoid = &Vec::from_iter((0..count).filter(|host| *host != live).map(|host| host.key()));
                let chosen = all.choose(&cluster, Criteria { hash: None, avoid }, Duration::ZERO, &mut rng()).copied();
                proptest::prop_assert_eq!(chosen.or(all.last_resort(&cluster, avoid).copied()), Some(live));
            }
        }

        #[test]
        fn sharing_an_address_moves_no_traffic_to_another(
            updates in proptest::collection::vec(
                proptest::collection::vec((0..3_usize, proptest::bool::ANY, 1..4_u32, 0..3_u32), 0..7),
                1..3,
            ),
        ) {
            let (mut all, cluster) = (Balancer::default(), Cluster { panic_percent: Some(0), ..Cluster::default() });
            for update in updates {
                let endpoints: Vec<_> = update
                    .into_iter()
                    .map(|(host, healthy, weight, priority)| (host, Placement { healthy, weight, priority, share: None }))
                    .collect();
                let healthy = || endpoints.iter().filter(|(_, at)| at.healthy);
                let nearest = healthy().map(|(_, at)| at.priority).min();
                let mut expected = [0.0; 3];
                for (host, at) in healthy().filter(|(_, at)| Some(at.priority) == nearest) {
                    expected[*host] += f64::from(at.weight);
                }
                all.replace(endpoints.iter().copied(), Duration::ZERO);
                all.refresh(&cluster, Duration::ZERO, &[]);
                let (mut weights, mut before) = ([0.0; 3], 0.0);
                for (at, sum) in &all.candidates {
                    weights[all.members[*at].host] = sum - std::mem::replace(&mut before, *sum);
                }
                proptest::prop_assert_eq!(weights, expected);
            }
        }
    }

    #[test]
    fn round_robin_starts_anywhere_and_then_takes_turns() {
        let mut rng = rng();
        let orders = (0..30).map(|_| {
            let mut all = balancer(&[PLAIN; 3]);
            [(); 3].map(|()| {
                *all.choose(&Cluster::default(), Criteria::default(), Duration::ZERO, &mut rng).unwrap()
            })
        });
        assert_eq!(std::collections::BTreeSet::from_iter(orders), [[0, 1, 2], [1, 2, 0], [2, 0, 1]].into());
    }

    #[test]
    fn a_new_endpoint_warms_up() {
        let mut all = balancer(&[PLAIN]);
        all.replace([(0, PLAIN), (1, PLAIN)], Duration::from_secs(100));
        let cluster = json!({ "warm_up": { "duration": { "secs": 100, "nanos": 0 } } });
        assert_eq!(
            [100, 125, 200].map(|second| tenths(&mut all, cluster.clone(), second)),
            [[9, 1], [8, 2], [5, 5]]
        );
    }

    #[test]
    fn only_the_keys_of_a_lost_endpoint_move() {
        let (cluster, mut three) = (plan(json!({ "balancer": "Maglev" })), balancer(&[PLAIN; 3]));
        for hash in 0..100 {
            let mut choose = |avoid: &[u64]| {
                *three
                    .choose(&cluster, Criteria { hash: Some(hash), avoid }, Duration::ZERO, &mut rng())
                    .unwrap()
            };
            let (before, after) = (choose(&[]), choose(&[2.key()]));
            assert!(after != 2 && (before == after || before == 2));
        }
    }
}
