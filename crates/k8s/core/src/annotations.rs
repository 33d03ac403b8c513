//! Reads the annotations and labels under `consul.hashicorp.com/`. Keys are given without that prefix.

use std::{collections::BTreeMap, fmt::Display};

/// The prefix of every key.
pub const PREFIX: &str = "consul.hashicorp.com/";
/// The label on every pod that the controller registers.
pub const MANAGED_BY: &str = "connect-inject-managed-by";
/// The value of [`MANAGED_BY`], and of the `managed-by` metadata of registered instances.
pub const MANAGER: &str = "consul-k8s-endpoints-controller";

/// Returns the full annotation or label key: `name` prefixed with `consul.hashicorp.com/`.
pub fn key(name: &str) -> String {
    format!("{PREFIX}{name}")
}

/// An invalid annotation or label.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{PREFIX}{name}: {reason}")]
pub struct Invalid {
    /// The key without its prefix.
    pub name: String,
    /// The error message, which quotes the offending item.
    pub reason: String,
}

impl Invalid {
    /// An error for the key `name`.
    pub fn new(name: &str, reason: impl Display) -> Self {
        Self { name: name.to_owned(), reason: reason.to_string() }
    }
}

/// The annotations or labels of one object.
#[derive(Clone, Copy, Debug)]
pub struct Annotations<'a>(pub Option<&'a BTreeMap<String, String>>);

impl<'a> Annotations<'a> {
    /// Returns the trimmed value of the key `name`. An empty value counts as absent.
    pub fn text(self, name: &str) -> Option<&'a str> {
        self.0?.get(&key(name)).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    /// Parses a boolean: `true`, `t` or `1`, or `false`, `f` or `0`, ignoring case.
    ///
    /// # Errors
    /// The value is not a boolean.
    pub fn boolean(self, name: &str) -> Result<Option<bool>, Invalid> {
        let parse = |text: &str| match text.to_ascii_lowercase().as_str() {
            "1" | "t" | "true" => Ok(true),
            "0" | "f" | "false" => Ok(false),
            _ => Err(Invalid::new(name, format_args!("{text:?} is neither true nor false"))),
        };
        self.text(name).map(parse).transpose()
    }

    /// Parses an integer.
    ///
    /// # Errors
    /// The value is not an integer that fits `T`.
    pub fn number<T: std::str::FromStr>(self, name: &str) -> Result<Option<T>, Invalid> {
        let invalid = |text| Invalid::new(name, format_args!("{text:?} is not a whole number in range"));
        self.text(name).map(|text| text.parse().ok().ok_or_else(|| invalid(text))).transpose()
    }

    /// A comma-separated list in which `\,` is a literal comma. Items are trimmed, and empty ones dropped.
    pub fn list(self, name: &str) -> Vec<String> {
        let mut items: Vec<String> = Vec::new();
        for part in self.text(name).unwrap_or_default().split(',') {
            match items.last_mut() {
                Some(last) if last.ends_with('\\') => {
                    last.pop();
                    last.push(',');
                    last.push_str(part);
                }
                _ => items.push(part.to_owned()),
            }
        }
        items.iter().map(|item| item.trim()).filter(|item| !item.is_empty()).map(str::to_owned).collect()
    }

    /// The entries whose key begins with `prefix`, such as `service-meta-`, keyed by the remainder.
    pub fn with_prefix(self, prefix: &str) -> impl Iterator<Item = (&'a str, &'a str)> {
        let prefix = key(prefix);
        let entries = self.0.into_iter().flatten();
        entries.filter_map(move |(key, value)| Some((key.strip_prefix(&prefix)?, value.as_str())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(value: &str) -> BTreeMap<String, String> {
        [(key("x"), value.to_owned())].into()
    }

    #[test]
    fn lists_are_trimmed_and_keep_escaped_commas() {
        assert_eq!(Annotations(Some(&one(r" a, b\,c ,,d"))).list("x"), ["a", "b,c", "d"]);
        assert!(Annotations(None).list("x").is_empty());
    }

    #[test]
    fn a_bad_value_is_quoted_with_its_key() {
        assert_eq!(Annotations(Some(&one(" True\r\n"))).boolean("x"), Ok(Some(true)));
        let error = Annotations(Some(&one("yes"))).boolean("x").unwrap_err();
        assert_eq!(error.to_string(), r#"consul.hashicorp.com/x: "yes" is neither true nor false"#);
        assert!(Annotations(Some(&one("70000"))).number::<u16>("x").is_err());
    }
}
