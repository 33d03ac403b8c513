//! The record of copied objects: one local JSON Lines file per direction, in which an object's last line wins.
//!
//! The record is not stored in the destination cluster, because anyone who can edit it controls what a copy overwrites and deletes.

use crate::object::{Digest, Id};
use platform::fs::Existing;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    fs::{self, File, TryLockError},
    io::{self, Read as _, Write as _},
    path::{Path, PathBuf},
};

/// The number of obsolete lines tolerated in a small file before it is compacted.
const SLACK_LINES: usize = 10_000;

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// The object's digests in the source and the destination when they were last in sync.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) base: Option<(Digest, Digest)>,
    /// The digest of a write in progress. It is saved before the write is sent, so that a later run can tell that the copy made that write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) pending: Option<Digest>,
    /// Whether `migrate copy` wrote the object, and may therefore update or delete it.
    #[serde(default)]
    pub(crate) ours: bool,
}

impl Entry {
    pub(crate) fn written(digest: &Digest) -> Self {
        Self { base: Some((digest.clone(), digest.clone())), pending: None, ours: true }
    }
}

pub(crate) type Entries = BTreeMap<Id, Entry>;

/// The journal of the objects copied from one cluster to another.
#[derive(Default)]
pub(crate) struct Record {
    pub(crate) entries: Entries,
    /// The objects that were copied in the opposite direction, from this copy's destination to its source.
    pub(crate) opposite: Entries,
    /// The ID of the local state directory. A `-follow` copy writes it to its marker key in the destination, to identify itself.
    pub(crate) owner: String,
    /// The journal file; `None` in a dry run.
    journal: Option<Journal>,
}

struct Journal {
    path: PathBuf,
    file: File,
    lines: usize,
    _lock: File,
}

impl Record {
    /// Opens the journal and locks out other processes that copy between these clusters in either direction. A dry run only reads.
    pub(crate) fn open(dir: &Path, source: &str, dest: &str, dry_run: bool) -> Result<Self, String> {
        let path = dir.join(format!("{source}-to-{dest}.jsonl"));
        let lock = dir.join(format!("{}-{}.lock", source.min(dest), source.max(dest)));
        let locked = if dry_run { None } else { Some(take_lock(dir, &lock).map_err(at(&lock))?) };
        let opposite = dir.join(format!("{dest}-to-{source}.jsonl"));
        let entries = load(&path).map_err(at(&path))?;
        let mut record =
            Self { entries, opposite: load(&opposite).map_err(at(&opposite))?, ..Self::default() };
        if let Some((lock, owner)) = locked {
            let file = rewrite(&path, &record.entries).map_err(at(&path))?;
            record.journal = Some(Journal { path, file, lines: record.entries.len(), _lock: lock });
            record.owner = owner;
        }
        Ok(record)
    }

    /// Applies `changes` and persists them before returning. A `None` entry removes the object from the journal.
    pub(crate) fn update(&mut self, changes: Vec<(Id, Option<Entry>)>) -> Result<(), String> {
        let (text, count) = (lines(changes.iter().map(|(id, entry)| (id, entry.as_ref()))), changes.len());
        for (id, entry) in changes {
            set(&mut self.entries, id, entry);
        }
        let Some(Journal { path, file, lines, .. }) = self.journal.as_mut().filter(|_| count > 0) else {
            return Ok(());
        };
        text.and_then(|text| file.write_all(&text)).and_then(|()| file.sync_data()).map_err(at(path))?;
        *lines += count;
        if *lines > 3 * self.entries.len() + SLACK_LINES {
            (*file, *lines) = (rewrite(path, &self.entries).map_err(at(path))?, self.entries.len());
        }
        Ok(())
    }
}

fn at(path: &Path) -> impl Fn(io::Error) -> String {
    move |e| format!("{}: {e}", path.display())
}

fn set(entries: &mut Entries, id: Id, entry: Option<Entry>) {
    match entry {
        Some(entry) => entries.insert(id, entry),
        None => entries.remove(&id),
    };
}

fn take_lock(dir: &Path, path: &Path) -> io::Result<(File, String)> {
    platform::fs::create_dirs(dir, 0o700)?;
    let mut file = platform::fs::create(path, Existing::Keep, 0o600)?;
    file.try_lock().map_err(|e| match e {
        TryLockError::WouldBlock => io::Error::other("another copy between these two clusters is running"),
        TryLockError::Error(e) => e,
    })?;
    let mut owner = String::new();
    if file.read_to_string(&mut owner)? == 0 {
        owner = uuid::Uuid::new_v4().to_string();
        file.write_all(owner.as_bytes())?;
        file.sync_data()?;
    }
    Ok((file, owner))
}

fn load(path: &Path) -> io::Result<Entries> {
    let text = match fs::read(path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Vec::new(),
        read => read?,
    };
    let mut entries = Entries::new();
    // Ignore an unterminated last line, which a crash left behind. Each line is saved before its write is sent, so that write never
    // happened.
    for (at, line) in text.split_inclusive(|byte| *byte == b'\n').filter(|l| l.ends_with(b"\n")).enumerate() {
        let damaged = |e| io::Error::other(format!("line {} is damaged: {e}", at + 1));
        let (id, entry) = serde_json::from_slice(line).map_err(damaged)?;
        set(&mut entries, id, entry);
    }
    Ok(entries)
}

fn lines<'a>(entries: impl Iterator<Item = (&'a Id, Option<&'a Entry>)>) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    for line in entries {
        serde_json::to_writer(&mut text, &line)?;
        text.push(b'\n');
    }
    Ok(text)
}

/// Replaces the file atomically, and returns it positioned at its end.
fn rewrite(path: &Path, entries: &Entries) -> io::Result<File> {
    let temporary = path.with_extension("tmp");
    let mut file = platform::fs::create(&temporary, Existing::Truncate, 0o600)?;
    file.write_all(&lines(entries.iter().map(|(id, entry)| (id, Some(entry))))?)?;
    file.sync_data()?;
    platform::fs::rename(&temporary, path)?;
    platform::fs::sync_dir(path.parent().unwrap_or(path))?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::{Kind, Scope};

    #[test]
    fn a_record_survives_a_torn_line_and_locks_both_directions() {
        let dir = tempfile::tempdir().unwrap();
        let id = |name| Id::new(Kind::Kv, &Scope::new("p", "n"), name);
        let entry = Entry::written(&Digest::of(&1.into()));
        let mut record = Record::open(dir.path(), "a", "b", false).unwrap();
        record.update(vec![(id("x"), Some(entry.clone())), (id("y"), Some(entry.clone()))]).unwrap();
        record.update(vec![(id("x"), None)]).unwrap();
        assert!(Record::open(dir.path(), "b", "a", false).err().unwrap().contains("is running"));
        record.journal.as_mut().unwrap().file.write_all(b"[{\"kind\":").unwrap();
        let owner = std::mem::take(&mut record).owner;

        let back = Record::open(dir.path(), "b", "a", false).unwrap();
        assert_eq!((&back.opposite, &back.owner), (&Entries::from([(id("y"), entry)]), &owner));
        fs::write(dir.path().join("a-to-b.jsonl"), "nonsense\n").unwrap();
        assert!(Record::open(dir.path(), "a", "b", true).err().unwrap().contains("line 1 is damaged"));
    }
}
