//! Route actions: weighted cluster selection, rewrites and redirects.

use crate::{
    decide::final_status,
    head::{Head, joined, split_port},
    path::has_parent_segment,
    reply::Reply,
};
use http::{HeaderName, HeaderValue, header};
use proxy_plan::{HashKey, HashPolicy, PathMatch, PathRewrite, Redirect, Share};
use rand::{Rng, RngExt as _};
use std::{hash::Hasher as _, net::IpAddr};

const ORIGINAL_PATH: HeaderName = HeaderName::from_static("x-envoy-original-path");
const ORIGINAL_HOST: HeaderName = HeaderName::from_static("x-envoy-original-host");

/// Picks a cluster at random, by weight.
pub fn draw<'a>(shares: &'a [Share], rng: &mut dyn Rng) -> Option<&'a Share> {
    let total: u64 = shares.iter().map(|share| u64::from(share.weight)).sum();
    let mut left = rng.random_range(0..total.max(1));
    shares.iter().find(|share| left.checked_sub(share.weight.into()).map(|rest| left = rest).is_none())
}

fn replace_prefix(path: &str, matched: &PathMatch, with: &str) -> String {
    let rest = match matched {
        PathMatch::Prefix(prefix) => path.get(prefix.len()..).unwrap_or_default(),
        PathMatch::Exact(_) | PathMatch::Regex(_) => "",
    };
    format!("{with}{rest}")
}

fn with_query(mut path: String, query: Option<&str>) -> String {
    path.extend(query.into_iter().flat_map(|query| ["?", query]));
    path
}

/// Rewrites the path of a request.
///
/// # Errors
/// The result is not a valid path, or has a `..` segment that the access rules have not seen.
pub fn path(head: &mut Head, matched: &PathMatch, rewrite: &PathRewrite) -> Result<(), Reply> {
    let refuse = || Reply::bad_request("invalid_path_rewrite");
    let old = head.target.path();
    let new = match rewrite {
        PathRewrite::Prefix(with) => replace_prefix(old, matched, with),
        PathRewrite::Regex(pattern, with) => pattern.regex().ok_or_else(refuse)?.replace_all(old, with),
    };
    if has_parent_segment(&new) && !has_parent_segment(old) {
        return Err(refuse());
    }
    let new = if new.starts_with('/') { new } else { format!("/{new}") };
    let target = with_query(new, head.target.query()).parse().map_err(|_e| refuse())?;
    let old = std::mem::replace(&mut head.target, target);
    head.headers
        .insert(ORIGINAL_PATH, HeaderValue::from_bytes(old.as_str().as_bytes()).map_err(|_e| refuse())?);
    Ok(())
}

/// Replaces the authority of a request.
pub fn host(head: &mut Head, authority: &str) {
    if head.authority() != authority
        && let Ok(new) = authority.parse()
        && let Some(old) = head.headers.insert(header::HOST, new)
    {
        head.headers.insert(ORIGINAL_HOST, old);
    }
}

/// Marks a mirrored request by adding a suffix to its host.
pub fn shadow(head: &mut Head) {
    let (host, port) = split_port(head.authority());
    let marked = port.map_or_else(|| format!("{host}-shadow"), |port| format!("{host}-shadow:{port}"));
    if let Ok(marked) = marked.parse() {
        head.headers.insert(header::HOST, marked);
    }
}

/// Builds the response for a redirect route.
pub fn redirect(head: &Head, matched: &PathMatch, to: &Redirect) -> Reply {
    let scheme = to.scheme.as_deref().unwrap_or(if to.https { "https" } else { head.scheme() });
    let (own_host, own_port) = split_port(head.authority());
    let default_port = if head.scheme() == "https" { "443" } else { "80" };
    let drops_port = to.port.is_some() || scheme != head.scheme() && own_port == Some(default_port);
    let host = to.host.as_deref().unwrap_or(if drops_port { own_host } else { head.authority() });
    let port = to.port.map(|port| format!(":{port}")).unwrap_or_default();
    let path = match (&to.path, &to.prefix) {
        (Some(path), _) => path.to_string(),
        (None, Some(prefix)) => replace_prefix(head.target.path(), matched, prefix),
        (None, None) => head.target.path().to_owned(),
    };
    let query = head.target.query().filter(|_| !to.strip_query && !path.contains('?'));
    let slash = if path.starts_with('/') { "" } else { "/" };
    let location = format!("{scheme}://{host}{port}{slash}{}", with_query(path, query));
    match HeaderValue::from_bytes(location.as_bytes()) {
        Ok(location) => {
            Reply::new(final_status(to.status), "", "", "direct_response").with(header::LOCATION, location)
        }
        Err(_) => Reply::bad_request("invalid_redirect"),
    }
}

/// Returns a request's load balancing hash, and `Set-Cookie` values for missing affinity cookies. The hash is the same in every
/// proxy.
pub fn affinity(
    policies: &[HashPolicy],
    head: &Head,
    client: Option<IpAddr>,
    rng: &mut dyn Rng,
) -> (Option<u64>, Vec<HeaderValue>) {
    let (mut hasher, mut cookies) = (None::<fnv::FnvHasher>, Vec::new());
    for policy in policies {
        let value = match &policy.key {
            HashKey::SourceIp => client.map(|ip| ip.to_string()),
            HashKey::Header(name) if name.starts_with(':') => {
                proxy_plan::access::HeaderLookup::header(head, name).map(String::from)
            }
            HashKey::Header(name) => joined(&head.headers, name).map(String::from),
            HashKey::Query(name) => head.parameter(name).map(String::from),
            HashKey::Cookie { name, ttl, path } => {
                head.cookies(name).next().map(String::from).or_else(|| {
                    let age = Some(ttl.as_ref()?.as_secs())
                        .filter(|age| *age > 0)
                        .map(|age| format!("; Max-Age={age}"));
                    let path = if path.is_empty() { String::new() } else { format!("; Path={path}") };
                    let value = format!("{:016x}", rng.next_u64());
                    cookies.extend(
                        format!("{name}=\"{value}\"{}{path}; HttpOnly", age.unwrap_or_default()).parse().ok(),
                    );
                    Some(value)
                })
            }
        };
        if let Some(value) = value {
            hasher.get_or_insert_default().write(value.as_bytes());
        }
        if policy.terminal && hasher.is_some() {
            break;
        }
    }
    (hasher.map(|hasher| hasher.finish()), cookies)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{head, plan, rng};
    use serde_json::json;

    #[test]
    fn a_rewrite_keeps_the_query_and_creates_no_parent_segment() {
        let rewritten = |line, rewrite| {
            let mut request = head(line, &[]);
            path(&mut request, &PathMatch::Prefix("/a".into()), &plan(rewrite))
                .ok()
                .map(|()| request.target.as_str().to_owned())
        };
        assert_eq!(rewritten("GET /a/b?q", json!({ "Prefix": "/c" })).as_deref(), Some("/c/b?q"));
        assert_eq!(rewritten("GET /a../b", json!({ "Prefix": "/c/" })), None);
        assert_eq!(rewritten("GET /a/.x./b", json!({ "Regex": ["x", ""] })), None);
    }

    #[test]
    fn a_redirect_takes_its_unset_parts_from_the_request() {
        let request = head("GET /a/b?q", &[("host", "h:80")]);
        for (to, location) in [
            (json!({ "https": true }), "https://h/a/b?q"),
            (json!({ "prefix": "/c", "strip_query": true }), "http://h:80/c/b"),
            (json!({ "host": "o", "port": 1, "path": "/p?own" }), "http://o:1/p?own"),
        ] {
            assert_eq!(redirect(&request, &PathMatch::Prefix("/a".into()), &plan(to)).headers[0].1, location);
        }
    }

    #[test]
    fn a_generated_cookie_keeps_its_hash() {
        let policies: Vec<_> = plan(
            json!([{ "key": { "Cookie": { "name": "s", "ttl": { "secs": 0, "nanos": 0 }, "path": "" } }, "terminal": false }]),
        );
        let (first, cookies) = affinity(&policies, &head("GET /", &[]), None, &mut rng());
        let cookie = cookies[0].to_str().unwrap().strip_suffix("; HttpOnly").unwrap();
        assert_eq!(
            affinity(&policies, &head("GET /", &[("cookie", cookie)]), None, &mut rng()),
            (first, Vec::new())
        );
    }
}
