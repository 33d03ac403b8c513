//! Maps each deliberate bug (`Fault`) to the workload and nemesis, or the scenario, that is known to detect it.

use crate::scenario::Scenario;
use faults::Fault;

/// A deliberate bug, and the workload and nemesis that detect it.
#[derive(Clone, Copy, Debug)]
pub struct Catch {
    /// The deliberate bug.
    pub fault: Fault,
    /// Name of the workload.
    pub workload: &'static str,
    /// Name of the nemesis.
    pub nemesis: &'static str,
}

const fn by(fault: Fault, workload: &'static str, nemesis: &'static str) -> Catch {
    Catch { fault, workload, nemesis }
}

/// The deliberate bugs that a workload detects.
pub const ALL: [Catch; 10] = [
    by(Fault::AckBeforeFsync, "set", "kill"),
    by(Fault::ReadWithoutQuorum, "kv", "partition"),
    by(Fault::LostTombstone, "watch", "none"),
    by(Fault::SkippedIndex, "kv", "none"),
    by(Fault::DoubleLockGrant, "lock", "none"),
    by(Fault::DroppedSessionInvalidation, "session", "none"),
    by(Fault::QuorumOffByOne, "kv", "partition"),
    by(Fault::SnapshotMissingTable, "set", "kill"),
    by(Fault::ReplayedGossipAccepted, "register", "replay"),
    by(Fault::StaleReadByDefault, "kv", "delay"),
];

/// The deliberate bugs that a scenario detects.
pub const BY_SCENARIO: [(Fault, Scenario); 3] = [
    (Fault::ForeignClusterAccepted, Scenario::Neighbor),
    (Fault::EmptyStaleRead, Scenario::EmptyRestart),
    (Fault::WatchOnSilentServer, Scenario::SilentHost),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{nemesis::Mix, workload};

    #[test]
    fn every_fault_has_an_attack_that_exists() -> anyhow::Result<()> {
        for fault in Fault::ALL {
            let known = ALL.iter().map(|c| c.fault).chain(BY_SCENARIO.map(|(fault, _)| fault));
            assert_eq!(known.filter(|known| *known == fault).count(), 1, "{fault}");
        }
        for catch in ALL {
            workload::of(catch.workload)?;
            Mix::of(catch.nemesis)?;
        }
        Ok(())
    }
}
