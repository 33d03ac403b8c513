//! Replays recorded configurations. `GOLDEN_CONFIG=run-,reload-` selects cases by name prefix.

use anyhow::Result;
use harness::{
    golden_config::{AGENTS, Case, VERDICTS, cases, gaps, judge, run, wanted},
    process::binary,
};
use std::{collections::BTreeMap, sync::Mutex, thread};

/// The number of agents that run concurrently.
const JOBS: usize = 3;

#[test]
fn gaps_name_cases() -> Result<()> {
    let cases: BTreeMap<String, bool> =
        cases()?.into_iter().map(|c| (c.id.clone(), c.needs_agent())).collect();
    for gap in gaps()? {
        let runs =
            cases.get(&gap.case).is_some_and(|agent| gap.part == VERDICTS || (gap.part == AGENTS && *agent));
        assert!(runs, "there is no case {} among the {}", gap.case, gap.part);
        assert!(!gap.reason.is_empty(), "{} has no reason", gap.case);
    }
    Ok(())
}

#[test]
fn recorded_agents() -> Result<()> {
    let binary = binary()?;
    let queue = Mutex::new(wanted()?.into_iter().filter(Case::needs_agent).collect::<Vec<_>>());
    let results = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..JOBS {
            scope.spawn(|| {
                loop {
                    let Some(case) = queue.lock().unwrap().pop() else { return };
                    let diff = run(&binary, &case).unwrap_or_else(|e| vec![e.to_string()]);
                    results.lock().unwrap().push((case.id, diff));
                }
            });
        }
    });
    let mut results = results.into_inner()?;
    results.sort();
    judge(AGENTS, results)
}
