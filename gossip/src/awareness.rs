//! Local health (Lifeguard's "self-awareness"): a member that appears degraded probes more slowly.

/// Lifeguard's local health score, from 0 (healthy) to `bound - 1`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Awareness {
    score: u32,
    bound: u32,
}

impl Awareness {
    pub(crate) fn new(bound: u32) -> Self {
        Self { score: 0, bound: bound.max(1) }
    }
    pub(crate) fn score(self) -> u32 {
        self.score
    }
    /// The multiplier for probe intervals and timeouts.
    pub(crate) fn factor(self) -> u32 {
        self.score + 1
    }
    pub(crate) fn better(&mut self) {
        self.score = self.score.saturating_sub(1);
    }
    pub(crate) fn worse(&mut self, by: u32) {
        self.score = self.score.saturating_add(by).min(self.bound - 1);
    }
}
