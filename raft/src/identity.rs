//! The identity of a Raft log, and the file that stores it.
//!
//! Raft assumes that equal terms and indexes mean equal entries, which holds only within one cluster. Requests therefore carry the
//! sender's identity. It is stored beside the log and not in it, so that earlier releases still open the data.

use crate::{ServerId, StartError, storage::Files};
use rand::Rng;
use serde::{Deserialize, Serialize};
use std::{fmt, io, path::Path};
use types::member::ClusterId;

const FILE: &str = "cluster-id";
const TEMPORARY: &str = "cluster-id.tmp";
const FILE_BYTES_MAX: usize = 128;

/// The identity of a cluster's Raft log. Servers may exchange entries only if their identities are equal.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Identity {
    pub(crate) cluster: ClusterId,
    /// Distinguishes the cluster before and after a quorum recovery that excluded servers, whose logs may since have diverged.
    pub(crate) lineage: u64,
}

impl Identity {
    pub(crate) fn random(rng: &mut impl Rng) -> Self {
        let mut id = [0; 16];
        rng.fill_bytes(&mut id);
        Self { cluster: ClusterId(id), lineage: 0 }
    }

    /// Whether this identity results from a later recovery of `other`'s cluster. If two recoveries started from the same identity, either
    /// may supersede the other.
    pub fn supersedes(self, other: Self) -> bool {
        self.cluster == other.cluster
            && self.lineage > other.lineage
            && !faults::on(faults::Fault::LeftOutServerServes)
    }

    /// The identity as the value of a gossip tag.
    pub fn to_tag(self) -> String {
        format!("{}/{:x}", self.cluster, self.lineage)
    }

    /// Reads what [`Self::to_tag`] returned.
    pub fn from_tag(value: &str) -> Option<Self> {
        let (cluster, lineage) = value.split_once('/')?;
        Some(Self { cluster: ClusterId::parse(cluster)?, lineage: u64::from_str_radix(lineage, 16).ok()? })
    }

    /// The identity after a quorum recovery with `servers`. It is deterministic, so all recovered servers compute the same identity.
    pub(crate) fn recovered(self, servers: impl Iterator<Item = ServerId>) -> Self {
        let mut hash = crc32fast::Hasher::new();
        hash.update(&self.lineage.to_le_bytes());
        servers.for_each(|id| hash.update(&id.0.to_le_bytes()));
        let recoveries = (self.lineage >> 32) + 1;
        Self { lineage: recoveries << 32 | u64::from(hash.finalize()), ..self }
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.lineage {
            0 => self.cluster.fmt(f),
            lineage => write!(f, "{} (recovery {lineage:x})", self.cluster),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Stored {
    pub(crate) identity: Identity,
    /// Whether every member has accepted the identity. Until then it is not enforced, and a leader may replace it.
    pub(crate) agreed: bool,
}

impl Stored {
    fn text(self) -> String {
        let state = if self.agreed { "agreed" } else { "proposed" };
        format!("{} {:x} {state}\n", self.identity.cluster, self.identity.lineage)
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let words: Vec<_> = std::str::from_utf8(bytes).ok()?.split_whitespace().collect();
        let [cluster, lineage, state @ ("agreed" | "proposed")] = words[..] else { return None };
        let (cluster, lineage) = (ClusterId::parse(cluster)?, u64::from_str_radix(lineage, 16).ok()?);
        Some(Self { identity: Identity { cluster, lineage }, agreed: state == "agreed" })
    }

    /// Reads the cluster identity file in `dir`, if there is one. Does blocking I/O.
    pub(crate) fn load(files: &dyn Files, dir: &Path) -> Result<Option<Self>, StartError> {
        let path = dir.join(FILE);
        let read = || {
            if !exists(files, dir)? {
                return Ok(None);
            }
            let mut bytes = [0; FILE_BYTES_MAX];
            let n = files.open(&path)?.read_at(&mut bytes, 0)?;
            let damaged =
                "the file is damaged; remove it, and this server takes the cluster ID from its peers";
            Self::parse(&bytes[..n])
                .map(Some)
                .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, damaged))
        };
        read().map_err(|source| StartError::Io { path: path.clone(), source })
    }

    /// Replaces the file atomically. Blocks.
    pub(crate) fn save(self, files: &dyn Files, dir: &Path) -> io::Result<()> {
        let file = files.create(&dir.join(TEMPORARY))?;
        file.write_at(self.text().as_bytes(), 0)?;
        file.sync()?;
        files.rename(&dir.join(TEMPORARY), &dir.join(FILE))?;
        files.sync_dir(dir)
    }

    /// Removes the cluster identity file, if there is one. Does blocking I/O.
    pub(crate) fn remove(files: &dyn Files, dir: &Path) -> io::Result<()> {
        if exists(files, dir)? {
            files.remove(&dir.join(FILE))?;
            files.sync_dir(dir)?;
        }
        Ok(())
    }
}

fn exists(files: &dyn Files, dir: &Path) -> io::Result<bool> {
    Ok(files.list(dir)?.iter().any(|name| name == FILE))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::MemFiles;

    const IDENTITY: Identity = Identity { cluster: ClusterId([0x12; 16]), lineage: 0x1_0000_00ab };

    #[test]
    fn the_file_keeps_its_format_and_damage_is_an_error() {
        let (files, dir) = (MemFiles::new(), Path::new("/raft"));
        files.create_dir(dir).unwrap();
        assert_eq!(Stored::load(&files, dir).unwrap(), None);
        for (agreed, state) in [(false, "proposed"), (true, "agreed")] {
            let stored = Stored { identity: IDENTITY, agreed };
            assert_eq!(stored.text(), format!("12121212-1212-1212-1212-121212121212 1000000ab {state}\n"));
            stored.save(&files, dir).unwrap();
            assert_eq!(Stored::load(&files, dir).unwrap(), Some(stored));
        }
        files.create(&dir.join(FILE)).unwrap().write_at(b"12121212-12", 0).unwrap();
        let error = Stored::load(&files, dir).unwrap_err().to_string();
        assert!(error.contains("/raft/cluster-id") && error.contains("damaged"), "{error}");
    }

    #[test]
    fn recoveries_with_different_servers_differ() {
        let with = |ids: &[u128]| IDENTITY.recovered(ids.iter().copied().map(ServerId));
        assert_ne!(with(&[1]), with(&[2]));
        assert_ne!(with(&[1]), IDENTITY);
        assert_eq!(with(&[1]).cluster, IDENTITY.cluster);
    }
}
