//! Remembers since when findings have lasted.

use crate::observation::{Finding, Identity, Probe};
use std::collections::BTreeMap;
use types::Str;

/// Nothing is known of a path that was not probed for this many seconds.
const PROBE_GAP_MAX_S: u64 = 45;

/// The time at which each current finding was first seen. Times are seconds on a monotonic clock.
#[derive(Default, Debug)]
pub struct Tracker {
    findings: BTreeMap<Identity, u64>,
    /// The same for the addresses whose probes fail.
    probes: BTreeMap<Str, u64>,
    probed_s: u64,
}

impl Tracker {
    /// Sets for how long each probe has been failing.
    pub fn update_probes(&mut self, probes: &mut [Probe], now_s: u64) {
        let before = std::mem::take(&mut self.probes);
        let is_current =
            now_s.saturating_sub(std::mem::replace(&mut self.probed_s, now_s)) <= PROBE_GAP_MAX_S;
        for probe in probes.iter_mut().filter(|probe| probe.error.is_some()) {
            let since = before.get(&probe.address).copied().filter(|_| is_current).unwrap_or(now_s);
            probe.failing_s = now_s.saturating_sub(since);
            self.probes.insert(probe.address.clone(), since);
        }
    }

    /// Sets the age of each finding, and forgets all others.
    pub fn update(&mut self, findings: &mut [Finding], now_s: u64) {
        let before = std::mem::take(&mut self.findings);
        for finding in findings {
            let identity = finding.identity();
            let since = before.get(&identity).copied().unwrap_or(now_s);
            finding.age_s = finding.age_s.max(now_s.saturating_sub(since));
            self.findings.insert(identity, since);
        }
    }
}
