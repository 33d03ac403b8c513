//! A pool's persisted files: the keyring and the member snapshot.

use disk::{Transaction, Waiter};
use gossip::Keyring;
use parking_lot::{Condvar, Mutex};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
};
use types::Str;

const FORMAT: u32 = 1;
const MEMBERS_MAX: usize = 10_000;
const FILE_BYTES_MAX: u64 = 16 << 20;

/// A pool's known members, persisted for rejoining.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    format: u32,
    /// The generation counter of this member's identity in the last run. The next run must use a higher value.
    pub(crate) bump: u64,
    /// Whether the last run ended with a graceful leave.
    pub(crate) left: bool,
    /// The other members that were alive or failed.
    pub(crate) members: Vec<Former>,
    /// The cluster ID. Earlier releases ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cluster: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Former {
    pub(crate) name: Str,
    pub(crate) addr: SocketAddr,
}

impl Snapshot {
    pub(crate) fn new(bump: u64, left: bool, mut members: Vec<Former>) -> Self {
        members.truncate(MEMBERS_MAX);
        Self { format: FORMAT, bump, left, members, cluster: None }
    }

    /// Reads a snapshot. If it is corrupt or in an unknown format, logs a warning and returns an empty one.
    pub(crate) fn load(path: &Path) -> Self {
        let text = match read(path) {
            Ok(Some(text)) => text,
            Ok(None) => return Self::default(),
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "cannot read the member snapshot; starting without it");
                return Self::default();
            }
        };
        match serde_json::from_slice::<Self>(&text) {
            Ok(snapshot) if snapshot.format == FORMAT => snapshot,
            Ok(other) => {
                tracing::warn!(path = %path.display(), format = other.format, "the member snapshot has an unknown format; starting without it");
                Self::default()
            }
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "the member snapshot is corrupt; starting without it");
                Self::default()
            }
        }
    }

    pub(crate) fn save(&self, path: &Path) -> io::Result<()> {
        replace(path, serde_json::to_vec(self)?, 0o644, &Waiter::default())
    }
}

/// The keys of a key file, `None` when there is no file.
pub(crate) fn load_keyring(path: &Path) -> Result<Option<Keyring>, String> {
    let Some(text) = read(path).map_err(|e| e.to_string())?.map(zeroize::Zeroizing::new) else {
        return Ok(None);
    };
    let text = types::text::decode(&text).map_err(|e| format!("{}: {e}", path.display()))?;
    let text = zeroize::Zeroizing::new(text.into_owned());
    Keyring::from_json(&text).map(Some).map_err(|e| match e {
        gossip::KeyError::Empty => format!("no keys present in keyring: {}", path.display()),
        other => other.to_string(),
    })
}

pub(crate) fn save_keyring(path: &Path, ring: &Keyring, waiter: &Waiter) -> io::Result<()> {
    if let Some(dir) = path.parent().filter(|dir| dir.exists()) {
        platform::fs::set_mode(dir, 0o700)?;
    }
    replace(path, ring.to_json().as_bytes().to_vec(), 0o600, waiter)
}

fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::metadata(path) {
        Ok(meta) if meta.len() > FILE_BYTES_MAX => return Err(io::Error::other("file is too large")),
        Ok(_) => {}
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(e),
    }
    fs::read(path).map(Some)
}

/// Replaces a file atomically.
fn replace(path: &Path, content: Vec<u8>, mode: u32, waiter: &Waiter) -> io::Result<()> {
    // The writers of one file take turns, because they share its temporary file: a pool may start while its predecessor still writes.
    // Other files do not wait, since the wait would count as a hung disk.
    static BUSY: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
    static RELEASED: Condvar = Condvar::new();
    RELEASED.wait_while(&mut BUSY.lock(), |busy| !busy.insert(path.to_owned()));
    let written = Transaction::new(mode).set(path, Some(content)).commit(waiter);
    BUSY.lock().remove(path);
    RELEASED.notify_all();
    written
}

#[cfg(test)]
mod tests {
    use super::*;
    use gossip::Key;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn snapshots_round_trip_and_corrupt_ones_are_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("serf/local.snapshot");
        assert_eq!(Snapshot::load(&path), Snapshot::default());
        let former = Former { name: "a".into(), addr: "127.0.0.1:8301".parse().unwrap() };
        let snapshot = Snapshot::new(7, true, vec![former; MEMBERS_MAX + 5]);
        snapshot.save(&path).unwrap();
        assert_eq!(Snapshot::load(&path), snapshot);
        assert_eq!(snapshot.members.len(), MEMBERS_MAX);
        for bad in ["", "{", "{\"format\":9,\"bump\":1,\"left\":false,\"members\":[]}"] {
            fs::write(&path, bad).unwrap();
            assert_eq!(Snapshot::load(&path), Snapshot::default());
        }
    }

    #[test]
    fn a_hung_file_delays_no_other() {
        let dir = tempfile::tempdir().unwrap();
        let (hung, other) = (dir.path().join("remote.snapshot"), dir.path().join("local.snapshot"));
        assert!(std::process::Command::new("mkfifo").arg(&hung).status().unwrap().success());
        let (saved, result) = std::sync::mpsc::channel();
        std::thread::scope(|scope| {
            scope.spawn(|| Snapshot::default().save(&hung));
            // This returns once the writer reads the old content, which lasts until the pipe is closed.
            let _pipe = fs::File::options().write(true).open(&hung).unwrap();
            scope.spawn(|| saved.send(Snapshot::default().save(&other)));
            result.recv_timeout(std::time::Duration::from_secs(120)).unwrap().unwrap();
        });
    }

    #[test]
    fn key_files_are_private() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("serf/local.keyring");
        assert_eq!(load_keyring(&path).unwrap(), None);
        let ring = Keyring::new(Key::from_bytes(&[1; 32]).unwrap());
        save_keyring(&path, &ring, &Waiter::default()).unwrap();
        assert_eq!(load_keyring(&path).unwrap(), Some(ring));
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::metadata(path.parent().unwrap()).unwrap().permissions().mode() & 0o777, 0o700);
        fs::write(&path, "[]").unwrap();
        assert_eq!(
            load_keyring(&path).unwrap_err(),
            format!("no keys present in keyring: {}", path.display())
        );
        fs::write(&path, "nonsense").unwrap();
        assert!(load_keyring(&path).is_err());
    }
}
