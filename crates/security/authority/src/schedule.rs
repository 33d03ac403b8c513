//! When a leaf is renewed. Pure: times and chances are arguments.

use std::time::Duration;

/// Time over which agents spread what they ask for after a change of the root.
pub(crate) const WINDOW: Duration = Duration::from_secs(30);
/// Part of its life after which a leaf may be renewed, and the one after which it must be, in tenths.
const TENTHS: (i64, i64) = (6, 9);

/// When to renew a leaf, Unix seconds: `chance` (0 to 1) picks an instant between 60 and 90 % of its life.
pub fn renew_at(valid_after: i64, valid_before: i64, chance: f64) -> i64 {
    let life = valid_before.saturating_sub(valid_after).max(0);
    let (from, to) = (life / 10 * TENTHS.0, life / 10 * TENTHS.1);
    valid_after.saturating_add(from).saturating_add(((to - from) as f64 * chance.clamp(0.0, 1.0)) as i64)
}

/// How long until a certificate that was issued `age` ago is renewed. A wall clock that is behind cannot delay that beyond its planned
/// age, and one that is ahead cannot make renewals follow each other without a pause.
pub fn renewal_wait(valid_after: i64, renew_at: i64, now: i64, age: Duration) -> Duration {
    let seconds_after = |from: i64| Duration::from_secs(renew_at.saturating_sub(from).max(0).unsigned_abs());
    let planned = seconds_after(valid_after);
    seconds_after(now).clamp(WINDOW.min(planned / 10).saturating_sub(age), planned.saturating_sub(age))
}

/// Whether a leaf is so old that it is renewed before anybody gets it.
pub(crate) fn is_overdue(valid_after: i64, valid_before: i64, now: i64) -> bool {
    now >= renew_at(valid_after, valid_before, 1.0)
}

/// How long to wait after the authority was asked too much, `elapsed` after the begin of a window: to a point of the next one.
pub(crate) fn next_window(elapsed: Duration, chance: f64) -> Duration {
    WINDOW.saturating_sub(elapsed) + WINDOW.mul_f64(chance.clamp(0.0, 1.0))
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
