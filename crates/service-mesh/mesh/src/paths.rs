//! Path normalization for routing. A route must be selected by the same path that the application will serve.

use proxy_plan::{
    Action, EscapedSlashes, Filter, Http, NamedMatch, Normalization, PathMatch, PathRewrite, Route,
    Underscores, ValueMatch, access::Text,
};
use types::{Str, entry::Mesh};

/// Returns the request normalization of a destination's sidecar, from the `mesh` entry.
/// An unrecognized action value is treated as `REJECT_REQUEST`.
pub(crate) fn incoming(mesh: Option<&Mesh>) -> Normalization {
    let incoming = mesh.and_then(|m| m.http.as_ref()).and_then(|h| h.incoming.as_ref());
    let given = incoming.and_then(|i| i.request_normalization.clone()).unwrap_or_default();
    Normalization {
        path: !given.insecure_disable_path_normalization,
        merge_slashes: given.merge_slashes,
        escaped_slashes: match given.path_with_escaped_slashes_action.as_str() {
            "" => None,
            "IMPLEMENTATION_SPECIFIC_DEFAULT" => Some(EscapedSlashes::ImplementationSpecificDefault),
            "KEEP_UNCHANGED" => Some(EscapedSlashes::KeepUnchanged),
            "UNESCAPE_AND_REDIRECT" => Some(EscapedSlashes::UnescapeAndRedirect),
            "UNESCAPE_AND_FORWARD" => Some(EscapedSlashes::UnescapeAndForward),
            _ => Some(EscapedSlashes::RejectRequest),
        },
        underscores: match given.headers_with_underscores_action.as_str() {
            "" => None,
            "ALLOW" => Some(Underscores::Allow),
            "DROP_HEADER" => Some(Underscores::DropHeader),
            _ => Some(Underscores::RejectRequest),
        },
        ..Normalization::default()
    }
}

/// Returns the normalization for outbound routing, which matches that of the destination's sidecar.
pub(crate) fn outgoing(mesh: Option<&Mesh>) -> Normalization {
    Normalization { underscores: None, ..incoming(mesh) }
}

/// Makes a gateway resolve `.` and `..` path segments whatever the `mesh` config entry says, and reject paths in which such a segment is
/// ambiguous. Escaped slashes elsewhere in a path still follow the `mesh` entry, because many APIs use them in names.
///
/// If `host` is set, the gateway also rejects a `Host` header that is not canonical, ignoring case and port. Virtual host matching ignores
/// everything after a colon, so header conditions could otherwise see a different host than routing does.
pub(crate) fn protect_gateway(http: &mut Http, mesh: Option<&Mesh>, host: bool) {
    let underscores = http.normalize.underscores;
    http.normalize = Normalization { path: true, underscores, strip_host_dot: host, ..outgoing(mesh) };
    http.filters.push(Filter::DenyAmbiguous { host });
}

/// Builds a route that returns 400 for requests in which `route`'s prefix rewrite would create a `..` segment. For example, replacing
/// `/public` with `/static/` turns `/public../admin` into `/static/../admin`. The returned route must precede `route`.
pub(crate) fn rewrite_guard(route: &Route) -> Option<Route> {
    let (PathMatch::Prefix(prefix), Action::Forward(forward)) = (&route.matches.path, &route.action) else {
        return None;
    };
    let PathRewrite::Prefix(rewrite) = forward.path.as_deref()? else { return None };
    if prefix.ends_with('/') || !rewrite.ends_with('/') || rewrite == "/" {
        return None;
    }
    let value = ValueMatch::Text(Text::Regex(parent_after(prefix).into()));
    let mut matches = route.matches.clone();
    matches.headers.push(NamedMatch { name: ":path".into(), value, invert: false });
    Some(Route { matches, action: Action::Respond(400, Str::default()), ..Route::default() })
}

/// A regular expression for paths in which `prefix` is followed by `..`, possibly percent-encoded, at the end of a segment.
fn parent_after(prefix: &str) -> String {
    let literal: String = prefix.chars().map(|c| format!(r"\x{{{:x}}}", u32::from(c))).collect();
    format!(r"(?i){literal}(?:\.|%2e){{2}}(?:(?:[/\\;?#]|%2f|%5c|%3b).*)?")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::routes::catch_all;
    use proxy_plan::Forward;

    #[test]
    fn a_rewrite_cannot_create_a_parent_segment() {
        let guard = |prefix: &str, rewrite: &str| {
            let path = Some(Box::new(PathRewrite::Prefix(rewrite.into())));
            let mut route = catch_all(Forward { path, ..Forward::default() });
            route.matches.path = PathMatch::Prefix(prefix.into());
            rewrite_guard(&route)
        };
        assert_eq!([guard("/a/", "/b/"), guard("/a", "/b"), guard("/a", "/")], [None, None, None]);
        let route = guard("/v1.0", "/static/").unwrap();
        let ValueMatch::Text(Text::Regex(regex)) = &route.matches.headers[0].value else {
            panic!("{route:?}")
        };
        let targets = ["/v1.0../x", "/v1.0.%2E%2fx", "/v1.0..?q", "/v1.0..x", "/v1.0/a..", "/v1.0/x"];
        assert_eq!(targets.map(|target| regex.is_match(target)), [true, true, true, false, false, false]);
    }
}
