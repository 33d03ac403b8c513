//! The interface for HTTP requests to identity providers and cloud APIs.

use outbound::NoCertificate;
use runtime::BoxFuture;

/// An HTTP request. It may hold secrets and is never logged.
#[derive(Clone, Default)]
pub struct Request {
    /// `GET`, `POST` or `PUT`.
    pub method: &'static str,
    /// An `http` or `https` URL.
    pub url: String,
    /// Header names and values.
    pub headers: Vec<(String, String)>,
    /// The request body.
    pub body: String,
    /// PEM CAs that verify the server; empty to use the host's CAs.
    pub authorities: String,
}

/// The complete response to a [`Request`].
#[derive(Clone, Default, Debug)]
pub struct FetchResponse {
    /// Status code.
    pub status: u16,
    /// `Content-Type`.
    pub content_type: String,
    /// The `Location` header, or empty.
    pub location: String,
    /// The response body.
    pub body: String,
}

/// Why a [`Request`] got no complete response. The message holds no secret.
#[derive(Clone, Debug, thiserror::Error)]
pub enum FetchError {
    /// [`Request::authorities`] is invalid. Nothing was sent.
    #[error(transparent)]
    Authorities(#[from] NoCertificate),
    /// The request failed or timed out, or the response is truncated or too large.
    #[error("{0}")]
    Transport(String),
}

/// An HTTP client. Implementations do not follow redirects, and enforce a timeout and a response size limit.
pub trait Fetch: Send + Sync + 'static {
    /// Sends a request.
    ///
    /// # Errors
    /// No complete response was received.
    fn fetch(&self, request: Request) -> BoxFuture<'_, Result<FetchResponse, FetchError>>;
}

/// Truncates a response body to one short line for error messages.
pub fn quoted(body: &str) -> String {
    let line: String = body.chars().map(|c| if c.is_control() { ' ' } else { c }).take(200).collect();
    line.trim().to_owned()
}
