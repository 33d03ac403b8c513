//! The report of records that cannot be carried.

use std::{collections::BTreeMap, fmt};
use types::Tenancy;

/// Most names that are kept for one reason.
const NAMES_MAX: usize = 10;
/// Most reasons that are told apart. Further records are counted by their kind.
const REASONS_MAX: usize = 100;
/// Characters that are kept of a name or a reason.
const TEXT_CHARS_MAX: usize = 300;

/// Records of one kind that cannot be carried for one reason. `Display` is one line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Loss {
    /// What they are, such as `ACL policy`.
    pub kind: &'static str,
    /// Why they cannot be carried, and what replaces them.
    pub reason: String,
    /// How many there are.
    pub count: u64,
    /// The names of the first few.
    pub names: Vec<String>,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let more = if self.count > self.names.len() as u64 { ", ..." } else { "" };
        write!(f, "{} ({}): {}{more}: {}", self.kind, self.count, self.names.join(", "), self.reason)
    }
}

/// Losses by kind and reason, in bounded memory.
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

/// Text that is safe to print on one line of a terminal.
fn one_line(text: &str) -> String {
    let words = text.split(|c: char| c.is_control() || c == ' ').filter(|word| !word.is_empty());
    words.flat_map(|word| std::iter::once(' ').chain(word.chars())).skip(1).take(TEXT_CHARS_MAX).collect()
}
