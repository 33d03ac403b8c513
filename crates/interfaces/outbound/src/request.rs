//! The description of an outbound HTTP request.

use std::{collections::BTreeMap, time::Duration};
use types::Str;

/// The default `User-Agent`.
pub const USER_AGENT: &str = "Consul Health Check";
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// An HTTP request. It has no `Debug` because the URL, headers and body may hold secrets.
#[derive(Clone, Default)]
pub struct Request {
    /// The method; `GET` if empty.
    pub method: Str,
    /// An `http` or `https` URL. User and password in it are sent as basic authentication.
    pub url: Str,
    /// Header values by name.
    pub headers: BTreeMap<Str, Vec<Str>>,
    /// The request body.
    pub body: Str,
    /// How to verify an `https` server.
    pub tls: TlsOptions,
    /// Whether to follow redirects instead of returning them.
    pub follow_redirects: bool,
    /// Time limit for the whole exchange; 10 seconds if zero.
    pub timeout: Duration,
}

/// How to verify a server's certificate.
#[derive(Clone, Default, Debug)]
pub struct TlsOptions {
    /// The name to send as SNI and to verify; the host if empty.
    pub server_name: Str,
    /// Accept any certificate.
    pub skip_verify: bool,
}

impl Request {
    /// Adds headers, keeping earlier values of the same name.
    #[must_use]
    pub fn with_headers<T: Into<Str>>(mut self, headers: impl IntoIterator<Item = (T, T)>) -> Self {
        for (name, value) in headers {
            self.headers.entry(name.into()).or_default().push(value.into());
        }
        self
    }

    /// The method that is sent.
    pub fn effective_method(&self) -> &str {
        if self.method.is_empty() { "GET" } else { &self.method }
    }

    pub(crate) fn effective_timeout(&self) -> Duration {
        if self.timeout.is_zero() { TIMEOUT_DEFAULT } else { self.timeout }
    }
}
