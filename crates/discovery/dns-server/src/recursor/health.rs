//! Decides which recursors to avoid, when to probe them, and what to log. The caller supplies the time.

use dns::Transport;
use std::{net::SocketAddr, time::Duration};
use tokio::time::Instant;

/// Consecutive queries without a reply, after which a recursor is asked last.
const SILENCES_MAX: u32 = 3;
/// Consecutive queries without an answer, after which a recursor is logged although it replies. It keeps its place, because one that
/// serves only private zones refuses all other names, and the next recursor would deny that the private names exist.
const ERRORS_MAX: u32 = 20;
/// How often an avoided recursor gets a copy of a query.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// The least time between two warnings about one recursor.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A recursor, and the transport to it. A firewall may pass only one of the two.
pub(super) type Route = (SocketAddr, Transport);

/// The result of one query.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Attempt {
    Answered,
    /// A reply such as `SERVFAIL` or `REFUSED`.
    Declined,
    /// A timeout or a network error.
    Silent,
}

/// A change to log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Change {
    Failed,
    Recovered,
}

#[derive(Default)]
struct State {
    silences: u32,
    errors: u32,
    replied: Option<Instant>,
    probed: Option<Instant>,
    warned: Option<Instant>,
    is_reported: bool,
}

#[derive(Default)]
pub(super) struct Health(Vec<(Route, State)>);

impl Health {
    fn state(&mut self, route: Route) -> &mut State {
        let at = self.0.iter().position(|(known, _)| *known == route).unwrap_or_else(|| {
            self.0.push((route, State::default()));
            self.0.len() - 1
        });
        &mut self.0[at].1
    }

    /// Moves the silent ones among all configured `recursors` to the end.
    pub fn order(&mut self, mut recursors: Vec<SocketAddr>, transport: Transport) -> Vec<SocketAddr> {
        self.0.retain(|((address, _), _)| recursors.contains(address));
        recursors.sort_by_key(|to| self.state((*to, transport)).silences >= SILENCES_MAX);
        recursors
    }

    /// Returns the silent recursors that are due for a probe, and counts them as probed.
    pub fn take_probes(&mut self, transport: Transport, now: Instant) -> Vec<SocketAddr> {
        let mut probes = Vec::new();
        for ((to, over), state) in &mut self.0 {
            let is_due = state.probed.is_none_or(|at| now >= at + PROBE_INTERVAL);
            if *over == transport && state.silences >= SILENCES_MAX && is_due {
                state.probed = Some(now);
                probes.push(*to);
            }
        }
        probes
    }

    /// The recursors whose failure has been logged, and that have not answered since.
    pub fn failing(&self) -> Vec<SocketAddr> {
        self.0.iter().filter(|(_, state)| state.is_reported).map(|((to, _), _)| *to).collect()
    }

    /// Whether the recursor has not replied since it last failed to.
    pub fn is_silent(&mut self, route: Route) -> bool {
        self.state(route).silences > 0
    }

    /// Records the result of a query that was sent at `sent`.
    pub fn record(&mut self, route: Route, attempt: Attempt, sent: Instant, now: Instant) -> Option<Change> {
        let state = self.state(route);
        match attempt {
            // The recursor has replied to other queries meanwhile, so the name is at fault.
            Attempt::Silent if state.replied.is_some_and(|at| at > sent) => return None,
            Attempt::Silent => state.silences = state.silences.saturating_add(1),
            Attempt::Answered | Attempt::Declined => (state.silences, state.replied) = (0, Some(now)),
        }
        if attempt == Attempt::Answered {
            state.errors = 0;
            return std::mem::take(&mut state.is_reported).then_some(Change::Recovered);
        }
        state.errors = state.errors.saturating_add(1);
        let is_failing = state.silences >= SILENCES_MAX || state.errors >= ERRORS_MAX;
        if !is_failing || state.is_reported || state.warned.is_some_and(|at| now < at + WARNING_INTERVAL) {
            return None;
        }
        (state.is_reported, state.warned) = (true, Some(now));
        Some(Change::Failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{IpAddr, Ipv4Addr};

    const A: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 1);
    const B: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 2);

    fn record(
        health: &mut Health,
        to: SocketAddr,
        attempt: Attempt,
        times: u32,
        now: Instant,
    ) -> Vec<Change> {
        (0..times).filter_map(|_| health.record((to, Transport::Udp), attempt, now, now)).collect()
    }

    fn order(health: &mut Health, now: Instant) -> (Vec<SocketAddr>, Vec<SocketAddr>) {
        (health.order(vec![A, B], Transport::Udp), health.take_probes(Transport::Udp, now))
    }

    #[test]
    fn a_silent_recursor_is_asked_last_and_probed_until_it_answers() {
        let (mut health, now) = (Health::default(), Instant::now());
        assert_eq!(record(&mut health, A, Attempt::Silent, SILENCES_MAX - 1, now), []);
        assert_eq!(order(&mut health, now), (vec![A, B], vec![]));
        assert_eq!(record(&mut health, A, Attempt::Silent, 1000, now), [Change::Failed]);
        assert_eq!(order(&mut health, now), (vec![B, A], vec![A]));
        assert_eq!(order(&mut health, now + PROBE_INTERVAL / 2), (vec![B, A], vec![]));
        assert_eq!(order(&mut health, now + PROBE_INTERVAL), (vec![B, A], vec![A]));
        assert_eq!(health.order(vec![A, B], Transport::Tcp), [A, B]);
        assert_eq!(record(&mut health, A, Attempt::Answered, 9, now), [Change::Recovered]);
        assert_eq!(order(&mut health, now), (vec![A, B], vec![]));
    }

    #[test]
    fn if_all_are_silent_all_are_asked_in_order() {
        let (mut health, now) = (Health::default(), Instant::now());
        for to in [B, A] {
            record(&mut health, to, Attempt::Silent, SILENCES_MAX, now);
        }
        assert_eq!(order(&mut health, now).0, [A, B]);
    }

    #[test]
    fn a_recursor_that_replies_keeps_its_place() {
        let (mut health, sent) = (Health::default(), Instant::now());
        let later = sent + Duration::from_secs(1);
        assert_eq!(record(&mut health, A, Attempt::Declined, 1000, later), [Change::Failed]);
        for _ in 0..1000 {
            health.record((A, Transport::Udp), Attempt::Silent, sent, later);
        }
        assert_eq!(order(&mut health, later), (vec![A, B], vec![]));
    }

    #[test]
    fn a_flapping_recursor_is_logged_twice_a_minute() {
        let (mut health, start) = (Health::default(), Instant::now());
        let mut changes = Vec::new();
        for now in (0..120).map(|second| start + Duration::from_secs(second)) {
            changes.extend(record(&mut health, A, Attempt::Silent, SILENCES_MAX, now));
            changes.extend(record(&mut health, A, Attempt::Answered, 1, now));
        }
        assert_eq!(changes, [Change::Failed, Change::Recovered].repeat(2));
    }
}
