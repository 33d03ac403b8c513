//! Questions to those whom auth methods trust.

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

/// The way to them. Implementations follow no redirects, and bound both the time and the size of an answer.
pub trait Fetch: Send + Sync + 'static {
    /// Sends a request.
    ///
    /// # Errors
    /// Why there is no whole answer, without secrets.
    fn fetch(&self, request: Request) -> BoxFuture<'_, Result<Answer, String>>;
}

/// A body as it is quoted in errors: short, and of one line.
pub(crate) fn quoted(body: &str) -> String {
    let line: String = body.chars().map(|c| if c.is_control() { ' ' } else { c }).take(200).collect();
    line.trim().to_owned()
}
