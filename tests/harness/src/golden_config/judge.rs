//! Selects cases, and compares their results with the known gaps.
#![allow(clippy::print_stdout, reason = "a test says what it measured")]

use super::{Case, cases, gaps};
use anyhow::{Result, ensure};
use std::collections::BTreeSet;

/// The part of a case that checks the output of `validate`.
pub const VERDICTS: &str = "verdicts";
/// The part of a case that checks a running agent.
pub const AGENTS: &str = "agents";

/// Returns the cases that `GOLDEN_CONFIG` selects by name prefix, or all cases.
pub fn wanted() -> Result<Vec<Case>> {
    let only = std::env::var("GOLDEN_CONFIG").unwrap_or_default();
    let only: Vec<&str> = only.split(',').filter(|o| !o.is_empty()).collect();
    let all = cases()?;
    Ok(all.into_iter().filter(|c| only.is_empty() || only.iter().any(|o| c.id.starts_with(o))).collect())
}

/// Fails if a case differs from its recording without being a known failure, or if a known failure now passes.
pub fn judge(what: &str, results: Vec<(String, Vec<String>)>) -> Result<()> {
    let gaps: BTreeSet<String> = gaps()?.into_iter().filter(|g| g.part == what).map(|g| g.case).collect();
    let (mut passed, mut open, mut problems) = (0, 0, Vec::new());
    for (id, diff) in results {
        match (diff.is_empty(), gaps.contains(&id)) {
            (true, false) => passed += 1,
            (true, true) => problems.push(format!("{id}: passes, take it off known_gaps.jsonl")),
            (false, true) => open += 1,
            (false, false) => problems.extend(diff.into_iter().map(|d| format!("{id}: {d}"))),
        }
    }
    println!("{what}: {passed} passed, {open} known gaps, {} problems", problems.len());
    ensure!(problems.is_empty(), "{}", problems.join("\n"));
    Ok(())
}
