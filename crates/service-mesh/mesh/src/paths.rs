//! Request paths where they select a route. The route must be chosen by the path that the application will serve.

use crate::http::filter;
use serde_json::{Value as Json, json};
use types::entry::{Mesh, RequestNormalization};

/// Matches a normalized path in which an application may still find a `..` segment: one beside an escaped slash or backslash, or one
/// with parameters, as in `..;a`.
const HIDDEN_PARENT: &str = r"(?i).*(?:/|%2f|%5c)(?:\.|%2e){2}(?:(?:/|%2f|%5c|;|%3b).*)?";

/// Matches a host without a final dot, or an IPv6 address, and an optional port.
const PLAIN_AUTHORITY: &str = r"(?:[^:\[\]]*[^:.\[\]]|\[[0-9A-Fa-f:.]+\])?(?::[0-9]{1,5})?";
/// The filter that refuses ambiguous requests.
const MALFORMED: &str = "praetor.dot_segments";

/// The `RequestNormalization` of the `mesh` entry.
pub(crate) fn settings(mesh: Option<&Mesh>) -> RequestNormalization {
    let incoming = mesh.and_then(|m| m.http.as_ref()).and_then(|h| h.incoming.as_ref());
    incoming.and_then(|i| i.request_normalization.clone()).unwrap_or_default()
}

/// Makes the settings of an HTTP connection manager treat paths as the destination's sidecar does.
pub(crate) fn normalize(manager: &mut Json, n: &RequestNormalization) {
    if !n.insecure_disable_path_normalization {
        manager["normalize_path"] = true.into();
    }
    if n.merge_slashes {
        manager["merge_slashes"] = true.into();
    }
    if !n.path_with_escaped_slashes_action.is_empty() {
        manager["path_with_escaped_slashes_action"] = n.path_with_escaped_slashes_action.as_str().into();
    }
}

/// Makes the built manager of a gateway resolve dot segments, whatever the `mesh` entry says, and refuse those that it cannot resolve.
/// Other escaped slashes are left to that entry, because many APIs have them in names.
pub(crate) fn protect_gateway(manager: &mut Json, mesh: Option<&Mesh>) {
    let manager = &mut manager["typed_config"];
    normalize(
        manager,
        &RequestNormalization { insecure_disable_path_normalization: false, ..settings(mesh) },
    );
    let path = json!({ "url_path": { "path": { "safe_regex": { "regex": HIDDEN_PARENT } } } });
    let policy = json!({ "permissions": [path], "principals": [{ "any": true }] });
    let rules = json!({ "rules": { "action": "DENY", "policies": { "dot-segments": policy } } });
    if let Some(filters) = manager["http_filters"].as_array_mut() {
        // Its own name keeps the access rules of routes from replacing it.
        let deny = filter(MALFORMED, "http.rbac.v3.RBAC", rules);
        filters.insert(filters.len().saturating_sub(1), deny);
    }
}

/// Makes the built manager of an API gateway accept one spelling of each host, apart from case and port. Virtual hosts ignore whatever
/// follows a colon, so conditions on the header could otherwise see another host than the routes do.
pub(crate) fn protect_hosts(manager: &mut Json) {
    let manager = &mut manager["typed_config"];
    manager["strip_trailing_host_dot"] = true.into();
    let plain = json!({ "header": { "name": ":authority", "string_match": { "safe_regex": { "regex": PLAIN_AUTHORITY } } } });
    let policy = json!({ "permissions": [{ "not_rule": plain }], "principals": [{ "any": true }] });
    let mut filters = manager["http_filters"].as_array_mut().into_iter().flatten();
    if let Some(deny) = filters.find(|filter| filter["name"] == MALFORMED) {
        deny["typed_config"]["rules"]["policies"]["authority"] = policy;
    }
}

/// The route to put before one whose prefix rewrite can create a `..` segment: replacing `/public` by `/static/` turns
/// `/public../admin` into `/static/../admin`. It answers such requests with 400.
pub(crate) fn rewrite_guard(route: &Json) -> Option<Json> {
    let (prefix, rewrite) = (route["match"]["prefix"].as_str()?, route["route"]["prefix_rewrite"].as_str()?);
    if prefix.ends_with('/') || !rewrite.ends_with('/') || rewrite == "/" {
        return None;
    }
    let parent =
        json!({ "name": ":path", "string_match": { "safe_regex": { "regex": parent_after(prefix) } } });
    let mut matches = route["match"].clone();
    let own = matches["headers"].as_array().into_iter().flatten().cloned();
    let headers: Json = own.chain([parent]).collect();
    matches["headers"] = headers;
    Some(json!({ "match": matches, "direct_response": { "status": 400 } }))
}

/// Matches a request target in which `..` follows the prefix and ends a segment.
fn parent_after(prefix: &str) -> String {
    let literal: String = prefix.chars().map(|c| format!(r"\x{{{:x}}}", u32::from(c))).collect();
    format!(r"(?i){literal}(?:\.|%2e){{2}}(?:(?:[/\\;?#]|%2f|%5c|%3b).*)?")
}

#[cfg(test)]
mod tests {
    use super::*;
    use pattern::Regex;

    #[test]
    fn only_hidden_parent_segments_are_refused() {
        let regex = Regex::anchored(HIDDEN_PARENT).unwrap();
        for path in ["/a/..%2fb", "/a/%2E%2e%2Fb", "/a/b%2f..%2f..%2fc", "/a/..%5cb", "/a/..;x/b", "/a%2f.."]
        {
            assert!(regex.is_match(path), "{path}");
        }
        for path in ["/projects/group%2Fname", "/a//b", "/compare/a..b", "/a/.../b", "/a/..b", "/a;v=1/b"] {
            assert!(!regex.is_match(path), "{path}");
        }
    }

    #[test]
    fn a_rewrite_cannot_create_a_parent_segment() {
        let guard = |prefix: &str, rewrite: &str| {
            rewrite_guard(&json!({ "match": { "prefix": prefix }, "route": { "prefix_rewrite": rewrite } }))
        };
        assert_eq!([guard("/a/", "/b/"), guard("/a", "/b"), guard("/a", "/")], [None, None, None]);
        let route = guard("/v1.0", "/static/").unwrap();
        let regex = route["match"]["headers"][0]["string_match"]["safe_regex"]["regex"].as_str().unwrap();
        let regex = Regex::anchored(regex).unwrap();
        let targets = ["/v1.0../x", "/v1.0.%2E%2fx", "/v1.0..?q", "/v1.0..x", "/v1.0/a..", "/v1.0/x"];
        assert_eq!(targets.map(|target| regex.is_match(target)), [true, true, true, false, false, false]);
    }
}
