//! The host dependencies of lookups, and HTTP helpers shared by providers.

use cloud_credentials::{Fetch, HttpFetch, Request};
use runtime::WallClock;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::{sync::Arc, time::Duration};
use telemetry::{Counter, Metrics};
use url::Url;

pub(crate) const PAGE_BYTES_MAX: usize = 16 << 20;
/// Timeout of a whole lookup, including fetching credentials and all pages.
pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

type Variables = dyn Fn(&str) -> Option<String> + Send + Sync;

/// The dependencies of auto-join lookups: environment variables, HTTP clients, a clock and metrics.
#[derive(Clone)]
pub struct Host {
    pub(crate) variables: Arc<Variables>,
    /// The HTTP client for cloud APIs, which honours the proxy environment variables.
    pub(crate) web: Arc<dyn Fetch>,
    /// The HTTP client for instance metadata services, which bypasses any proxy.
    pub(crate) metadata: Arc<dyn Fetch>,
    pub(crate) clock: Arc<dyn WallClock>,
    pub(crate) lookups: Counter,
    pub(crate) failures: Counter,
}

impl Host {
    /// Uses the environment of this process.
    pub fn new(clock: Arc<dyn WallClock>) -> Self {
        let variables = platform::process::variable;
        let web = HttpFetch::new(&outbound::Environment::read(variables));
        Self {
            variables: Arc::new(variables),
            web: Arc::new(web.with_limits(PAGE_BYTES_MAX, LOOKUP_TIMEOUT)),
            metadata: Arc::new(HttpFetch::for_metadata()),
            clock,
            lookups: Counter::noop(),
            failures: Counter::noop(),
        }
    }

    /// Counts lookups in `metrics`.
    #[must_use]
    pub fn with_metrics(self, metrics: &Metrics) -> Self {
        Self {
            lookups: metrics.counter("auto_join.lookups", &[]),
            failures: metrics.counter("auto_join.failures", &[]),
            ..self
        }
    }

    /// The first of these variables that is set and not empty.
    pub(crate) fn variable(&self, names: &[&str]) -> Option<String> {
        names.iter().filter_map(|name| (self.variables)(name)).find(|value| !value.is_empty())
    }

    /// The URL in `variable`, or else `default`, with `path` appended.
    pub(crate) fn url(&self, variable: &str, default: &str, path: &[&str]) -> Result<Url, String> {
        let invalid = || format!("{variable} is not an HTTP URL");
        let mut url =
            Url::parse(self.variable(&[variable]).as_deref().unwrap_or(default)).map_err(|_e| invalid())?;
        url.path_segments_mut().map_err(|()| invalid())?.pop_if_empty().extend(path);
        Ok(url)
    }

    /// Fetches a JSON document from Google's or Azure's API. Both use the same error format.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        url: &Url,
        headers: Vec<(String, String)>,
    ) -> Result<T, String> {
        let request = Request { method: "GET", url: url.to_string(), headers, ..Request::default() };
        let answer = self.web.fetch(request).await.map_err(|e| e.to_string())?;
        decode(url.path(), answer.status, answer.body.as_bytes(), "/error/message")
    }
}

/// Decodes the JSON response to `operation`. `message` is the JSON pointer to the error text in a failure response.
pub(crate) fn decode<T: DeserializeOwned>(
    operation: &str,
    status: u16,
    body: &[u8],
    message: &str,
) -> Result<T, String> {
    if status != 200 {
        let body: Value = serde_json::from_slice(body).unwrap_or_default();
        return Err(refused(
            operation,
            status,
            body.pointer(message).and_then(Value::as_str).unwrap_or_default(),
        ));
    }
    serde_json::from_slice(body).map_err(|e| format!("invalid response to {operation}: {e}"))
}

/// The error for a response with another status than 200.
pub(crate) fn refused(operation: &str, status: u16, message: &str) -> String {
    format!("{operation} failed with status {status}: {message}")
}
