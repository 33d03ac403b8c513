//! The data directory: who owns it, and which node it belongs to.

use platform::{fs::Existing, socket::Socket};
use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
};
use types::Str;

/// Why the data directory cannot be used. Nothing in it was changed.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// The system refused.
    #[error("cannot use data directory {path}: {source}")]
    Io {
        /// File or directory.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// Another agent runs on it.
    #[error("data directory {0} is in use by another agent; stop it, or give each agent its own data_dir")]
    InUse(PathBuf),
    /// The node id is no UUID.
    #[error("failed to setup node ID: {0}")]
    NodeId(String),
    /// The server that it belongs to is a copy of another.
    #[error(
        "this server was a copy of {twin} when it ran last, with the same node id: empty {root} to add it as a server of its own, or remove {} if {twin} is gone for good and this one takes its place",
        root.join(COPIED).display()
    )]
    Copied {
        /// Name of the other.
        twin: String,
        /// The data directory.
        root: PathBuf,
    },
    /// It belongs to a Consul server.
    #[error(
        "data directory {0} holds the Raft log of a Consul server, which Praetor cannot read; start with another data_dir and restore a snapshot (see docs/how-to/from-consul.md)"
    )]
    Consul(PathBuf),
}

/// File that says of which server this one is a copy: the node id that both have, and the name of the first.
const COPIED: &str = "copied";

/// An owned data directory. The lock ends with the value, or with the process.
#[derive(Debug)]
pub struct DataDir {
    root: PathBuf,
    _lock: Lock,
}

/// What keeps other agents out.
#[derive(Debug)]
enum Lock {
    File { _locked: File },
    Name { _bound: Socket },
    None,
}

impl DataDir {
    /// Creates what is missing and takes the lock.
    ///
    /// # Errors
    /// [`DataDirError`].
    pub fn open(root: &Path) -> Result<Self, DataDirError> {
        let at = |path: &Path| {
            let path = path.to_owned();
            move |source| DataDirError::Io { path, source }
        };
        platform::fs::create_data_dir(root).map_err(at(root))?;
        for dir in ["serf", "raft"] {
            let path = root.join(dir);
            match platform::fs::create_dirs(&path, 0o700) {
                // Whoever needs the directory fails later, or creates it.
                Err(error) if disk::is_unwritable(&error) => {}
                created => created.map_err(at(&path))?,
            }
        }
        let path = root.join(".lock");
        let lock =
            platform::fs::create(&path, Existing::Keep, 0o600)
                // A file on a read-only disk can be locked too.
                .or_else(|error| {
                    if disk::is_unwritable(&error) { File::open(&path).or(Err(error)) } else { Err(error) }
                })
                .map_err(at(&path))?;
        let lock = match lock.try_lock() {
            Ok(()) => Lock::File { _locked: lock },
            Err(std::fs::TryLockError::WouldBlock) => return Err(DataDirError::InUse(root.to_owned())),
            Err(std::fs::TryLockError::Error(error)) => {
                // A start looks twice.
                static TOLD: std::sync::Once = std::sync::Once::new();
                TOLD.call_once(|| {
                    tracing::warn!(path = %path.display(), %error,
                        "file cannot be locked: an agent on another machine or in another container would not be kept off this data directory");
                });
                let named = platform::fs::lock_by_name(&lock).map_err(|e| match e.kind() {
                    io::ErrorKind::AddrInUse => DataDirError::InUse(root.to_owned()),
                    _ => DataDirError::Io { path: path.clone(), source: e },
                })?;
                named.map_or(Lock::None, |bound| Lock::Name { _bound: bound })
            }
        };
        Ok(Self { root: root.to_owned(), _lock: lock })
    }

    /// Checks whose directory this is, without locking or changing it: its agent may be running.
    pub(crate) fn inspect(root: &Path, configured_id: &str, is_server: bool) -> Result<(), DataDirError> {
        let data = Self { root: root.to_owned(), _lock: Lock::None };
        let id = data.known_node_id(configured_id)?;
        if is_server {
            data.refuse_copied(&id.unwrap_or_default())?;
            data.refuse_consul_server()?;
        }
        Ok(())
    }

    /// A path below the directory.
    pub fn path(&self, below: &str) -> PathBuf {
        self.root.join(below)
    }

    /// Remembers that a server of this data directory is a copy of another one, which has the same node id.
    ///
    /// # Errors
    /// Whatever the system said.
    pub fn mark_copied(&self, id: &str, twin: &str) -> io::Result<()> {
        write_secret(&self.root.join(COPIED), format!("{id} {twin}\n").as_bytes())
    }

    /// Refuses a server that was found to be a copy, for as long as it has that node id.
    ///
    /// # Errors
    /// [`DataDirError::Copied`]
    pub fn refuse_copied(&self, id: &str) -> Result<(), DataDirError> {
        let text = read_text(&self.root.join(COPIED)).unwrap_or_default();
        match text.trim().split_once(' ') {
            Some((marked, twin)) if marked == id => {
                Err(DataDirError::Copied { twin: twin.to_owned(), root: self.root.clone() })
            }
            _ => Ok(()),
        }
    }

    /// Refuses a Consul server's directory, in which a server would silently start with an empty state.
    ///
    /// # Errors
    /// [`DataDirError::Consul`]
    pub fn refuse_consul_server(&self) -> Result<(), DataDirError> {
        let has = |below| self.path(below).exists();
        // Earlier releases started here, and those servers must keep starting.
        if (has("raft/raft.db") || has("raft/wal/wal-meta.db")) && !has("raft/raft") {
            return Err(DataDirError::Consul(self.root.clone()));
        }
        Ok(())
    }

    /// The node id: as configured, else as stored, else `fresh`, which is stored then.
    ///
    /// # Errors
    /// [`DataDirError`].
    pub fn node_id(&self, configured: &str, fresh: impl FnOnce() -> String) -> Result<Str, DataDirError> {
        if let Some(id) = self.known_node_id(configured)? {
            return Ok(id);
        }
        let id = fresh();
        let path = self.root.join("node-id");
        write_secret(&path, id.as_bytes()).map_err(|source| DataDirError::Io { path, source })?;
        Ok(Str::from(id))
    }

    fn known_node_id(&self, configured: &str) -> Result<Option<Str>, DataDirError> {
        if !configured.is_empty() {
            return node_id(configured)
                .map(Some)
                .map_err(|e| DataDirError::NodeId(format!("specified NodeID is invalid: {e}")));
        }
        let path = self.root.join("node-id");
        match read_text(&path) {
            Ok(text) => node_id(text.trim())
                .map(Some)
                .map_err(|e| DataDirError::NodeId(format!("NodeID in {} is invalid: {e}; write the node's ID from the catalog into it, or empty the data directory", path.display()))),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(DataDirError::Io { path, source }),
        }
    }
}

/// Replaces a file that nobody else may read, so that a crash leaves the old one or the new one.
pub(crate) fn write_secret(path: &Path, content: &[u8]) -> io::Result<()> {
    disk::replace(path, content, 0o600)
}

/// The text of a file that operators may have written, however it was saved.
pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    let bytes = std::fs::read(path)?;
    Ok(types::text::decode(&bytes)?.into_owned())
}

/// Checks and lower-cases a node id.
///
/// # Errors
/// What is wrong with it.
pub fn node_id(text: &str) -> Result<Str, String> {
    let lower = text.to_ascii_lowercase();
    match lower.parse::<raft::ServerId>() {
        Ok(_) => Ok(Str::from(lower)),
        Err(_) if text.len() != 36 => Err(format!("uuid string is wrong length: {}", text.len())),
        Err(_) => Err("uuid is improperly formatted".to_owned()),
    }
}

/// An id from the host's own UUID, stable across reinstallations of the agent (`disable_host_node_id = false`).
pub fn host_node_id() -> Option<String> {
    use sha2::Digest;
    let text = platform::host::hardware_id().or_else(platform::host::machine_id)?;
    let hash = sha2::Sha512::digest(text.trim().to_lowercase().as_bytes());
    let first: [u8; 16] = hash.first_chunk().copied()?;
    Some(raft::ServerId(u128::from_be_bytes(first)).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "0123cdef-0a0b-4c0d-8e0f-00000000002a";

    #[test]
    fn id_is_kept_and_one_agent_owns_the_directory() {
        let tmp = tempfile::tempdir().unwrap();
        let dir = DataDir::open(tmp.path()).unwrap();
        assert_eq!(dir.node_id("", || ID.to_owned()).unwrap(), ID);
        assert_eq!(dir.node_id("", || unreachable!()).unwrap(), ID);
        assert_eq!(dir.node_id(&ID.to_uppercase(), || unreachable!()).unwrap(), ID);
        assert!(matches!(DataDir::open(tmp.path()), Err(DataDirError::InUse(_))));
        drop(dir);
        let dir = DataDir::open(tmp.path()).unwrap();
        std::fs::write(dir.path("node-id"), "nonsense").unwrap();
        assert!(dir.node_id("", || unreachable!()).unwrap_err().to_string().contains("is invalid"));
    }

    #[test]
    fn a_consul_servers_directory_is_refused_unless_praetor_has_used_it() {
        for log in ["raft/raft.db", "raft/wal/wal-meta.db"] {
            let tmp = tempfile::tempdir().unwrap();
            let dir = DataDir::open(tmp.path()).unwrap();
            std::fs::create_dir(dir.path("raft/wal")).unwrap();
            dir.refuse_consul_server().unwrap();
            std::fs::write(dir.path(log), "").unwrap();
            assert!(matches!(dir.refuse_consul_server(), Err(DataDirError::Consul(_))));
            std::fs::create_dir(dir.path("raft/raft")).unwrap();
            dir.refuse_consul_server().unwrap();
        }
    }
}
