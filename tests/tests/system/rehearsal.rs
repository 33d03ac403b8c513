//! The migration rehearsal, which runs the commands of `docs/how-to/from-consul.md`.

use crate::deployments::deployment;
use anyhow::Result;
use harness::process::binary;
use harness::tools::passes;

/// The source cluster of the migration runs Praetor too, unless `PRAETOR_TEST_CONSUL` is the path of a Consul binary.
#[test]
fn both_migration_paths_lose_nothing() -> Result<()> {
    let old = std::env::var_os("PRAETOR_TEST_CONSUL").map_or_else(binary, |path| Ok(path.into()))?;
    passes(deployment("rehearsal.py")?.arg(old))
}
