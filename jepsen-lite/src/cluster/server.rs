//! One agent process, with its directory, disk and clock.

use super::{
    Clock,
    disk::{self, Disk},
    syncs::Syncs,
    usage::Usage,
};
use anyhow::{Context, Result};
use harness::process::Child;
use parking_lot::Mutex;
use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, prlimit};
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
    sync::atomic::{AtomicU32, Ordering},
    time::{Duration, Instant},
};

const STEP: Duration = Duration::from_millis(20);

/// A child that has not been reaped, so its PID is not reused.
pub(super) struct Process {
    child: Child,
    pid: Pid,
}

impl Process {
    pub(super) fn spawn(command: &mut Command) -> Result<Self> {
        let child = command.spawn()?;
        Ok(Self { pid: Pid::from_child(&child), child: child.into() })
    }
}

pub(super) struct Place {
    pub(super) http: SocketAddr,
    pub(super) rpc: u16,
    pub(super) lan: u16,
}

/// One server, or a client agent.
pub struct Server {
    /// Its name.
    pub name: String,
    /// Which namespace is its own.
    pub(super) space: usize,
    pub(super) binary: Mutex<PathBuf>,
    pub(super) place: Place,
    pub(super) process: Mutex<Option<Process>>,
    /// Odd while it runs; changes whenever it begins or ends.
    pub(super) epoch: AtomicU32,
    pub(super) dir: PathBuf,
    pub(super) disk: Option<Disk>,
    pub(super) clock: Option<Clock>,
    pub(super) syncs: Option<Syncs>,
}

impl Server {
    /// HTTP address.
    pub fn http(&self) -> SocketAddr {
        self.place.http
    }

    /// Its data directory.
    pub(crate) fn data(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// The program that it is from the next start on.
    pub fn becomes(&self, binary: &Path) {
        binary.clone_into(&mut self.binary.lock());
    }

    /// Whether it was started and not ended by this program.
    pub fn runs(&self) -> bool {
        self.process.lock().is_some()
    }

    /// How it ended, if it did so by itself; told once, from then on it does not run.
    pub fn take_ended(&self) -> Option<ExitStatus> {
        self.wait_end(Duration::ZERO)
    }

    /// The run of it that goes on; `None` if it does not run.
    pub fn epoch(&self) -> Option<u32> {
        Some(self.epoch.load(Ordering::SeqCst)).filter(|e| e % 2 == 1)
    }

    /// SIGKILL, and waits for the end.
    pub fn kill(&self) {
        let mut process = self.process.lock();
        if process.take().is_some() {
            self.epoch.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Sends a signal, if it runs.
    ///
    /// # Errors
    /// When the process is gone.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        self.process.lock().as_mut().map_or(Ok(()), |p| p.child.signal(signal))
    }

    /// Waits for its end; `None` if it does not come, or nothing runs.
    pub fn wait_end(&self, limit: Duration) -> Option<ExitStatus> {
        let begin = Instant::now();
        loop {
            // Other nemeses need the lock meanwhile.
            let mut process = self.process.lock();
            if let Some(status) = process.as_mut()?.child.ended() {
                *process = None;
                self.epoch.fetch_add(1, Ordering::SeqCst);
                return Some(status);
            }
            drop(process);
            if begin.elapsed() >= limit {
                return None;
            }
            std::thread::sleep(STEP);
        }
    }

    /// Sets the soft limit on descriptors and returns the previous one, if the process of this epoch still runs.
    pub fn limit_descriptors(&self, epoch: u32, limit: u64) -> Option<u64> {
        let process = self.process.lock();
        let pid = process.as_ref().filter(|_| self.epoch() == Some(epoch))?.pid;
        // The child has inherited the hard limit.
        let limit = Rlimit { current: Some(limit), ..getrlimit(Resource::Nofile) };
        prlimit(Some(pid), Resource::Nofile, limit).ok()?.current
    }

    /// The resources that it uses.
    ///
    /// # Errors
    /// It does not run.
    pub fn usage(&self) -> Result<Usage> {
        let process = self.process.lock();
        let pid = process.as_ref().with_context(|| format!("{} does not run", self.name))?.pid;
        Usage::measure(pid, &self.data()).with_context(|| self.name.clone())
    }

    /// Removes all that it has stored. Only while it does not run.
    ///
    /// # Errors
    /// When files cannot be removed.
    pub fn forget(&self) -> Result<()> {
        disk::clear(&self.data()).context("data directory")
    }

    /// Its disk, if it has a small one.
    ///
    /// # Errors
    /// When it has not.
    pub fn disk(&self) -> Result<&Disk> {
        self.disk.as_ref().context("the server has no disk of its own")
    }

    /// Its clock, if that can be set.
    ///
    /// # Errors
    /// When it cannot.
    pub fn clock(&self) -> Result<&Clock> {
        self.clock.as_ref().context("the server's clock cannot be set")
    }

    /// Its syncs, if they can be delayed.
    ///
    /// # Errors
    /// They cannot.
    pub fn syncs(&self) -> Result<&Syncs> {
        self.syncs.as_ref().context("the server's syncs cannot be delayed")
    }

    /// What it has logged.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.dir.join("log")).unwrap_or_default()).into_owned()
    }
}
