//! Event counts of running processes, from `perf stat`.

use anyhow::{Context, Result, ensure};
use std::{
    fs,
    io::{Read, Write},
    process::{Child, Command, Stdio},
};

/// A `perf stat` process that counts until the stdin of its command, `cat`, is closed.
pub struct Stat {
    child: Child,
    events: Vec<String>,
}

impl Stat {
    /// Starts `perf stat`, and waits until it counts on all threads of `pids`.
    pub fn start(pids: &[u32], events: &[String]) -> Result<Self> {
        let pids = pids.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
        let child = Command::new("perf")
            .args(["stat", "-x", ";", "-e", &events.join(","), "-p", &pids, "--", "cat"])
            .env("LC_ALL", "C")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .context("cannot run perf")?;
        let mut stat = Self { child, events: events.to_vec() };
        if stat.echo().is_err() {
            anyhow::bail!("perf: {}", stat.output()?.split_whitespace().collect::<Vec<_>>().join(" "));
        }
        Ok(stat)
    }

    /// Stops counting and returns each event's count, or `None` for an event that the machine does not support.
    pub fn stop(mut self) -> Result<Vec<Option<f64>>> {
        let output = self.output()?;
        Ok(self.events.iter().map(|event| count(&output, event)).collect())
    }

    /// Waits until perf's child process, `cat`, echoes a line. This shows that the counters are running, because perf enables them first.
    fn echo(&mut self) -> Result<()> {
        self.child.stdin.as_mut().context("stdin")?.write_all(b"\n")?;
        Ok(self.child.stdout.as_mut().context("stdout")?.read_exact(&mut [0])?)
    }

    fn output(&mut self) -> Result<String> {
        drop(self.child.stdin.take());
        Ok(std::io::read_to_string(self.child.stderr.take().context("stderr")?)?)
    }
}

impl Drop for Stat {
    fn drop(&mut self) {
        // `wait` closes the child's stdin first, which makes `cat` exit, and then perf.
        let _ = self.child.wait();
    }
}

/// Parses the count of `event`. An unprivileged perf counts only user mode, under a modified event name; that count is ignored.
fn count(output: &str, event: &str) -> Option<f64> {
    output.lines().find_map(|line| match line.split(';').collect::<Vec<_>>()[..] {
        [count, _unit, name, ..] if name == event => count.parse().ok(),
        _ => None,
    })
}

/// Returns perf events that count a process's calls to `functions`. They are hardware breakpoints, so x86 allows at most four.
pub fn calls(pid: u32, functions: &[&str]) -> Result<Vec<String>> {
    let program = fs::read_link(format!("/proc/{pid}/exe"))?;
    let symbols = Command::new("nm").arg(&program).output().context("cannot run nm")?.stdout;
    let symbols = String::from_utf8_lossy(&symbols);
    ensure!(!symbols.is_empty(), "{} has no symbols", program.display());
    // The first mapping of a position-independent executable is its load base.
    let maps = fs::read_to_string(format!("/proc/{pid}/maps"))?;
    let first = maps.lines().find(|line| line.ends_with(&*program.to_string_lossy()));
    let base = u64::from_str_radix(first.and_then(|line| line.split('-').next()).context("mapping")?, 16)?;
    let event = |function: &&str| {
        let line = symbols.lines().find(|line| line.rsplit(' ').next() == Some(*function));
        let address = line.and_then(|line| line.split(' ').next());
        let address = address.with_context(|| format!("{} has no {function}", program.display()))?;
        Ok(format!("mem:{:#x}:x", base + u64::from_str_radix(address, 16)?))
    };
    functions.iter().map(event).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_requested_event_has_a_count() {
        let output = "0;;a;1;100.00;;\n<not supported>;;b;0;100.00;;\n7;;c:u;1;100.00;;\n";
        assert_eq!(["a", "b", "c"].map(|event| super::count(output, event)), [Some(0.0), None, None]);
    }
}
