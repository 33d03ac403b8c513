//! Recordings of what one version of the program stored, and of what it answered then.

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

/// What is recorded beside the data.
#[derive(Debug, Serialize, Deserialize)]
pub struct Recorded {
    /// What the program says of itself.
    pub version: String,
    /// Answers of the server.
    pub server: Answers,
    /// Answers of the client agent about itself.
    pub client: Answers,
}

/// Has a program store some of everything and keeps it below `into`: data directories, a snapshot archive, and answers.
///
/// # Errors
/// When the program does not take a request, or the system does not give what is needed.
pub fn record(binary: &Path, into: &Path) -> Result<()> {
    let dir = tempfile::Builder::new().prefix("record-").tempdir()?;
    configure(into, dir.path())?;
    let extra = into.join("extra.txt");
    let extra = if extra.exists() { std::fs::read_to_string(extra)? } else { String::new() };
    let both = Datacenter::start(binary, dir.path())?;
    store(both.server(), SERVERS)?;
    both.wait_snapshot()?;
    // These are entries of the log behind the snapshot: the client tells the server of its services.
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

/// Unpacks the data directories of a recording into `dir`; the recorded answers, and the archive's path.
///
/// # Errors
/// When something is missing.
pub fn unpack(from: &Path, dir: &Path) -> Result<(Recorded, PathBuf)> {
    for name in DIRECTORIES {
        run(Command::new("tar").arg("-xzf").arg(from.join(format!("{name}.tar.gz"))).arg("-C").arg(dir))?;
    }
    configure(from, dir)?;
    let answers = from.join(ANSWERS);
    let file = File::open(&answers).with_context(|| answers.display().to_string())?;
    Ok((serde_json::from_reader(BufReader::new(file))?, from.join(ARCHIVE)))
}
