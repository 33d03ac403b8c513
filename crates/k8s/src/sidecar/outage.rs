//! Tracks since when, and why, the proxy has not followed its configuration.

use k8s_core::sidecar::report::{Cause, Outage};
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// A server ends a stream that it cannot update within half this time. Only time tells, because it sends nothing to an Envoy that is current.
const PROBATION: Duration = Duration::from_secs(20);

struct Streak {
    since: Instant,
    cause: Cause,
    error: String,
    /// When the attempt began that has not failed yet.
    retried: Option<Instant>,
}

impl Streak {
    fn is_over(&self) -> bool {
        self.retried.is_some_and(|retried| retried.elapsed() >= PROBATION)
    }
}

/// The current streak of failures of one kind of request.
#[derive(Default)]
pub(super) struct Failures(Mutex<Option<Streak>>);

impl Failures {
    /// Starts or continues an outage.
    pub(super) fn fail(&self, cause: Cause, error: String) {
        let mut current = self.0.lock();
        let since = current
            .take()
            .filter(|streak| !streak.is_over())
            .map_or_else(Instant::now, |streak| streak.since);
        *current = Some(Streak { since, cause, error, retried: None });
    }

    pub(super) fn clear(&self) {
        self.0.lock().take();
    }

    /// Records that a server has accepted a stream. That ends a failure to connect. Any other outage stops growing, and ends with the
    /// probation unless the stream fails too.
    pub(super) fn opened(&self) {
        let mut current = self.0.lock();
        current.take_if(|streak| {
            matches!(streak.cause, Cause::Unreachable | Cause::Login | Cause::LoginRefused)
        });
        if let Some(streak) = &mut *current {
            streak.retried.get_or_insert_with(Instant::now);
        }
    }

    pub(super) fn outage(&self) -> Option<Outage> {
        let current = self.0.lock();
        let Streak { since, cause, error, retried } = current.as_ref().filter(|streak| !streak.is_over())?;
        let seconds = retried.unwrap_or_else(Instant::now).duration_since(*since).as_secs();
        Some(Outage { seconds, error: Some(error.clone()), cause: *cause })
    }
}

/// The longest outage, with the cause and error of the first one that says more than that no server answers.
pub(super) fn combined(all: [&Failures; 3]) -> Option<Outage> {
    let all = Vec::from_iter(all.into_iter().filter_map(Failures::outage));
    let longest = all.iter().max_by_key(|outage| outage.seconds)?;
    // A rejection is no cause of a lost connection.
    let cause = all.iter().find(|outage| !matches!(outage.cause, Cause::Unreachable | Cause::Rejected));
    Some(Outage { seconds: longest.seconds, ..cause.unwrap_or(longest).clone() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    fn seen(outage: Option<Outage>) -> Option<(Cause, u64)> {
        outage.map(|outage| (outage.cause, outage.seconds))
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_that_opens_and_fails_again_continues_the_outage() {
        let failures = Failures::default();
        for round in 0..3 {
            failures.fail(Cause::Unconfigured, String::new());
            failures.opened();
            advance(PROBATION / 2).await;
            assert_eq!(seen(failures.outage()), Some((Cause::Unconfigured, round * 10)));
        }
        advance(PROBATION / 2).await;
        assert_eq!(failures.outage(), None);
        failures.fail(Cause::Unreachable, String::new());
        assert_eq!(seen(failures.outage()), Some((Cause::Unreachable, 0)));
        failures.opened();
        assert_eq!(failures.outage(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn the_longest_outage_gets_the_most_telling_cause() {
        let [api, xds, rejections] = <[Failures; 3]>::default();
        xds.fail(Cause::Unreachable, String::new());
        advance(Duration::from_secs(30)).await;
        rejections.fail(Cause::Rejected, String::new());
        assert_eq!(seen(combined([&api, &xds, &rejections])), Some((Cause::Unreachable, 30)));
        api.fail(Cause::Login, String::new());
        assert_eq!(seen(combined([&api, &xds, &rejections])), Some((Cause::Login, 30)));
    }
}
