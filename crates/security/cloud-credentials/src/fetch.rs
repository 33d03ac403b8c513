//! The interface for HTTP requests to identity providers and cloud APIs.

use outbound::NoCertificate;
use runtime::BoxFuture;

/// An HTTP request. It may hold secrets and is never logged.
#[derive(Clone, Default)]
pub struct Request {
    /// `GET`, `POST` or `PUT`.
    pub method: &'static str,
    /// Where to; `http` or `https`.
    pub url: String,
    /// Names and values.
    pub headers: Vec<(String, String)>,
    /// What is sent.
    pub body: String,
    /// PEM of the authorities by which the server is known; empty for those that the host trusts.
    pub authorities: String,
}

/// The whole answer to a [`Request`].
#[derive(Clone, Default, Debug)]
pub struct Answer {
    /// Status code.
    pub status: u16,
    /// `Content-Type`.
    pub content_type: String,
    /// `Location`, empty without one.
    pub location: String,
    /// What came, in UTF-8.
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

/// Sends requests. Implementations follow no redirects, and bound both the time and the size of an answer.
pub trait Fetch: Send + Sync + 'static {
    /// Sends a request.
    ///
    /// # Errors
    /// Why there is no whole answer, without secrets.
    fn fetch(&self, request: Request) -> BoxFuture<'_, Result<Answer, FetchError>>;
}

/// A body as it is quoted in errors: short, and of one line.
pub fn quoted(body: &str) -> String {
    let line: String = body.chars().map(|c| if c.is_control() { ' ' } else { c }).take(200).collect();
    line.trim().to_owned()
}
