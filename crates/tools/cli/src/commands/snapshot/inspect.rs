//! `snapshot inspect` and `snapshot decode`, which read an archive without an agent.

use super::transfer::{file_argument, open_failed, progress};
use crate::{
    Local, Loss, StateRecord,
    commands::{Command, Common, Context, Failure, Outcome},
    flags::{Flag, Kind},
    table::{columns, row},
    text::{os_words, text_file},
};
use archive::{Limits, Meta};
use platform::fs::Existing;
use serde::Serialize;
use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufReader, Read, Seek, SeekFrom},
    path::Path,
};

pub(crate) static INSPECT: Command = Command {
    path: "snapshot inspect",
    synopsis: "Display information about a snapshot",
    usage: "[options] FILE",
    about: "Verifies a snapshot and summarizes its contents. FILE is an archive from\n\
            `snapshot save`, or its state.bin with meta.json in the same directory. For a\n\
            snapshot of Consul, it also lists the records that cannot be restored.",
    flags: &[
        Flag::new("kvdetails", Kind::Bool, "Show the space used by each KV prefix."),
        Flag::new("kvdepth", Kind::Int, "Number of key segments in a prefix. Default: 2."),
        Flag::new("kvfilter", Kind::Text, "Only keys with this prefix."),
        Flag::new("format", Kind::Text, "Output format: pretty (default) or json."),
    ],
    common: Common::None,
    run: inspect,
};

pub(crate) static DECODE: Command = Command {
    path: "snapshot decode",
    synopsis: "Decode a snapshot",
    usage: "FILE",
    about: "Prints each snapshot record as a line of JSON. Private keys of the mesh CA and\n\
            peering secrets are omitted; other secrets, such as ACL tokens, are included.",
    flags: &[],
    common: Common::None,
    run: decode,
};

/// Verifies an archive and extracts its state to an unnamed temporary file.
pub(crate) fn open(path: &Path) -> Result<(Meta, File), Failure> {
    let file = File::open(path).map_err(open_failed("opening", path))?;
    let bad = |e: String| {
        Failure::new(format!("Error reading snapshot: {e}"))
            .advise("Give a complete file that `snapshot save` wrote.")
    };
    if path.file_name().is_some_and(|n| n == "state.bin") {
        let beside = path.with_file_name("meta.json");
        let json = text_file(&beside.display().to_string()).map_err(|e| bad(e.to_string()))?;
        return Ok((Meta::from_json(json.as_bytes()).map_err(|e| bad(e.to_string()))?, file));
    }
    let mut state = scratch(path)
        .map_err(|e| bad(format!("cannot create a temporary file to unpack it: {}", os_words(&e))))?;
    let file = progress("Verifying", file.metadata().map_or(0, |m| m.len())).wrap_read(file);
    let meta =
        archive::read(BufReader::new(file), Limits::default(), &mut state).map_err(|e| bad(e.to_string()))?;
    state.seek(SeekFrom::Start(0)).map_err(|e| bad(os_words(&e)))?;
    Ok((meta, state))
}

/// Creates an unnamed file in the temporary directory, or else next to `beside`.
fn scratch(beside: &Path) -> io::Result<File> {
    let name = format!("praetor-{}-{:016x}.state", std::process::id(), rand::random::<u64>());
    let dirs = [std::env::temp_dir(), beside.parent().map(Path::to_owned).unwrap_or_default()];
    let mut last = None;
    for dir in dirs {
        let path = dir.join(&name);
        match platform::fs::create(&path, Existing::Refuse, 0o600) {
            Ok(file) => {
                std::fs::remove_file(&path)?;
                return Ok(file);
            }
            Err(e) => last = Some(e),
        }
    }
    Err(last.unwrap_or_else(|| io::ErrorKind::NotFound.into()))
}

pub(crate) fn walk(local: &dyn Local, state: impl Read, mut each: impl FnMut(&StateRecord<'_>)) -> Outcome {
    let mut state = BufReader::with_capacity(1 << 20, state);
    let walked = local.walk_state(&mut state, &mut each);
    walked.map_err(|e| Failure::new(format!("Error extracting snapshot data: {e}")))
}

/// Verifies a snapshot archive and returns the records that a restore would drop.
pub(crate) fn losses(session: &Context<'_, '_>, archive: impl Read) -> Result<Vec<Loss>, String> {
    let read = archive::read_with(archive, Limits::default(), |mut state| {
        session.local.state_losses(&mut state).map_err(io::Error::other)
    });
    read.map(|(_meta, losses)| losses).map_err(|e| e.to_string())
}

#[derive(Serialize, Clone, PartialEq, Debug)]
#[serde(rename_all = "PascalCase")]
struct Stat {
    name: String,
    sum: u64,
    count: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Facts<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    size: u64,
    index: u64,
    term: u64,
    version: i64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Report<'a> {
    meta: Facts<'a>,
    stats: Vec<Stat>,
    #[serde(rename = "StatsKV")]
    stats_kv: Vec<Stat>,
    total_size: u64,
    #[serde(rename = "TotalSizeKV")]
    total_size_kv: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    losses: Vec<Loss>,
}

/// The total size and number of records, by name.
#[derive(Default)]
struct Counts(BTreeMap<String, (u64, u64)>);

impl Counts {
    fn add(&mut self, name: &str, bytes: u64) {
        // Look up before inserting, to avoid allocating the name in the common case.
        let (sum, count) = match self.0.get_mut(name) {
            Some(slot) => slot,
            None => self.0.entry(name.to_owned()).or_default(),
        };
        (*sum, *count) = (*sum + bytes, *count + 1);
    }

    /// Returns the statistics, largest first, and the total size.
    fn sorted(self) -> (Vec<Stat>, u64) {
        let mut all: Vec<Stat> =
            self.0.into_iter().map(|(name, (sum, count))| Stat { name, sum, count }).collect();
        all.sort_by(|a, b| b.sum.cmp(&a.sum).then_with(|| a.name.cmp(&b.name)));
        let total = all.iter().map(|s| s.sum).sum();
        (all, total)
    }
}

fn inspect(session: &mut Context<'_, '_>) -> Outcome {
    let path = file_argument(session)?;
    let (meta, mut state) = open(&path)?;
    let flags = &session.flags;
    let (details, filter) = (flags.bool("kvdetails"), flags.text("kvfilter").to_owned());
    let depth = usize::try_from(flags.number::<i64>("kvdepth").unwrap_or(2)).unwrap_or(0);
    let format = flags.given("format").unwrap_or("pretty").to_owned();
    if format != "pretty" && format != "json" {
        return Err(Failure::new(format!(
            "Error outputting enhanced snapshot data: Unknown format: {format}; use pretty or json"
        )));
    }
    let (mut kinds, mut keys) = (Counts::default(), Counts::default());
    walk(session.local, progress("Reading", meta.size).wrap_read(&state), |record| {
        kinds.add(record.kind, record.bytes);
        if let Some(key) = record.key.filter(|k| details && k.starts_with(&filter)) {
            let prefix: Vec<&str> = key.splitn(depth + 1, '/').take(depth.max(1)).collect();
            keys.add(&prefix.join("/"), record.bytes);
        }
    })?;
    let losses = state
        .rewind()
        .map_err(|e| os_words(&e))
        .and_then(|()| session.local.state_losses(&mut progress("Checking", meta.size).wrap_read(state)))
        .map_err(|e| Failure::new(format!("Error extracting snapshot data: {e}")))?;
    let ((stats, total_size), (stats_kv, total_size_kv)) = (kinds.sorted(), keys.sorted());
    let facts =
        Facts { id: &meta.id, size: meta.size, index: meta.index, term: meta.term, version: meta.version };
    let report = Report { meta: facts, stats, stats_kv, total_size, total_size_kv, losses };
    if format == "json" {
        let json = serde_json::to_string(&report).map_err(|e| Failure::new(e.to_string()))?;
        session.io.say_json(::watch::indent(&json, 3));
    } else {
        session.io.say(pretty(&report, details));
    }
    Ok(())
}

fn pretty(report: &Report<'_>, details: bool) -> String {
    let m = &report.meta;
    let (size, index, term, version) =
        (m.size.to_string(), m.index.to_string(), m.term.to_string(), m.version.to_string());
    let facts = [
        row([" ID", m.id]),
        row([" Size", &size]),
        row([" Index", &index]),
        row([" Term", &term]),
        row([" Version", &version]),
    ];
    let mut out = format!("{}\n\n{}", columns(&facts), table(" Type", &report.stats, report.total_size));
    if details {
        out.push_str(&format!("\n\n{}", table(" Key Name", &report.stats_kv, report.total_size_kv)));
    }
    if !report.losses.is_empty() {
        out.push_str("\n\n Records that cannot be restored");
        out.extend(report.losses.iter().map(|loss| format!("\n - {loss}")));
    }
    out
}

fn table(title: &str, stats: &[Stat], total: u64) -> String {
    let rule = || row([" ----", "----", "----"]);
    let mut rows = vec![row([title, "Count", "Size"]), rule()];
    rows.extend(stats.iter().map(|s| row([&format!(" {}", s.name), &s.count.to_string(), &bytes(s.sum)])));
    rows.push(rule());
    rows.push(row([" Total", "", &bytes(total)]));
    columns(&rows)
}

/// Formats a size as `12B`, `3.4KB` or `5MB`.
fn bytes(n: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KB", "MB", "GB", "TB"];
    let (mut value, mut unit) = (n as f64, 0);
    while value >= 1024.0 && unit + 1 < UNITS.len() {
        (value, unit) = (value / 1024.0, unit + 1);
    }
    let text = format!("{value:.1}");
    format!("{}{}", text.strip_suffix(".0").unwrap_or(&text), UNITS[unit])
}

fn decode(session: &mut Context<'_, '_>) -> Outcome {
    let path = file_argument(session)?;
    let (meta, state) = open(&path)?;
    let header = serde_json::to_string(&meta).map_err(|e| Failure::new(e.to_string()))?;
    let mut out = format!("{{\"Data\":{header},\"Type\":\"SnapshotHeader\"}}\n").into_bytes();
    let walked = walk(session.local, state, |record| {
        out.extend_from_slice(
            format!("{{\"Data\":{},\"Type\":{:?}}}\n", (record.data)(), record.kind).as_bytes(),
        );
        if out.len() > 64 << 10 {
            session.io.put(&out);
            out.clear();
        }
    });
    session.io.put(&out);
    walked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_human_readable() {
        let shown = [0, 12, 1023, 1024, 3482, 5 << 20].map(bytes);
        assert_eq!(shown, ["0B", "12B", "1023B", "1KB", "3.4KB", "5MB"]);
    }
}
