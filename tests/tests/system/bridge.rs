//! The migration bridge, with the commands of `docs/how-to/migration-bridge.md`.

use anyhow::Result;
use harness::{
    process::binary,
    tools::{passes, program, script_with},
};

/// Praetor stands in for Consul, unless `PRAETOR_TEST_CONSUL` is the path of a Consul binary.
fn run(options: &[&str]) -> Result<()> {
    let old = std::env::var_os("PRAETOR_TEST_CONSUL").map_or_else(binary, |path| Ok(path.into()))?;
    passes(script_with(&program("python3")?, "migration/bridge.py")?.arg(binary()?).arg(old).args(options))
}

#[test]
fn a_host_moves_and_returns_and_a_failing_source_deletes_nothing() -> Result<()> {
    run(&[])
}

#[test]
fn both_clusters_share_locks_and_finish_loses_no_write() -> Result<()> {
    run(&["--finish", "1000"])
}

#[test]
fn finish_names_each_mistake_and_outlives_its_command_and_consuls_leader() -> Result<()> {
    run(&["--interrupt"])
}
