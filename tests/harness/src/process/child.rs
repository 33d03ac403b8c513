//! Child processes that never outlive the test.

use anyhow::Result;
use rustix::process::{Pid, Signal, kill_process};
use std::{
    path::Path,
    process::{Command, ExitStatus},
    thread,
    time::{Duration, Instant},
};

/// Prefixes of the environment variables that affect an agent or command.
const CONFIG_PREFIXES: [&str; 5] = ["CONSUL_", "HCP_", "CONNECT_", "ENVOY_", "UPSTREAM_"];
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Builds a command without inherited configuration variables, and without an HTTP proxy, which could not reach the test's servers.
pub fn clean_command(binary: &Path) -> Command {
    let mut command = downloading_command(binary);
    for name in ["http_proxy", "https_proxy", "all_proxy", "grpc_proxy"] {
        command.env_remove(name).env_remove(name.to_uppercase());
    }
    command
}

/// Like [`clean_command`], but keeps the user's HTTP proxy.
pub fn downloading_command(binary: &Path) -> Command {
    let mut command = Command::new(binary);
    for (name, _) in std::env::vars_os() {
        if CONFIG_PREFIXES.iter().any(|p| name.to_string_lossy().starts_with(p)) {
            command.env_remove(name);
        }
    }
    command
}

/// A child that is killed when dropped.
#[derive(Debug)]
pub struct Child(std::process::Child);

impl Drop for Child {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl From<std::process::Child> for Child {
    fn from(child: std::process::Child) -> Self {
        Self(child)
    }
}

impl Child {
    /// Starts a command.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn start(command: &mut Command) -> Result<Self> {
        Ok(Self(command.spawn()?))
    }

    /// Returns the exit status if the process has exited.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().ok().flatten()
    }

    /// Polls `ready` until it returns a value. Returns `None` on timeout, or if the process exits first.
    pub fn wait_until<T>(&mut self, limit: Duration, mut ready: impl FnMut() -> Option<T>) -> Option<T> {
        let start = now();
        while start.elapsed() < limit && self.ended().is_none() {
            if let Some(found) = ready() {
                return Some(found);
            }
            thread::sleep(POLL_INTERVAL);
        }
        None
    }

    /// Waits for the process to exit. Returns `None` on timeout.
    pub fn wait_end(&mut self, limit: Duration) -> Option<ExitStatus> {
        let start = now();
        loop {
            if let Some(status) = self.ended() {
                return Some(status);
            }
            if start.elapsed() >= limit {
                return None;
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Sends a signal.
    ///
    /// # Errors
    /// When the process is gone.
    pub fn signal(&mut self, signal: Signal) -> Result<()> {
        if let Some(pid) = i32::try_from(self.0.id()).ok().and_then(Pid::from_raw) {
            kill_process(pid, signal)?;
        }
        Ok(())
    }
}

/// Reads the real clock, since these tests run real processes.
#[expect(clippy::disallowed_methods, reason = "real processes run in real time")]
pub fn now() -> Instant {
    Instant::now()
}
