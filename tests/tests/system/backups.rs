//! The snapshot agent, with SeaweedFS as its S3 server. The scenario is `tests/mesh/backups.py`.

use anyhow::{Result, ensure};
use harness::process::binary;
use harness::tools::{installed, skipped};
use std::process::{Command, Stdio};

#[test]
fn backups_are_verified_retained_and_restored() -> Result<()> {
    let isolation =
        Command::new("unshare").args(["--net", "--pid", "--fork", "--mount-proc", "ip", "link"]).output();
    if !isolation.is_ok_and(|out| out.status.success()) {
        skipped("backups.py needs root, namespaces and iproute2");
        return Ok(());
    }
    // Look for SeaweedFS on the PATH without running it, because it must never run outside the network namespace.
    let path = std::env::var_os("PATH").unwrap_or_default();
    let Some(weed) = std::env::split_paths(&path).map(|dir| dir.join("weed")).find(|file| file.is_file())
    else {
        skipped("weed is not installed");
        return Ok(());
    };
    if !(installed("python3", "--version") && installed("curl", "--version")) {
        return Ok(());
    }
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/mesh/backups.py");
    let out = Command::new("python3")
        .args(["-B", script])
        .arg(binary()?)
        .arg(weed)
        .stdin(Stdio::null())
        .output()?;
    ensure!(out.status.success(), "{}", String::from_utf8_lossy(&[out.stdout, out.stderr].concat()));
    Ok(())
}
