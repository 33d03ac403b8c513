//! Generated requests and agent files, against Consul's recorded responses. See `tests/differential/README.md`.

use crate::deployments::can_isolate;
use anyhow::{Result, ensure};
use harness::process::{binary, clean_command};
use harness::tools::client;
use std::{path::Path, process::Stdio};

fn run(script: &str, flags: &[&str]) -> Result<()> {
    if !can_isolate(script) {
        return Ok(());
    }
    let Some(tools) = client("python") else { return Ok(()) };
    let mut command = clean_command(&tools.join("bin/python"));
    command.arg("-B").arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("differential").join(script));
    let out = command.arg(binary()?).args(flags).stdin(Stdio::null()).output()?;
    ensure!(out.status.success(), "{}", String::from_utf8_lossy(&[out.stdout, out.stderr].concat()));
    Ok(())
}

#[test]
fn a_rule_accepts_only_its_own_difference() -> Result<()> {
    let Some(tools) = client("python") else { return Ok(()) };
    let mut command = clean_command(&tools.join("bin/python"));
    command.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("differential"));
    let out = command.args(["-B", "-m", "unittest", "test_findings"]).output()?;
    ensure!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
    Ok(())
}

#[test]
fn recorded_episodes_get_consuls_answers() -> Result<()> {
    run("run.py", &[])
}

#[test]
fn recorded_agent_files_get_consuls_verdicts_and_values() -> Result<()> {
    run("agent_files.py", &[])
}

#[test]
fn validate_predicts_whether_an_agent_starts() -> Result<()> {
    run("startup.py", &["--seeds", "0:10"])
}

#[test]
fn a_write_changes_only_what_its_token_may_write() -> Result<()> {
    run("permissions.py", &["--seeds", "0:1"])
}
