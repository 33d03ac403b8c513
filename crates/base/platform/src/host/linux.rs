//! Host and process information on Linux, read from `/proc` and `/sys`.

use super::{Cpu, Memory, Thread, Ticks, Usage};
use std::{
    collections::BTreeMap,
    fs::{read_dir, read_to_string},
    io,
    time::Duration,
};

/// Linux reports times to user space at 100 ticks per second (`USER_HZ`).
const TICK_MS: u64 = 10;

fn trimmed(path: &str) -> Option<String> {
    Some(read_to_string(path).ok()?.trim().to_owned())
}

/// The value of a line `name: value`.
fn field<'a>(table: &'a str, name: &str) -> Option<&'a str> {
    table.lines().find_map(|line| line.strip_prefix(name)?.trim_start().strip_prefix(':')).map(str::trim)
}

fn bytes(table: &str, name: &str) -> Option<u64> {
    Some(field(table, name)?.strip_suffix(" kB")?.parse::<u64>().ok()? * 1024)
}

/// The host name.
pub fn name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// The kernel's version.
pub fn kernel_version() -> String {
    rustix::system::uname().release().to_string_lossy().into_owned()
}

/// The ID of the installed system.
pub fn machine_id() -> Option<String> {
    trimmed("/etc/machine-id")
}

/// The UUID of the hardware, which only root can read.
pub fn hardware_id() -> Option<String> {
    trimmed("/sys/class/dmi/id/product_uuid")
}

/// The time since boot.
pub fn uptime() -> io::Result<Duration> {
    let seconds = read_to_string("/proc/uptime")?.split(' ').next().and_then(|text| text.parse().ok());
    seconds
        .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok())
        .ok_or(io::ErrorKind::InvalidData.into())
}

/// The host's memory.
pub fn memory() -> io::Result<Memory> {
    let table = read_to_string("/proc/meminfo")?;
    let needed = |name| bytes(&table, name).ok_or(io::ErrorKind::InvalidData);
    let details =
        [("active", "Active"), ("inactive", "Inactive"), ("buffers", "Buffers"), ("cached", "Cached")];
    let free = needed("MemFree")?;
    Ok(Memory {
        total: needed("MemTotal")?,
        available: needed("MemAvailable").unwrap_or(free),
        free,
        details: details.map(|(name, key)| (name, bytes(&table, key).unwrap_or(0))).into(),
    })
}

/// The logical processors.
pub fn cpus() -> io::Result<Vec<Cpu>> {
    let cpu = |table| {
        Some(Cpu {
            number: field(table, "processor")?.parse().ok()?,
            vendor: field(table, "vendor_id").map(str::to_owned),
            model: field(table, "model name").map(str::to_owned),
            mhz: field(table, "cpu MHz").and_then(|text| text.parse().ok()),
            cores: field(table, "cpu cores").and_then(|text| text.parse().ok()),
        })
    };
    let tables = read_to_string("/proc/cpuinfo")?;
    Ok(tables.split("\n\n").filter_map(cpu).collect())
}

/// Returns the CPU time counters of each processor, keyed by names such as `cpu0`.
pub fn cpu_ticks() -> io::Result<BTreeMap<String, Ticks>> {
    Ok(read_to_string("/proc/stat")?.lines().filter_map(parse_ticks).collect())
}

fn parse_ticks(line: &str) -> Option<(String, Ticks)> {
    let (name, rest) = line.split_once(' ').filter(|(name, _)| name.starts_with("cpu") && *name != "cpu")?;
    let fields: Vec<u64> = rest.split_ascii_whitespace().filter_map(|n| n.parse().ok()).collect();
    let at = |i: usize| fields.get(i).copied().unwrap_or(0);
    // Skip the last two fields: guest time is already included in user and nice time.
    let all = fields.iter().take(8).sum();
    Some((name.to_owned(), Ticks { user: at(0) + at(1), system: at(2), idle: at(3), iowait: at(4), all }))
}

/// Parses the time in field `number` of a `stat` file; see proc(5). The second field, the name, may contain spaces and parentheses.
fn stat_time(stat: &str, number: usize) -> Option<Duration> {
    let ticks: u64 = stat.rsplit_once(')')?.1.split_ascii_whitespace().nth(number - 3)?.parse().ok()?;
    Some(Duration::from_millis(ticks * TICK_MS))
}

fn parse_thread(stat: &str) -> Option<Thread> {
    let (id, name) = stat.rsplit_once(')')?.0.split_once(" (")?;
    Some(Thread {
        id: id.parse().ok()?,
        name: name.to_owned(),
        cpu: stat_time(stat, 14)? + stat_time(stat, 15)?,
    })
}

/// Returns this process's resource usage.
pub fn usage() -> Usage {
    let [status, stat] =
        ["/proc/self/status", "/proc/self/stat"].map(|path| read_to_string(path).unwrap_or_default());
    Usage {
        resident: bytes(&status, "VmRSS"),
        anonymous: bytes(&status, "RssAnon"),
        files: bytes(&status, "RssFile"),
        shared: bytes(&status, "RssShmem"),
        mapped: bytes(&status, "VmSize"),
        threads: field(&status, "Threads").and_then(|text| text.parse().ok()),
        cpu: parse_thread(&stat).map(|all| all.cpu),
        age: uptime().ok().zip(stat_time(&stat, 22)).map(|(now, start)| now.saturating_sub(start)),
    }
}

/// Counts this process's open files and sockets.
pub fn open_files() -> Option<usize> {
    Some(read_dir("/proc/self/fd").ok()?.count().saturating_sub(1))
}

/// This process's threads.
pub fn threads() -> io::Result<Vec<Thread>> {
    // Ignore read errors, because a thread may exit after it is listed.
    let stats =
        read_dir("/proc/self/task")?.flatten().flat_map(|entry| read_to_string(entry.path().join("stat")));
    Ok(stats.filter_map(|stat| parse_thread(&stat)).collect())
}

#[cfg(test)]
mod tests {
    use super::{super::portable, *};

    #[test]
    fn lines_of_proc() {
        let thread = Thread { id: 12, name: "tokio rt) w".into(), cpu: Duration::from_secs(2) };
        assert_eq!(parse_thread("12 (tokio rt) w) S 1 2 3 4 5 6 7 8 9 10 150 50 0 0"), Some(thread));
        assert_eq!(parse_thread("nonsense"), None);
        assert_eq!(bytes("Active(anon):\t 3 kB\nActive:\t    12 kB\n", "Active"), Some(12288));
        let ticks = Ticks { user: 130, system: 110, idle: 840, iowait: 20, all: 1100 };
        assert_eq!(parse_ticks("cpu0 120 10 110 840 20 0 0 0 70 0"), Some(("cpu0".into(), ticks)));
        assert_eq!(parse_ticks("cpu  9 9 9 9 9").or(parse_ticks("intr 1 2")), None);
    }

    #[test]
    fn the_portable_module_agrees() {
        assert_eq!((portable::name(), portable::kernel_version()), (name(), kernel_version()));
        assert_eq!(portable::memory().unwrap().total, memory().unwrap().total);
        assert_eq!(portable::cpus().unwrap().len(), cpus().unwrap().len());
        assert_eq!(portable::machine_id(), hardware_id());
        assert!(portable::uptime().unwrap() <= uptime().unwrap());
    }
}
