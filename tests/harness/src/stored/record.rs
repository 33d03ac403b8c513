//! Recordings of one release's stored data and its responses.

use super::{
    AGENT, Answers, Datacenter, SERVERS, answers,
    datacenter::{EXTRA_CONFIG, run},
    store,
};
use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use std::{
    fs::File,
    io::BufReader,
    path::{Path, PathBuf},
    process::Command,
};

const DIRECTORIES: [&str; 2] = ["server", "client"];
const ANSWERS: &str = "answers.json";
const ARCHIVE: &str = "archive.snap";

/// The version and responses that are recorded with the data.
#[derive(Debug, Serialize, Deserialize)]
pub struct Recorded {
    /// The version that the binary reports.
    pub version: String,
    /// The server's responses.
    pub server: Answers,
    /// The responses of the client agent's local endpoints.
    pub client: Answers,
}

/// Stores the sample data with `binary`, and saves the data directories, a snapshot archive and the responses under `into`.
///
/// # Errors
/// The binary rejects a request, or an I/O operation fails.
pub fn record(binary: &Path, into: &Path) -> Result<()> {
    let dir = crate::scratch("record-")?;
    configure(into, dir.path())?;
    let extra = into.join("extra.txt");
    let extra = if extra.exists() { std::fs::read_to_string(extra)? } else { String::new() };
    let both = Datacenter::start(binary, dir.path())?;
    store(both.server(), SERVERS)?;
    both.wait_snapshot()?;
    // Make more writes after the Raft snapshot, so that the recorded data also has log entries to replay.
    store(both.server(), &extra)?;
    store(both.client(), AGENT)?;
    let recorded = Recorded {
        version: both.command(&["version"])?.lines().next().unwrap_or_default().to_owned(),
        server: answers(both.server(), &format!("{SERVERS}{extra}"), ""),
        client: answers(both.client(), AGENT, ""),
    };
    both.command(&["snapshot", "save", ARCHIVE])?;
    both.stop()?;
    std::fs::create_dir_all(into)?;
    std::fs::copy(dir.path().join(ARCHIVE), into.join(ARCHIVE))?;
    serde_json::to_writer_pretty(File::create(into.join(ANSWERS))?, &recorded)?;
    for name in DIRECTORIES {
        let to = into.join(format!("{name}.tar.gz"));
        run(Command::new("tar").env("GZIP", "-9").arg("-czf").arg(to).arg("-C").arg(dir.path()).arg(name))?;
    }
    Ok(())
}

/// Gives the agents in `dir` the configuration that a recording was made with.
///
/// # Errors
/// When it cannot be copied.
pub fn configure(recording: &Path, dir: &Path) -> Result<()> {
    if recording.join(EXTRA_CONFIG).exists() {
        std::fs::copy(recording.join(EXTRA_CONFIG), dir.join(EXTRA_CONFIG))?;
    }
    Ok(())
}

/// Unpacks the data directories of a recording into `dir`. Returns the recorded responses and the archive's path.
///
/// # Errors
/// A file is missing.
pub fn unpack(from: &Path, dir: &Path) -> Result<(Recorded, PathBuf)> {
    for name in DIRECTORIES {
        run(Command::new("tar").arg("-xzf").arg(from.join(format!("{name}.tar.gz"))).arg("-C").arg(dir))?;
    }
    configure(from, dir)?;
    let answers = from.join(ANSWERS);
    let file = File::open(&answers).with_context(|| answers.display().to_string())?;
    Ok((serde_json::from_reader(BufReader::new(file))?, from.join(ARCHIVE)))
}
