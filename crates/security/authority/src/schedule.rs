//! The renewal schedule of leaf certificates. Pure: time and randomness are arguments.

use std::time::Duration;

/// The period over which agents spread their CSRs after a root rotation.
pub(crate) const WINDOW: Duration = Duration::from_secs(30);
/// The earliest and latest renewal time, in tenths of a leaf's lifetime.
const TENTHS: (i64, i64) = (6, 9);

/// Returns the renewal time in Unix seconds. `jitter` (0 to 1) selects a point between 60% and 90% of the lifetime.
pub fn renew_at(valid_after: i64, valid_before: i64, jitter: f64) -> i64 {
    let lifetime = valid_before.saturating_sub(valid_after).max(0);
    let (from, to) = (lifetime / 10 * TENTHS.0, lifetime / 10 * TENTHS.1);
    valid_after.saturating_add(from).saturating_add(((to - from) as f64 * jitter.clamp(0.0, 1.0)) as i64)
}

/// Returns the delay before renewing a certificate issued `age` ago. The delay is clamped, so that a slow wall clock cannot postpone the
/// renewal, and a fast wall clock cannot cause back-to-back renewals.
pub fn renewal_wait(valid_after: i64, renew_at: i64, now: i64, age: Duration) -> Duration {
    let seconds_after = |from: i64| Duration::from_secs(renew_at.saturating_sub(from).max(0).unsigned_abs());
    let planned = seconds_after(valid_after);
    seconds_after(now).clamp(WINDOW.min(planned / 10).saturating_sub(age), planned.saturating_sub(age))
}

/// Whether a leaf is past its latest renewal time and must be renewed before it is served.
pub(crate) fn is_overdue(valid_after: i64, valid_before: i64, now: i64) -> bool {
    now >= renew_at(valid_after, valid_before, 1.0)
}

/// Returns the backoff after the CA rate-limits a CSR. Time is divided into periods of length `WINDOW`, and the retry falls at a random
/// point in the next one. `elapsed` is the time since the current period began.
pub(crate) fn next_window(elapsed: Duration, jitter: f64) -> Duration {
    WINDOW.saturating_sub(elapsed) + WINDOW.mul_f64(jitter.clamp(0.0, 1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewal_is_between_six_and_nine_tenths() {
        let hour = 3600;
        assert_eq!(renew_at(1000, 1000 + 10 * hour, 0.0), 1000 + 6 * hour);
        assert_eq!(renew_at(1000, 1000 + 10 * hour, 1.0), 1000 + 9 * hour);
        assert_eq!(renew_at(1000, 1000 + 10 * hour, 0.5), 1000 + 7 * hour + hour / 2);
        assert!(!is_overdue(0, 1000, 899) && is_overdue(0, 1000, 900));
        assert_eq!(renew_at(9, 3, 0.5), 9, "a damaged one is renewed at once");
    }

    #[test]
    fn a_wrong_clock_neither_skips_a_renewal_nor_repeats_it_at_once() {
        let wait = |now, age| renewal_wait(10_000, 13_000, now, Duration::from_secs(age)).as_secs();
        assert_eq!((wait(11_000, 1000), wait(12_500, 1000)), (2000, 500), "right, and after a suspension");
        assert_eq!((wait(0, 1000), wait(0, 3000)), (2000, 0), "behind");
        assert_eq!((wait(99_000, 0), wait(99_000, 30)), (30, 0), "ahead");
    }

    #[test]
    fn the_next_window_is_never_this_one() {
        let s = Duration::from_secs;
        assert_eq!(next_window(s(0), 0.0), s(30));
        assert_eq!(next_window(s(10), 0.5), s(35));
        assert_eq!(next_window(s(99), 1.0), s(30));
    }
}
