//! Why an operation of the driver failed.

use crate::{net_error, target::ResolveError};
use gossip::{KeyError, MemberError, OpenError, StreamError};
use std::{io, net::SocketAddr, path::PathBuf};
use types::Str;

/// Why gossip could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The port is taken or the address is not ours; the operator's mistake.
    #[error("Failed to start {proto} listener on \"{}\" port {}: listen {} {addr}: bind: {}", .addr.ip(), .addr.port(), .proto.to_lowercase(), net_error::plain(.source))]
    Bind {
        /// `TCP` or `UDP`.
        proto: &'static str,
        /// The address.
        addr: SocketAddr,
        /// What the system said.
        source: io::Error,
    },
    /// The keyring file is there but of no use.
    #[error("failed to load keyring {path}: {reason}; restore it, or delete it to use the key in `encrypt`")]
    Keyring {
        /// The file.
        path: PathBuf,
        /// Why; never holds key material.
        reason: String,
    },
    /// A file of ours cannot be written.
    #[error("failed to write {path}: {source}")]
    Write {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// Another pool on the port has the same ID.
    #[error("another gossip pool on this port has the same ID")]
    Duplicate,
    /// Name, tags or advertised address are of no use; the operator's mistake.
    #[error("member cannot be gossiped: {0}")]
    Member(MemberError),
}

/// Why no target could be joined. Retry later.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{}", join_text(.failures))]
pub struct JoinError {
    /// What failed, one line for each address, which it names.
    pub failures: Vec<String>,
}

fn join_text(failures: &[String]) -> String {
    let n = failures.len();
    let mut out = format!("{n} error{} occurred:\n", if n == 1 { "" } else { "s" });
    for line in failures {
        out.push_str("\t* ");
        out.push_str(line);
        out.push('\n');
    }
    out.push('\n');
    out
}

/// Why a member could not be forced to leave.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ForceLeaveError {
    /// The caller's mistake.
    #[error("No node found with name '{0}'")]
    UnknownMember(Str),
    /// Gossip has ended.
    #[error("gossip is shut down")]
    Shutdown,
}

/// Why tags could not be changed. The old ones stay.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SetTagsError {
    /// The caller's mistake.
    #[error("tags do not fit into a gossip packet: {0}")]
    TooLarge(MemberError),
    /// Gossip has ended.
    #[error("gossip is shut down")]
    Shutdown,
}

/// Why an exchange with another member over TCP failed.
#[derive(Debug, thiserror::Error)]
pub enum ExchangeError {
    /// No connection was established.
    #[error("{}", net_error::dial(*to, error))]
    Dial {
        /// The member's address.
        to: SocketAddr,
        /// Why.
        error: io::Error,
    },
    /// The member at this address did not answer in time.
    #[error("dial tcp {0}: i/o timeout")]
    Timeout(SocketAddr),
    /// The connection broke while sending.
    #[error("{}", net_error::plain(.0))]
    Write(io::Error),
    /// The connection broke or was closed while receiving.
    #[error("{}", net_error::read(.0))]
    Read(io::Error),
    /// The message is not gossip, or no key decrypts it.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The message is malformed, unexpected or a refusal.
    #[error(transparent)]
    Message(#[from] StreamError),
}

/// Why the members that another agent knows could not be listed.
#[derive(Debug, thiserror::Error)]
pub enum PeekError {
    /// The target has no address.
    #[error(transparent)]
    Resolve(#[from] ResolveError),
    /// The last address that was tried gave no valid answer.
    #[error(transparent)]
    Exchange(#[from] ExchangeError),
}

/// Why a server did not provide the keys of a partition's pool.
#[derive(Debug, thiserror::Error)]
pub enum PoolKeysError {
    /// It gave no valid answer.
    #[error(transparent)]
    Exchange(#[from] ExchangeError),
    /// It answered with this message and no key.
    #[error("{0}")]
    NoKeys(String),
    /// Its keys do not form a keyring.
    #[error(transparent)]
    Key(#[from] KeyError),
}

/// Why the keyring file was not written.
#[derive(Debug, thiserror::Error)]
pub enum SaveKeysError {
    /// Writing failed.
    #[error("keyring file cannot be written: {0}")]
    Write(io::Error),
}
