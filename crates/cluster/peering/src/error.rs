//! Stream and resource errors, with remedies for the operator.

use crate::limits::HEARTBEAT_TIMEOUT;
use types::Str;

/// gRPC status codes.
#[allow(missing_docs, reason = "the names are those of gRPC")]
pub mod code {
    pub const UNKNOWN: i32 = 2;
    pub const INVALID_ARGUMENT: i32 = 3;
    pub const PERMISSION_DENIED: i32 = 7;
    pub const RESOURCE_EXHAUSTED: i32 = 8;
    pub const FAILED_PRECONDITION: i32 = 9;
    pub const ABORTED: i32 = 10;
    pub const UNIMPLEMENTED: i32 = 12;
    pub const INTERNAL: i32 = 13;
    pub const UNAVAILABLE: i32 = 14;
}

const EXCERPT_CHARS: usize = 256;
const NEW_TOKEN: &str = "Generate a new token on the accepting cluster and establish the peering again.";
const CHECK_NETWORK: &str =
    "Check that the peer's servers are running, and that their gRPC TLS port or mesh gateways are reachable.";
const CHECK_PEER: &str = "Check the logs of the peer's leader.";
const CHECK_SERVERS: &str = "Check that this cluster has a leader and that its servers are healthy.";
const EXPORT_LESS: &str = "Export fewer or smaller service instances.";

/// Truncates text from a peer and blanks out control characters, for use in logs and errors.
pub fn excerpt(text: &str) -> String {
    let mut chars = text.chars().map(|c| if c.is_control() { ' ' } else { c });
    let mut short: String = chars.by_ref().take(EXCERPT_CHARS).collect();
    short.extend(chars.next().map(|_| '…'));
    short
}

/// Why a stream ended or could not be opened.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Failure {
    /// Peering is disabled on this server.
    #[error("peering must be enabled to use this endpoint")]
    Disabled,
    /// This server is not the leader.
    #[error("cannot establish a peering stream on a follower node")]
    NotLeader,
    /// The CA has no root yet.
    #[error("CA has not finished initializing")]
    NoCa,
    /// There is no such peering.
    #[error("initial subscription for unknown PeerID: {0}")]
    UnknownPeering(String),
    /// The peering is being deleted or was terminated.
    #[error("peering is marked as deleted or terminated")]
    Ended,
    /// The dialer presented a wrong stream secret.
    #[error("invalid peering stream secret")]
    StreamSecret,
    /// The dialer presented a wrong or used establishment secret.
    #[error("invalid peering establishment secret")]
    EstablishmentSecret,
    /// The dialer has no stream secret.
    #[error("the token's secret has not been exchanged for a stream secret")]
    NoSecret,
    /// The peering has a working stream already.
    #[error("there is an active stream for the given PeerID")]
    Duplicate,
    /// The stream was superseded by a newer stream or a new secret.
    #[error("the stream was replaced")]
    Replaced,
    /// The peer has not dialed this leader.
    #[error("the peer has not connected to this leader")]
    NotDialed,
    /// The peer broke the protocol.
    #[error("{0}")]
    Protocol(String),
    /// A message exceeds the size limit.
    #[error("a message of {0} bytes exceeds the size limit")]
    TooLarge(usize),
    /// Too many calls are waiting for authentication.
    #[error("too many unauthenticated peering calls")]
    Busy,
    /// The peer sends no heartbeats.
    #[error("no heartbeat for {} s", HEARTBEAT_TIMEOUT.as_secs())]
    Silent,
    /// The peer is not reading from the stream.
    #[error("the peer stopped reading the stream")]
    NotReading,
    /// The peer closed the stream without deleting the peering.
    #[error("stream ended unexpectedly")]
    Closed,
    /// The network failed.
    #[error("{0}")]
    Network(String),
    /// The TLS handshake failed.
    #[error("{0}")]
    Tls(String),
    /// The peer ended the call with a gRPC code and message.
    #[error("the peer answered: {1}")]
    Peer(i32, String),
    /// A local write failed.
    #[error("cannot update the peering: {0}")]
    Write(String),
}

impl Failure {
    /// Returns the gRPC status code to send to the peer. Consul retries quickly only after `FAILED_PRECONDITION`.
    pub fn code(&self) -> i32 {
        match self {
            Self::Disabled | Self::NotLeader => code::FAILED_PRECONDITION,
            Self::NoCa | Self::Write(_) | Self::Busy => code::UNAVAILABLE,
            Self::UnknownPeering(_) | Self::Protocol(_) => code::INVALID_ARGUMENT,
            Self::Ended | Self::Replaced => code::ABORTED,
            Self::StreamSecret | Self::EstablishmentSecret | Self::NoSecret => code::PERMISSION_DENIED,
            Self::TooLarge(_) => code::RESOURCE_EXHAUSTED,
            Self::Duplicate
            | Self::NotDialed
            | Self::Silent
            | Self::NotReading
            | Self::Closed
            | Self::Network(_)
            | Self::Tls(_)
            | Self::Peer(..) => code::UNKNOWN,
        }
    }

    /// Whether the dialer reached one of the peer's followers.
    pub fn is_follower(&self) -> bool {
        matches!(self, Self::Peer(code::FAILED_PRECONDITION, _))
    }

    /// Returns advice for the operator.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Disabled => "Set peering.enabled on the servers.",
            Self::NotLeader | Self::NoCa | Self::Write(_) | Self::Busy => CHECK_SERVERS,
            Self::StreamSecret
            | Self::EstablishmentSecret
            | Self::NoSecret
            | Self::UnknownPeering(_)
            | Self::Ended
            | Self::Peer(code::PERMISSION_DENIED, _) => NEW_TOKEN,
            Self::Peer(code::INVALID_ARGUMENT | code::ABORTED, _) => {
                "If the peer deleted the peering, delete it here too, or establish it again with a new token."
            }
            Self::Peer(code::FAILED_PRECONDITION, _) => {
                "Check that the peer has a leader, that the leader is reachable, and that peering is enabled there."
            }
            Self::Tls(_) => {
                "Check that the address is the peer's gRPC TLS port or mesh gateway. If the peer's CA changed while the clusters were \
                 disconnected, establish the peering again with a new token."
            }
            Self::Duplicate => {
                "Check that no copy of the dialing cluster, restored from its snapshot, is running."
            }
            Self::TooLarge(_) | Self::Peer(code::RESOURCE_EXHAUSTED, _) => EXPORT_LESS,
            Self::NotDialed => "Check the peering's status on the dialing cluster.",
            Self::Silent | Self::NotReading | Self::Closed | Self::Network(_) => CHECK_NETWORK,
            Self::Replaced | Self::Protocol(_) | Self::Peer(..) => CHECK_PEER,
        }
    }
}

/// Why a replicated resource, or part of one, was not transferred. Unlike a `Failure`, it does not end the stream.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refusal {
    /// The resource is malformed or invalid.
    #[error("{0}")]
    Invalid(String),
    /// The resource exceeds a count limit.
    #[error("more than {1} {0}")]
    Limit(&'static str, usize),
    /// The state machine rejected the resource.
    #[error("{0}")]
    Conflict(Str),
    /// An exported service does not fit in a message, and is sent without instances.
    #[error("its instances exceed the peer's message limit of {0} bytes")]
    TooLarge(usize),
    /// The peer rejected the resource.
    #[error("the peer answered: {0}")]
    Peer(String),
}

impl Refusal {
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::Invalid(message.into())
    }

    /// Returns the gRPC status code to report to the peer.
    pub fn code(&self) -> i32 {
        match self {
            Self::Invalid(_) => code::INVALID_ARGUMENT,
            Self::Limit(..) | Self::TooLarge(_) => code::RESOURCE_EXHAUSTED,
            Self::Conflict(_) | Self::Peer(_) => code::INTERNAL,
        }
    }

    /// Returns advice for the operator.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Invalid(_) => "Correct it on the exporting cluster.",
            Self::Limit(..) | Self::TooLarge(_) => EXPORT_LESS,
            Self::Conflict(_) => {
                "Check that no other peering, and not this cluster, has the peer's trust domain."
            }
            Self::Peer(_) => CHECK_PEER,
        }
    }
}
