//! Header modifiers.

use super::{Checked, each, one_line, require, within};
use envoy::format::{self, FormatError};
use types::{
    Str,
    entry::{HeaderModifiers, HttpFilters, HttpResponseFilters},
    record::Map,
};

/// Most headers that one route adds to a request or a response.
pub const HEADERS_MAX: usize = 1000;
/// Longest name or value of an added header, in bytes.
pub const HEADER_BYTES_MAX: usize = 16 << 10;

fn is_host(name: &str) -> bool {
    name.eq_ignore_ascii_case("host") || name.eq_ignore_ascii_case(":authority")
}

/// Whether setting this request header is a host rewrite, for which Envoy has a field of its own.
pub fn is_host_rewrite(name: &str, value: &str) -> bool {
    is_host(name) && !value.is_empty() && value.bytes().all(|b| b.is_ascii_graphic() && b != b'%')
}

fn about(name: &str, checked: Checked) -> Checked {
    checked.map_err(|why| format!("header {:?}: {why}", format!("{name:.64}")))
}

/// Checks the name of a header to add, set or remove.
///
/// # Errors
/// Why Envoy would reject it.
pub fn check_name(name: &str) -> Result<(), String> {
    about(name, require(!is_host(name), "can only be changed by Set on a request, to a literal host"))?;
    about(name, require(!name.starts_with(':'), "pseudo-headers cannot be changed"))?;
    about(name, require(format::is_header_name(name) && name.len() <= HEADER_BYTES_MAX, "invalid name"))
}

/// The value of a header to add or set, as an Envoy format string.
///
/// # Errors
/// Why Envoy would reject the header.
pub fn value(name: &str, value: &str) -> Result<String, String> {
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
    let value = &without_legacy_operator(value);
    let misspelt = format::errors(value).find(|(_, error)| *error != FormatError::Percent);
    about(name, misspelt.map_or(Ok(()), |(_, error)| Err(error.to_string())))?;
    let escaped = format::escape(value);
    fits(&escaped).map(|()| escaped)
}

/// Envoy knows `%PER_REQUEST_STATE(key)%` in headers only, as another name of `%FILTER_STATE(key:PLAIN)%`.
fn without_legacy_operator(value: &str) -> String {
    let mut parts = value.split("%PER_REQUEST_STATE(");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |out, part| out + "%FILTER_STATE(" + &part.replacen(")%", ":PLAIN)%", 1))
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
