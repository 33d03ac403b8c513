//! What can go wrong with a request, in the words scripts know, and what to do about it.

use crate::rejection::{Rejection, remedy};
use thiserror::Error;

/// A failed request.
#[derive(Debug, Error)]
pub enum ClientError {
    /// No answer came.
    #[error("{method} \"{url}\": {reason}")]
    Network {
        /// Its first letter is large.
        method: &'static str,
        /// What was asked.
        url: String,
        /// Why.
        reason: String,
        /// What to do about it.
        hint: Option<String>,
    },
    /// The agent refused.
    #[error("Unexpected response code: {status} ({body})")]
    Status {
        /// HTTP status.
        status: u16,
        /// What it said.
        body: String,
    },
    /// The answer is not what the API promises.
    #[error("cannot decode the answer of {url}: {reason}")]
    Decode {
        /// What was asked.
        url: String,
        /// Why.
        reason: String,
    },
}

/// Why a streamed response ended early. `E` is the error of its consumer.
#[derive(Debug, Error)]
pub enum StreamError<E> {
    /// No response came.
    #[error("{0}")]
    Request(ClientError),
    /// The agent refused.
    #[error("status {status} ({body})")]
    Status {
        /// HTTP status.
        status: u16,
        /// The agent's message.
        body: String,
    },
    /// The connection broke.
    #[error("{0}")]
    Body(hyper::Error),
    /// The response reached this limit, in bytes.
    #[error("it is cut after {0} bytes")]
    Truncated(usize),
    /// The agent finished the response.
    #[error("the agent ended it")]
    Ended,
    /// The consumer failed.
    #[error("{0}")]
    Consumer(E),
}

/// Advice for a rejection, unless the agent's message is enough.
fn advice(rejection: Rejection<'_>) -> Option<String> {
    const ANOTHER: &str =
        "Give another with -token, -token-file, CONSUL_HTTP_TOKEN or CONSUL_HTTP_TOKEN_FILE.";
    const DENIED: &str = "The token in use may not do this.";
    Some(match rejection {
        Rejection::AlreadyBootstrapped
        | Rejection::LegacyIntentionApi
        | Rejection::ObjectNotFound
        | Rejection::NamespaceNotFound
        | Rejection::InvalidRules { .. }
        | Rejection::InvalidBindName => {
            return None;
        }
        Rejection::HttpsRequired => {
            "The agent speaks HTTPS at this address: use https:// or CONSUL_HTTP_SSL=true.".to_owned()
        }
        Rejection::TokenNotFound => {
            format!("There is no such token: it was deleted, has expired, or was never there. {ANOTHER}")
        }
        Rejection::MissingPermission { permission, name } => {
            // Omit names that would need shell escaping.
            let name = if name.is_empty() || name.contains(['\'', '\\']) {
                String::new()
            } else {
                format!(" '{name}'")
            };
            format!("{DENIED} {ANOTHER} `acl explain {permission}{name}` says why.")
        }
        Rejection::Denied => format!("{DENIED} {ANOTHER}"),
    })
}

impl ClientError {
    /// Why the agent rejected the request, if it is a case that callers act on.
    pub fn rejection(&self) -> Option<Rejection<'_>> {
        match self {
            Self::Status { status, body } => Rejection::of(*status, body),
            Self::Network { .. } | Self::Decode { .. } => None,
        }
    }

    /// A sentence that says what to do, if we know.
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Network { hint, .. } => hint.clone(),
            Self::Status { body, .. } => {
                remedy(body).map(str::to_owned).or_else(|| self.rejection().and_then(advice))
            }
            Self::Decode { .. } => None,
        }
    }
}

/// Why a relayed request has no response.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub struct RelayError {
    /// Whether the server may have received the request.
    pub is_sent: bool,
    /// The server's address, and what went wrong.
    pub reason: String,
    /// The caller's own refusal of the response, for lack of room.
    pub shed: Option<types::RequestError>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_says_what_to_do() {
        let hint =
            |body: &str| ClientError::Status { status: 403, body: body.into() }.hint().unwrap_or_default();
        let lacks =
            hint("Permission denied: token with AccessorID 'x' lacks permission 'key:write' on \"a b\"");
        assert!(lacks.ends_with("`acl explain key:write 'a b'` says why."), "{lacks}");
        assert!(
            hint("x lacks permission 'operator:read'").ends_with("`acl explain operator:read` says why.")
        );
        assert!(hint("ACL not found").starts_with("There is no such token"));
        assert_eq!(hint("token does not exist: ACL not found"), "");
        assert!(hint("Permission denied").starts_with("The token in use may not do this."));
    }
}
