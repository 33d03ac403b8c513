//! Figures of the process itself.

use super::{
    handle::Gauge,
    table::{Described, Kind, On},
};
use platform::host;

/// `consul.<host>.runtime.*`, set when somebody asks.
#[derive(Debug)]
pub(super) struct RuntimeGauges {
    pub(super) alloc_bytes: Gauge,
    pub(super) sys_bytes: Gauge,
    pub(super) num_goroutines: Gauge,
    pub(super) num_threads: Gauge,
    pub(super) total_gc_pause_ns: Gauge,
}

impl RuntimeGauges {
    /// Reads them: resident and mapped bytes, live tasks, threads.
    pub(super) fn refresh(&self) {
        let usage = host::usage();
        for (gauge, value) in [
            (&self.alloc_bytes, usage.resident),
            (&self.sys_bytes, usage.mapped),
            (&self.num_threads, usage.threads),
        ] {
            if let Some(value) = value {
                gauge.set(value as f64);
            }
        }
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            self.num_goroutines.set(runtime.metrics().num_alive_tasks() as f64);
        }
        // Memory is given back where it is used last: nothing ever stops the program for it.
        self.total_gc_pause_ns.set(0.0);
    }
}

const fn row(name: &'static str, kind: Kind, unit: &'static str, meaning: &'static str) -> Described {
    Described { name, kind, unit, labels: &[], on: On::Every, meaning }
}

/// What Prometheus' own client libraries say of every process. These names have no prefix, and only Prometheus is told.
pub const PROCESS: &[Described] = &[
    row("process_cpu_seconds_total", Kind::Counter, "seconds", "CPU time used since startup."),
    row("process_max_fds", Kind::Gauge, "files", "Limit on open file descriptors."),
    row("process_open_fds", Kind::Gauge, "files", "Open file descriptors, including sockets."),
    row("process_resident_memory_bytes", Kind::Gauge, "bytes", "Resident memory (RSS)."),
    row("process_start_time_seconds", Kind::Gauge, "seconds", "Process start time as a Unix timestamp."),
    row("process_virtual_memory_bytes", Kind::Gauge, "bytes", "Virtual memory size."),
];

/// [`PROCESS`] now, as far as the system tells.
pub(super) fn figures(now_ms: u64) -> impl Iterator<Item = (&'static Described, f64)> {
    let usage = host::usage();
    let values = [
        usage.cpu.map(|time| time.as_secs_f64()),
        platform::process::open_files_limit().map(|n| n as f64),
        host::open_files().map(|n| n as f64),
        usage.resident.map(|n| n as f64),
        usage.age.map(|age| (now_ms as f64 / 1000.0 - age.as_secs_f64()).round()),
        usage.mapped.map(|n| n as f64),
    ];
    PROCESS.iter().zip(values).filter_map(|(described, value)| Some((described, value?)))
}
