//! A short sweep of the workspace's binary: four workloads and three nemeses for half a minute each, and the scenarios.
//!
//! `PRAETOR_ATTACK_SECONDS` sets the duration, and `PRAETOR_SEED` repeats the random choices of an earlier run.

use anyhow::{Context, Result, anyhow, ensure};
use harness::tools::skipped;
use jepsen_lite::{
    attack::{Attempt, Capabilities, attack},
    cluster::Setup,
    nemesis::Nemesis,
    report,
    run::Plan,
    scenario::Scenario,
    workload,
};
use std::{thread, time::Duration};

/// Pairs each nemesis with the workloads most likely to expose its effects. The rows of this table run concurrently, since they mostly
/// sleep.
const PAIRS: [[(&str, Nemesis); 2]; 3] = [
    [("kv", Nemesis::Partition), ("set", Nemesis::Kill)],
    [("lock", Nemesis::Pause), ("token", Nemesis::Partition)],
    [("changes", Nemesis::Kill), ("changes", Nemesis::Partition)],
];

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

#[test]
fn guarantees_hold_under_faults() -> Result<()> {
    let seconds = setting("PRAETOR_ATTACK_SECONDS").unwrap_or(30);
    let seed = setting("PRAETOR_SEED").unwrap_or_else(rand::random);
    println!("PRAETOR_SEED={seed} PRAETOR_ATTACK_SECONDS={seconds}");
    let binary = harness::process::binary()?;
    let dir = tempfile::tempdir()?;
    let capabilities = Capabilities::probe(dir.path());
    let plan = Plan::new(Duration::from_secs(seconds), seed);
    let one = |name: &str, nemesis: Nemesis| {
        let workload = *workload::of(name)?.first().context("no workload")?;
        let setup = Setup {
            spaces: capabilities.net.is_none(),
            seed,
            ..Setup::new(binary.clone(), dir.path().join(format!("{name}-{}", nemesis.name())))
        };
        attack(&setup, workload, &nemesis.into(), &plan, &capabilities, false, &|| false)
    };
    println!("{}", report::HEAD);
    let mut failed = 0;
    let tried = thread::scope(|scope| {
        let running = PAIRS.map(|row| scope.spawn(move || row.map(|(name, nemesis)| one(name, nemesis))));
        running.map(|run| run.join().map_err(|_panic| anyhow!("an attack panicked")))
    });
    for (row, tried) in PAIRS.into_iter().zip(tried) {
        for ((name, nemesis), tried) in row.into_iter().zip(tried?) {
            match tried? {
                Attempt::Done(outcomes) => {
                    println!("{}", report::text(&outcomes, None));
                    // Require a minimum of successful calls, or the run proves nothing.
                    ensure!(outcomes.ok as u64 > 10 * seconds, "only {} calls were answered", outcomes.ok);
                    failed += usize::from(!outcomes.passed());
                }
                Attempt::Skipped(why) => {
                    skipped(&format!("{name} {}: {why}", nemesis.name()));
                }
            }
        }
    }
    ensure!(failed == 0, "{failed} attacks found something, see above");
    Ok(())
}

#[test]
fn guarantees_hold_in_the_scenarios() -> Result<()> {
    let (binary, dir) = (harness::process::binary()?, tempfile::tempdir()?);
    if let Some(why) = Capabilities::probe(dir.path()).net {
        skipped(&why);
        return Ok(());
    }
    let one = |scenario: &Scenario| {
        let setup = Setup::new(binary.clone(), dir.path().join(scenario.name()));
        let verdict = scenario.run(&setup, Duration::from_secs(2), &|| false).context(scenario.name())?;
        verdict.map_or(Ok(()), |violation| Err(anyhow!("{}: {violation}", scenario.name())))
    };
    // The silent-host scenario mostly waits, so it runs concurrently with the others.
    thread::scope(|scope| {
        let silent = scope.spawn(|| one(&Scenario::SilentHost));
        let others = [Scenario::Neighbor, Scenario::EmptyRestart].iter().try_for_each(one);
        others.and(silent.join().map_err(|_panic| anyhow!("a scenario panicked"))?)
    })
}
