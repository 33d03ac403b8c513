//! Measures the minimum latency of a durable write on the agents' disk, and keeps other I/O out of measurements.

use anyhow::{Result, ensure};
use rustix::fs::{MemfdFlags, memfd_create};
use std::{
    fs::File,
    io::Write,
    os::unix::fs::FileExt,
    time::{Duration, Instant},
};

const SYNCS: usize = 201;
const RECORD: [u8; 128] = [b'r'; 128];
/// The disk counts as idle once every sync during `IDLE_FOR` was faster than `STALL`.
const STALL: Duration = Duration::from_millis(20);
const IDLE_FOR: Duration = Duration::from_secs(8);
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// Creates an in-memory file. Writeback of a file on disk would stall the agent's syncs.
pub fn memory_file() -> Result<File> {
    Ok(memfd_create("bench", MemfdFlags::CLOEXEC)?.into())
}

/// Waits until the disk is idle. Deleting an earlier run's gigabytes of data can stall a virtual disk for seconds.
pub fn wait_idle() -> Result<()> {
    let file = tempfile::tempfile()?;
    rustix::fs::syncfs(&file)?;
    let (begin, mut stalled_at) = (Instant::now(), Instant::now());
    while stalled_at.elapsed() < IDLE_FOR {
        ensure!(begin.elapsed() < IDLE_TIMEOUT, "the disk is still busy after {IDLE_TIMEOUT:?}");
        let sync = Instant::now();
        file.write_all_at(&RECORD, 0)?;
        file.sync_data()?;
        if sync.elapsed() > STALL {
            stalled_at = Instant::now();
        }
    }
    Ok(())
}

/// Returns the median latency of a small write and its `fdatasync` on the agents' disk, in microseconds. The file's blocks are already
/// allocated, so no metadata is written.
pub fn fdatasync_us() -> Result<f64> {
    let mut file = tempfile::tempfile()?;
    file.write_all(&vec![0; SYNCS * RECORD.len()])?;
    file.sync_all()?;
    let mut times = Vec::with_capacity(SYNCS);
    for i in 0..SYNCS {
        let begin = Instant::now();
        file.write_all_at(&RECORD, (i * RECORD.len()) as u64)?;
        file.sync_data()?;
        times.push(begin.elapsed());
    }
    times.sort_unstable();
    Ok(times[SYNCS / 2].as_secs_f64() * 1e6)
}
