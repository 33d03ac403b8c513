//! Findings about the memory, file descriptors and disk of this process.

use crate::agent::Agent;
use diagnosis::{Finding, Kind};
use std::{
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

type Problems = Vec<(Kind, String)>;

/// Measures on a blocking thread, of which a hung disk holds at most one.
#[derive(Default)]
pub(super) struct Meter(Option<(Instant, JoinHandle<Problems>)>);

impl Meter {
    pub(super) async fn measure(&mut self, agent: &Agent) -> Vec<Finding> {
        let (config, resources) = (agent.base.config.load_full(), agent.base.world.resources);
        // A simulated agent has neither threads nor a process of its own.
        if agent.base.world.control.is_none() {
            return Vec::new();
        }
        let used = (resources.memory_used)().unwrap_or(0);
        // Raft monitors the disk of a server.
        let directory = config.data_dir.as_deref().filter(|_| !config.server).map(PathBuf::from);
        let work = move || descriptors().into_iter().chain(directory.as_deref().and_then(disk)).collect();
        let (began, task) = self.0.get_or_insert_with(|| (Instant::now(), tokio::task::spawn_blocking(work)));
        let mut found = if let Ok(done) = timeout(WAIT, task).await {
            self.0 = None;
            done.unwrap_or_default()
        } else {
            let is_hung = began.elapsed() > HUNG_AFTER && !config.server;
            Vec::from_iter(is_hung.then(|| (Kind::DiskFailing, "The disk does not answer.".to_owned())))
        };
        if used / MEMORY_PERCENT_MAX > resources.memory_limit / 100 {
            found.push((
                Kind::MemoryHigh,
                format!("It uses {} of {} MiB.", used >> 20, resources.memory_limit >> 20),
            ));
        }
        found.into_iter().map(|(kind, evidence)| Finding::new(kind, &config.node.name, evidence)).collect()
    }
}

fn descriptors() -> Option<(Kind, String)> {
    let limit = platform::process::open_files_limit()?;
    // Counting them needs one more.
    let is_exhausted =
        || std::fs::read_dir(".").is_err_and(|error| platform::process::is_out_of_descriptors(&error));
    let open =
        platform::host::open_files().map(|open| open as u64).or_else(|| is_exhausted().then_some(limit))?;
    let kind =
        if open + DESCRIPTORS_SPARE >= limit { Kind::DescriptorsExhausted } else { Kind::DescriptorsLow };
    (open * 100 > limit.saturating_mul(DESCRIPTORS_PERCENT_MAX) || kind == Kind::DescriptorsExhausted)
        .then(|| (kind, format!("{open} of {limit} are open.")))
}

fn disk(directory: &Path) -> Option<(Kind, String)> {
    let space = platform::fs::space(directory).ok().filter(|space| space.total > 0)?;
    if space.available < FULL_BYTES || space.inodes.is_some_and(|(used, total)| used >= total && total > 0) {
        return Some((Kind::DiskFailing, "The disk is full.".to_owned()));
    }
    (space.available < NEARLY_FULL_BYTES.min(space.total / 20)).then(|| {
        (Kind::DiskFilling, format!("{} of {} MiB are free.", space.available >> 20, space.total >> 20))
    })
}
