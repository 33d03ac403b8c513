//! Figures of the process itself.

use super::{
    handle::Gauge,
    table::{Described, Kind, On},
};
use rustix::process::{Resource, getrlimit};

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
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        for (name, gauge, unit) in [
            ("VmRSS:", &self.alloc_bytes, 1024.0),
            ("VmSize:", &self.sys_bytes, 1024.0),
            ("Threads:", &self.num_threads, 1.0),
        ] {
            if let Some(value) = status_value(&status, name) {
                gauge.set(value * unit);
            }
        }
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            self.num_goroutines.set(runtime.metrics().num_alive_tasks() as f64);
        }
        // Memory is given back where it is used last: nothing ever stops the program for it.
        self.total_gc_pause_ns.set(0.0);
    }
}

fn status_value(status: &str, name: &str) -> Option<f64> {
    let rest = status.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_ascii_whitespace().next()?.parse().ok()
}

/// The machine's host name, as gauges carry it.
pub fn hostname() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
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

/// Ticks a second in what Linux tells programs, whatever it counts in itself (`USER_HZ`).
const TICKS: f64 = 100.0;

/// [`PROCESS`] now, as far as the system tells.
pub(super) fn figures(now_ms: u64) -> impl Iterator<Item = (&'static Described, f64)> {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let (status, stat, uptime) = (read("/proc/self/status"), read("/proc/self/stat"), read("/proc/uptime"));
    // The name of the program, which may hold blanks, ends with the last parenthesis; the third field follows.
    let fields: Vec<&str> =
        stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_ascii_whitespace().collect();
    let seconds = |field: usize| Some(fields.get(field - 3)?.parse::<f64>().ok()? / TICKS);
    let up = uptime.split_ascii_whitespace().next().and_then(|s| s.parse::<f64>().ok());
    let values = [
        seconds(14).zip(seconds(15)).map(|(user, system)| user + system),
        getrlimit(Resource::Nofile).current.map(|n| n as f64),
        std::fs::read_dir("/proc/self/fd").ok().map(|dir| dir.count().saturating_sub(1) as f64),
        status_value(&status, "VmRSS:").map(|kib| kib * 1024.0),
        seconds(22).zip(up).map(|(begun, up)| (now_ms as f64 / 1000.0 - (up - begun)).round()),
        status_value(&status, "VmSize:").map(|kib| kib * 1024.0),
    ];
    PROCESS.iter().zip(values).filter_map(|(described, value)| Some((described, value?)))
}
