//! A short sweep of the workspace's binary: six pairs of a workload and a nemesis for half a minute each, and the scenarios.
//!
//! Each nemesis has the workloads that are most likely to expose its effects. `PRAETOR_ATTACK_SECONDS` sets the duration, and
//! `PRAETOR_SEED` the random choices.
#![allow(clippy::print_stdout, reason = "a run prints its report")]

use anyhow::{Context, Result, anyhow, bail, ensure};
use harness::process::binary;
use jepsen_lite::{
    attack::{Attempt, Capabilities, attack},
    cluster::Setup,
    nemesis::Nemesis,
    report,
    run::Plan,
    scenario::Scenario,
    workload,
};
use std::time::Duration;

fn guarantees_hold(workload: &str, nemesis: Nemesis) -> Result<()> {
    let (seconds, seed) = (harness::number("PRAETOR_ATTACK_SECONDS", 30), harness::seed());
    let dir = harness::scratch("test-")?;
    let capabilities = Capabilities::probe(dir.path());
    let setup = Setup {
        spaces: capabilities.net.is_none(),
        clients: 1,
        seed,
        ..Setup::new(binary()?, dir.path().join("data"))
    };
    let workload = *workload::of(workload)?.first().context("no workload")?;
    let plan = Plan::new(Duration::from_secs(seconds), seed);
    let outcomes = match attack(&setup, workload, &nemesis.into(), &plan, &capabilities, false, &|| false)? {
        Attempt::Done(outcomes) => outcomes,
        Attempt::Skipped(why) => bail!(why),
    };
    println!("PRAETOR_SEED={seed}\n{}\n{}", report::HEAD, report::text(&outcomes, None));
    // Require a minimum of successful calls, or the run proves nothing.
    ensure!(outcomes.ok as u64 > 10 * seconds, "only {} calls were answered", outcomes.ok);
    ensure!(outcomes.passed(), "the attack found something, see above");
    Ok(())
}

#[test]
fn sets_survive_kills() -> Result<()> {
    guarantees_hold("set", Nemesis::Kill)
}

#[test]
fn change_queries_survive_kills() -> Result<()> {
    guarantees_hold("changes", Nemesis::Kill)
}

#[test]
fn locks_survive_pauses() -> Result<()> {
    guarantees_hold("lock", Nemesis::Pause)
}

mod partitions {
    use super::*;

    #[test]
    fn keys_stay_linearizable() -> Result<()> {
        guarantees_hold("kv", Nemesis::Partition)
    }

    #[test]
    fn deleted_tokens_stay_deleted() -> Result<()> {
        guarantees_hold("token", Nemesis::Partition)
    }

    #[test]
    fn change_queries_miss_nothing() -> Result<()> {
        guarantees_hold("changes", Nemesis::Partition)
    }
}

mod scenarios {
    use super::*;

    fn passes(scenario: Scenario) -> Result<()> {
        let dir = harness::scratch("test-")?;
        let setup = Setup::new(binary()?, dir.path().join("data"));
        let verdict = scenario.run(&setup, Duration::from_secs(2), &|| false)?;
        verdict.map_or(Ok(()), |violation| Err(anyhow!("{violation}")))
    }

    #[test]
    fn silent_host() -> Result<()> {
        passes(Scenario::SilentHost)
    }

    #[test]
    fn neighbor() -> Result<()> {
        passes(Scenario::Neighbor)
    }

    #[test]
    fn empty_restart() -> Result<()> {
        passes(Scenario::EmptyRestart)
    }

    #[test]
    fn health() -> Result<()> {
        passes(Scenario::Health)
    }
}
