//! The snapshot agent, with SeaweedFS as its S3 server. The scenario is `tests/mesh/backups.py`.

use anyhow::Result;
use harness::process::binary;
use harness::tools::{passes, program, script_with};

#[test]
fn backups_are_verified_retained_and_restored() -> Result<()> {
    passes(script_with(&program("python3")?, "mesh/backups.py")?.arg(binary()?).arg(program("weed")?))
}
