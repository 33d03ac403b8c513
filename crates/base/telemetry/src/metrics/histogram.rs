//! Quantiles without keeping the values: eight buckets for each doubling.

use std::sync::atomic::{AtomicU32, Ordering};

/// From 2^-10 to 2^22 (a microsecond to an hour, in milliseconds); a bucket's middle is within 6 % of what fell into it.
const LOWEST: i32 = -10;
const DOUBLINGS: i32 = 32;
const STEPS: i32 = 8;
const BUCKETS: usize = (DOUBLINGS * STEPS) as usize;

/// Counts by size, filled by many threads.
#[derive(Debug)]
pub(super) struct Histogram(Box<[AtomicU32]>);

impl Histogram {
    pub(super) fn new() -> Self {
        Self((0..BUCKETS).map(|_| AtomicU32::new(0)).collect())
    }

    pub(super) fn record(&self, value: f64, times: u64) {
        if let Some(bucket) = self.0.get(bucket_of(value)) {
            bucket.fetch_add(u32::try_from(times).unwrap_or(u32::MAX), Ordering::Relaxed);
        }
    }

    /// Takes the counts out, leaving zeros.
    pub(super) fn take(&self) -> Sizes {
        let mut out = Sizes::default();
        for (i, bucket) in self.0.iter().enumerate() {
            if bucket.load(Ordering::Relaxed) > 0 {
                out.add(i, bucket.swap(0, Ordering::Relaxed));
            }
        }
        out
    }
}

/// Exponent and the first three bits of the fraction name the bucket.
fn bucket_of(value: f64) -> usize {
    if value.is_nan() || value <= 0.0 {
        return 0;
    }
    let eighths = i64::try_from(value.to_bits() >> (52 - 3)).unwrap_or(i64::MAX);
    let first = i64::from(1023 + LOWEST) * i64::from(STEPS);
    // What is larger than everything lands in the last bucket.
    usize::try_from((eighths - first).max(0)).unwrap_or(usize::MAX).min(BUCKETS - 1)
}

fn middle_of(bucket: usize) -> f64 {
    let steps = STEPS as usize;
    // Both are below 256.
    let (doubling, step) = ((bucket / steps) as f64, (bucket % steps) as f64);
    (doubling + f64::from(LOWEST)).exp2() * (1.0 + (step + 0.5) / f64::from(STEPS))
}

/// Counts by size that were taken out. Nothing is allocated while there are none.
#[derive(Clone, Default, Debug)]
pub(super) struct Sizes(Option<Box<[u32]>>);

impl Sizes {
    fn add(&mut self, bucket: usize, n: u32) {
        let counts = self.0.get_or_insert_with(|| vec![0; BUCKETS].into_boxed_slice());
        if let Some(count) = counts.get_mut(bucket) {
            *count = count.saturating_add(n);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for (i, n) in other.counts().filter(|(_, n)| *n > 0) {
            self.add(i, n);
        }
    }

    fn counts(&self) -> impl Iterator<Item = (usize, u32)> {
        self.0.iter().flat_map(|counts| counts.iter().copied().enumerate())
    }

    /// Typical value and count of each size that came.
    pub(super) fn values(&self) -> impl Iterator<Item = (f64, u32)> {
        self.counts().filter(|(_, n)| *n > 0).map(|(i, n)| (middle_of(i), n))
    }

    /// The value below which the part `q` of the counted values lies.
    pub(super) fn quantile(&self, q: f64) -> Option<f64> {
        let total: u64 = self.counts().map(|(_, n)| u64::from(n)).sum();
        if total == 0 {
            return None;
        }
        let rank = (q * total as f64).ceil().max(1.0) as u64;
        let mut seen = 0;
        let (bucket, _) = self.counts().find(|(_, n)| {
            seen += u64::from(*n);
            seen >= rank
        })?;
        Some(middle_of(bucket))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_stands_for_what_fell_into_it() {
        for value in [0.001, 0.0123, 0.5, 1.0, 1.12, 7.99, 8.0, 1234.5, 3_600_000.0] {
            let middle = middle_of(bucket_of(value));
            assert!((middle / value - 1.0).abs() < 0.065, "{value} became {middle}");
        }
        assert_eq!([0.0, -1.0, f64::NAN, 1e-9].map(bucket_of), [0; 4]);
        assert_eq!([1e12, f64::INFINITY].map(bucket_of), [BUCKETS - 1; 2]);
    }

    #[test]
    fn quantiles_are_those_of_all_that_was_merged() {
        let (a, b) = (Histogram::new(), Histogram::new());
        a.record(1.0, 98);
        b.record(100.0, 2);
        let mut sizes = a.take();
        assert!(a.take().is_empty(), "it was taken out");
        sizes.merge(&b.take());
        let near = |q: f64, value: f64| (sizes.quantile(q).unwrap() / value - 1.0).abs() < 0.065;
        assert!(near(0.5, 1.0) && near(0.98, 1.0) && near(0.99, 100.0));
        assert_eq!(Sizes::default().quantile(0.5), None);
        assert_eq!(sizes.values().map(|(_, n)| n).collect::<Vec<_>>(), [98, 2]);
    }
}
