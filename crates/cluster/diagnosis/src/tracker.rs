//! Remembers since when findings have lasted.

use crate::observation::{Finding, Identity};
use std::collections::BTreeMap;

/// The time at which each current finding was first seen. Times are seconds on a monotonic clock.
#[derive(Default, Debug)]
pub struct Tracker(BTreeMap<Identity, u64>);

impl Tracker {
    /// Sets the age of each finding, and forgets all others.
    pub fn update(&mut self, findings: &mut [Finding], now_s: u64) {
        let before = std::mem::take(&mut self.0);
        for finding in findings {
            let identity = finding.identity();
            let since = before.get(&identity).copied().unwrap_or(now_s);
            finding.age_s = finding.age_s.max(now_s.saturating_sub(since));
            self.0.insert(identity, since);
        }
    }
}
