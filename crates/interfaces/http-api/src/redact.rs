//! Removes secrets from URLs and error messages before they are logged.

use crate::{error::elide, params::unescape};

const HIDDEN: &str = "<hidden>";
/// Logged URLs and error messages are truncated to this size.
const LOGGED_BYTES_MAX: usize = 512;
/// Maximum number of query parameters logged per request.
const PARAMETERS_MAX: usize = 16;
const UUID_BYTES: usize = 36;

/// The query parameters whose values are safe to log.
const PUBLIC: &[&str] = &[
    "ap",
    "cached",
    "cas",
    "consistent",
    "datacenter",
    "dc",
    "enable",
    "format",
    "index",
    "keys",
    "kind",
    "name",
    "namespace",
    "near",
    "node",
    "ns",
    "partition",
    "passing",
    "peer",
    "pretty",
    "raw",
    "recurse",
    "separator",
    "service",
    "stale",
    "tag",
    "wait",
    "wan",
];
/// Path prefixes after which a token's secret may appear: in the legacy ACL API, or when a client sends it instead of the accessor ID.
const SECRET_PATHS: [&str; 4] = ["/acl/token/", "/acl/info/", "/acl/clone/", "/acl/destroy/"];
/// Substrings that indicate that a secret follows, such as a `token=` that was appended to a URL with the wrong separator.
const SECRET_PREFIXES: [&str; 3] = ["token=", "token%3d", "value: '"];

pub(crate) fn url(path: &str, query: Option<&str>) -> String {
    let mut out = match secret_in(path) {
        Some((start, _)) => scrub(start) + HIDDEN,
        None => scrub(path),
    };
    for (at, parameter) in
        query.into_iter().flat_map(|query| query.split('&')).take(PARAMETERS_MAX).enumerate()
    {
        out.push(if at == 0 { '?' } else { '&' });
        let name = parameter.split_once('=').map(|(name, _)| name);
        if PUBLIC.contains(&name.unwrap_or(parameter)) {
            out.push_str(&scrub(parameter));
            continue;
        }
        if let Some(name) = name {
            out.push_str(&scrub(name));
            out.push('=');
        }
        out.push_str(HIDDEN);
    }
    elide(&out, LOGGED_BYTES_MAX).into_owned()
}

pub(crate) fn error(path: &str, message: &str) -> String {
    let scrubbed = match secret_in(path) {
        Some((_, secret)) => scrub(&message.replace(&*unescape(secret), HIDDEN)),
        None => scrub(message),
    };
    elide(&scrubbed, LOGGED_BYTES_MAX).into_owned()
}

/// Splits a path before a segment that may be a secret.
fn secret_in(path: &str) -> Option<(&str, &str)> {
    let at = SECRET_PATHS.iter().find_map(|prefix| Some(path.find(prefix)? + prefix.len()))?;
    let (start, rest) = path.split_at(at);
    let secret = rest.split('/').find(|segment| !segment.is_empty())?;
    (secret != "self").then_some((start, secret))
}

/// Redacts URL credentials, the text after markers such as `token=`, and UUIDs. A UUID may be a token, a session ID or a prepared query ID.
fn scrub(text: &str) -> String {
    let lower = text.to_ascii_lowercase();
    let cut = SECRET_PREFIXES.iter().filter_map(|prefix| Some(lower.find(prefix)? + prefix.len())).min();
    let mut rest = &text[..cut.unwrap_or(text.len())];
    let mut out = String::new();
    while let Some(next) = rest.chars().next() {
        // Redact UUIDs, with two exceptions. An accessor ID is not secret. A UUID after a dash is part of a name, such as a Nomad service
        // ID.
        let secret = if starts_with_uuid(rest) && !out.ends_with("AccessorID '") && !out.ends_with('-') {
            Some(UUID_BYTES)
        } else if out.ends_with("://") {
            rest.split(['/', ' ']).next().and_then(|authority| authority.rfind('@'))
        } else {
            None
        };
        match secret {
            Some(_) => out.push_str(HIDDEN),
            None => out.push(next),
        }
        rest = &rest[secret.unwrap_or(next.len_utf8())..];
    }
    if cut.is_some() {
        out.push_str(HIDDEN);
    }
    out
}

fn starts_with_uuid(text: &str) -> bool {
    text.get(..UUID_BYTES).is_some_and(types::text::is_uuid)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "6f1c2a90-3b7d-4e58-9a01-c2d3e4f5a6b7";

    #[test]
    fn urls_lose_their_secrets() {
        for (sent, logged) in [
            ("/v1/kv/a?dc=dc2&stale&token=s3", "/v1/kv/a?dc=dc2&stale&token=<hidden>"),
            ("/v1/kv/a?%74oken=s3&s3", "/v1/kv/a?%74oken=<hidden>&<hidden>"),
            ("/v1/kv/a?dc=dc2?Token=s3", "/v1/kv/a?dc=dc2?Token=<hidden>"),
            ("/v1/kv/a%3Ftoken%3Ds3", "/v1/kv/a%3Ftoken%3D<hidden>"),
            ("/ui/oidc/callback?code=s3&state=s3", "/ui/oidc/callback?code=<hidden>&state=<hidden>"),
            ("/v1/acl/info/s3", "/v1/acl/info/<hidden>"),
            ("/v1/acl/token/self", "/v1/acl/token/self"),
            ("/v1/query/ID/execute", "/v1/query/<hidden>/execute"),
            ("/v1/agent/service/_nomad-task-ID", "/v1/agent/service/_nomad-task-ID"),
        ] {
            let sent = sent.replace("ID", ID);
            let (path, query) =
                sent.split_once('?').map_or((&*sent, None), |(path, query)| (path, Some(query)));
            assert_eq!(url(path, query), logged.replace("ID", ID));
        }
        assert!(url(&"/é".repeat(50_000), None).len() < 600);
    }

    #[test]
    fn errors_lose_their_secrets_and_keep_the_accessor() {
        let denied = format!("Permission denied: token with AccessorID '{ID}' lacks permission");
        assert_eq!(error("/v1/kv/a", &denied), denied);
        assert_eq!(error("/v1/acl/token/s3/clone", "no token s3"), "no token <hidden>");
        assert_eq!(error("/", &format!("session {ID} is gone")), "session <hidden> is gone");
        assert_eq!(error("/", "bad URL https://me:s3@host/a@b"), "bad URL https://<hidden>@host/a@b");
    }
}
