//! Decides when a terminating sidecar has drained and may exit.

use super::Lifecycle;
use std::time::Duration;

/// How long the proxy must be idle before exit. Clients keep sending briefly, until they learn that the pod is terminating.
const QUIET: Duration = Duration::from_secs(2);

/// The admin path of the statistics that [`Traffic::from_envoy`] reads.
pub const ENVOY_STATS: &str = "/stats?usedonly&filter=downstream_(cx%7Crq)_(active%7Ctotal)$";

/// A sample of a proxy's connection and request counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Open TCP connections and HTTP requests. An idle HTTP connection does not count.
    pub active: u64,
    /// The number of connections and requests since the proxy started.
    pub total: u64,
}

impl Traffic {
    /// Reads Envoy's statistics in their text form.
    pub fn from_envoy(stats: &str) -> Self {
        let sum = |scope: &str, suffix: &str| {
            let values = stats.lines().filter_map(|line| {
                let (name, value) = line.rsplit_once(": ")?;
                let owner = name.strip_prefix(scope)?.strip_suffix(suffix)?;
                let last = owner.rsplit('.').next()?;
                // Envoy repeats a listener's connection counts per thread, so skip those lines.
                let repeated = scope == "listener." && (last == "main_thread" || last.starts_with("worker_"));
                value.parse::<u64>().ok().filter(|_| owner != "admin" && !repeated)
            });
            values.fold(0, u64::saturating_add)
        };
        let tcp =
            sum("listener.", ".downstream_cx_active").saturating_sub(sum("http.", ".downstream_cx_active"));
        Self {
            active: tcp.saturating_add(sum("http.", ".downstream_rq_active")),
            total: sum("listener.", ".downstream_cx_total")
                .saturating_add(sum("http.", ".downstream_rq_total")),
        }
    }
}

/// The progress of a graceful shutdown.
#[derive(Debug)]
pub struct Drain {
    /// The maximum duration of the drain.
    pub grace: Duration,
    quiet: Duration,
    last_busy: Duration,
    total: Option<u64>,
}

impl Drain {
    /// Starts tracking a shutdown.
    pub fn new(lifecycle: &Lifecycle) -> Self {
        let grace = Duration::from_secs(lifecycle.shutdown_grace_seconds.into());
        // A native sidecar needs no idle period: its application has already exited, so no new request can be served.
        let quiet = if lifecycle.native { Duration::ZERO } else { QUIET };
        Self { grace, quiet, last_busy: Duration::ZERO, total: None }
    }

    /// Records a traffic sample taken `elapsed` after the drain began, and returns whether the drain is complete. It is never complete
    /// while the application runs, because the application may still need its upstreams.
    pub fn is_done(&mut self, elapsed: Duration, traffic: Traffic, application_runs: bool) -> bool {
        let changed = self.total.replace(traffic.total).is_some_and(|total| total != traffic.total);
        if traffic.active > 0 || changed {
            self.last_busy = elapsed;
            return false;
        }
        !application_runs && elapsed >= self.last_busy + self.quiet
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_http_connections_and_the_admin_api_are_not_traffic() {
        let stats = "http.admin.downstream_cx_active: 1\nhttp.admin.downstream_rq_active: 1\n\
            http.admin.downstream_rq_total: 50\nlistener.admin.downstream_cx_active: 1\n\
            listener.admin.main_thread.downstream_cx_active: 1\n\
            http.public_listener.downstream_cx_active: 4\nhttp.public_listener.downstream_rq_active: 1\n\
            http.public_listener.downstream_rq_total: 30\n\
            listener.10.0.0.1_20000.downstream_cx_active: 4\nlistener.10.0.0.1_20000.downstream_cx_total: 5\n\
            listener.10.0.0.1_20000.worker_0.downstream_cx_active: 4\n\
            listener.127.0.0.1_9091.downstream_cx_active: 2\n";
        assert_eq!(Traffic::from_envoy(stats), Traffic { active: 3, total: 35 });
    }

    #[test]
    fn a_sidecar_leaves_after_a_quiet_period() {
        let mut drain = Drain::new(&Lifecycle::default());
        let mut done = |second, active, total, application_runs| {
            drain.is_done(Duration::from_secs(second), Traffic { active, total }, application_runs)
        };
        assert!(!done(0, 0, 7, false), "clients may not know yet");
        assert!(!done(3, 1, 7, false), "a connection is open");
        assert!(!done(6, 0, 8, false), "a request came and went");
        assert!(!done(7, 0, 8, false));
        assert!(!done(8, 0, 8, true), "the application still runs");
        assert!(done(9, 0, 8, false));
    }

    #[test]
    fn a_native_sidecar_leaves_with_its_last_connection() {
        let mut drain = Drain::new(&Lifecycle { native: true, ..Lifecycle::default() });
        assert_eq!(drain.grace, Duration::from_secs(30));
        assert!(!drain.is_done(Duration::ZERO, Traffic { active: 1, total: 7 }, false));
        assert!(drain.is_done(Duration::ZERO, Traffic { active: 0, total: 7 }, false));
    }
}
