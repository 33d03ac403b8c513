//! Decides whether a series of measurements keeps growing.
//!
//! The first quarter is warm-up. Each remaining quarter is reduced to its minimum, which ignores peaks and the sawtooth of logs and
//! allocators. A series grows if each minimum exceeds the previous minimum, so neither a single step nor a plateau counts as growth.

/// The minimum length of a series for a trend: three samples in each quarter.
pub const SAMPLES_MIN: usize = 12;
/// The percentage by which a quarter's minimum must exceed the earlier minimum to count as growth.
const RISE_PERCENT: u64 = 2;

/// The minimum value in each of the second, third and fourth quarters of a series of samples.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Trend(pub [u64; 3]);

impl Trend {
    /// Computes the trend of a series; `None` if it has fewer than [`SAMPLES_MIN`] samples.
    pub fn of(samples: &[u64]) -> Option<Self> {
        let len = samples.len();
        let minimum =
            |n: usize| samples[len * n / 4..len * (n + 1) / 4].iter().copied().fold(u64::MAX, u64::min);
        (len >= SAMPLES_MIN).then(|| Self([1, 2, 3].map(minimum)))
    }

    /// Whether the series keeps growing: each quarter's minimum exceeds the previous one's by more than both `noise` and `RISE_PERCENT`.
    pub fn grows(self, noise: u64) -> bool {
        self.0.windows(2).all(|pair| pair[1] > pair[0] + noise.max(pair[0] * RISE_PERCENT / 100))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grows(sample: impl Fn(u64) -> u64) -> bool {
        Trend::of(&(0..100).map(sample).collect::<Vec<_>>()).unwrap().grows(10)
    }

    #[test]
    fn a_leak_grows_even_under_a_larger_sawtooth() {
        assert!(grows(|n| 100 + n));
        assert!(grows(|n| 100 + n + n % 7 * 1000));
        assert!(grows(|n| 100 + n / 20 * 30), "in steps");
        assert!(grows(|n| if n < 20 { 5000 } else { 100 + n }), "after a high start");
    }

    #[test]
    fn bounded_series_do_not_grow() {
        assert!(!grows(|_| 100));
        assert!(!grows(|n| 100 + n % 20 * 1000), "a sawtooth");
        assert!(!grows(|n| 100 * n.min(50)), "a plateau from halfway");
        assert!(!grows(|n| if n < 70 { 100 } else { 5000 }), "one step");
        assert!(!grows(|n| 100 + n % 2 * n * 100), "rising peaks that are released");
        assert!(!grows(|n| 1000 - n));
    }

    #[test]
    fn rises_must_exceed_the_noise_and_a_share_of_the_level() {
        assert!(Trend([100, 111, 122]).grows(10) && !Trend([100, 110, 122]).grows(10));
        assert!(Trend([10_000, 10_201, 10_406]).grows(10) && !Trend([10_000, 10_200, 10_406]).grows(10));
    }

    #[test]
    fn a_short_series_has_no_trend() {
        let samples: Vec<u64> = (0..13).collect();
        assert_eq!(Trend::of(&samples[..11]), None);
        assert_eq!(Trend::of(&samples[..12]), Some(Trend([3, 6, 9])));
        assert_eq!(Trend::of(&samples), Some(Trend([3, 6, 9])));
    }
}
