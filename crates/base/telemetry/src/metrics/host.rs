//! Processor, memory, disk and uptime of the machine (`enable_host_metrics`).

use super::{handle::Gauge, registry::Metrics};
use std::{collections::BTreeMap, fs, path::PathBuf};

/// What a processor did since the machine started, in ticks.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
struct Ticks {
    user: u64,
    system: u64,
    idle: u64,
    iowait: u64,
    all: u64,
}

/// Lines `cpu0 …` of `/proc/stat`.
fn processors(stat: &str) -> BTreeMap<&str, Ticks> {
    let lines = stat.lines().filter_map(|line| line.split_once(' '));
    let each = lines.filter(|(name, _)| name.starts_with("cpu") && *name != "cpu");
    each.map(|(name, rest)| {
        let fields: Vec<u64> = rest.split_ascii_whitespace().filter_map(|n| n.parse().ok()).collect();
        let at = |i: usize| fields.get(i).copied().unwrap_or(0);
        // Guests, the last two, are in the first two already.
        let all = fields.iter().take(8).sum();
        (name, Ticks { user: at(0) + at(1), system: at(2), idle: at(3), iowait: at(4), all })
    })
    .collect()
}

/// Percentages of the time between two readings: user, system, idle, waiting for a disk, all but idle.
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

/// The gauges `host.*`; to be refreshed from time to time.
pub struct HostMetrics {
    metrics: Metrics,
    disk: PathBuf,
    seen: BTreeMap<String, (Ticks, [Gauge; 5])>,
}

impl HostMetrics {
    /// Gauges of this machine and of the disk that `disk` is on.
    pub fn new(metrics: &Metrics, disk: PathBuf) -> Self {
        Self { metrics: metrics.clone(), disk, seen: BTreeMap::new() }
    }

    /// Reads them. What the system does not tell stays as it was.
    pub fn refresh(&mut self) {
        let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
        for (name, now) in processors(&stat) {
            if let Some((before, gauges)) = self.seen.get_mut(name) {
                for (gauge, share) in gauges.iter().zip(shares(*before, now).into_iter().flatten()) {
                    gauge.set(share);
                }
                *before = now;
            } else {
                let gauges = CPU.map(|gauge| self.metrics.gauge(gauge, &[("cpu", name)]));
                self.seen.insert(name.to_owned(), (now, gauges));
            }
        }
        self.memory();
        self.disk();
        let uptime = fs::read_to_string("/proc/uptime").unwrap_or_default();
        if let Some(seconds) = uptime.split_ascii_whitespace().next().and_then(|s| s.parse::<f64>().ok()) {
            self.metrics.gauge("host.uptime", &[]).set(seconds.floor());
        }
    }

    fn memory(&self) {
        let meminfo = fs::read_to_string("/proc/meminfo").unwrap_or_default();
        let bytes = |name: &str| -> Option<f64> {
            let rest = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
            Some(rest.split_ascii_whitespace().next()?.parse::<f64>().ok()? * 1024.0)
        };
        let (Some(total), Some(available)) = (bytes("MemTotal:"), bytes("MemAvailable:")) else { return };
        let gauge = |name: &str, value: f64| self.metrics.gauge(name, &[]).set(value);
        gauge("host.memory.total", total);
        gauge("host.memory.available", available);
        gauge("host.memory.used", total - available);
        gauge("host.memory.used_percent", (total - available) * 100.0 / total.max(1.0));
    }

    fn disk(&self) {
        let Ok(disk) = rustix::fs::statvfs(&self.disk) else { return };
        let path = self.disk.to_string_lossy();
        let gauge = |name: &str, value: f64| self.metrics.gauge(name, &[("path", &path)]).set(value);
        let bytes = |blocks: u64| blocks as f64 * disk.f_frsize as f64;
        let used = disk.f_blocks.saturating_sub(disk.f_bfree);
        let percent = |part: u64, whole: u64| part as f64 * 100.0 / (whole.max(1) as f64);
        gauge("host.disk.size", bytes(disk.f_blocks));
        gauge("host.disk.available", bytes(disk.f_bavail));
        gauge("host.disk.used", bytes(used));
        gauge("host.disk.used_percent", percent(used, used + disk.f_bavail));
        gauge("host.disk.inodes_percent", percent(disk.f_files.saturating_sub(disk.f_ffree), disk.f_files));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_of_the_time_between_two_readings() {
        let first = "cpu  9 9 9 9 9\ncpu0 100 0 100 800 0 0 0 0 50 0\nintr 1 2\n";
        let second = "cpu  9 9 9 9 9\ncpu0 120 10 110 840 20 0 0 0 70 0\n";
        let (before, now) = (processors(first), processors(second));
        assert_eq!(before.keys().collect::<Vec<_>>(), [&"cpu0"]);
        assert_eq!(shares(before["cpu0"], now["cpu0"]), Some([30.0, 10.0, 40.0, 20.0, 60.0]));
        assert_eq!(shares(now["cpu0"], now["cpu0"]), None, "no time has passed");
    }
}
