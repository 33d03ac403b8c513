//! Instruction counts from callgrind, for machines without hardware counters.

use anyhow::{Context, Result, ensure};
use std::{
    fs,
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
    process::Command,
};
use tempfile::TempDir;

const SCRIPT: &str = r#"#!/bin/sh
exec valgrind -q --tool=callgrind --instr-atstart=no --callgrind-out-file=/dev/null "${0%/*}/praetor" "$@"
"#;

/// A script that runs a program under callgrind, in the same process.
pub struct Wrapper(TempDir);

impl Wrapper {
    /// Writes a wrapper script for `program` into a temporary directory.
    pub fn new(program: &Path) -> Result<Self> {
        let wrapper = Self(tempfile::tempdir()?);
        symlink(program.canonicalize()?, wrapper.0.path().join("praetor"))?;
        fs::write(wrapper.path(), SCRIPT)?;
        fs::set_permissions(wrapper.path(), fs::Permissions::from_mode(0o700))?;
        Ok(wrapper)
    }

    /// The path of the script, to run in place of the program.
    pub fn path(&self) -> PathBuf {
        self.0.path().join("callgrind")
    }
}

/// Whether a process runs under callgrind.
pub fn runs(pid: u32) -> bool {
    let program = fs::read_link(format!("/proc/{pid}/exe")).unwrap_or_default();
    program.file_name().is_some_and(|name| name.to_string_lossy().starts_with("callgrind-"))
}

/// Counts the instructions that all `pids` execute during `work`. Also returns the result of `work`.
pub fn count<T>(pids: &[u32], work: impl FnOnce() -> Result<T>) -> Result<(f64, T)> {
    let all = |command| pids.iter().map(|pid| monitor(*pid, command)).collect::<Result<Vec<_>>>();
    let total = || all("status internal")?.iter().map(|status| instructions(status)).sum::<Result<f64>>();
    all("instrumentation on")?;
    let before = total()?;
    let result = work()?;
    Ok((total()? - before, result))
}

fn monitor(pid: u32, command: &str) -> Result<String> {
    let mut vgdb = Command::new("vgdb");
    let output = vgdb.arg(format!("--pid={pid}")).args(command.split(' ')).output().context("vgdb")?;
    ensure!(output.status.success(), "vgdb: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// Sums the `events-THREAD: COUNT` lines. The `events-THREAD-FRAME` lines are already included in those counts.
fn instructions(status: &str) -> Result<f64> {
    let lines = status.lines().filter_map(|line| line.strip_prefix("events-")?.split_once(':'));
    let threads: Vec<_> = lines.filter(|(id, _)| !id.contains('-')).collect();
    ensure!(!threads.is_empty(), "callgrind reports no counts");
    threads.iter().map(|(_, count)| Ok(count.trim().parse::<f64>()?)).sum()
}
