//! Request helpers shared by both clients: paths, headers, redirects and errors.

use crate::{
    ClientError, Path, Settings,
    redirect::{Ask, HOPS_MAX},
};
use base64::Engine;
use http::{HeaderMap, Method, header};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

const PART: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// Builds the target of a request to the agent.
pub(crate) fn ask(settings: &Settings, path: &Path, query: &str) -> Ask {
    let mark = if query.is_empty() { "" } else { "?" };
    Ask::agent(settings, format!("{}{}{mark}{query}", settings.address.prefix, path.as_str()))
}

/// Returns the redirect target of `response`, if any.
pub(crate) fn sent_on<T>(
    settings: &Settings,
    method: &Method,
    ask: &Ask,
    response: &http::Response<T>,
) -> Result<Option<Ask>, ClientError> {
    let location = response.headers().get(header::LOCATION);
    let location = location.and_then(|v| std::str::from_utf8(v.as_bytes()).ok());
    ask.sent_on(settings, method, response.status().as_u16(), location).map_err(|reason| {
        let hint = "Set the redirect target with -http-addr or CONSUL_HTTP_ADDR, if you trust it.";
        network(settings, method, ask, reason, Some(hint.to_owned()))
    })
}

/// The error for too many redirects.
pub(crate) fn circle(settings: &Settings, method: &Method, ask: &Ask) -> ClientError {
    network(settings, method, ask, format!("stopped after {HOPS_MAX} redirects"), None)
}

pub(crate) fn parameter(name: &str, value: &str) -> String {
    format!("{name}={}", utf8_percent_encode(value, PART))
}

/// Sets the `Host`, ACL token and basic authentication headers.
pub(crate) fn authorize(
    s: &Settings,
    ask: &Ask,
    headers: &mut HeaderMap,
) -> Result<(), header::InvalidHeaderValue> {
    headers.insert(header::HOST, ask.place.authority().parse()?);
    let secret = s.token();
    if !secret.is_empty() {
        let mut token: header::HeaderValue = secret.expose().parse()?;
        token.set_sensitive(true);
        headers.insert("x-consul-token", token);
    }
    if let Some(auth) = &s.basic_auth {
        let pair = if auth.expose().contains(':') {
            auth.expose().to_owned()
        } else {
            format!("{}:", auth.expose())
        };
        let encoded = base64::engine::general_purpose::STANDARD.encode(pair);
        let mut value: header::HeaderValue = format!("Basic {encoded}").parse()?;
        value.set_sensitive(true);
        headers.insert(header::AUTHORIZATION, value);
    }
    Ok(())
}

/// The error for a request that got no response.
pub(crate) fn network(
    settings: &Settings,
    method: &Method,
    ask: &Ask,
    reason: String,
    hint: Option<String>,
) -> ClientError {
    let method = match *method {
        Method::GET => "Get",
        Method::PUT => "Put",
        Method::POST => "Post",
        _ => "Delete",
    };
    let url = if ask.place == Ask::agent(settings, String::new()).place {
        let scheme = if settings.tls { "https" } else { "http" };
        let place = settings.shown.split_once("://").map_or(settings.shown.as_str(), |(_, p)| p);
        let place = place.split('/').next().filter(|p| !p.is_empty()).unwrap_or("localhost");
        format!("{scheme}://{place}{}", ask.path)
    } else {
        format!("{}{}", ask.place.shown(), ask.path)
    };
    ClientError::Network { method, url, reason, hint }
}
