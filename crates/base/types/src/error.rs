//! The one error of requests between agents. HTTP status and text are derived from it in one place of `http-api`.

pub mod text;

use crate::{ca::CSR_RATE_LIMITED, names::Str};
use serde::{Deserialize, Serialize};

/// What became of a write that failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// It certainly did not take effect.
    NotApplied,
    /// It may have taken effect.
    Unknown,
}

/// Why a request failed. `Display` is the outward text, part of the public API.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum RequestError {
    /// No leader was elected within the hold time. Not applied; retry.
    #[error("No cluster leader")]
    NoLeader,
    /// A client agent knows no server. Not applied; retry.
    #[error("No known Consul servers")]
    NoServers,
    /// The datacenter is not known. Not applied; the caller's mistake.
    #[error("No path to datacenter")]
    NoPathToDatacenter,
    /// The datacenter is known, none of its servers can be reached. Not applied; retry.
    #[error("Remote DC has no server currently reachable")]
    DatacenterUnreachable,
    /// This server stopped being (or never was) the leader before the command was proposed. Not applied; retry elsewhere.
    #[error("node is not the leader")]
    NotLeader,
    /// A deadline passed or leadership was lost while the command was in flight: it may have been applied.
    #[error("leadership lost while committing log")]
    Unknown,
    /// The connection to a server failed. `sent` tells whether the request may have arrived.
    #[error("rpc error making call: {text}")]
    Transport {
        /// What happened.
        text: Str,
        /// Whether the request may have reached the server.
        sent: bool,
    },
    /// The state machine or a rule refused it. Not applied; the caller's mistake.
    #[error("{0}")]
    Refused(Str),
    /// The token lacks a permission. Not applied.
    #[error("{0}")]
    PermissionDenied(Str),
    /// A bound was reached. Not applied; retry later.
    #[error("{}", text::OVERLOADED)]
    Overloaded,
    /// The filter expression is not valid. The caller's mistake.
    #[error("Failed to create boolean expression evaluator: {0}")]
    Filter(Str),
    /// The agent is shutting down. Not applied.
    #[error("agent is shutting down")]
    ShuttingDown,
    /// A message could not be decoded. Not applied.
    #[error("rpc error: malformed message: {0}")]
    Malformed(Str),
    /// Known to the API level, not built yet.
    #[error("not built yet: {0}")]
    NotBuilt(Str),
    /// A limit on requests was reached. Not applied; retry later. The text says which one.
    #[error("{0}")]
    RateLimited(Str),
}

impl RequestError {
    /// What became of the write.
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Unknown | Self::Transport { sent: true, .. } => Outcome::Unknown,
            Self::NoLeader
            | Self::NoServers
            | Self::NoPathToDatacenter
            | Self::DatacenterUnreachable
            | Self::NotLeader
            | Self::Transport { .. }
            | Self::Refused(_)
            | Self::PermissionDenied(_)
            | Self::Overloaded
            | Self::Filter(_)
            | Self::ShuttingDown
            | Self::Malformed(_)
            | Self::NotBuilt(_)
            | Self::RateLimited(_) => Outcome::NotApplied,
        }
    }
    /// Whether another attempt, perhaps at another server, may succeed without the caller changing anything.
    pub fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::NoLeader
                | Self::NoServers
                | Self::NotLeader
                | Self::Transport { .. }
                | Self::DatacenterUnreachable
                | Self::Overloaded
        )
    }
}

/// The reason for a refusal, for callers that act on it.
///
/// [`RequestError`] is a frozen wire type that carries these reasons as messages. Only whole messages and fixed prefixes are
/// compared, so a name quoted in a message cannot change the reason.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Denial {
    /// The token, or the auth method of a login, does not exist.
    UnknownToken,
    /// The token does not exist, and ACLs have not been bootstrapped.
    NotBootstrapped,
    /// The token has not been replicated, and the primary datacenter is unreachable.
    NotReplicated,
    /// The caller is not allowed to do this.
    MissingPermission,
    /// The token lost access during a blocking query.
    RightsChanged,
    /// ACLs have already been bootstrapped.
    BootstrapClosed,
    /// The ACL object to delete does not exist.
    NothingToDelete,
    /// The key is replicated from the primary datacenter.
    ReadOnlyReplica,
    /// The CA is at its signing limit; retry later.
    CaBusy,
    /// An agent is at a request limit; retry later or against another server.
    RateLimited,
    /// The write rate limit was reached; retry later.
    WriteRateLimited,
}

impl Denial {
    /// Classifies an error. Every [`RequestError::PermissionDenied`] has a reason.
    pub fn of(error: &RequestError) -> Option<Self> {
        match error {
            RequestError::PermissionDenied(message) => {
                Self::of_message(message).or(Some(Self::MissingPermission))
            }
            // A validation message may begin with user input, so prefixes do not count here.
            RequestError::Refused(message) => Self::of_fixed_message(message),
            RequestError::RateLimited(message) => Self::of_fixed_message(message).or(Some(Self::RateLimited)),
            RequestError::Overloaded => Some(Self::RateLimited),
            RequestError::NoLeader
            | RequestError::NoServers
            | RequestError::NoPathToDatacenter
            | RequestError::DatacenterUnreachable
            | RequestError::NotLeader
            | RequestError::Unknown
            | RequestError::Transport { .. }
            | RequestError::Filter(_)
            | RequestError::ShuttingDown
            | RequestError::Malformed(_)
            | RequestError::NotBuilt(_) => None,
        }
    }

    /// Classifies an error of which only the message is left, such as that of one pool in a keyring response.
    pub fn of_message(message: &str) -> Option<Self> {
        Self::of_fixed_message(message).or_else(|| match message.split_once(": ")?.0 {
            text::PERMISSION_DENIED => Some(Self::MissingPermission),
            text::ACL_NOT_FOUND => Some(Self::UnknownToken),
            _ => None,
        })
    }

    fn of_fixed_message(message: &str) -> Option<Self> {
        Some(match message {
            text::ACL_NOT_FOUND => Self::UnknownToken,
            text::NOT_BOOTSTRAPPED => Self::NotBootstrapped,
            text::NOT_REPLICATED => Self::NotReplicated,
            text::PERMISSION_DENIED | text::CONTROLLER_ONLY => Self::MissingPermission,
            text::RIGHTS_CHANGED => Self::RightsChanged,
            text::NO_TOKEN_TO_DELETE
            | text::NO_POLICY_TO_DELETE
            | text::NO_ROLE_TO_DELETE
            | text::NO_AUTH_METHOD_TO_DELETE
            | text::NO_BINDING_RULE_TO_DELETE => Self::NothingToDelete,
            CSR_RATE_LIMITED => Self::CaBusy,
            text::CLIENT_RATE_LIMITED | text::OVERLOADED => Self::RateLimited,
            text::WRITE_RATE_LIMITED => Self::WriteRateLimited,
            _ if text::is_bootstrap_closed(message) => Self::BootstrapClosed,
            _ if text::is_read_only_replica(message) => Self::ReadOnlyReplica,
            _ => return None,
        })
    }

    /// Whether the token could not be resolved, as opposed to lacking a permission.
    pub fn is_unauthenticated(self) -> bool {
        matches!(self, Self::UnknownToken | Self::NotBootstrapped | Self::NotReplicated)
    }
}

#[cfg(test)]
mod tests {
    use super::{RequestError::*, *};

    #[test]
    fn errors_are_classified_with_and_without_their_variant() {
        for (error, reason) in [
            (PermissionDenied("ACL not found".into()), Denial::UnknownToken),
            (PermissionDenied(text::NOT_BOOTSTRAPPED.into()), Denial::NotBootstrapped),
            (PermissionDenied(text::NOT_REPLICATED.into()), Denial::NotReplicated),
            (PermissionDenied("Permission denied".into()), Denial::MissingPermission),
            (PermissionDenied(text::RIGHTS_CHANGED.into()), Denial::RightsChanged),
            (Refused(text::bootstrap_closed(7).into()), Denial::BootstrapClosed),
            (Refused("Cannot find role to delete".into()), Denial::NothingToDelete),
            (Refused("Rate limit reached, try again later".into()), Denial::CaBusy),
            (RateLimited("RPC rate limit exceeded".into()), Denial::RateLimited),
            (RateLimited(text::WRITE_RATE_LIMITED.into()), Denial::WriteRateLimited),
            (Refused(text::read_only_replica("app/").into()), Denial::ReadOnlyReplica),
            (Overloaded, Denial::RateLimited),
        ] {
            assert_eq!(Denial::of(&error), Some(reason), "{error}");
            assert_eq!(Denial::of_message(&error.to_string()), Some(reason), "{error}");
            assert_eq!(reason.is_unauthenticated(), error.to_string().ends_with("ACL not found"));
        }
        assert_eq!(Denial::of(&PermissionDenied("a newer message".into())), Some(Denial::MissingPermission));
        assert_eq!(Denial::of(&NoLeader), None);
    }

    #[test]
    fn quoted_names_do_not_change_the_reason() {
        let closed = text::bootstrap_closed(1);
        for name in
            [text::ACL_NOT_FOUND, text::PERMISSION_DENIED, text::NOT_BOOTSTRAPPED, text::OVERLOADED, &closed]
        {
            let lacks = format!("Permission denied: anonymous token lacks permission 'key:read' on {name}");
            assert_eq!(Denial::of(&PermissionDenied(lacks.into())), Some(Denial::MissingPermission));
            let method = format!("ACL not found: auth method {name:?} not found");
            assert_eq!(Denial::of(&PermissionDenied(method.into())), Some(Denial::UnknownToken));
            assert_eq!(Denial::of(&Refused(format!("{name}: invalid name").into())), None);
            assert_eq!(Denial::of(&Refused(format!("invalid name: {name}").into())), None);
            assert_eq!(Denial::of(&Filter(name.into())), None);
        }
    }
}
