//! Names of backups, when the next one is due and which ones expire.

use poll::Backoff;
use std::time::Duration;

/// The tolerated clock skew. A backup dated further in the future has an unknown age.
const CLOCK_SKEW_MS: u64 = 5 * 60 * 1000;
/// The initial retry backoff. It doubles with each consecutive failure.
const RETRY_FIRST: Duration = Duration::from_secs(15);
const NANOS_PER_MS: u64 = 1_000_000;
pub(crate) const NAME_PREFIX: &str = "consul-";

/// A stored backup, verified or not.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Stored {
    /// The backup's ID, which increases with each write. It is Unix time in nanoseconds unless a clock has jumped.
    pub(crate) id: u64,
    pub(crate) size: u64,
    /// The modification time in the storage.
    pub(crate) modified_ms: u64,
}

impl Stored {
    /// Estimates when the backup was taken, as the earlier of the timestamp in its ID and its modification time. A clock jump can make the
    /// first too late, and copying the file can make the second too late.
    pub(crate) fn taken_ms(&self, now_ms: u64) -> Option<u64> {
        Some(self.modified_ms.min(self.id / NANOS_PER_MS)).filter(|taken| *taken <= now_ms + CLOCK_SKEW_MS)
    }
}

/// Returns a backup's file name. It matches Consul's pattern `consul-*.snap`, because storage policies rely on that.
///
/// Retention deletes only files with the `-praetor` suffix. Backups from Consul's snapshot agent are kept, because they may be the only
/// ones that Consul can restore.
pub(crate) fn name(id: u64) -> String {
    format!("{NAME_PREFIX}{id:019}-praetor.snap")
}

/// Parses a backup's ID from its file name. The inverse of [`name`].
pub(crate) fn id_of(file: &str) -> Option<u64> {
    let id = file.strip_prefix(NAME_PREFIX)?.strip_suffix("-praetor.snap")?.parse().ok()?;
    (name(id) == file).then_some(id)
}

pub(crate) fn id_at(unix_ms: u64) -> u64 {
    unix_ms.saturating_mul(NANOS_PER_MS)
}

/// Returns an ID greater than all stored IDs, even if the clock has gone backwards.
pub(crate) fn next_id(stored: &[Stored], now_ms: u64) -> u64 {
    stored.iter().map(|backup| backup.id.saturating_add(1)).fold(id_at(now_ms), u64::max)
}

/// Returns the backups to delete once `new` is verified, oldest first. Backups for which `suspect` is true do not count towards `retain`. A
/// `retain` of 0 keeps all backups.
pub(crate) fn expired(
    stored: &[Stored],
    new: u64,
    retain: usize,
    suspect: impl Fn(&Stored) -> bool,
) -> Vec<u64> {
    let Some(others) = retain.checked_sub(1) else { return Vec::new() };
    let mut older: Vec<&Stored> = stored.iter().filter(|backup| backup.id < new).collect();
    older.sort();
    let mut kept = 0;
    while kept < others
        && let Some(backup) = older.pop()
    {
        kept += usize::from(!suspect(backup));
    }
    older.into_iter().map(|backup| backup.id).collect()
}

pub(crate) fn wait(last_ms: Option<u64>, now_ms: u64, interval: Duration) -> Duration {
    last_ms.map_or(Duration::ZERO, |last| {
        interval.saturating_sub(Duration::from_millis(now_ms.saturating_sub(last)))
    })
}

/// Time until the next attempt after consecutive failures.
pub(crate) fn retry(failures: u32, interval: Duration) -> Duration {
    Backoff::new(RETRY_FIRST, interval).nth(failures.clamp(1, 7) - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;

    fn at(hour: u64) -> Stored {
        Stored { id: id_at(hour * HOUR), size: 1, modified_ms: hour * HOUR }
    }

    #[test]
    fn only_our_own_names_have_an_id() {
        assert_eq!(id_of("consul-1479360073448000000-praetor.snap"), Some(1_479_360_073_448_000_000));
        assert_eq!(id_of(&name(7)), Some(7));
        for other in [
            "consul-1479360073448728784.snap",
            "consul-7-praetor.snap",
            "consul-+479360073448000000-praetor.snap",
            "consul-1479360073448000000-praetor.snap.bak",
        ] {
            assert_eq!(id_of(other), None, "{other}");
        }
    }

    #[test]
    fn retention_keeps_the_newest_good_backups() {
        let stored = [at(3), at(1), at(4), at(2), at(9)];
        let expired = |retain, bad| expired(&stored, at(5).id, retain, |backup| *backup == at(bad));
        assert_eq!(expired(3, 0), [at(1).id, at(2).id]);
        assert_eq!(expired(3, 4), [at(1).id]);
        assert_eq!(expired(1, 0).len(), 4, "one that another process wrote later stays");
        assert!(expired(0, 0).is_empty() && expired(5, 0).is_empty());
    }

    #[test]
    fn a_clock_jump_keeps_the_order_and_the_age() {
        let (now, stored) = (10 * HOUR, [at(9), at(5000)]);
        assert_eq!(stored[1].taken_ms(now), None);
        let new = Stored { id: next_id(&stored, now), size: 1, modified_ms: now };
        assert_eq!(expired(&stored, new.id, 2, |_| false), [at(9).id]);
        assert_eq!(new.taken_ms(now), Some(now));
        assert_eq!(Stored { modified_ms: now, ..at(1) }.taken_ms(now), Some(HOUR), "a copy is not fresh");
    }

    #[test]
    fn the_schedule_follows_the_last_backup() {
        let hour = Duration::from_millis(HOUR);
        assert_eq!(wait(None, HOUR, hour), Duration::ZERO);
        assert_eq!(wait(Some(HOUR), HOUR + HOUR / 4, hour), hour * 3 / 4);
        assert_eq!(wait(Some(HOUR), 3 * HOUR, hour), Duration::ZERO);
        assert_eq!(wait(Some(HOUR + 1), HOUR, hour), hour);
        assert_eq!([1, 2, 99].map(|failures| retry(failures, hour).as_secs()), [15, 30, 960]);
        assert_eq!(retry(1, Duration::from_secs(2)), Duration::from_secs(2));
    }
}
