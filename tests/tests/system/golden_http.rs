//! Replays HTTP requests recorded from Consul.

use anyhow::Result;
use harness::{
    golden_http::{cases, gaps, replay, settle},
    process::binary,
};

/// The areas of the recording that are not checked: Consul's Community Edition rejects these requests, and Praetor supports them.
const SKIP: [&str; 1] = ["enterprise"];

#[test]
fn recorded_requests() -> Result<()> {
    recorded("http")
}

#[test]
fn recorded_requests_under_access_control() -> Result<()> {
    recorded("acl")
}

fn recorded(recording: &str) -> Result<()> {
    let (binary, cases, gaps) = (binary()?, cases(recording)?, gaps(recording)?);
    let outcomes = replay(&binary, recording, &cases, |case| gaps.iter().any(|g| g.covers(&case.id)))?;
    let (counts, problems) = settle(&cases, &outcomes, &gaps, &SKIP);
    println!("{counts}");
    assert!(problems.is_empty(), "\n{}", problems.join("\n"));
    Ok(())
}
