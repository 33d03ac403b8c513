//! The migration bridge, with the commands of `docs/how-to/migration-bridge.md`.

use anyhow::Result;
use harness::{
    process::binary,
    tools::{passes, script_with},
};
use std::path::Path;

/// Praetor stands in for Consul, unless `PRAETOR_TEST_CONSUL` is the path of a Consul binary.
#[test]
fn a_host_moves_and_returns_and_a_failing_source_deletes_nothing() -> Result<()> {
    let old = std::env::var_os("PRAETOR_TEST_CONSUL").map_or_else(binary, |path| Ok(path.into()))?;
    passes(script_with(Path::new("/usr/bin/python3"), "migration/bridge.py")?.arg(binary()?).arg(old))
}
