//! The path and query of a request.

use http::{
    Uri,
    uri::{InvalidUri, PathAndQuery},
};
use percent_encoding::{AsciiSet, percent_encode, utf8_percent_encode};
use std::{str::FromStr, sync::Arc};

/// Characters that clients send in queries but the `http` crate rejects.
const MASKED: [char; 3] = ['"', '<', '>'];
/// The `MASKED` characters as a percent-encoding set.
const QUERY_ESCAPES: &AsciiSet = &AsciiSet::EMPTY.add(b'"').add(b'<').add(b'>');
/// Characters that the `http` crate rejects in a path. Normalization would escape them anyway.
const PATH_ESCAPES: &AsciiSet = &AsciiSet::EMPTY.add(b'<').add(b'>').add(b'`');

/// A request extension that holds the client's original request target when `http::Uri` cannot represent it.
#[derive(Clone)]
pub struct RawTarget(pub Vec<u8>);

/// A path and query. Unlike [`PathAndQuery`], its query may have quotes and angle brackets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Target {
    /// The target with each `MASKED` character replaced by an underscore.
    masked: PathAndQuery,
    /// The original text, if it differs from `masked`.
    unmasked: Option<Arc<str>>,
}

impl Target {
    /// Returns the original path and query.
    pub fn as_str(&self) -> &str {
        self.unmasked.as_deref().unwrap_or_else(|| self.masked.as_str())
    }

    /// The part before `?`.
    pub fn path(&self) -> &str {
        self.masked.path()
    }

    /// The part after `?`.
    pub fn query(&self) -> Option<&str> {
        match &self.unmasked {
            None => self.masked.query(),
            Some(text) => text.split_once('?').map(|(_, query)| query),
        }
    }

    /// Returns the target with each character that hyper rejects replaced by `_`. The length stays the same, so the proxy can overwrite it
    /// with the original when it writes the request.
    pub fn masked(&self) -> &PathAndQuery {
        &self.masked
    }

    /// Whether [`Self::masked`] differs from the original.
    pub fn is_masked(&self) -> bool {
        self.unmasked.is_some()
    }

    /// Returns a percent-encoded equivalent that h2 can send.
    pub(crate) fn escaped(&self) -> Option<PathAndQuery> {
        if !self.is_masked() {
            return Some(self.masked.clone());
        }
        format!("{}?{}", self.path(), utf8_percent_encode(self.query()?, QUERY_ESCAPES)).parse().ok()
    }
}

impl From<PathAndQuery> for Target {
    fn from(masked: PathAndQuery) -> Self {
        Self { masked, unmasked: None }
    }
}

impl FromStr for Target {
    type Err = InvalidUri;

    fn from_str(text: &str) -> Result<Self, InvalidUri> {
        let text = text.split('#').next().unwrap_or_default();
        let Some((path, query)) = text.split_once('?').filter(|(_, query)| query.contains(MASKED)) else {
            return text.parse::<PathAndQuery>().map(Self::from);
        };
        Ok(Self {
            masked: format!("{path}?{}", query.replace(MASKED, "_")).parse()?,
            unmasked: Some(text.into()),
        })
    }
}

/// Parses a request target in any form, dropping the fragment and escaping non-ASCII bytes. The returned URI holds the authority, if
/// any.
pub fn read(raw: &[u8]) -> Option<(Uri, Target)> {
    let text = percent_encode(raw, &AsciiSet::EMPTY).to_string();
    let (start, rest) = text.split_at(text.find(['?', '#']).unwrap_or(text.len()));
    let uri: Uri = utf8_percent_encode(start, PATH_ESCAPES).to_string().parse().ok()?;
    let target = format!("{}{rest}", uri.path_and_query()?.path()).parse().ok()?;
    Some((uri, target))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_query_keeps_its_quotes_and_brackets() {
        let (uri, target) = read(b"http://h:1/a<\xe9?q={a=\"b\"}>\xe9#\"").unwrap();
        assert_eq!(uri.authority().unwrap(), "h:1");
        assert_eq!((target.path(), target.query()), ("/a%3C%E9", Some("q={a=\"b\"}>%E9")));
        assert_eq!(target.escaped().unwrap(), "/a%3C%E9?q={a=%22b%22}%3E%E9");
        assert_eq!(read(b"http://h?<").unwrap().1.as_str(), "/?<");
    }

    proptest! {
        /// The original target is written to the wire without hyper's validation, so parsing must reject anything unsafe.
        #[test]
        fn a_target_cannot_break_its_request_line(raw in "(/|http://h|)[/?#\"<>`é%a]{0,6}[ \r\n\t\0\x7f]?[?\"a]{0,3}") {
            if let Some((_, target)) = read(raw.as_bytes()) {
                prop_assert!(target.as_str().bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#'));
                prop_assert_eq!(target.as_str().len(), target.masked().as_str().len());
                prop_assert_eq!(&read(target.as_str().as_bytes()).unwrap().1, &target);
            }
        }
    }
}
