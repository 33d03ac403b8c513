//! The report of records that cannot be converted.

use std::{collections::BTreeMap, fmt};
use types::Tenancy;

/// The maximum number of names kept per reason.
const NAMES_MAX: usize = 10;
/// The maximum number of distinct reasons. Records with further reasons are counted only by kind.
const REASONS_MAX: usize = 100;
/// The maximum length of a name or reason, in characters.
const TEXT_CHARS_MAX: usize = 300;

/// Records of one kind that cannot be converted for the same reason. `Display` prints one line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Loss {
    /// The record type, such as `ACL policy`.
    pub kind: &'static str,
    /// Why the records cannot be converted, and what replaces them.
    pub reason: String,
    /// The number of records.
    pub count: u64,
    /// The names of the first few records.
    pub names: Vec<String>,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let more = if self.count > self.names.len() as u64 { ", ..." } else { "" };
        write!(f, "{} ({}): {}{more}: {}", self.kind, self.count, self.names.join(", "), self.reason)
    }
}

/// Counts the unconvertible records by kind and reason, in bounded memory.
#[derive(Default)]
pub(crate) struct Losses(BTreeMap<(&'static str, String), (u64, Vec<String>)>);

impl Losses {
    pub(crate) fn add(
        &mut self,
        kind: &'static str,
        tenancy: &Tenancy,
        name: &str,
        reason: impl fmt::Display,
    ) {
        let mut key = (kind, one_line(&reason.to_string()));
        if self.0.len() >= REASONS_MAX && !self.0.contains_key(&key) {
            key.1 = "other reasons".to_owned();
        }
        let (count, names) = self.0.entry(key).or_default();
        *count += 1;
        if names.len() < NAMES_MAX {
            names.push(if tenancy.is_default() {
                one_line(name)
            } else {
                one_line(&format!("{tenancy:?}/{name}"))
            });
        }
    }

    pub(crate) fn into_list(self) -> Vec<Loss> {
        self.0
            .into_iter()
            .map(|((kind, reason), (count, names))| Loss { kind, reason, count, names })
            .collect()
    }
}

/// Sanitizes and truncates text for printing on one terminal line.
fn one_line(text: &str) -> String {
    let words = text.split(|c: char| c.is_control() || c == ' ').filter(|word| !word.is_empty());
    words.flat_map(|word| std::iter::once(' ').chain(word.chars())).skip(1).take(TEXT_CHARS_MAX).collect()
}
