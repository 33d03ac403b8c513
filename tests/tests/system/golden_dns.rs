//! Replays recorded DNS queries.

use anyhow::Result;
use harness::{
    golden_http::{cases, gaps, replay, settle},
    process::binary,
};

/// The areas of the recording that are not checked: Consul's Community Edition rejects these requests, and Praetor supports them.
const SKIP: [&str; 1] = ["enterprise"];

#[test]
fn recorded_queries() -> Result<()> {
    let (binary, cases, gaps) = (binary()?, cases("dns")?, gaps("dns")?);
    let outcomes = replay(&binary, "http", &cases, |case| gaps.iter().any(|g| g.covers(&case.id)))?;
    let (counts, problems) = settle(&cases, &outcomes, &gaps, &SKIP);
    println!("{counts}");
    assert!(problems.is_empty(), "\n{}", problems.join("\n"));
    Ok(())
}
