//! Generated requests and agent files, against Consul's recorded responses. See `tests/differential/README.md`.

use anyhow::Result;
use harness::process::{binary, clean_command};
use harness::tools::{passes, python, script};

fn run(name: &str, flags: &[&str]) -> Result<()> {
    passes(script(&format!("differential/{name}"))?.arg(binary()?).args(flags))
}

#[test]
fn a_rule_accepts_only_its_own_difference() -> Result<()> {
    let mut command = clean_command(&python()?);
    passes(command.current_dir(harness::in_tests("differential")).args([
        "-B",
        "-m",
        "unittest",
        "test_findings",
    ]))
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
