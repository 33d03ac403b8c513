//! What servers send each other.

use crate::{
    Peer, ServerId,
    identity::Identity,
    type_config::{C, SnapshotMeta, Vote},
};
use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};

/// Prefix of [`Response::Failed`] for a request that the receiver cannot decode. Released versions send it, so it is part of the
/// wire format. Callers see [`crate::TransportError::Unsupported`].
pub const MALFORMED: &str = "malformed request";

/// The format of [`Identified`] and of the requests about identities.
pub const IDENTITY_FORMAT: u8 = 4;

/// A request from a server whose cluster has an agreed identity. The first byte of the message distinguishes it from an [`Envelope`].
#[derive(Serialize, Deserialize)]
pub struct Identified<E = Envelope> {
    pub identity: Identity,
    pub envelope: E,
}

/// What a server knows of its cluster.
#[derive(Serialize, Deserialize)]
pub struct Report {
    pub identity: Option<Identity>,
    /// Whether the identity is final.
    pub agreed: bool,
    /// Empty without a log.
    pub members: Vec<ServerId>,
}

/// A request with who asks whom: an address may have got another owner.
#[derive(Serialize, Deserialize)]
pub struct Envelope {
    pub from: ServerId,
    pub to: ServerId,
    pub request: Request,
}

/// A request. Variants are only ever appended.
#[derive(Serialize, Deserialize)]
pub enum Request {
    /// Entries, or none for a heartbeat.
    Append(AppendEntriesRequest<C>),
    /// A vote.
    Vote(VoteRequest<C>),
    /// Whether a vote would be given.
    PreVote(VoteRequest<C>),
    /// Stand for election now.
    TransferLeader(TransferLeaderRequest<C>),
    /// Part of a snapshot.
    Chunk(Chunk),
    /// An index that reflects every acknowledged write (asked of the leader).
    ReadPoint,
    /// Whether the sender may take part, whose disk was empty when it started. Servers of the first release answer `Failed`.
    Admission,
    /// The receiver lacks entries that it acknowledged to this leader: its disk is older than it was. Answered with
    /// `NotLeader`, as there is nothing to say; by servers of the first release with `Failed`.
    Incomplete,
    /// Which cluster's log the receiver holds. Needs [`IDENTITY_FORMAT`].
    Identify,
    /// The leader of `term` proposes an identity. Needs [`IDENTITY_FORMAT`].
    ProposeIdentity { term: u64, identity: Identity },
}

/// Whether entries are missing between the point that a request builds on and its first one: the log was purged while it was
/// read. A receiver that took them would have a log with a hole.
pub fn has_gap(rpc: &AppendEntriesRequest<C>) -> bool {
    let next = rpc.prev_log_id.map_or(0, |id| id.index + 1);
    rpc.entries.first().is_some_and(|first| first.log_id.index != next)
}

/// Part of a snapshot.
#[derive(Serialize, Deserialize)]
pub struct Chunk {
    /// The leader's vote.
    pub vote: Vote,
    /// Which snapshot.
    pub meta: SnapshotMeta,
    /// Bytes before this part.
    pub offset: u64,
    /// Bytes of the whole snapshot.
    pub total: u64,
    /// The bytes.
    pub bytes: Bytes,
}

/// An answer. Variants are only ever appended.
#[derive(Serialize, Deserialize)]
pub enum Response {
    Append(AppendEntriesResponse<C>),
    Vote(VoteResponse<C>),
    TransferLeader(TransferLeaderResponse<C>),
    /// Part received; go on at this offset.
    ChunkNext(u64),
    /// The snapshot is installed, or the receiver knows a higher vote.
    Snapshot(SnapshotResponse<C>),
    /// The index.
    ReadPoint(u64),
    /// This server does not lead; perhaps that one does.
    NotLeader(Option<(ServerId, Peer)>),
    /// The request was meant for another server.
    WrongServer,
    /// It failed.
    Failed(String),
    /// The sender may take part. Only ever sent to who asked for it.
    Admission {
        /// Once its log has reached this index, it holds everything that it may have acknowledged before.
        until: u64,
        /// The two of them are the only voters, so the one that answers has everything that was ever decided.
        alone: bool,
    },
    /// The answer to [`Request::Identify`] and [`Request::ProposeIdentity`].
    Identity(Report),
    /// The receiver of an [`Identified`] request belongs to another cluster, and did not act.
    OtherCluster(Option<Identity>),
}
