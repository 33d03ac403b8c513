//! Header modifiers.

use super::{Checked, each, one_line, require, within};
use crate::refusal::Refusal;
use envoy::format::{self, FormatError};
use types::{
    Str,
    entry::{EntryBody, HeaderModifiers, HttpFilters, HttpResponseFilters, RouteHeaderFilter, Split},
    record::Map,
};

/// Maximum number of headers that one route adds to a request or a response.
pub const HEADERS_MAX: usize = 1000;
/// Longest name or value of an added header, in bytes.
pub const HEADER_BYTES_MAX: usize = 16 << 10;

/// The Envoy command operators allowed in a header value. They expose only the request and its connections.
///
/// A service owner's routes run in every caller's proxy. Routes must therefore not read that proxy's environment, metadata or filter state,
/// or evaluate expressions.
const SAFE_OPERATORS: &str = include_str!("header_operators.txt");
/// Command operators that `%%` does not escape, because Envoy preprocesses them before it parses a header value. That preprocessing also
/// decodes JSON escapes in their arguments.
const REWRITTEN_OPERATORS: [&str; 3] = ["DYNAMIC_METADATA", "UPSTREAM_METADATA", "PER_REQUEST_STATE"];

fn is_host(name: &str) -> bool {
    name.eq_ignore_ascii_case("host") || name.eq_ignore_ascii_case(":authority")
}

/// Whether setting this request header is a host rewrite, for which Envoy has a field of its own.
pub fn is_host_rewrite(name: &str, value: &str) -> bool {
    is_host(name) && !value.is_empty() && value.bytes().all(|b| b.is_ascii_graphic() && b != b'%')
}

fn about(name: &str, checked: Checked) -> Checked {
    checked.map_err(|why| format!("header {:?}: {why}", format!("{name:.64}")).into())
}

/// Validates the name of a header to add, set or remove.
///
/// # Errors
/// Envoy would reject the name.
pub fn check_name(name: &str) -> Result<(), Refusal> {
    about(name, require(!is_host(name), "can only be changed by Set on a request, to a literal host"))?;
    about(name, require(!name.starts_with(':'), "pseudo-headers cannot be changed"))?;
    about(name, require(format::is_header_name(name) && name.len() <= HEADER_BYTES_MAX, "invalid name"))
}

/// Converts the value of a header to add or set into an Envoy format string.
///
/// # Errors
/// Envoy would reject the header, or the value has a disallowed operator.
pub fn value(name: &str, value: &str) -> Result<String, Refusal> {
    let fits = |text: &str| {
        about(
            name,
            require(
                text.len() <= HEADER_BYTES_MAX,
                format_args!("value exceeds maximum length {HEADER_BYTES_MAX}"),
            ),
        )
    };
    check_name(name)?;
    fits(value)?;
    about(name, one_line("value", value))?;
    about(name, check_operators(value))?;
    let misspelt = format::errors(value).find(|(_, error)| *error != FormatError::Percent);
    about(name, misspelt.map_or(Ok(()), |(_, error)| Err(error.to_string().into())))?;
    let escaped = format::escape(value);
    fits(&escaped).map(|()| escaped)
}

/// Checks that a value expands only [`SAFE_OPERATORS`].
fn check_operators(value: &str) -> Checked {
    let is_safe = |name: &str| SAFE_OPERATORS.split_ascii_whitespace().any(|safe| safe == name);
    let rewritten = REWRITTEN_OPERATORS.into_iter().find(|name| value.contains(&format!("%{name}(")));
    let escaped = format::escape(value);
    let found = format::operators(&escaped).find(|name| !is_safe(name));
    found.or(rewritten).map_or(Ok(()), |name| {
        Err(format!("%{name}% is not allowed in a header value, because it can expose secrets of the proxy that expands it").into())
    })
}

/// Drops header modifiers that use a disallowed operator, and returns the reason for each. A dropped `Set` becomes a `Remove`, so
/// that the sender cannot spoof the header.
pub fn remove_unsafe(body: &mut EntryBody) -> Vec<String> {
    let mut reasons = Vec::new();
    let mut clean = |add: &mut Map, set: &mut Map, remove: &mut Vec<Str>| {
        for (headers, replaces) in [(add, false), (set, true)] {
            headers.retain(|name, text| {
                let Err(why) = about(name, check_operators(text)) else { return true };
                reasons.push(why.into());
                remove.extend((replaces && check_name(name).is_ok()).then(|| name.clone()));
                false
            });
        }
    };
    let mut modifiers: Vec<&mut Option<HeaderModifiers>> = Vec::new();
    let mut filters: Vec<&mut RouteHeaderFilter> = Vec::new();
    match body {
        EntryBody::ServiceRouter(b) => {
            for to in b.routes.iter_mut().filter_map(|route| route.destination.as_mut()) {
                modifiers.extend([&mut to.request_headers, &mut to.response_headers]);
                modifiers.extend(to.splits.iter_mut().flat_map(of_split));
            }
        }
        EntryBody::ServiceSplitter(b) => modifiers.extend(b.splits.iter_mut().flat_map(of_split)),
        EntryBody::IngressGateway(b) => {
            let services = b.listeners.iter_mut().flat_map(|listener| &mut listener.services);
            modifiers.extend(services.flat_map(|s| [&mut s.request_headers, &mut s.response_headers]));
        }
        EntryBody::HttpRoute(b) => {
            for rule in &mut b.rules {
                filters.extend(rule.filters.headers.iter_mut().chain(&mut rule.response_filters.headers));
                for s in &mut rule.services {
                    filters.extend(s.filters.headers.iter_mut().chain(&mut s.response_filters.headers));
                }
            }
        }
        _ => {}
    }
    modifiers.into_iter().flatten().for_each(|h| clean(&mut h.add, &mut h.set, &mut h.remove));
    filters.into_iter().for_each(|h| clean(&mut h.add, &mut h.set, &mut h.remove));
    reasons
}

fn of_split(split: &mut Split) -> [&mut Option<HeaderModifiers>; 2] {
    [&mut split.request_headers, &mut split.response_headers]
}

fn check(add: &Map, set: &Map, remove: &[Str], request: bool) -> Checked {
    require(
        add.len() + set.len() <= HEADERS_MAX,
        format_args!("more than {HEADERS_MAX} headers are added or set"),
    )?;
    let set = set.iter().filter(|(name, text)| !(request && is_host_rewrite(name, text)));
    add.iter().chain(set).try_for_each(|(name, text)| value(name, text).map(drop))?;
    remove.iter().try_for_each(|name| check_name(name))
}

pub(super) fn check_both(request: Option<&HeaderModifiers>, response: Option<&HeaderModifiers>) -> Checked {
    within("RequestHeaders", request.map_or(Ok(()), |h| check(&h.add, &h.set, &h.remove, true)))?;
    within("ResponseHeaders", response.map_or(Ok(()), |h| check(&h.add, &h.set, &h.remove, false)))
}

pub(super) fn check_filters(request: &HttpFilters, response: &HttpResponseFilters) -> Checked {
    request.url_rewrite.iter().try_for_each(|rewrite| one_line("Filters.URLRewrite.Path", &rewrite.path))?;
    each("Filters.Headers", &request.headers, |h| check(&h.add, &h.set, &h.remove, true))?;
    each("ResponseFilters.Headers", &response.headers, |h| check(&h.add, &h.set, &h.remove, false))
}
