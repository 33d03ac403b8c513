//! HTTP requests to identity providers and cloud APIs.

use crate::fetch::{Fetch, FetchError, FetchResponse, Request};
use outbound::{Client, Environment};
use runtime::BoxFuture;
use std::time::Duration;

/// Largest response body accepted from a provider, in bytes.
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// Timeout of one request, including its response body.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of a metadata request. It is shorter, because the service is either local or absent.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends requests through the environment's proxies. Trusts the host's CAs unless a request brings its own.
pub struct HttpFetch {
    client: Client,
    environment: Environment,
    bytes_max: usize,
    timeout: Duration,
}

impl HttpFetch {
    /// A client with the proxies and CAs of `environment`.
    pub fn new(environment: &Environment) -> Self {
        Self {
            client: Client::new(environment),
            environment: environment.clone(),
            bytes_max: ANSWER_BYTES_MAX,
            timeout: TIMEOUT,
        }
    }

    /// A client for metadata services. It bypasses proxies, because a proxy would see the returned credentials.
    pub fn for_metadata() -> Self {
        Self { timeout: METADATA_TIMEOUT, ..Self::new(&Environment::default()) }
    }

    /// Sets the largest response body and the timeout of a request.
    #[must_use]
    pub fn with_limits(self, bytes_max: usize, timeout: Duration) -> Self {
        Self { bytes_max, timeout, ..self }
    }
}

impl Fetch for HttpFetch {
    fn fetch(&self, request: Request) -> BoxFuture<'_, Result<FetchResponse, FetchError>> {
        Box::pin(async move {
            let client = match request.authorities.as_str() {
                "" => self.client.clone(),
                pem => Client::new(&self.environment.trusting(pem)?),
            };
            let request = outbound::Request {
                method: request.method.into(),
                url: request.url.into(),
                body: request.body.into(),
                timeout: self.timeout,
                ..outbound::Request::default()
            }
            .with_headers(request.headers);
            let outbound::Response { status, content_type, location, body } = client
                .fetch(&request, self.bytes_max)
                .await
                .map_err(|e| FetchError::Transport(e.to_string()))?;
            Ok(FetchResponse { status, content_type, location, body })
        })
    }
}
