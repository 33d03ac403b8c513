//! CPU pinning, and the CPU time and memory of processes from `/proc`.

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal};
use std::{collections::HashMap, ffi::OsString, fs, process::Command, time::Duration};

/// Pins this process to one core.
pub fn pin_self(core: usize) -> Result<()> {
    let mut set = rustix::thread::CpuSet::new();
    set.set(core);
    rustix::thread::sched_setaffinity(None, &set).context("cannot pin the load generator")
}

/// Moves every thread of a process to one core.
pub fn migrate(pid: u32, core: usize) -> Result<()> {
    let mut set = rustix::thread::CpuSet::new();
    set.set(core);
    for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
        let id = Pid::from_raw(thread?.file_name().to_string_lossy().parse()?).context("thread ID")?;
        match rustix::thread::sched_setaffinity(Some(id), &set) {
            // `ESRCH` means that the thread has exited since it was listed.
            Ok(()) | Err(rustix::io::Errno::SRCH) => {}
            Err(error) => {
                return Err(error).with_context(|| format!("cannot move process {pid} to core {core}"));
            }
        }
    }
    Ok(())
}

/// Sends a signal to a process.
pub fn signal(pid: u32, signal: Signal) -> Result<()> {
    Ok(rustix::process::kill_process(Pid::from_raw(pid.try_into()?).context("process ID")?, signal)?)
}

/// A command whose process will be pinned to one core (through `taskset`).
pub fn pinned(core: usize, program: &std::path::Path) -> Command {
    let mut c = Command::new("taskset");
    c.arg("-c").arg(core.to_string()).arg(program);
    c
}

/// User and system time of a process.
pub fn cpu_time(pid: u32) -> Result<Duration> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let fields: Vec<&str> = stat.rsplit_once(')').context("stat")?.1.split_whitespace().collect();
    let ticks: u64 = fields[11].parse::<u64>()? + fields[12].parse::<u64>()?;
    Ok(Duration::from_millis(ticks * 1000 / rustix::param::clock_ticks_per_second()))
}

/// Measures a process's CPU time in nanoseconds, unlike [`cpu_time`], which has 10 ms steps. Threads that exit early are not counted.
pub struct Stopwatch {
    pid: u32,
    by_thread: HashMap<OsString, u64>,
}

impl Stopwatch {
    /// Records the current CPU time of each thread.
    pub fn start(pid: u32) -> Result<Self> {
        let mut by_thread = HashMap::new();
        for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
            let thread = thread?;
            let Ok(stat) = fs::read_to_string(thread.path().join("schedstat")) else { continue };
            by_thread.insert(thread.file_name(), stat.split(' ').next().context("schedstat")?.parse()?);
        }
        ensure!(!by_thread.is_empty(), "the kernel has no schedstat");
        Ok(Self { pid, by_thread })
    }

    /// Returns the CPU time that has been used since this measurement started.
    pub fn elapsed(&self) -> Result<Duration> {
        let since = |(id, now): (&OsString, &u64)| now - self.by_thread.get(id).unwrap_or(&0);
        Ok(Duration::from_nanos(Self::start(self.pid)?.by_thread.iter().map(since).sum()))
    }
}

/// Resident memory of a process, MiB.
pub fn rss_mib(pid: u32) -> Result<f64> {
    status_mib(pid, "VmRSS:")
}

/// Peak resident memory of a process, MiB.
pub fn peak_mib(pid: u32) -> Result<f64> {
    status_mib(pid, "VmHWM:")
}

/// Anonymous resident memory of a process, MiB. It excludes the program's pages, which processes share.
pub fn private_mib(pid: u32) -> Result<f64> {
    status_mib(pid, "RssAnon:")
}

fn status_mib(pid: u32, field: &'static str) -> Result<f64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let kib: f64 = status
        .lines()
        .find_map(|l| l.strip_prefix(field))
        .and_then(|l| l.split_whitespace().next())
        .context(field)?
        .parse()?;
    Ok(kib / 1024.0)
}

/// Bytes in the files below `path`.
pub fn directory_size(path: &std::path::Path) -> Result<u64> {
    let mut sum = 0;
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        sum += if entry.file_type()?.is_dir() {
            directory_size(&entry.path())?
        } else {
            entry.metadata()?.len()
        };
    }
    Ok(sum)
}

/// The bytes written since boot to the block device that holds `path`, by all processes.
///
/// The kernel's per-process counter overestimates, because it counts a whole page for each partial write.
pub fn device_written(path: &std::path::Path) -> Result<u64> {
    let device = rustix::fs::stat(path)?.st_dev;
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let stat = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat"))?;
    let sectors: u64 = stat.split_whitespace().nth(6).context("sectors written")?.parse()?;
    Ok(sectors * 512)
}
