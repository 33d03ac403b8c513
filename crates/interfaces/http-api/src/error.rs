//! The one place that turns errors into a status and a text.

use crate::port::PortError;
use api::decode::DecodeError;
use http::StatusCode;
use std::borrow::Cow;
use types::{Denial, RequestError};

/// Bytes kept of one line of an error message.
const ERROR_LINE_BYTES_MAX: usize = 900;
/// Bytes kept of a whole error message.
const ERROR_BYTES_MAX: usize = 8000;

/// An error message cut to its limits; `None` if it is within them.
pub(crate) fn bounded(message: &str) -> Option<String> {
    let lines = message.split_inclusive('\n');
    if message.len() <= ERROR_BYTES_MAX && lines.clone().all(|line| line.len() <= ERROR_LINE_BYTES_MAX) {
        return None;
    }
    let lines: String = lines.map(|line| elide(line, ERROR_LINE_BYTES_MAX)).collect();
    Some(elide(&lines, ERROR_BYTES_MAX).into_owned())
}

/// Keeps at most `max` bytes, from both ends: the reason for an error often follows the input that it quotes.
pub(crate) fn elide(text: &str, max: usize) -> Cow<'_, str> {
    if text.len() <= max {
        return Cow::Borrowed(text);
    }
    let head = (0..=max / 2).rev().find_map(|end| text.get(..end)).unwrap_or_default();
    let tail = (text.len() - max / 2..text.len()).find_map(|start| text.get(start..)).unwrap_or_default();
    Cow::Owned(format!("{head}[{} bytes omitted]{tail}", text.len() - head.len() - tail.len()))
}

/// A failed request: what the client is told.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct HttpError {
    pub(crate) status: StatusCode,
    pub(crate) text: String,
    /// The reason, if a request to the servers was refused.
    pub(crate) denial: Option<Denial>,
}

impl HttpError {
    pub(crate) fn new(status: StatusCode, text: impl Into<String>) -> Self {
        Self { status, text: text.into(), denial: None }
    }
    /// Seconds after which a request that a rate limit refused may be repeated.
    pub(crate) fn retry_after(&self) -> Option<u64> {
        let limited = matches!(self.denial, Some(Denial::RateLimited | Denial::WriteRateLimited));
        limited.then(|| types::error::text::retry_seconds(&self.text).unwrap_or(1))
    }
    /// 400.
    pub(crate) fn bad_request(text: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, text)
    }
    /// 403.
    pub(crate) fn forbidden(text: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, text)
    }
    /// 404.
    pub(crate) fn not_found(text: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, text)
    }
    /// 500, which the API also uses for many validation errors.
    pub(crate) fn internal(text: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, text)
    }
    /// 401 from an ACL endpoint while ACLs are disabled.
    pub(crate) fn acl_disabled() -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "ACL support disabled")
    }
    /// A capability that is known and missing.
    pub(crate) fn not_built(what: &'static str) -> Self {
        RequestError::NotBuilt(types::Str::new_static(what)).into()
    }
    /// A body that cannot be read.
    pub(crate) fn decode(e: &DecodeError) -> Self {
        Self::bad_request(format!("Request decode failed: {e}"))
    }
    /// A body beyond its limit.
    pub(crate) fn too_large(bytes: u64, limit: usize, see: Option<&str>) -> Self {
        let mut text = format!("Request body({bytes} bytes) too large, max size: {limit} bytes.");
        if let Some(see) = see {
            text.push_str(" See ");
            text.push_str(see);
            text.push('.');
        }
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, text)
    }
}

/// The status of a refusal.
pub(crate) fn status_of(denial: Denial) -> StatusCode {
    match denial {
        Denial::UnknownToken
        | Denial::NotBootstrapped
        | Denial::NotReplicated
        | Denial::MissingPermission
        | Denial::RightsChanged
        | Denial::BootstrapClosed => StatusCode::FORBIDDEN,
        Denial::ReadOnlyReplica => StatusCode::BAD_REQUEST,
        Denial::NothingToDelete => StatusCode::NOT_FOUND,
        Denial::CaBusy | Denial::RateLimited => StatusCode::TOO_MANY_REQUESTS,
        Denial::WriteRateLimited => StatusCode::SERVICE_UNAVAILABLE,
    }
}

impl From<RequestError> for HttpError {
    fn from(e: RequestError) -> Self {
        let denial = Denial::of(&e);
        Self {
            status: denial.map_or(StatusCode::INTERNAL_SERVER_ERROR, status_of),
            text: e.to_string(),
            denial,
        }
    }
}

impl From<entries::Refusal> for HttpError {
    fn from(e: entries::Refusal) -> Self {
        match e {
            entries::Refusal::Invalid(text) => Self::internal(text),
            entries::Refusal::ControllerOnly => Self::forbidden(e.to_string()),
        }
    }
}

impl From<PortError> for HttpError {
    fn from(e: PortError) -> Self {
        match e {
            PortError::Invalid(text) => Self::bad_request(text.as_str()),
            PortError::NotFound(text) => Self::not_found(text.as_str()),
            PortError::Failed(text) => Self::internal(text.as_str()),
            PortError::Request(e) => e.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statuses() {
        let status = |e: RequestError| HttpError::from(e).status.as_u16();
        assert_eq!(status(RequestError::NoLeader), 500);
        assert_eq!(status(RequestError::NoPathToDatacenter), 500);
        assert_eq!(status(RequestError::Overloaded), 429);
        assert_eq!(status(RequestError::Refused("Must provide node".into())), 500);
        assert_eq!(status(RequestError::Refused("Permission denied".into())), 403);
        assert_eq!(status(RequestError::PermissionDenied("ACL not found".into())), 403);
        assert_eq!(status(RequestError::Refused("Unknown service 'ACL not found'".into())), 500);
        assert_eq!(status(RequestError::Refused("Cannot find policy to delete".into())), 404);
        assert_eq!(HttpError::from(entries::Refusal::ControllerOnly).status.as_u16(), 403);
        assert_eq!(HttpError::not_built("sessions").text, "not built yet: sessions");
        assert_eq!(HttpError::from(PortError::NotFound("x".into())).status.as_u16(), 404);
    }

    #[test]
    fn long_messages_keep_both_ends_of_each_line() {
        assert_eq!(bounded("short\nlines\n"), None);
        assert_eq!(elide("aééééb", 4), "a[8 bytes omitted]b");
        let long = "é".repeat(200_000);
        let short = bounded(&format!("name {long} is invalid\ntag {long} is too long")).unwrap();
        assert!(
            short.len() < 2000 && short.contains(" is invalid\ntag é") && short.ends_with(" is too long")
        );
        assert!(bounded(&"line\n".repeat(100_000)).unwrap().len() < 8192);
    }
}
