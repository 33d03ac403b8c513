//! Checks of `openapi.json` with third-party tools. See `tests/openapi/README.md`.

use anyhow::Result;
use harness::process::binary;
use harness::tools::{client, passes, script_with};
use std::path::PathBuf;

fn run(script: &str, programs: &[PathBuf]) -> Result<()> {
    let mut command = script_with(&client("openapi")?.join("bin/python"), &format!("openapi/{script}"))?;
    // Fix Python's hash seed. Set order affects the generated requests, so a run could otherwise not be repeated from its seed.
    command.env("PYTHONPATH", harness::in_tests("mesh")).env("PYTHONHASHSEED", "0");
    passes(command.args(programs))
}

#[test]
fn consuls_recorded_responses_match_the_description() -> Result<()> {
    run("recordings.py", &[])
}

#[test]
fn a_client_generated_from_the_served_file_works() -> Result<()> {
    run("client.py", &[binary()?])
}

#[test]
fn no_response_to_generated_requests_contradicts_the_description() -> Result<()> {
    run("fuzz.py", &[binary()?])
}
