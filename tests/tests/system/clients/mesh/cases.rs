//! What users build in the mesh, case by case: `tests/mesh/*.py`, each in datacenters of its own.

#![allow(clippy::print_stdout, reason = "a test says what it ran")]

use super::*;

#[test]
fn every_case_works() -> Result<()> {
    let _permit = harness::load::deployment();
    let Some(envoy) = envoy() else { return Ok(()) };
    // Without an environment of its own it has no gRPC, and says which cases it leaves out.
    let mut command = clean_command(&python());
    command.args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/mesh/run.py")]).arg(binary()?).arg(envoy);
    command.args(["--proxies", "rotate"]);
    let out = command.stdin(Stdio::null()).output().context("python cannot be run")?;
    let said = [out.stdout, out.stderr].concat();
    let said = String::from_utf8_lossy(&said);
    ensure!(out.status.success(), "{said}");
    said.lines().filter(|line| line.contains(" left out: ")).for_each(skipped);
    println!("{}", said.lines().last().unwrap_or_default());
    Ok(())
}
