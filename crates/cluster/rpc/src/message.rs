//! Messages of the server port.
//!
//! A connection opens with [`PREFACE`]; after it come frames in both directions:
//! `len: u32 LE` (of what follows), `kind: u8`, `id: u64 LE`, payload. Payloads of raft requests are opaque bytes; all
//! others are codec values. A request without content, which is only its format byte, states the highest format that the opener of the
//! connection decodes; servers before format 4 answer it with an error, and later ones not at all. A first byte of `0x16` is a TLS hello and never a preface.
//!
//! An empty request with ID 0 offers fragments. A server accepts with a [`Kind::Ack`]; earlier releases answer with an error, and
//! the connection then carries none of the kinds from [`Kind::Fragment`] on.
//!
//! From format 6 on, a server states its own format in the same way to an opener that has stated at least 6. Only then does it get a
//! [`Kind::RelayedRequest`].

use crate::{
    migration::{MigrationAnswer, MigrationRequest},
    report::{AutopilotReport, UpgradeReport},
};
use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use std::{sync::Arc, time::Duration};
use types::{
    DatacenterName, RequestError, SecretToken, Str, Tenancy,
    ca::{CaAnswer, CaRequest},
    command::{Command, CommandResponse},
    coordinate::{CoordinateRow, DatacenterCoordinates},
    event::UserEvent,
    format::Requirement,
    login::{LoginAnswer, LoginRequest},
    peering::{PeeringAnswer, PeeringRequest},
    query::{Query, QueryOptions, QueryResponse},
    record::Session,
};

pub use types::member::KeyringPool;

/// First bytes of a plain connection: name and version of the protocol.
pub const PREFACE: [u8; 8] = *b"praetor\x01";
/// Largest frame, bytes: one Raft snapshot chunk or a large answer fits, a damaged length does not.
pub const FRAME_BYTES_MAX: usize = 64 << 20;
pub(crate) const HEADER: usize = 13;

/// What a frame is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A codec-encoded [`Request`].
    Request = 1,
    /// A codec-encoded `Result<Response, RequestError>`.
    Response = 2,
    /// The caller no longer waits for this id. From either side, also: no more fragments of it follow.
    Cancel = 3,
    /// An opaque raft request.
    RaftRequest = 4,
    /// An opaque raft answer.
    RaftResponse = 5,
    /// A part of a request or response: its `kind: u8`, its whole `len: u32 LE`, and the next bytes.
    Fragment = 6,
    /// How many fragments have arrived on this connection, as `u64 LE`.
    Ack = 7,
    /// The response for this id is queued behind others, or the server's forwarding of the request advances.
    Progress = 8,
    /// A [`Request`] with the caller that it is forwarded for: the codec-encoded pair of an [`overload::Origin`] and the request.
    RelayedRequest = 9,
}

impl Kind {
    /// Whether it is a request or a response.
    pub(crate) fn is_message(self) -> bool {
        matches!(
            self,
            Self::Request | Self::RelayedRequest | Self::Response | Self::RaftRequest | Self::RaftResponse
        )
    }

    pub(crate) fn from_u8(b: u8) -> Option<Self> {
        Some(match b {
            1 => Self::Request,
            2 => Self::Response,
            3 => Self::Cancel,
            4 => Self::RaftRequest,
            5 => Self::RaftResponse,
            6 => Self::Fragment,
            7 => Self::Ack,
            8 => Self::Progress,
            9 => Self::RelayedRequest,
            _ => return None,
        })
    }
}

/// A request to a server.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "fields say what they are")]
pub enum Request {
    /// A write for the leader of `datacenter`; `hops` counts forwards, so that a stale leader hint cannot loop.
    Submit { datacenter: Option<Str>, token: SecretToken, command: Command, hops: u8 },
    /// A read.
    Query { query: Query, options: QueryOptions },
    /// Linearizable read point of the leader.
    ReadPoint,
    /// Leader and peers of `datacenter`.
    Status { datacenter: Option<Str> },
    /// Names of all datacenters, the nearest first.
    Datacenters,
    /// Remove a server from the Raft configuration of `datacenter` (only the leader acts).
    RemoveServer { datacenter: Option<Str>, id: u128 },
    /// Hand leadership over to this server, or to any other voter.
    TransferLeader { to: Option<u128> },
    /// Raft configuration of `datacenter` with details.
    RaftConfiguration { datacenter: Option<Str> },
    /// How the leader of `datacenter` sees the other datacenters.
    Federation { datacenter: Option<Str> },
    /// Promise to take part in a first configuration of exactly these servers (sorted ids) and in no other.
    PromiseBootstrap { servers: Vec<u128> },
    /// Something that only the leader of `datacenter` does, as its certificate authority.
    Authority { datacenter: Option<Str>, token: SecretToken, request: CaRequest },
    /// Certificate of a client agent that has none yet (`auto_encrypt`).
    Enroll { csr: Str },
    /// Begin the time to live of a session anew (only the leader of `datacenter` acts).
    RenewSession { datacenter: Option<Str>, token: SecretToken, tenancy: Tenancy, id: Str },
    /// Begin an archive of the state of `datacenter`.
    SnapshotOpen { datacenter: Option<Str>, stale: bool, token: SecretToken },
    /// The next piece of an archive that this server makes or passes on.
    SnapshotNext { id: u64 },
    /// Something that any server of `datacenter` does beside the replicated state.
    Desk { datacenter: Option<Str>, token: SecretToken, request: DeskRequest },
    /// What autopilot of `datacenter` thinks of its servers (only the leader answers).
    Autopilot { datacenter: Option<Str> },
    /// A request that has no token of its own, with one. Servers of format 1 do not know it.
    As {
        token: SecretToken,
        #[serde(deserialize_with = "types::codec::nested")]
        request: Box<Self>,
    },
    /// Something about auth methods that any server of `datacenter` does. Servers of format 1 do not know it.
    Login { datacenter: Option<Str>, token: SecretToken, request: LoginRequest },
    /// A peering operation, served by the leader of the local datacenter. Needs format 3.
    Peering { token: SecretToken, request: PeeringRequest },
    /// The settings and first certificate of a client agent (`auto_config`). Needs format 3.
    AutoConfig(Box<AutoConfigRequest>),
    /// A new certificate for a client agent that `auto_config` has set up. Needs format 3.
    RenewCertificate { token: SecretToken, csr: Str },
    /// A [`Self::Query`] for config entries of all kinds, whose sender decodes the kinds up to `format`. Needs format 3.
    ListEntries { query: Query, options: QueryOptions, format: u8 },
    /// Which formats the servers of `datacenter` have written; with `local`, only this one. Needs format 4.
    Formats { datacenter: Option<Str>, token: SecretToken, local: bool },
    /// The heaviest callers of the servers of `datacenter`; with `local`, only of this one. Needs format 6.
    Top { datacenter: Option<Str>, token: SecretToken, local: bool },
    /// What a server of `datacenter` observes; with `remote`, what the servers of that datacenter do. Needs format 6.
    Observe { datacenter: Option<Str>, token: SecretToken, remote: Option<Str> },
    /// Something about the migration of `datacenter` from Consul. Needs format 6.
    Migration { datacenter: Option<Str>, token: SecretToken, request: MigrationRequest },
}

/// What a client agent claims to be. Nothing in it is verified yet.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AutoConfigRequest {
    /// Its datacenter.
    pub datacenter: Str,
    /// Its partition.
    pub partition: Str,
    /// Its node name.
    pub node: Str,
    /// The JWT that authorizes the request.
    pub intro_token: SecretToken,
    /// The certificate signing request, as PEM.
    pub csr: Str,
}

/// The answer to an [`AutoConfigRequest`].
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AutoConfigured {
    /// A JSON object, so that later releases can add settings. It holds the gossip key and the agent token.
    pub settings: SecretToken,
    /// The certificate and the CAs.
    pub enrolled: Enrolled,
}

/// An archive that has begun.
#[derive(Clone, Copy, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct SnapshotHead {
    /// To ask for its pieces.
    pub id: u64,
    /// Index in the log of the last entry that it holds.
    pub index: u64,
    /// Whether the server that makes it knows a leader.
    pub known_leader: bool,
    /// Since that server heard from the leader.
    pub last_contact: Duration,
}

/// What any server does for others beside the replicated state.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum DeskRequest {
    /// Tell all agents of the datacenter of a user event.
    Fire(UserEvent),
    /// Write down where a node is, together with others, before long.
    Coordinate(CoordinateRow),
    /// Where the servers of all datacenters are.
    WanCoordinates,
    /// Show the keys of gossip in the datacenter, or change them. Servers of format 1 do not know it.
    Keyring {
        /// What to do.
        op: KeyringOp,
        /// Also with the keys of the pool that all datacenters share.
        wan: bool,
    },
    /// Send a user event to the client agents of a partition other than the default one. Needs format 3.
    FireInPartition {
        /// Its name.
        partition: Str,
        /// The event.
        event: UserEvent,
    },
    /// As `Keyring`, for the pool of one partition. The WAN pool counts as part of the default partition. Needs format 3.
    PartitionKeyring {
        /// Its name.
        partition: Str,
        /// What to do.
        op: KeyringOp,
        /// Include the WAN pool.
        wan: bool,
    },
}

/// What to do with the keys of gossip.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum KeyringOp {
    /// Keys and how many members hold each.
    List,
    /// Adds a key everywhere (base64).
    Install(SecretToken),
    /// Makes a key the one to encrypt with.
    Use(SecretToken),
    /// Removes a key.
    Remove(SecretToken),
}

/// What became of a [`DeskRequest`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum DeskAnswer {
    /// Done.
    Ok,
    /// By datacenter, the own one first, then by distance.
    WanCoordinates(Vec<DatacenterCoordinates>),
    /// The pools that were asked.
    Keyring(Vec<KeyringPool>),
}

/// The formats that a datacenter has written.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct FormatReport {
    /// The servers of the Raft configuration, by name.
    pub servers: Vec<ServerFormat>,
    /// The objects that require more than format 1, the highest format first.
    pub requirements: Vec<Requirement>,
}

/// The formats of one server.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct ServerFormat {
    /// Node name.
    pub name: Str,
    /// The highest format that it understands; `None` if it gave no answer.
    pub supported: Option<u8>,
    /// The format that a program must understand to start on its data; `None` if that is not known.
    pub written: Option<u8>,
    /// Why something is not known.
    pub error: Str,
}

/// The heaviest callers of one server.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct ServerTop {
    /// Node name.
    pub name: Str,
    /// Whether it leads.
    pub is_leader: bool,
    /// Its tables, with accessor IDs for tokens; `None` if it gave no answer.
    pub top: Option<overload::top::Top<Str>>,
    /// Whether ACLs hide some rows.
    pub is_filtered: bool,
    /// Why it gave no answer.
    pub error: Str,
}

/// Leader and peers of a datacenter.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct StatusAnswer {
    /// RPC address of the leader, if one is known.
    pub leader: Option<std::net::SocketAddr>,
    /// RPC addresses in the Raft configuration.
    pub peers: Vec<std::net::SocketAddr>,
}

/// One server of the Raft configuration.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct RaftServer {
    /// Node id as a number; UUID text is its big-endian form.
    pub id: u128,
    /// Node name.
    pub name: Str,
    /// RPC address.
    pub address: std::net::SocketAddr,
    /// Whether it leads.
    pub leader: bool,
    /// Whether it votes.
    pub voter: bool,
    /// Last log index known for it.
    pub last_index: u64,
}

/// The Raft configuration as the leader knows it.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct RaftConfiguration {
    /// Servers.
    pub servers: Vec<RaftServer>,
    /// Index at which it was set.
    pub index: u64,
}

/// How one server sees the other datacenters.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct FederationView {
    /// Its own datacenter.
    pub datacenter: Str,
    /// The one whose configuration all share.
    pub primary: Str,
    /// The server.
    pub node: Str,
    /// Servers of other datacenters are reached through mesh gateways.
    pub through_gateways: bool,
    /// The others.
    pub datacenters: Vec<DatacenterView>,
    /// What is replicated from the primary; empty there, and on servers that do not lead.
    pub replication: Vec<ReplicationView>,
}

/// Another datacenter.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct DatacenterView {
    /// Its name.
    pub name: Str,
    /// Members of the WAN pool.
    pub servers: u32,
    /// Those that answer probes of gossip.
    pub alive: u32,
    /// Requests for it are sent; otherwise they are refused until a probe is answered.
    pub reachable: bool,
    /// Average round trip.
    pub round_trip: Option<Duration>,
    /// Since it answered last.
    pub answered_ago: Option<Duration>,
    /// Why it did not, the last time.
    pub last_error: Str,
    /// Ways to it, the preferred ones first.
    pub gateways: Vec<GatewayView>,
}

/// A mesh gateway on the way to a datacenter.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct GatewayView {
    /// Host and port.
    pub address: Str,
    /// `local`, `remote`, `configured` or `primary`.
    pub tier: Str,
    /// Servers whose tunnels it carries now.
    pub carries: u32,
    /// Failures since it worked last.
    pub failures: u32,
    /// Since it worked last.
    pub worked_ago: Option<Duration>,
    /// Why it failed last.
    pub last_error: Str,
}

/// One kind of what is replicated.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct ReplicationView {
    /// What.
    pub kind: Str,
    /// The last attempt worked.
    pub healthy: bool,
    /// Index of the primary up to which this datacenter is like it.
    pub index: u64,
    /// Since the primary last said what is new, or that nothing is.
    pub lag: Option<Duration>,
    /// Why the last failure was.
    pub last_error: Str,
}

/// What a client agent gets that had no certificate.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Enrolled {
    /// Its certificate.
    pub cert: types::ca::SignedLeaf,
    /// PEM of the authorities that servers are verified by.
    pub authorities: Vec<Str>,
    /// Whether to look at the names of servers.
    pub verify_server_hostname: bool,
}

/// An answer.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Response {
    /// Log index and answer of an applied command.
    Submit(u64, CommandResponse),
    /// Rows.
    Query(QueryResponse),
    /// Read point.
    ReadPoint(u64),
    /// Leader and peers.
    Status(StatusAnswer),
    /// Names.
    Datacenters(Vec<DatacenterName>),
    /// Done.
    Ok,
    /// Raft configuration.
    RaftConfiguration(RaftConfiguration),
    /// Whether the promise was given.
    Promise(bool),
    /// The other datacenters.
    Federation(FederationView),
    /// What the certificate authority did.
    Authority(CaAnswer),
    /// A certificate for a client agent.
    Enrolled(Enrolled),
    /// A session, if there is one.
    Session(Option<Arc<Session>>),
    /// An archive has begun.
    SnapshotOpened(SnapshotHead),
    /// A piece, `None` after the last one.
    SnapshotPiece(Option<Bytes>),
    /// What a server did beside the replicated state.
    Desk(DeskAnswer),
    /// What autopilot thinks of the servers.
    Autopilot(AutopilotReport),
    /// What was done about auth methods.
    Login(LoginAnswer),
    /// The result of a peering operation.
    Peering(PeeringAnswer),
    /// The settings and certificate of a client agent.
    AutoConfig(Box<AutoConfigured>),
    /// The formats of the servers.
    Formats(FormatReport),
    /// As `Autopilot`, during an automated upgrade. Needs format 5.
    AutopilotUpgrade(Box<(AutopilotReport, UpgradeReport)>),
    /// The heaviest callers of each server, by name. Needs format 6.
    Top(Vec<ServerTop>),
    /// The observation of each server as JSON, or why there is none. Needs format 6.
    Observations(Vec<Result<Str, Str>>),
    /// The answer to a [`MigrationRequest`]. Needs format 6.
    Migration(MigrationAnswer),
}

/// What travels back for a [`Request`].
pub type Answer = Result<Response, RequestError>;

/// Why a peer's bytes are not a frame. The connection is of no further use.
#[derive(Debug, thiserror::Error, PartialEq)]
pub enum FrameError {
    /// Length out of bounds.
    #[error("frame of {0} bytes")]
    Length(usize),
    /// Unknown kind.
    #[error("frame of unknown kind {0}")]
    Kind(u8),
}

/// One frame.
#[derive(Clone, PartialEq, Debug)]
pub struct Frame {
    /// What it is.
    pub kind: Kind,
    /// Which exchange it belongs to.
    pub id: u64,
    /// Its content.
    pub payload: Bytes,
}

/// Appends a frame.
pub fn put_frame(out: &mut BytesMut, kind: Kind, id: u64, payload: &[u8]) {
    put_header(out, kind, id, payload.len());
    out.put_slice(payload);
}

/// Appends the start of a frame whose payload has `len` bytes.
pub(crate) fn put_header(out: &mut BytesMut, kind: Kind, id: u64, len: usize) {
    out.reserve(4 + 9 + len);
    // A payload above the frame bound is refused before it comes here, so the length fits.
    out.put_u32_le(u32::try_from(9 + len).unwrap_or(u32::MAX));
    out.put_u8(kind as u8);
    out.put_u64_le(id);
}

/// Takes the next whole frame from the front of `buf`; `Ok(None)` when more bytes are needed.
///
/// # Errors
/// [`FrameError`] when the bytes cannot be a frame.
pub fn take_frame(buf: &mut BytesMut) -> Result<Option<Frame>, FrameError> {
    let Some(head) = buf.first_chunk::<HEADER>() else { return Ok(None) };
    let [l0, l1, l2, l3, kind, i0, i1, i2, i3, i4, i5, i6, i7] = *head;
    let len = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
    if !(9..=FRAME_BYTES_MAX).contains(&len) {
        return Err(FrameError::Length(len));
    }
    let kind = Kind::from_u8(kind).ok_or(FrameError::Kind(kind))?;
    if buf.len() < 4 + len {
        buf.reserve(4 + len - buf.len());
        return Ok(None);
    }
    let mut frame = buf.split_to(4 + len);
    let payload = frame.split_off(HEADER).freeze();
    Ok(Some(Frame { kind, id: u64::from_le_bytes([i0, i1, i2, i3, i4, i5, i6, i7]), payload }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn frames_survive_any_split() {
        let mut wire = BytesMut::new();
        put_frame(&mut wire, Kind::Request, 7, b"hello");
        put_frame(&mut wire, Kind::Cancel, u64::MAX, b"");
        let whole = wire.clone();
        for cut in 0..whole.len() {
            let mut buf = BytesMut::from(&whole[..cut]);
            let mut got = vec![];
            while let Some(f) = take_frame(&mut buf).unwrap() {
                got.push(f);
            }
            buf.extend_from_slice(&whole[cut..]);
            while let Some(f) = take_frame(&mut buf).unwrap() {
                got.push(f);
            }
            assert_eq!(got.len(), 2);
            assert_eq!((got[0].id, &got[0].payload[..]), (7, &b"hello"[..]));
            assert_eq!((got[1].kind, got[1].id), (Kind::Cancel, u64::MAX));
        }
    }

    proptest! {
        #[test]
        fn random_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let mut buf = BytesMut::from(&bytes[..]);
            while let Ok(Some(_)) = take_frame(&mut buf) {}
            let _ = types::codec::decode::<Request>(&bytes);
            let _ = types::codec::decode::<Answer>(&bytes);
        }
    }
}
