//! Host information from the `sysinfo` crate.

use super::{Cpu, Memory, Thread, Ticks, Usage};
use std::{collections::BTreeMap, io, time::Duration};
use sysinfo::{
    CpuRefreshKind, MemoryRefreshKind, Pid, Process, ProcessRefreshKind, ProcessesToUpdate, Product,
    RefreshKind, System,
};

fn system(parts: RefreshKind) -> io::Result<System> {
    System::new_with_specifics(parts).map_err(io::Error::other)
}

/// The host name.
pub fn name() -> String {
    System::host_name().unwrap_or_default()
}

/// The kernel's version.
pub fn kernel_version() -> String {
    System::kernel_version().unwrap_or_default()
}

/// Returns the machine ID, which on this platform is the same as [`hardware_id`].
pub fn machine_id() -> Option<String> {
    hardware_id()
}

/// The UUID of the hardware.
pub fn hardware_id() -> Option<String> {
    Product::uuid().ok()
}

/// The time since boot.
pub fn uptime() -> io::Result<Duration> {
    System::uptime().map(Duration::from_secs).map_err(io::Error::other)
}

/// The host's memory.
pub fn memory() -> io::Result<Memory> {
    let system = system(RefreshKind::nothing().with_memory(MemoryRefreshKind::nothing().with_ram()))?;
    Ok(Memory {
        total: system.total_memory(),
        available: system.available_memory(),
        free: system.free_memory(),
        details: Vec::new(),
    })
}

/// The logical processors.
pub fn cpus() -> io::Result<Vec<Cpu>> {
    let system = system(RefreshKind::nothing().with_cpu(CpuRefreshKind::nothing().with_frequency()))?;
    let cores = System::physical_core_count().ok();
    let cpus = system.cpus().iter().enumerate().map(|(number, cpu)| Cpu {
        number,
        vendor: Some(cpu.vendor_id().to_owned()),
        model: Some(cpu.brand().to_owned()),
        mhz: Some(cpu.frequency() as f64),
        cores,
    });
    Ok(cpus.collect())
}

/// Returns the CPU time counters of each processor, keyed by names such as `cpu0`. Fails on macOS.
pub fn cpu_ticks() -> io::Result<BTreeMap<String, Ticks>> {
    cfg_select! {
        windows => { super::windows::cpu_ticks() }
        _ => { Err(io::ErrorKind::Unsupported.into()) }
    }
}

fn of_this_process<T>(read: impl FnOnce(&Process) -> T) -> Option<T> {
    let (mut system, pid) = (System::new().ok()?, Pid::from_u32(std::process::id()));
    let parts = ProcessRefreshKind::nothing().with_memory().with_cpu();
    let _count = system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), false, parts);
    system.process(pid).map(read)
}

/// Returns this process's resource usage.
pub fn usage() -> Usage {
    let usage = of_this_process(|process| Usage {
        resident: Some(process.memory()),
        mapped: Some(process.virtual_memory()),
        cpu: Some(Duration::from_millis(process.accumulated_cpu_time())),
        age: Some(Duration::from_secs(process.run_time())),
        ..Usage::default()
    });
    usage.unwrap_or_default()
}

/// Counts this process's open files and sockets.
pub fn open_files() -> Option<usize> {
    of_this_process(Process::open_files)?
}

/// Fails, because `sysinfo` does not list threads.
pub fn threads() -> io::Result<Vec<Thread>> {
    Err(crate::Feature::Profiles.missing())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_plausible_or_unknown() {
        assert!((1 << 20..memory().unwrap().total).contains(&usage().resident.unwrap()));
        assert!(!name().is_empty() && !cpus().unwrap().is_empty() && open_files().is_some());
        assert!(cpu_ticks().is_ok() == cfg!(windows) && threads().is_err());
    }
}
