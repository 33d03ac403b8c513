//! Outlier detection: which endpoints are ejected, and for how long.

use crate::happens;
use proxy_plan::{Ejection, Ppm, defaults};
use rand::Rng;
use std::time::Duration;

/// The outcome of a connection or request to an endpoint.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Observation {
    /// The endpoint responded with this status. An accepted TCP connection counts as 200.
    Status(u16),
    /// The connection attempt failed.
    ConnectFailure,
    /// The connection was reset, or the request timed out.
    LocalFailure,
}

/// The consecutive failures of an endpoint.
#[derive(Clone, Copy, Default, Debug)]
pub struct Streaks {
    errors: u32,
    gateway_errors: u32,
    local_failures: u32,
}

impl Streaks {
    /// Records the outcome of a request or connection, and returns whether outlier detection should eject the endpoint.
    pub fn record(&mut self, plan: &Ejection, observation: Observation, rng: &mut dyn Rng) -> bool {
        let status = match observation {
            Observation::Status(status) => status,
            _ if plan.local_failures.is_none() => 503,
            Observation::ConnectFailure | Observation::LocalFailure => {
                return reaches(&mut self.local_failures, true, plan.local_failures);
            }
        };
        self.local_failures = 0;
        let failures = plan.failures.unwrap_or(defaults::EJECTION_FAILURES);
        let enforced = Ppm(plan.enforcing_failures.unwrap_or(100).saturating_mul(10_000));
        let by_errors = reaches(&mut self.errors, status >= 500, Some(failures)) && happens(enforced, rng);
        reaches(&mut self.gateway_errors, (502..=504).contains(&status), plan.gateway_errors) || by_errors
    }
}

/// Updates a failure streak. If the streak reaches `limit`, resets it and returns true.
fn reaches(streak: &mut u32, failed: bool, limit: Option<u32>) -> bool {
    *streak = if failed { streak.saturating_add(1) } else { 0 };
    let reached = failed && limit.is_some_and(|limit| *streak >= limit);
    if reached {
        *streak = 0;
    }
    reached
}

#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Ejections {
    /// When the latest ejection ends.
    pub(crate) until: Duration,
    /// Whether this ejection may be ended early to make room for ejecting another endpoint.
    pub(crate) is_provisional: bool,
    /// Whether the ejection exceeds the limit that Envoy would enforce.
    pub(crate) exceeds_limit: bool,
    /// Whether the endpoint's host fails to respond to probes.
    pub(crate) is_silent: bool,
    recent: u32,
}

impl Ejections {
    /// Ejects the endpoint for the base ejection time multiplied by its number of recent ejections. That number drops by one for each
    /// interval without an ejection.
    pub(crate) fn eject(&mut self, plan: &Ejection, now: Duration) {
        let interval = plan.interval.unwrap_or(defaults::EJECTION_INTERVAL).as_millis().max(1);
        let base = plan.base_time.unwrap_or(defaults::EJECTION_TIME);
        let forgiven =
            u32::try_from(now.saturating_sub(self.until).as_millis() / interval).unwrap_or(u32::MAX);
        self.recent = self.recent.saturating_sub(forgiven).saturating_add(1);
        let time = base.saturating_mul(self.recent).min(base.max(defaults::EJECTION_TIME * 10));
        let end = now.saturating_add(time).as_millis().next_multiple_of(interval);
        self.until = Duration::from_millis(end.try_into().unwrap_or(u64::MAX));
    }
}

/// Whether failed connections can eject an endpoint at all.
pub fn is_enforced(plan: &Ejection) -> bool {
    plan.max_percent != Some(0)
        && (plan.enforcing_failures != Some(0)
            || plan.local_failures.is_some()
            || plan.gateway_errors.is_some())
}

/// Whether one more of `total` endpoints may be ejected.
pub(crate) fn has_room(plan: &Ejection, ejected: usize, total: usize) -> bool {
    let percent = plan.max_percent.unwrap_or(defaults::EJECTION_PERCENT) as usize;
    (ejected + 1) * 100 <= percent * total || ejected == 0 && plan.by_policy && plan.max_percent.is_none()
}

#[cfg(test)]
mod tests {
    use super::{Observation::*, *};
    use crate::testing::rng;

    #[test]
    fn only_consecutive_failures_of_one_kind_eject() {
        let ejects_at = |plan: Ejection, seen: &[Observation]| {
            let mut streaks = Streaks::default();
            seen.iter().position(|one| streaks.record(&plan, *one, &mut rng()))
        };
        let two = Ejection { failures: Some(2), ..Ejection::default() };
        let seen = [Status(500), Status(404), Status(500), LocalFailure, LocalFailure];
        assert_eq!(ejects_at(two, &seen), Some(3));
        assert_eq!(ejects_at(Ejection { local_failures: Some(2), ..two }, &seen), Some(4));
        assert_eq!(ejects_at(Ejection { enforcing_failures: Some(0), ..two }, &seen), None);
    }

    #[test]
    fn repeated_ejections_last_longer_until_they_are_forgiven() {
        let mut ejections = Ejections::default();
        let ends = [1, 41, 500].map(|second| {
            ejections.eject(&Ejection::default(), Duration::from_secs(second));
            ejections.until.as_secs()
        });
        assert_eq!(ends, [40, 110, 530]);
    }
}
