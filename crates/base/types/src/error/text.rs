//! Error messages that [`Denial`](super::Denial) recognises.
//!
//! They are part of the API and of the RPC protocol: clients and older agents match on them, so they never change.

/// The message of an ACL denial without details. Denials that name a permission start with it.
pub const PERMISSION_DENIED: &str = "Permission denied";
/// The token does not exist. Also the prefix of the message for an unknown auth method.
pub const ACL_NOT_FOUND: &str = "ACL not found";
/// The token does not exist, and ACLs have not been bootstrapped.
pub const NOT_BOOTSTRAPPED: &str =
    "ACL system must be bootstrapped before making any requests that require authorization: ACL not found";
/// A secondary datacenter cannot resolve the token yet.
pub const NOT_REPLICATED: &str =
    "ACL tokens have not been replicated yet and the primary datacenter is unreachable: ACL not found";
/// The token lost access to the whole result during a blocking query.
pub const RIGHTS_CHANGED: &str = "Permission denied: what the token may read has changed while the request was waiting, and nothing is left of the answer";
/// The end of the message for a failed check-and-set in a set of config entries.
pub const STALE_ENTRY: &str = "does not have the expected ModifyIndex";
/// A set of config entries that one Raft log cannot hold.
pub const TWO_DATACENTERS: &str = "each datacenter has its own exported-services and sameness-group entries, while the others are written in the primary";
/// Users may not write this kind of configuration entry.
pub const CONTROLLER_ONLY: &str = "Permission denied: only writeable by controller";
/// A client agent is above `limits.rpc_rate`.
pub const CLIENT_RATE_LIMITED: &str = "RPC rate limit exceeded";
/// A server is above its read rate, or has too many requests in progress.
pub const OVERLOADED: &str = "rate limit exceeded, try again later or against a different server";
/// A server is above its write rate.
pub const WRITE_RATE_LIMITED: &str =
    "rate limit exceeded for operation that can only be performed by the leader, try again later";
/// The token to delete does not exist.
pub const NO_TOKEN_TO_DELETE: &str = "Cannot find token to delete";
/// The policy to delete does not exist.
pub const NO_POLICY_TO_DELETE: &str = "Cannot find policy to delete";
/// The role to delete does not exist.
pub const NO_ROLE_TO_DELETE: &str = "Cannot find role to delete";
/// The auth method to delete does not exist.
pub const NO_AUTH_METHOD_TO_DELETE: &str = "Cannot find auth method to delete";
/// The binding rule to delete does not exist.
pub const NO_BINDING_RULE_TO_DELETE: &str = "Cannot find binding rule to delete";

/// The message for a session whose node lacks a check.
pub fn missing_check(id: &str) -> String {
    format!("Missing check '{id}' registration")
}

const NEEDS_FORMAT: &str = "understand format ";
const UNCHANGED: &str = "; nothing was changed";

/// The message for a write that a server is too old for. `why` names the server and the remedy.
pub fn needs_format(format: u8, why: &str) -> String {
    format!("this needs servers that {NEEDS_FORMAT}{format}, and {why}{UNCHANGED}")
}

/// The message for a write that a server could not decode.
pub fn unknown_format(format: u8) -> String {
    format!(
        "a server that handles this request does not {NEEDS_FORMAT}{format}, which this write needs: upgrade the servers first{UNCHANGED}"
    )
}

/// Whether `message` came from [`needs_format`] or [`unknown_format`].
pub fn is_about_format(message: &str) -> bool {
    message.contains(NEEDS_FORMAT) && message.ends_with(UNCHANGED)
}

const BOOTSTRAP_CLOSED: &str = "Permission denied: ACL bootstrap no longer allowed (reset index: ";

/// The message for a repeated ACL bootstrap.
pub fn bootstrap_closed(reset_index: u64) -> String {
    format!("{BOOTSTRAP_CLOSED}{reset_index})")
}

pub(super) fn is_bootstrap_closed(message: &str) -> bool {
    let index = message.strip_prefix(BOOTSTRAP_CLOSED).and_then(|rest| rest.strip_suffix(')'));
    index.is_some_and(|index| index.parse::<u64>().is_ok())
}

const READ_ONLY_REPLICA: &str = "is a read-only replica: write to the primary datacenter";

/// The message for a write to a replicated KV prefix.
pub fn read_only_replica(prefix: &str) -> String {
    format!("prefix {prefix:?} {READ_ONLY_REPLICA}")
}

/// Whether `message` came from [`read_only_replica`].
pub(super) fn is_read_only_replica(message: &str) -> bool {
    message.starts_with("prefix \"") && message.ends_with(READ_ONLY_REPLICA)
}

const RETRY_IN: &str = ", retry in ";

/// The message for a client that exceeded its rate limit; `limit` is "token" or "address". The message contains [`OVERLOADED`], so that
/// older agents also map it to HTTP 429.
pub fn client_limited(limit: &str, retry_seconds: u64) -> String {
    format!("{OVERLOADED} (limit per {limit}{RETRY_IN}{retry_seconds}s)")
}

/// The message for a request that an overloaded agent has shed. Like [`client_limited`], it contains [`OVERLOADED`].
pub fn shed(reason: &str, retry_seconds: u64) -> String {
    format!("{OVERLOADED} ({reason}{RETRY_IN}{retry_seconds}s)")
}

const OWNED_BY_CONSUL: &str = "Consul owns this data during the migration of datacenter \"";

/// Refuses a request for data that the servers of `datacenter` forward to Consul. An agent that gets this sends the HTTP request instead, so
/// a client sees it only if that is not possible.
pub fn owned_by_consul(datacenter: &str) -> String {
    format!("{OWNED_BY_CONSUL}{datacenter}\", and this request cannot be forwarded to it")
}

/// Extracts the datacenter from a message that contains [`owned_by_consul`].
pub fn forwarding_datacenter(message: &str) -> Option<&str> {
    Some(message.split_once(OWNED_BY_CONSUL)?.1.split_once('"')?.0)
}

/// Extracts the retry delay, in seconds, from a [`client_limited`] or [`shed`] message.
pub fn retry_seconds(message: &str) -> Option<u64> {
    message.rsplit_once(RETRY_IN)?.1.strip_suffix("s)")?.parse().ok()
}
