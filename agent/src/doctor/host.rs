//! Findings about the memory, file descriptors and disk of this process.

use super::state::Found;
use crate::agent::Agent;
use diagnosis::{Finding, Kind};
use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{
    task::JoinHandle,
    time::{Instant, timeout},
};

const MEMORY_PERCENT_MAX: u64 = 85;
const DESCRIPTORS_PERCENT_MAX: u64 = 90;
/// With no more free descriptors than these, connections fail at times.
const DESCRIPTORS_SPARE: u64 = 8;
/// A client agent's disk is full below this many free bytes.
const FULL_BYTES: u64 = 64 << 10;
/// It is nearly full below this many, and below a twentieth of its size.
const NEARLY_FULL_BYTES: u64 = 1 << 30;
const WAIT: Duration = Duration::from_secs(1);
const HUNG_AFTER: Duration = Duration::from_secs(10);

/// The problem that a measurement shows, if any.
type Measured = io::Result<Option<(Kind, String)>>;

/// Measures on a blocking thread, of which a hung disk holds at most one.
#[derive(Default)]
pub(super) struct Meter(Option<(Instant, JoinHandle<(Measured, Measured)>)>);

impl Meter {
    pub(super) async fn update(&mut self, agent: &Agent) {
        if let Some(measured) = self.measure(agent).await {
            *agent.doctor.host.lock() = measured;
        }
    }

    /// Returns `None` while the last result still counts.
    async fn measure(&mut self, agent: &Agent) -> Option<Found> {
        let config = agent.base.config.load_full();
        // A simulated agent has neither threads nor a process of its own.
        agent.base.world.control.as_ref()?;
        // Raft monitors the disk of a server.
        let directory = config.data_dir.as_deref().filter(|_| !config.server).map(PathBuf::from);
        let has_disk = directory.is_some();
        let work = move || (descriptors(), directory.as_deref().map_or(Ok(None), disk));
        let (began, task) = self.0.get_or_insert_with(|| (Instant::now(), tokio::task::spawn_blocking(work)));
        let (descriptors, disk) = match timeout(WAIT, task).await {
            Ok(done) => {
                self.0 = None;
                done.ok()?
            }
            Err(_elapsed) if began.elapsed() > HUNG_AFTER => {
                let hung = has_disk.then(|| (Kind::DiskFailing, "The disk does not answer.".to_owned()));
                (Err(io::ErrorKind::TimedOut.into()), Ok(hung))
            }
            Err(_elapsed) => return None,
        };
        let memory = memory(agent.base.world.resources);
        Some(sorted(&config.node.name, [("memory", memory), ("descriptors", descriptors), ("disk", disk)]))
    }
}

fn sorted(node: &str, all: impl IntoIterator<Item = (&'static str, Measured)>) -> Found {
    let mut found = Found::default();
    for (subject, measured) in all {
        match measured {
            Ok(problem) => found.findings.extend(problem.map(|(kind, text)| Finding::new(kind, node, text))),
            Err(error) => found.unknown.push((format!("the {subject} of {node}"), error.to_string())),
        }
    }
    found
}

fn unreported() -> io::Error {
    io::Error::other("the system does not report it")
}

fn memory(resources: overload::Resources) -> Measured {
    let (used, limit) = ((resources.memory_used)().ok_or_else(unreported)?, resources.memory_limit);
    Ok((used / MEMORY_PERCENT_MAX > limit / 100)
        .then(|| (Kind::MemoryHigh, format!("It uses {} of {} MiB.", used >> 20, limit >> 20))))
}

fn descriptors() -> Measured {
    let Some(limit) = platform::process::open_files_limit() else { return Ok(None) };
    // Counting them needs one more.
    let is_exhausted =
        || std::fs::read_dir(".").is_err_and(|error| platform::process::is_out_of_descriptors(&error));
    let open = platform::host::open_files().map(|open| open as u64);
    let open = open.or_else(|| is_exhausted().then_some(limit)).ok_or_else(unreported)?;
    let kind =
        if open + DESCRIPTORS_SPARE >= limit { Kind::DescriptorsExhausted } else { Kind::DescriptorsLow };
    Ok((open * 100 > limit.saturating_mul(DESCRIPTORS_PERCENT_MAX) || kind == Kind::DescriptorsExhausted)
        .then(|| (kind, format!("{open} of {limit} are open."))))
}

fn disk(directory: &Path) -> Measured {
    let space =
        Some(platform::fs::space(directory)?).filter(|space| space.total > 0).ok_or_else(unreported)?;
    if space.available < FULL_BYTES || space.inodes.is_some_and(|(used, total)| used >= total && total > 0) {
        return Ok(Some((Kind::DiskFailing, "The disk is full.".to_owned())));
    }
    Ok((space.available < NEARLY_FULL_BYTES.min(space.total / 20)).then(|| {
        (Kind::DiskFilling, format!("{} of {} MiB are free.", space.available >> 20, space.total >> 20))
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_measurement_is_unknown_and_not_healthy() {
        let of = |memory_used| memory(overload::Resources { cores: 1, memory_limit: 1 << 30, memory_used });
        let missing = disk(Path::new("no-such-directory"));
        let all =
            [("memory", of(|| None)), ("disk", missing), ("", of(|| Some(1 << 30))), ("", of(|| Some(1)))];
        let Found { findings, unknown } = sorted("n", all);
        assert_eq!(Vec::from_iter(findings.iter().map(|one| one.kind)), [Kind::MemoryHigh]);
        assert_eq!(Vec::from_iter(unknown.iter().map(|one| &one.0)), ["the memory of n", "the disk of n"]);
    }
}
