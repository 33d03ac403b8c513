//! Detects a firewall that drops UDP. Members stay alive through the TCP fallback probes, so nothing else would reveal it.

use crate::NodeId;
use std::{collections::BTreeMap, time::Duration};

/// A warning is logged after this many consecutive probes succeed only over TCP, whether of one member or of all members together.
const STREAK: u8 = 3;
/// Maximum number of members for which consecutive TCP-only probes are counted.
const TRACKED_MAX: usize = 64;
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default, Debug)]
pub(super) struct UdpHealth {
    all: u8,
    each: BTreeMap<NodeId, u8>,
    next_warning: Duration,
}

impl UdpHealth {
    /// Records an acknowledged probe. Returns whether to warn that UDP appears to be blocked.
    pub(super) fn record(&mut self, now: Duration, target: NodeId, tcp_only: bool) -> bool {
        if !tcp_only {
            self.all = 0;
            self.each.remove(&target);
            return false;
        }
        if self.each.len() >= TRACKED_MAX {
            self.each.clear();
        }
        let streak = self.each.entry(target).or_default();
        (*streak, self.all) = (streak.saturating_add(1), self.all.saturating_add(1));
        let due = self.all.max(*streak) >= STREAK && now >= self.next_warning;
        if due {
            self.next_warning = now + WARNING_INTERVAL;
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_without_udp_stays_alive_and_is_reported() {
        let (mut a, mut b) = (crate::hostile_tests::core(1), crate::hostile_tests::core(2));
        let answer = b.handle_request(Duration::ZERO, &a.sync_request(Duration::ZERO, true)).unwrap();
        a.join_answered(Duration::ZERO, &answer.body).unwrap();
        let mut reported = Vec::new();
        for now in (0..200).map(|n| Duration::from_millis(n * 100)) {
            a.handle_timers(now);
            while let Some(output) = a.poll_output() {
                match output {
                    crate::Output::Ping { id, number } => {
                        let answer = b.handle_request(now, &a.ping_request(id)).unwrap();
                        a.ping_answered(now, number, &answer.body).unwrap();
                    }
                    crate::Output::UdpBlocked(addr) => reported.push(addr),
                    _ => {}
                }
            }
        }
        assert_eq!(reported, [b.id().addr()]);
        assert_eq!(a.counters().probes_failed, 0);
    }

    #[test]
    fn only_a_streak_warns_and_only_once_a_minute() {
        let id = |n: u16| NodeId::new(([10, 0, 0, 1], n).into(), &"n".into(), 1);
        let warnings = |probes: &[(u16, bool)]| {
            let mut health = UdpHealth::default();
            let at = (0..).map(|n| Duration::from_secs(n * 10));
            probes
                .iter()
                .zip(at)
                .filter(|((n, tcp_only), now)| health.record(*now, id(*n), *tcp_only))
                .count()
        };
        assert_eq!(warnings(&[(1, true), (1, true), (1, false), (1, true), (2, true), (3, false)]), 0);
        assert_eq!(warnings(&[(1, true), (2, true), (3, true)]), 1, "this member is behind the firewall");
        assert_eq!(warnings(&[(1, true), (2, false), (1, true), (2, false), (1, true)]), 1, "another one is");
        assert_eq!(warnings(&[(1, true); 9]), 2);
    }
}
