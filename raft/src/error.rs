//! Errors of this crate; proposals and reads use [`types::RequestError`].

use crate::ServerId;
use std::path::PathBuf;

/// Why a request did not come back from another server.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TransportError {
    /// No connection could be made or it broke; the other side is probably down. Retries back off.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// No answer in time; the other side may have acted.
    #[error("no answer in time")]
    Timeout,
    /// The answer made no sense or was an error of the carrier; retried soon.
    #[error("{0}")]
    Failed(String),
    /// The peer could not decode the request, typically because it runs an older version. It did not act.
    #[error("{0}")]
    Unsupported(String),
}

/// Why consensus could not start. The disk was not changed, but for a torn tail of the log that was cut off.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The disk failed.
    #[error("cannot open the Raft data in {path}: {source}")]
    Io {
        /// File or directory.
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// The log is damaged in its middle: entries that may have been acknowledged are unreadable.
    #[error(
        "the Raft log is damaged: {path} at byte {offset}: {what}; restore this server from a snapshot, or remove its data directory and let it join again"
    )]
    Corrupt {
        /// File.
        path: PathBuf,
        /// Where in it.
        offset: u64,
        /// What is wrong.
        what: String,
    },
    /// The end of the log is gone, and no other voter has it.
    #[error(
        "the end of the Raft log in {path} is lost: {what}. This is the only voter, so any write after index {last} is gone. \
         Put the files back, or accept the loss with `praetor operator recover`, or empty the data directory and restore a backup"
    )]
    LostLog {
        /// The directory of the log.
        path: PathBuf,
        /// What is missing.
        what: String,
        /// The last index that is left.
        last: u64,
    },
    /// The datacenter was recovered without this server.
    #[error(
        "a recovery of the datacenter left this server out, so its Raft data in {path} is outdated: {}",
        crate::left_out::REMEDY
    )]
    LeftOut {
        /// The Raft directory.
        path: PathBuf,
    },
    /// A snapshot cannot be read.
    #[error("the Raft snapshot {path} cannot be restored: {what}")]
    Snapshot {
        /// File.
        path: PathBuf,
        /// What is wrong.
        what: String,
    },
    /// The data was written by a newer program. Nothing was changed, not even a torn tail.
    #[error("the Raft data in {path} {what}; start that version, nothing was changed")]
    Newer {
        /// Directory or file.
        path: PathBuf,
        /// What it needs.
        what: String,
    },
    /// The data directory belongs to a server with another id.
    #[error(
        "the Raft data in {path} belongs to server {found}, this server is {expected}; set node_id to {found}, or use an empty data directory"
    )]
    OtherServer {
        /// Directory.
        path: PathBuf,
        /// Id in the directory.
        found: ServerId,
        /// Id of the configuration.
        expected: ServerId,
    },
    /// The configuration makes no sense.
    #[error("invalid Raft configuration: {0}")]
    Config(String),
    /// openraft would not start.
    #[error("Raft would not start: {0}")]
    Raft(String),
}

/// Why a cluster was not bootstrapped. Nothing was changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BootstrapError {
    /// This server already belongs to a cluster (its log, vote or snapshot is not empty).
    #[error("this server already belongs to a cluster")]
    AlreadyInitialized,
    /// The set of servers lacks this one.
    #[error("the servers to bootstrap with do not include this one")]
    NotInMembers,
    /// Consensus has stopped.
    #[error("Raft has stopped: {0}")]
    Stopped(String),
}

/// Why a change of membership or leadership failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AdminError {
    /// Only the leader can do it. Nothing was changed.
    #[error("node is not the leader")]
    NotLeader,
    /// Another change is under way. Nothing was changed; retry.
    #[error("a membership change is already in progress")]
    InProgress,
    /// The server is not a member. Nothing was changed.
    #[error("server {0} is not a member")]
    UnknownServer(ServerId),
    /// It would leave no voter. Nothing was changed.
    #[error("the last voter cannot be removed")]
    LastVoter,
    /// No voter can take over. Nothing was changed.
    #[error("cannot find peer")]
    NoTarget,
    /// A leadership transfer ended with a leader other than the named server.
    #[error("server {0} won the election instead; try the transfer again")]
    OtherLeader(ServerId),
    /// The target of a leadership transfer may still win its election.
    #[error("leadership transfer timeout: it may still complete, so check the leader before you try again")]
    TransferTimeout,
    /// Leadership was lost or time ran out on the way: it may have happened.
    #[error("outcome unknown: {0}")]
    Unknown(String),
    /// The server does not answer, or belongs to another cluster. Nothing was changed.
    #[error("{0}")]
    NotAdded(String),
    /// Refused for another reason. Nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// Consensus has stopped.
    #[error("Raft has stopped: {0}")]
    Stopped(String),
}
