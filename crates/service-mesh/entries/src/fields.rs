//! Validation of the fields that several kinds of entry share: names, metadata, hosts and HTTP methods.

use crate::refusal::{Checked, ensure, quote};
use std::collections::BTreeSet;
use types::{Str, entry::Decimal, record::Map};

const META_PAIRS_MAX: usize = 64;
const META_KEY_MAX: usize = 128;
const META_VALUE_MAX: usize = 512;

pub(crate) fn named(name: &str) -> Checked {
    ensure(!name.is_empty(), || "Name is required")
}

pub(crate) fn percent(key: &str, value: Option<Decimal>) -> Checked {
    ensure(value.is_none_or(|v| (0..=Decimal::HUNDRED.0).contains(&v.0)), || {
        format!("{key} must be between 0 and 100")
    })
}

/// Rejects control characters in names.
pub(crate) fn one_line(of: &str, names: [(&str, &Str); 3]) -> Checked {
    names.into_iter().try_for_each(|(key, given)| {
        ensure(!given.contains(char::is_control), || {
            format!("{of}: {key} {} holds a control character", quote(given))
        })
    })
}

/// Returns an error for each metadata limit that is exceeded.
pub(crate) fn meta(meta: &Map) -> Vec<String> {
    let mut out = Vec::new();
    if meta.len() > META_PAIRS_MAX {
        out.push(format!("Meta exceeds maximum element count {META_PAIRS_MAX}"));
    }
    for (k, v) in meta {
        if k.len() > META_KEY_MAX {
            out.push(format!("Meta key {} exceeds maximum length {META_KEY_MAX}", quote(k)));
        }
        if v.len() > META_VALUE_MAX {
            out.push(format!("Meta value for key {} exceeds maximum length {META_VALUE_MAX}", quote(k)));
        }
    }
    out
}

/// Whether `host` is a DNS name of ordinary labels.
pub(crate) fn is_hostname(host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host);
    !host.is_empty()
        && host.len() <= 253
        && host.split('.').all(|label| {
            (1..=63).contains(&label.len())
                && !label.starts_with('-')
                && !label.ends_with('-')
                && label.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_'))
        })
}

pub(crate) const HTTP_METHODS: [&str; 9] =
    ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "CONNECT", "OPTIONS", "TRACE"];

pub(crate) fn is_http_method(method: &str) -> bool {
    HTTP_METHODS.contains(&method)
}

pub(crate) fn check_methods(methods: &[Str]) -> Checked {
    let mut seen = BTreeSet::new();
    methods.iter().try_for_each(|method| {
        ensure(is_http_method(method), || format!("Methods contains an invalid method {}", quote(method)))?;
        ensure(seen.insert(method), || format!("Methods contains {} more than once", quote(method)))
    })
}

pub(crate) fn upper(methods: &mut [Str]) {
    methods.iter_mut().for_each(|m| *m = Str::from(m.to_uppercase()));
}
