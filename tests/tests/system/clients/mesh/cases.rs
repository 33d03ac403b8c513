//! Runs the mesh test cases of `tests/mesh/*.py`, each in its own datacenters.

#![allow(clippy::print_stdout, reason = "a test says what it ran")]

use super::*;

#[test]
fn every_case_works() -> Result<()> {
    let _permit = harness::load::deployment();
    let Some(envoy) = envoy() else { return Ok(()) };
    // The system's Python may lack gRPC. The script then reports the cases that it skips.
    let mut command = clean_command(&python());
    command.args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/mesh/run.py")]).arg(binary()?).arg(envoy);
    command.args(["--proxies", "rotate"]);
    let out = command.stdin(Stdio::null()).output().context("python cannot be run")?;
    let printed = [out.stdout, out.stderr].concat();
    let printed = String::from_utf8_lossy(&printed);
    ensure!(out.status.success(), "{printed}");
    printed.lines().filter(|line| line.contains(" left out: ")).for_each(skipped);
    println!("{}", printed.lines().last().unwrap_or_default());
    Ok(())
}
