//! Regular expressions in plans.

use ::pattern::{Dialect, Regex};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use std::sync::OnceLock;
use types::Str;

/// An RE2 regex. It must match the whole text, unless `SEARCH` is set; then it matches anywhere and captures groups.
///
/// Compilation happens on deserialization or first use, so an agent that only sends a pattern never compiles it.
#[derive(Clone)]
pub struct Pattern<const SEARCH: bool = false> {
    source: Str,
    compiled: OnceLock<Option<Regex>>,
}

impl<const SEARCH: bool> Pattern<SEARCH> {
    /// The expression as it was written.
    pub fn as_str(&self) -> &str {
        &self.source
    }

    /// Returns the compiled regex, or `None` if it is invalid.
    pub fn regex(&self) -> Option<&Regex> {
        let compile = || match SEARCH {
            true => Regex::capturing(&self.source, Dialect::Re2).ok(),
            false => Regex::anchored(&self.source).ok(),
        };
        self.compiled.get_or_init(compile).as_ref()
    }

    /// Whether `text` matches. An invalid regular expression matches nothing.
    pub fn is_match(&self, text: &str) -> bool {
        self.regex().is_some_and(|regex| regex.is_match(text))
    }
}

impl<const SEARCH: bool, T: Into<Str>> From<T> for Pattern<SEARCH> {
    fn from(source: T) -> Self {
        Self { source: source.into(), compiled: OnceLock::new() }
    }
}

impl<const SEARCH: bool> PartialEq for Pattern<SEARCH> {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
    }
}

impl<const SEARCH: bool> Eq for Pattern<SEARCH> {}

impl<const SEARCH: bool> std::fmt::Debug for Pattern<SEARCH> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.source.fmt(f)
    }
}

impl<const SEARCH: bool> Serialize for Pattern<SEARCH> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&self.source)
    }
}

impl<'de, const SEARCH: bool> Deserialize<'de> for Pattern<SEARCH> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let pattern = Self::from(Str::deserialize(from)?);
        match pattern.regex() {
            Some(_) => Ok(pattern),
            None => Err(D::Error::custom(format!("invalid regular expression `{:.64}`", pattern.as_str()))),
        }
    }
}
