//! Waits until a group of object kinds must be copied again in `-follow` mode.

use crate::{Cluster, read::Watch};
use futures_util::future::{pending, select_all};
use poll::Backoff;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The maximum number of blocking queries per group. An agent allows 200 connections per client by default.
const WATCHES_MAX: usize = 32;
/// The polling interval for an object group that would need more than `WATCHES_MAX` blocking queries.
const POLL: Duration = Duration::from_secs(5);
/// How often an object group without conflicts or errors is compared in full, to detect changes made in the destination.
const RESYNC: Duration = Duration::from_secs(300);
/// The interval between full comparisons of source and destination for a group that has conflicts.
const CONFLICT_RESYNC: Duration = Duration::from_secs(30);
/// The maximum backoff after an error.
const RETRY_MAX: Duration = Duration::from_secs(15);
const WAIT: Duration = Duration::from_secs(60);
/// The minimum time between two copies of a group.
const GAP: Duration = Duration::from_millis(200);

/// The result of the last copy of one group of object kinds.
#[derive(Default)]
pub(super) struct Round {
    pub(super) watches: Vec<Watch>,
    pub(super) took: Duration,
    /// The time since the last full comparison of the KV store. Zero for other groups.
    pub(super) age: Duration,
    pub(super) conflicts: bool,
    /// The number of consecutive copies that ended with errors.
    pub(super) failures: u32,
}

/// The interval between full comparisons of source and destination. It applies to an object group whose last copy had no errors.
pub(super) fn resync_interval(conflicts: bool) -> Duration {
    if conflicts { CONFLICT_RESYNC } else { RESYNC }
}

/// Waits until the source cluster changes or the next periodic comparison is due.
pub(super) async fn until_due(source: &Cluster, round: Round) {
    let mut limit = match round.failures {
        0 => resync_interval(round.conflicts).saturating_sub(round.age),
        failures => Backoff::new(GAP, RETRY_MAX).nth(failures),
    };
    if round.watches.len() > WATCHES_MAX || round.watches.iter().any(|watch| watch.index == 0) {
        limit = limit.min(POLL);
    }
    // Sleep as long as the last copy took, so that a constantly changing source is read at most half of the time.
    sleep(round.took.clamp(GAP, RETRY_MAX)).await;
    let watches = round.watches.iter().filter(|watch| watch.index != 0).take(WATCHES_MAX);
    let changes: Vec<_> = watches.map(|watch| Box::pin(until_changed(source, watch))).collect();
    let any = async { if changes.is_empty() { pending().await } else { select_all(changes).await.0 } };
    let _timed_out = timeout(limit, any).await;
}

/// Waits until a watched listing changes. Also returns on an error, a lower index or an early answer, because the source may have been
/// restarted or restored.
async fn until_changed(source: &Cluster, watch: &Watch) {
    let mut params = watch.params.clone();
    params.extend([("index", watch.index.to_string()), ("wait", format!("{}s", WAIT.as_secs()))]);
    let mut began = Instant::now();
    while let Ok(answer) = source.get(watch.path.clone(), params.clone()).await
        && matches!(answer.status, 200 | 404)
        && answer.index == watch.index
        && began.elapsed() >= WAIT
    {
        began = Instant::now();
    }
}
