//! API registrations on disk: one file each under `services/`, `checks/` and `checks/state/`.

use disk::Transaction;
use local::{
    Key, PersistedCheck, PersistedCheckState, PersistedPorts, PersistedService, Registry, file_name,
};
use platform::fs::Existing;
use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
};
use tokio::fs;

const FILE_SIZE_MAX: u64 = 4 << 20;
/// Owner-only permissions, because registrations contain tokens.
const MODE: u32 = 0o600;
/// Stores the ports assigned to sidecars that are defined in configuration files.
const PORTS_FILE: &str = "sidecar-ports.json";

/// The persistence directories. The caller's lock serializes writes.
#[derive(Clone, Debug)]
pub(crate) struct Store {
    root: PathBuf,
}

#[derive(Clone, Copy)]
enum Folder {
    Services,
    Checks,
    States,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum File {
    Service(Key),
    Check(Key),
    /// The last report of a TTL check.
    State(Key),
    Ports,
}

impl File {
    /// Returns this file's content according to `registry`, or `None` if it should not exist. Always `None` for a TTL report.
    pub(crate) fn content(&self, registry: &Registry) -> io::Result<Option<Vec<u8>>> {
        let content = match self {
            Self::Service(key) => registry.persisted_service(key).map(|service| service.to_bytes()),
            Self::Check(key) => registry.persisted_check(key).map(|check| check.to_bytes()),
            Self::State(_) => None,
            Self::Ports => {
                Some(registry.file_sidecar_ports()).filter(|p| !p.ports.is_empty()).map(|p| p.to_bytes())
            }
        };
        content.transpose().map_err(io::Error::other)
    }
}

impl Store {
    /// Creates the directories. If the disk is full or read-only, creation is deferred to the first write.
    pub(crate) async fn open(root: PathBuf) -> io::Result<Self> {
        let store = Self { root };
        for folder in [Folder::Services, Folder::Checks, Folder::States] {
            let path = store.folder(folder);
            match runtime::beside(true, move || platform::fs::create_dirs(&path, 0o700)).await {
                Err(error) if !disk::is_unwritable(&error) => return Err(error),
                _ => {}
            }
        }
        Ok(store)
    }

    fn folder(&self, folder: Folder) -> PathBuf {
        self.root.join(match folder {
            Folder::Services => "services",
            Folder::Checks => "checks",
            Folder::States => "checks/state",
        })
    }

    pub(crate) fn path(&self, file: &File) -> PathBuf {
        match file {
            File::Service(key) => self.folder(Folder::Services).join(file_name(key)),
            File::Check(key) => self.folder(Folder::Checks).join(file_name(key)),
            File::State(key) => self.folder(Folder::States).join(file_name(key)),
            File::Ports => self.root.join(PORTS_FILE),
        }
    }

    /// Builds a transaction that writes these files, without fsync.
    pub(crate) fn transaction(
        &self,
        files: impl IntoIterator<Item = (File, Option<Vec<u8>>)>,
    ) -> Transaction {
        let empty = Transaction::new(MODE).durable(false);
        files
            .into_iter()
            .fold(empty, |transaction, (file, content)| transaction.set(self.path(&file), content))
    }

    /// Truncates a TTL report's file, so that the check restarts as critical. Truncation works even on a full disk. This call blocks.
    pub(crate) fn invalidate(&self, file: &File) -> io::Result<()> {
        platform::fs::create(self.path(file), Existing::Truncate, MODE)?.sync_all()?;
        platform::fs::sync_dir(&self.folder(Folder::States))
    }

    /// The saved sidecar ports; none if the file is missing or damaged.
    pub(crate) async fn ports(&self) -> io::Result<PersistedPorts> {
        let path = self.root.join(PORTS_FILE);
        let bytes = match fs::read(&path).await {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(PersistedPorts::default()),
            read => read?,
        };
        Ok(parse(vec![(path, bytes)], PersistedPorts::from_bytes).pop().unwrap_or_default().1)
    }

    async fn read_all(&self, folder: Folder) -> io::Result<Vec<(PathBuf, Vec<u8>)>> {
        let mut out = Vec::new();
        let mut dir = match fs::read_dir(self.folder(folder)).await {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(out),
            dir => dir?,
        };
        while let Some(entry) = dir.next_entry().await? {
            let path = entry.path();
            let meta = entry.metadata().await?;
            if !meta.is_file() {
                continue;
            }
            if path.to_string_lossy().ends_with("tmp") {
                tracing::warn!(path = %path.display(), "ignoring a temporary file in the data directory");
                continue;
            }
            if meta.len() > FILE_SIZE_MAX {
                tracing::warn!(path = %path.display(), "ignoring a registration that is too large");
                continue;
            }
            out.push((path.clone(), fs::read(&path).await?));
        }
        // Sort by name, because directory order depends on the file system.
        out.sort();
        Ok(out)
    }

    pub(crate) async fn services(&self) -> io::Result<Vec<(PathBuf, PersistedService)>> {
        Ok(parse(self.read_all(Folder::Services).await?, PersistedService::from_bytes))
    }

    pub(crate) async fn checks(&self) -> io::Result<Vec<(PathBuf, PersistedCheck)>> {
        Ok(parse(self.read_all(Folder::Checks).await?, PersistedCheck::from_bytes))
    }

    /// Returns the saved TTL reports, and the paths of empty or corrupt report files.
    pub(crate) async fn states(
        &self,
    ) -> io::Result<(Vec<(PathBuf, PersistedCheckState)>, BTreeSet<PathBuf>)> {
        let mut files = self.read_all(Folder::States).await?;
        let mut lost: BTreeSet<PathBuf> = files.iter().map(|(path, _)| path.clone()).collect();
        files.retain(|(_, bytes)| !bytes.is_empty());
        let states = parse(files, PersistedCheckState::from_bytes);
        for (path, _) in &states {
            lost.remove(path);
        }
        Ok((states, lost))
    }
}

fn parse<T, E: std::fmt::Display>(
    files: Vec<(PathBuf, Vec<u8>)>,
    read: impl Fn(&[u8]) -> Result<T, E>,
) -> Vec<(PathBuf, T)> {
    files
        .into_iter()
        .filter_map(|(path, bytes)| match read(&bytes) {
            Ok(v) => Some((path, v)),
            Err(error) => {
                tracing::error!(path = %path.display(), %error, "ignoring a persisted registration");
                None
            }
        })
        .collect()
}

pub(crate) async fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path).await {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
        _ => Ok(()),
    }
}
