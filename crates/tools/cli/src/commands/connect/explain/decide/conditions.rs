//! Evaluates an intention permission's conditions on paths, methods, addresses, ports, hosts and mutual TLS, and its exclusions.

use crate::commands::connect::explain::{
    call::Call,
    json::{list, text},
};
use entries::intentions::conditions::network;
use mesh::access::{Condition, Request, Text};
use pattern::Regex;
use serde_json::Value as Json;
use std::net::IpAddr;

/// Whether a permission can only be evaluated for an HTTP request.
pub(super) fn needs_http(permission: &Json) -> bool {
    ["HTTP", "JWT", "RemoteIPs", "Hosts"].iter().any(|key| !permission[key].is_null())
        || list(&permission["Not"]).iter().any(needs_http)
}

/// Matches a call against an intention's permission or exclusion, and returns `None` on a mismatch.
///
/// Otherwise, returns the flags that the user must still supply to decide the match. An empty list is a definite match.
pub(super) fn undetermined(permission: &Json, call: &Call<'_>) -> Option<Vec<&'static str>> {
    let (given, mut out) = (call.given, Vec::new());
    let within = |item: &Json, ip: IpAddr| {
        item.as_str().and_then(network).is_some_and(|n| n.contains(&ip.to_canonical()))
    };
    let is_host = |item: &Json, host: &str| {
        let request = Request { headers: &[(":authority", host)], ..Request::default() };
        Condition::Host(item.as_str().unwrap_or_default().into()).holds(None, Some(&request)) == Some(true)
    };
    let mut check = |key: &str, name, holds: &dyn Fn(&Json) -> Option<bool>| {
        let each: Option<Vec<bool>> = list(&permission[key]).iter().map(holds).collect();
        out.extend(each.is_none().then_some(name));
        each.is_none_or(|each| each.is_empty() || each.contains(&true))
    };
    // The caller is a mesh service with a client certificate, so it never matches `MutualTLS = false`.
    let met = permission["MutualTLS"] != false
        && matches_http(&permission["HTTP"], call)
        && check("IPs", "-source-ip", &|item| Some(within(item, given.source_ip?)))
        && check("RemoteIPs", "-client-ip", &|item| Some(within(item, given.client_ip?)))
        && check("Ports", "-port", &|item| Some(*item == given.port?))
        && check("Hosts", "-host", &|item| Some(is_host(item, given.host.as_deref()?)));
    for not in list(&permission["Not"]) {
        let Some(mut unknown) = undetermined(not, call) else { continue };
        unknown.extend((!list(&not["HTTP"]["Header"]).is_empty()).then_some("the headers"));
        unknown.extend(requires_jwt(not).then_some("the JWT"));
        if unknown.is_empty() {
            return None;
        }
        out.extend(unknown);
    }
    out.sort_unstable();
    out.dedup();
    met.then_some(out)
}

pub(super) fn requires_jwt(of: &Json) -> bool {
    !list(&of["JWT"]["Providers"]).is_empty()
}

/// Whether the request's path and method satisfy an HTTP match. Headers and query parameters are not checked.
pub(super) fn matches_http(http: &Json, call: &Call<'_>) -> bool {
    let request_path = call.path.split_once('?').map_or(call.path, |(path, _query)| path);
    let ignores_case = http["CaseInsensitive"] == true;
    let path = match (text(http, "PathExact"), text(http, "PathPrefix"), text(http, "PathRegex")) {
        ("", "", "") => true,
        ("", "", regex) => Regex::anchored(regex).is_ok_and(|r| r.is_match(request_path)),
        ("", prefix, _) => Text::Prefix(prefix.into(), ignores_case).matches(request_path) == Some(true),
        (exact, ..) => Text::Exact(exact.into(), ignores_case).matches(request_path) == Some(true),
    };
    let methods = list(&http["Methods"]);
    path && (methods.is_empty() || methods.iter().any(|m| m == call.method))
}
