//! Processor, memory, disk and uptime of the machine (`enable_host_metrics`).

use super::{handle::Gauge, registry::Metrics};
use platform::host::{self, Ticks};
use std::{collections::BTreeMap, path::PathBuf};

/// Returns CPU percentages between two readings: user, system, idle, iowait and total non-idle.
fn shares(before: Ticks, now: Ticks) -> Option<[f64; 5]> {
    let all = now.all.checked_sub(before.all).filter(|n| *n > 0)? as f64;
    let part = |now: u64, before: u64| now.saturating_sub(before) as f64 * 100.0 / all;
    let idle = part(now.idle, before.idle);
    let [user, system, iowait] =
        [part(now.user, before.user), part(now.system, before.system), part(now.iowait, before.iowait)];
    Some([user, system, idle, iowait, 100.0 - idle])
}

const CPU: [&str; 5] =
    ["host.cpu.user", "host.cpu.system", "host.cpu.idle", "host.cpu.iowait", "host.cpu.total"];

/// The `host.*` gauges. The owner must refresh them periodically.
pub struct HostMetrics {
    metrics: Metrics,
    disk: PathBuf,
    seen: BTreeMap<String, (Ticks, [Gauge; 5])>,
}

impl HostMetrics {
    /// Creates the host gauges. Disk usage is reported for the file system that holds the path `disk`.
    pub fn new(metrics: &Metrics, disk: PathBuf) -> Self {
        Self { metrics: metrics.clone(), disk, seen: BTreeMap::new() }
    }

    /// Updates the gauges. Values that the system does not report are left unchanged.
    pub fn refresh(&mut self) {
        for (name, now) in host::cpu_ticks().unwrap_or_default() {
            if let Some((before, gauges)) = self.seen.get_mut(&name) {
                for (gauge, share) in gauges.iter().zip(shares(*before, now).into_iter().flatten()) {
                    gauge.set(share);
                }
                *before = now;
            } else {
                let gauges = CPU.map(|gauge| self.metrics.gauge(gauge, &[("cpu", &name)]));
                self.seen.insert(name, (now, gauges));
            }
        }
        self.memory();
        self.disk();
        if let Ok(uptime) = host::uptime() {
            self.metrics.gauge("host.uptime", &[]).set(uptime.as_secs() as f64);
        }
    }

    fn memory(&self) {
        let Ok(memory) = host::memory() else { return };
        let (total, available) = (memory.total as f64, memory.available as f64);
        let gauge = |name: &str, value: f64| self.metrics.gauge(name, &[]).set(value);
        gauge("host.memory.total", total);
        gauge("host.memory.available", available);
        gauge("host.memory.used", total - available);
        gauge("host.memory.used_percent", (total - available) * 100.0 / total.max(1.0));
    }

    fn disk(&self) {
        let Ok(disk) = platform::fs::space(&self.disk) else { return };
        let path = self.disk.to_string_lossy();
        let gauge = |name: &str, value: f64| self.metrics.gauge(name, &[("path", &path)]).set(value);
        let percent = |part: u64, whole: u64| part as f64 * 100.0 / (whole.max(1) as f64);
        gauge("host.disk.size", disk.total as f64);
        gauge("host.disk.available", disk.available as f64);
        gauge("host.disk.used", disk.used as f64);
        gauge("host.disk.used_percent", percent(disk.used, disk.used.saturating_add(disk.available)));
        if let Some((used, all)) = disk.inodes {
            gauge("host.disk.inodes_percent", percent(used, all));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_of_the_time_between_two_readings() {
        let before = Ticks { user: 100, system: 100, idle: 800, iowait: 0, all: 1000 };
        let now = Ticks { user: 130, system: 110, idle: 840, iowait: 20, all: 1100 };
        assert_eq!(shares(before, now), Some([30.0, 10.0, 40.0, 20.0, 60.0]));
        assert_eq!(shares(now, now), None, "no time has passed");
    }
}
