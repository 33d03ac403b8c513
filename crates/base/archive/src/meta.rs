//! Snapshot metadata.

use crate::ArchiveError;
use serde::{Deserialize, Serialize};

/// The supported metadata version.
pub const VERSION: i64 = 1;

/// The content of `meta.json`: a snapshot's position in the Raft log.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Meta {
    /// Metadata version: [`VERSION`].
    pub version: i64,
    /// The snapshot's ID: `<term>-<index>-<milliseconds since 1970>`.
    #[serde(rename = "ID")]
    pub id: String,
    /// Index of the last log entry included in the snapshot.
    pub index: u64,
    /// Term of the entry at `index`.
    pub term: u64,
    /// Consul's legacy server list. Praetor leaves it empty.
    pub peers: Option<String>,
    /// The Raft configuration at the time of the snapshot. Informational only.
    pub configuration: Configuration,
    /// Log index of the Raft configuration.
    pub configuration_index: u64,
    /// Size of the state in bytes.
    pub size: u64,
}

/// The Raft configuration of a snapshot.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Configuration {
    /// The servers, unordered.
    pub servers: Option<Vec<ConfigurationServer>>,
}

/// A server in the snapshot's Raft configuration.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ConfigurationServer {
    /// 0 for a voter, 1 for a non-voter.
    pub suffrage: u8,
    /// Node id.
    #[serde(rename = "ID")]
    pub id: String,
    /// The server's RPC address.
    pub address: String,
}

impl Meta {
    /// Builds the metadata for a state of `size` bytes at `index`. The Unix timestamp `millis` makes the ID unique.
    #[must_use]
    pub fn new(index: u64, term: u64, size: u64, millis: u64) -> Self {
        Self {
            version: VERSION,
            id: format!("{term}-{index}-{millis}"),
            index,
            term,
            size,
            peers: None,
            ..Self::default()
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, ArchiveError> {
        let meta: Self = serde_json::from_slice(bytes).map_err(|e| ArchiveError::Meta(e.to_string()))?;
        if meta.version != VERSION {
            return Err(ArchiveError::Version(meta.version));
        }
        Ok(meta)
    }

    /// Encodes the metadata as one line of JSON.
    pub(crate) fn encode(&self) -> Result<Vec<u8>, ArchiveError> {
        let mut out = serde_json::to_vec(self).map_err(|e| ArchiveError::Meta(e.to_string()))?;
        out.push(b'\n');
        Ok(out)
    }

    /// Parses a `meta.json` that is stored next to a raw state file.
    ///
    /// # Errors
    /// The JSON is malformed or has an unsupported version.
    pub fn from_json(bytes: &[u8]) -> Result<Self, ArchiveError> {
        Self::decode(bytes)
    }
}
