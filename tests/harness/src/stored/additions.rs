//! The requests of `fixtures/format-*/extra.txt` that need no ACLs, peer or Vault.

use anyhow::{Context, Result};
use std::ops::RangeInclusive;

const FORMAT_2: &str = include_str!("../../../fixtures/format-2/extra.txt");
const FORMAT_3: &str = include_str!("../../../fixtures/format-3/extra.txt");

/// The sections to take from the `extra.txt` fixtures, each as (storage formats that accept it, file, start of its heading).
const PARAGRAPHS: [(RangeInclusive<u8>, &str, &str); 9] = [
    (2..=3, FORMAT_2, "# What format 2 added"),
    (2..=3, FORMAT_2, "PUT /v1/config?ns=spare"),
    // Only format 2 can create the prepared query with this regular expression. Later releases merely load it.
    (2..=2, FORMAT_2, "# A regular expression"),
    (3..=3, FORMAT_3, "# Named ports"),
    (3..=3, FORMAT_3, "# Every added field"),
    (3..=3, FORMAT_3, "# References across namespaces"),
    (3..=3, FORMAT_3, "# A sameness group"),
    (3..=3, FORMAT_3, "# Prepared queries"),
    (3..=3, FORMAT_3, "# Export resources"),
];

/// Returns the sample requests that a release of `format` accepts in addition to those of format 1. Send them after
/// [`SERVERS`](super::SERVERS).
///
/// # Errors
/// A fixture lacks one of the paragraphs.
pub fn additions(format: u8) -> Result<String> {
    let held = PARAGRAPHS.into_iter().filter(|(formats, ..)| formats.contains(&format));
    let paragraphs = held.map(|(_, text, start)| {
        let paragraph = text.split("\n\n").find(|paragraph| paragraph.starts_with(start));
        paragraph.with_context(|| format!("no extra.txt has the paragraph {start:?}"))
    });
    Ok(paragraphs.collect::<Result<Vec<_>>>()?.join("\n"))
}
