//! Checks of `openapi.json` with third-party tools. See `tests/openapi/README.md`.

use crate::deployments::can_isolate;
use anyhow::{Result, ensure};
use harness::process::{binary, clean_command};
use harness::tools::{client, installed};
use std::{
    path::{Path, PathBuf},
    process::Stdio,
};

fn run(script: &str, programs: &[PathBuf]) -> Result<()> {
    let Some(tools) = client("openapi") else { return Ok(()) };
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut command = clean_command(&tools.join("bin/python"));
    command.arg("-B").arg(tests.join("openapi").join(script)).args(programs);
    // Fix Python's hash seed. Set order affects the generated requests, so a run could otherwise not be repeated from its seed.
    command.env("PYTHONPATH", tests.join("mesh")).env("PYTHONHASHSEED", "0");
    command.envs(std::env::vars().filter(|(name, _)| name.starts_with("PRAETOR_OPENAPI_")));
    let out = command.stdin(Stdio::null()).output()?;
    ensure!(out.status.success(), "{}", String::from_utf8_lossy(&[out.stdout, out.stderr].concat()));
    Ok(())
}

#[test]
fn consuls_recorded_responses_match_the_description() -> Result<()> {
    run("recordings.py", &[])
}

#[test]
fn a_client_generated_from_the_served_file_works() -> Result<()> {
    if !can_isolate("client.py") {
        return Ok(());
    }
    run("client.py", &[binary()?])
}

#[test]
fn no_response_to_generated_requests_contradicts_the_description() -> Result<()> {
    let _permit = harness::load::deployment();
    if !(can_isolate("fuzz.py") && installed("openssl", "version")) {
        return Ok(());
    }
    run("fuzz.py", &[binary()?])
}
