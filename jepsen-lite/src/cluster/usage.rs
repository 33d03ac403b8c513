//! The resources that a server uses.

use anyhow::{Context, Result};
use rustix::process::Pid;
use std::{
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

/// One sample of a server's resource usage.
#[derive(Clone, Copy, Default, Debug)]
pub struct Usage {
    /// Resident anonymous memory, in bytes. It excludes the pages of the binary.
    pub memory: u64,
    /// Open descriptors.
    pub descriptors: u64,
    /// Bytes allocated in the data directory.
    pub disk: u64,
}

impl Usage {
    pub(super) fn measure(pid: Pid, data: &Path) -> Result<Self> {
        let process = PathBuf::from(format!("/proc/{}", pid.as_raw_nonzero()));
        let status = std::fs::read_to_string(process.join("status"))?;
        let kib = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.split_whitespace().next());
        Ok(Self {
            memory: kib.context("the process has exited")?.parse::<u64>()? << 10,
            descriptors: std::fs::read_dir(process.join("fd"))?.count() as u64,
            disk: allocated(data),
        })
    }
}

/// Returns the bytes allocated below `path`. A file that is deleted during the scan counts as empty.
fn allocated(path: &Path) -> u64 {
    let below = std::fs::read_dir(path).into_iter().flatten().flatten().map(|entry| allocated(&entry.path()));
    path.symlink_metadata().map_or(0, |file| file.blocks() * 512) + below.sum::<u64>()
}
