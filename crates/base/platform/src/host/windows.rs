//! Processor times on Windows, which `sysinfo` does not have.

use super::Ticks;
use std::{collections::BTreeMap, io};
use windows_sys::{
    Wdk::System::SystemInformation::{NtQuerySystemInformation, SystemProcessorPerformanceInformation},
    Win32::System::WindowsProgramming::SYSTEM_PROCESSOR_PERFORMANCE_INFORMATION as Times,
};

/// The system call reports a single processor group, which has at most this many processors.
const GROUP_MAX: usize = 64;

#[expect(unsafe_code, reason = "one call of the Windows API")]
pub(super) fn cpu_ticks() -> io::Result<BTreeMap<String, Ticks>> {
    let mut group = [Times::default(); GROUP_MAX];
    let mut size = size_of_val(&group) as u32;
    // SAFETY: the size passed is the buffer's size.
    let status = unsafe {
        NtQuerySystemInformation(
            SystemProcessorPerformanceInformation,
            group.as_mut_ptr().cast(),
            size,
            &raw mut size,
        )
    };
    if status < 0 {
        return Err(io::Error::other(format!("cannot read processor times: status {status:#x}")));
    }
    let convert = |(number, times): (usize, &Times)| {
        let [user, kernel, idle] = [times.UserTime, times.KernelTime, times.IdleTime].map(i64::cast_unsigned);
        // Kernel time includes idle time.
        let system = kernel.saturating_sub(idle);
        (format!("cpu{number}"), Ticks { user, system, idle, iowait: 0, all: user + system + idle })
    };
    Ok(group.iter().take(size as usize / size_of::<Times>()).enumerate().map(convert).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_processor_has_times() {
        let all = cpu_ticks().unwrap();
        assert_eq!(all.len(), crate::host::cpus().unwrap().len().min(GROUP_MAX));
        assert!(all.values().all(|ticks| (1..ticks.all).contains(&ticks.idle)), "{all:?}");
    }
}
