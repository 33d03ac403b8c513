//! The HTTP check: 2xx is passing, 429 is a warning, anything else is critical.

use super::{Outcome, tls_options};
use outbound::{Client, Request, ResponseTail, redact_url};
use std::time::Duration;
use types::definition::CheckDefinition;

/// Runs the check. The output keeps the last `limit` bytes of the response body.
pub(super) async fn probe(c: &CheckDefinition, client: &Client, limit: usize, timeout: Duration) -> Outcome {
    let request = Request {
        method: c.method.clone(),
        url: c.http.clone(),
        headers: c.header.clone(),
        body: c.body.clone(),
        tls: tls_options(c),
        follow_redirects: !c.disable_redirects,
        timeout,
    };
    match client.fetch_tail(&request, limit).await {
        Err(error) => Outcome::critical(error.to_string()),
        Ok(ResponseTail { status, status_line, body }) => {
            let (method, url) = (request.effective_method(), redact_url(&c.http));
            let output = format!("HTTP {method} {url}: {status_line} Output: {body}");
            match status {
                200..300 => Outcome::passing(output),
                429 => Outcome::warning(output),
                _ => Outcome::critical(output),
            }
        }
    }
}
