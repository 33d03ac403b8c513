//! Derives disk health from the log writer's measurements.

use super::{DiskProblem, DiskStatus};
use crate::{storage::is_out_of_space, wal::Reading};
use std::time::Duration;
use tokio::time::Instant;

/// The smoothed sync time at which a disk counts as slow. It recovers below half of this value.
const SLOW: Duration = Duration::from_millis(500);
/// The sync time measurement expires after this long without a sync.
const SLOW_FOR: Duration = Duration::from_secs(60);
const HUNG: Duration = Duration::from_secs(10);
/// A disk with less free space than this (capped at a tenth of its size) is nearly full, regardless of the state's size.
const LOW_BYTES: u64 = 1 << 30;

/// The space that the log and snapshots need.
#[derive(Clone, Copy)]
pub(super) struct Needs {
    pub(super) segment: u64,
    /// The estimated size of the next snapshot.
    pub(super) snapshot: u64,
    /// Whether the last snapshot attempt ran out of space.
    pub(super) snapshot_lacked_space: bool,
}

pub(super) fn assess(
    reading: &Reading,
    needs: Needs,
    before: Option<DiskProblem>,
    now: Instant,
) -> DiskStatus {
    let busy = reading.busy_since.map_or(Duration::ZERO, |since| now - since);
    let mean = reading.sync.filter(|(_, at)| now - *at < SLOW_FOR).map_or(Duration::ZERO, |(mean, _)| mean);
    let is_slow = mean >= if before == Some(DiskProblem::Slow) { SLOW / 2 } else { SLOW };
    let next_segment = if reading.has_spare { 0 } else { needs.segment };
    // Reserve room for a snapshot, because the log can be purged only after a snapshot is written. Cap that room at a tenth of the disk, so
    // that a large state does not block writes on a half-empty disk.
    let reserved = reading.space.map_or(0, |space| next_segment + needs.snapshot.min(space.total / 10));
    let by_space = reading.space.and_then(|space| {
        let low = (next_segment + 2 * needs.snapshot)
            .max(LOW_BYTES.min(space.total / 10))
            .max(reserved + needs.segment);
        [(reserved, DiskProblem::Full), (low, DiskProblem::NearlyFull)]
            .into_iter()
            .find(|(bytes, _)| space.free < *bytes)
    });
    let by_error = reading.obstacle().or(reading.spare_error.as_ref());
    let problems = [
        is_slow.then_some(DiskProblem::Slow),
        needs.snapshot_lacked_space.then_some(DiskProblem::NearlyFull),
        by_space.map(|(_, problem)| problem),
        by_error
            .map(|error| if is_out_of_space(error) { DiskProblem::Full } else { DiskProblem::Unwritable }),
        (busy >= HUNG).then_some(DiskProblem::Hung),
    ];
    DiskStatus {
        problem: problems.into_iter().flatten().max(),
        space: reading.space,
        reserved,
        sync: mean.max(busy),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Space;
    use DiskProblem::*;
    use std::{io, sync::Arc};

    const MIB: u64 = 1 << 20;

    fn problem(reading: &Reading, snapshot: u64, before: Option<DiskProblem>) -> Option<DiskProblem> {
        let needs = Needs { segment: 16 * MIB, snapshot: snapshot * MIB, snapshot_lacked_space: false };
        assess(reading, needs, before, Instant::now()).problem
    }

    #[test]
    fn space_thresholds_depend_on_the_state_size() {
        // Total, free and snapshot sizes, in MiB.
        for (total, free, snapshot, expected) in [
            (1_000_000, 2000, 100, None),
            (1_000_000, 1000, 100, Some(NearlyFull)),
            (1_000_000, 115, 100, Some(Full)),
            (100_000, 5000, 3000, Some(NearlyFull)),
            (100_000, 3000, 3000, Some(Full)),
            (110, 30, 65, Some(NearlyFull)),
            (110, 26, 65, Some(Full)),
            (64, 48, 1, None),
        ] {
            let reading =
                Reading { space: Some(Space { free: free * MIB, total: total * MIB }), ..Reading::default() };
            assert_eq!(problem(&reading, snapshot, None), expected, "{free} of {total} for {snapshot}");
        }
        assert_eq!(problem(&Reading::default(), 1 << 30, None), None, "an unknown size");
    }

    #[tokio::test(start_paused = true)]
    async fn errors_and_times_are_judged_without_a_size() {
        let failing =
            |kind: io::ErrorKind| Reading { spare_error: Some(Arc::new(kind.into())), ..Reading::default() };
        assert_eq!(problem(&failing(io::ErrorKind::QuotaExceeded), 0, None), Some(Full));
        assert_eq!(problem(&failing(io::ErrorKind::ReadOnlyFilesystem), 0, None), Some(Unwritable));
        let syncing =
            |ms| Reading { sync: Some((Duration::from_millis(ms), Instant::now())), ..Reading::default() };
        assert_eq!(problem(&syncing(300), 0, None), None);
        assert_eq!(problem(&syncing(300), 0, Some(Slow)), Some(Slow));
        let busy = Reading { busy_since: Some(Instant::now()), ..syncing(700) };
        assert_eq!(problem(&busy, 0, None), Some(Slow));
        tokio::time::advance(HUNG).await;
        assert_eq!(problem(&busy, 0, None), Some(Hung));
    }
}
