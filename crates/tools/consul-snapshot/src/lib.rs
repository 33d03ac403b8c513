//! Reads the state in Consul's snapshots: a MessagePack header, then records of one type byte and one MessagePack value.
//!
//! [`convert`] streams the records into Praetor's snapshot format and reports each [`Loss`]. [`walk`] visits them unconverted. The
//! `archive` crate reads the archive that contains the state.
//!
//! Converted rows keep their Raft indexes. Records that have the same shape as in Consul's HTTP API are decoded by the `api` crate.

mod access;
mod ca;
mod config_entry;
mod convert;
mod loss;
mod nodes;
mod peering;
mod records;
mod rows;
mod value;

pub use convert::{CheckAuthMethod, Converted, convert};
pub use loss::Loss;
pub use records::{RawRecord, is_consul, walk};

use catalog::snapshot::SnapshotError;
use std::io;

/// Why the state in a Consul snapshot could not be read or converted.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The input could not be read.
    #[error("cannot read the Consul snapshot: {0}")]
    Read(#[source] io::Error),
    /// The output could not be written.
    #[error("cannot store the converted snapshot: {0}")]
    Write(#[source] io::Error),
    /// The input is malformed or exceeds a limit.
    #[error("the Consul snapshot is damaged: {0}")]
    Damaged(String),
}

type Result<T> = std::result::Result<T, Error>;

fn damaged(why: impl std::fmt::Display) -> Error {
    Error::Damaged(why.to_string())
}

impl From<SnapshotError> for Error {
    fn from(error: SnapshotError) -> Self {
        match error {
            SnapshotError::Io(error) => Self::Write(error),
            SnapshotError::Damaged(why) => damaged(why),
            other => damaged(other),
        }
    }
}
