//! A short run of two federated datacenters under overlapping faults.

use anyhow::{Result, bail, ensure};
use harness::process::binary;
use jepsen_lite::{
    attack::{Attempt, Capabilities, attack},
    cluster::Setup,
    nemesis::Mix,
    report,
    run::Plan,
    workload,
};
use std::time::Duration;

#[test]
fn the_secondary_converges_after_kills_and_partitions() -> Result<()> {
    let (dir, seed) = (harness::scratch("test-")?, harness::seed());
    let setup = Setup { seed, ..Setup::new(binary()?, dir.path().join("data")) }.with_secondary();
    let (workload, mix) = (workload::of("replication")?[0], Mix::of("kill+partition")?);
    let (plan, capabilities) = (Plan::new(Duration::from_secs(8), seed), Capabilities::probe(dir.path()));
    match attack(&setup, workload, &mix, &plan, &capabilities, false, &|| false)? {
        Attempt::Done(outcomes) => {
            ensure!(outcomes.passed(), "seed {seed}: {}", report::text(&outcomes, None));
        }
        Attempt::Skipped(why) => bail!(why),
    }
    Ok(())
}
