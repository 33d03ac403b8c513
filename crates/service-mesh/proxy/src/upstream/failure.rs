//! Why an upstream gave no response.

use http::StatusCode;
use proxy_core::{reply::Reply, retry::Outcome};
use proxy_plan::Str;
use std::fmt;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Failure {
    NoHealthyHost,
    /// A circuit breaker is open.
    Overflow,
    Connect(Str),
    /// The upstream has not processed the request: its connection was closing, or it refused the stream.
    Refused,
    /// A reused HTTP/1 connection ended before a response began.
    Stale,
    /// The connection or the stream ended early.
    Reset,
    /// The response is malformed.
    Protocol,
    /// The client's request was aborted, or cannot be sent.
    Client,
}

impl Failure {
    /// Returns the outcome for the retry policy, or `None` if this failure is never retried.
    pub(crate) fn outcome(&self) -> Option<Outcome<'static>> {
        match self {
            Self::NoHealthyHost | Self::Overflow | Self::Client => None,
            Self::Connect(_) => Some(Outcome::ConnectFailure),
            Self::Refused => Some(Outcome::RefusedStream),
            Self::Stale | Self::Reset | Self::Protocol => Some(Outcome::Reset),
        }
    }

    /// Returns the local reply that Envoy would send.
    pub(crate) fn reply(&self) -> Reply {
        macro_rules! reset {
            ($reason:literal, $flag:literal, $details:literal) => {
                Reply::unavailable(
                    concat!(
                        "upstream connect error or disconnect/reset before headers. reset reason: ",
                        $reason
                    ),
                    $flag,
                    concat!("upstream_reset_before_response_started{", $details, "}"),
                )
            };
        }
        match self {
            Self::NoHealthyHost => Reply::unavailable("no healthy upstream", "UH", "no_healthy_upstream"),
            Self::Overflow => {
                let overloaded = http::HeaderName::from_static("x-envoy-overloaded");
                reset!("overflow", "UO", "overflow").with(overloaded, http::HeaderValue::from_static("true"))
            }
            Self::Connect(_) => reset!("remote connection failure", "UF", "remote_connection_failure"),
            Self::Refused => reset!("remote refused stream reset", "UR", "remote_refused_stream_reset"),
            Self::Stale | Self::Reset => reset!("connection termination", "UC", "connection_termination"),
            Self::Protocol => {
                Reply { status: StatusCode::BAD_GATEWAY, ..reset!("protocol error", "UPE", "protocol_error") }
            }
            Self::Client => Reply::bad_request("invalid_request"),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoHealthyHost => "no healthy upstream",
            Self::Overflow => "a circuit breaker is open",
            Self::Connect(why) => why,
            Self::Refused => "the upstream refused the request",
            Self::Stale | Self::Reset => "the upstream closed the connection",
            Self::Protocol => "the response is malformed",
            Self::Client => "the request is malformed or incomplete",
        })
    }
}
