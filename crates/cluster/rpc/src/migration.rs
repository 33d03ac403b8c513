//! Messages about a migration from Consul.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use types::Str;

/// How long a write that a frozen Consul has refused waits for the take-over.
pub(crate) const HELD_WRITE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long Consul may take to answer. It outlasts the 7 s for which Consul holds a request during an election.
pub const CONSUL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a request waits for a connection to Consul.
pub const TURN_TIMEOUT: Duration = Duration::from_secs(5);
/// For how long a new session is tried again while Consul lacks the mirror of its checks.
pub const SESSION_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest that [`ConsulServers::send`](crate::ports::ConsulServers::send) takes for a write.
pub(crate) const SEND_TIMEOUT: Duration =
    SESSION_TIMEOUT.saturating_add(TURN_TIMEOUT).saturating_add(CONSUL_TIMEOUT);
/// How often a write that a frozen Consul has refused is sent again, in case that the refusal had another cause.
pub(crate) const HELD_WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// The beginning of the ID of each restore that `migrate finish` stages.
pub const RESTORE_PREFIX: &str = "migration-";
/// How long the response to a write waits for the bridge's copy of it.
pub(crate) const COPY_TIMEOUT: Duration = Duration::from_secs(3);

/// What an agent asks the servers during a migration.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum MigrationRequest {
    /// Asks the leader for the [`Phase`].
    Phase,
    /// Has the leader start to take over from Consul. Answers with the phase.
    Finish {
        /// Whether to drop the records of Consul that cannot be converted.
        allow_loss: bool,
    },
    /// Has any server send a client's request to Consul, with the client's token.
    Forward(Box<HttpCall>),
}

/// The answer to a [`MigrationRequest`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum MigrationAnswer {
    /// The phase.
    Phase(Phase),
    /// Consul's response.
    Forwarded(HttpReply),
    /// This cluster owns the data, and Consul has not applied the request.
    NotForwarded,
    /// The phase is [`Phase::Finishing`], and the leader's last attempt has failed for this reason.
    Retrying(Str),
}

/// Who answers for the data that Consul owns during a migration.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Phase {
    /// There is no migration.
    None,
    /// Writes are refused, and reads are answered from the bridge's copy.
    Refusing,
    /// Consul does.
    Forwarding,
    /// Consul does until it is frozen. Writes then wait for this cluster.
    Finishing,
    /// Consul does, because `migrate finish` has failed for this reason.
    Failed(Str),
    /// This cluster does.
    Finished,
}

/// A request of Consul's HTTP API.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct HttpCall {
    /// The method.
    pub method: Str,
    /// The path, percent-encoded.
    pub path: Str,
    /// The query string, without the token, the datacenter and the wait.
    pub query: Str,
    /// The body.
    pub body: Bytes,
    /// What it does.
    pub effect: Effect,
}

/// Paths and bodies hold session IDs and secrets.
impl std::fmt::Debug for HttpCall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HttpCall").field("effect", &self.effect).finish_non_exhaustive()
    }
}

/// What an [`HttpCall`] does, which decides whether it may be repeated and how long it may take.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Effect {
    /// It may change data.
    Write,
    /// It renews a session, which is harmless to repeat.
    Renewal,
    /// It reads.
    Read {
        /// Whether old data will do.
        is_stale: bool,
        /// For a blocking query, its `wait`, if it has one.
        blocks: Option<Option<Duration>>,
    },
}

/// A response of Consul.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct HttpReply {
    /// The status.
    pub status: u16,
    /// The headers, with names in lower case.
    pub headers: Vec<(Str, Str)>,
    /// The body.
    pub body: Bytes,
}

impl std::fmt::Debug for HttpReply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HttpReply").field("status", &self.status).finish_non_exhaustive()
    }
}

/// Whether a response says that a rate limit has refused the request, which is how a frozen Consul answers writes. It was not applied.
pub fn is_rate_limited(status: u16, body: &[u8]) -> bool {
    matches!(status, 429 | 503) && String::from_utf8_lossy(body).contains("rate limit")
}
