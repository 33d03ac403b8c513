//! HTTP request targets, including targets that `http::Uri` rejects.

use http::request::Parts;
use http_heads::is_odd;

/// Maximum size of a request line and headers.
pub(crate) const HEAD_MAX: usize = 1 << 20;

/// An HTTP request target: its path and query string, percent-encoded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Target {
    pub(crate) path: String,
    pub(crate) query: Option<String>,
}

impl Target {
    /// Returns a request's path and query, from the `Target` extension if present, otherwise from the URI.
    pub(crate) fn of(parts: &Parts) -> (&str, Option<&str>) {
        match parts.extensions.get::<Self>() {
            Some(own) => (&own.path, own.query.as_deref()),
            None => (parts.uri.path(), parts.uri.query()),
        }
    }

    pub(crate) fn read(target: &[u8]) -> Self {
        let mut text = String::with_capacity(target.len() + 16);
        for byte in target {
            if is_odd(*byte) {
                text.push_str(&format!("%{byte:02X}"));
            } else {
                text.push(char::from(*byte));
            }
        }
        // Accept absolute-form targets, which some proxies forward unchanged.
        let path = match text.split_once("://") {
            Some((scheme, rest)) if scheme.bytes().all(|b| b.is_ascii_alphanumeric()) => {
                rest.find(['/', '?']).map_or("/", |at| &rest[at..])
            }
            _ => &text,
        };
        match path.split_once('?') {
            Some((path, query)) => Self { path: path.to_owned(), query: Some(query.to_owned()) },
            None => Self { path: path.to_owned(), query: None },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_bytes_are_escaped() {
        let target = Target::read(b"http://h:1/v1/a<b>?filter=x==\"y\"&z=%20#");
        assert_eq!(target.path, "/v1/a%3Cb%3E");
        assert_eq!(target.query.as_deref(), Some("filter=x==%22y%22&z=%20%23"));
    }
}
