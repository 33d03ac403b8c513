//! Runs the benchmark in its own PID, network and mount namespaces.
//!
//! The kernel kills all processes of a PID namespace when its first process exits, so no agent outlives the benchmark.
//! The network namespace frees the default ports, and its loopback interface counts only the fleet's traffic.

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
};
use tokio::signal::unix::{SignalKind, signal};

/// The environment variable that passes the working directory to the sandboxed process.
const DIR_VARIABLE: &str = "BENCH_FLEET_DIR";
/// The subdirectory on which a tmpfs is mounted.
pub const TMPFS: &str = "tmpfs";

/// Re-executes this program in new Linux namespaces, and removes its working directory afterwards.
pub fn run(args: &[String]) -> Result<()> {
    let dir = tempfile::Builder::new().prefix("fleet-").tempdir()?;
    let mut command = tokio::process::Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "unshare"]);
    if !rustix::process::geteuid().is_root() {
        command.arg("--map-root-user");
    }
    command.args(["--net", "--pid", "--mount-proc", "--kill-child"]);
    command.arg(std::env::current_exe()?).arg("fleet").args(args).env(DIR_VARIABLE, dir.path());
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let (mut interrupt, mut terminate) =
            (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        let mut child = command.spawn().context("cannot run setpriv, which is part of util-linux")?;
        tokio::select! {
            status = child.wait() => {
                ensure!(status?.success(), "the benchmark failed");
                return Ok(());
            }
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        child.kill().await?;
        bail!("interrupted")
    })
}

/// Sets up the namespaces and returns the working directory, or returns `None` if this process is outside the sandbox.
pub fn enter() -> Result<Option<PathBuf>> {
    let Some(dir) = std::env::var_os(DIR_VARIABLE).map(PathBuf::from) else { return Ok(None) };
    ensure!(std::process::id() == 1, "{DIR_VARIABLE} is reserved for the benchmark; unset it");
    std::fs::create_dir(dir.join(TMPFS))?;
    execute(Path::new("ip"), &["link", "set", "lo", "up"], &dir)?;
    execute(Path::new("mount"), &["-t", "tmpfs", "tmpfs", TMPFS], &dir)?;
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;
    Ok(Some(dir))
}

/// Runs a program to completion in `dir`, and returns its output.
pub fn execute(program: &Path, args: &[&str], dir: &Path) -> Result<String> {
    let what = || format!("{} {}", program.display(), args.join(" "));
    let output =
        Command::new(program).args(args).current_dir(dir).stdin(Stdio::null()).output().with_context(what)?;
    ensure!(output.status.success(), "{}: {}", what(), String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}
