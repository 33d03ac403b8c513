//! Formats ACL objects as labelled lines or as API JSON.

use super::{Context, Failure, Outcome};
use crate::flags::{Flag, Kind};
use api_client::blocking::Answer;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, de::DeserializeOwned};
use std::fmt::{Display, Write as _};

/// The width of the label column for all objects except tokens.
pub(super) const LABELS: usize = 14;

pub(in crate::commands) const FORMAT: Flag =
    Flag::new("format", Kind::Text, "Output format: pretty (default) or json.");
pub(super) const META: Flag = Flag::new("meta", Kind::Bool, "Also show the hash and Raft indexes.");

/// The output format that `-format` and `-meta` select.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::commands) enum Format {
    Json,
    Pretty { meta: bool },
}

impl Format {
    /// Parses the format flags. Commands call this before any API write, so that an invalid `-format` fails without side effects.
    pub(in crate::commands) fn of(session: &Context<'_, '_>) -> Result<Self, Failure> {
        match session.flags.text("format") {
            // Also accept `-show-meta`, the flag's name in commands where `-meta` sets key-value metadata.
            "" | "pretty" => {
                let meta = session.flags.bool("meta") || session.flags.bool("show-meta");
                Ok(Self::Pretty { meta })
            }
            "json" => Ok(Self::Json),
            other => Err(Failure::unknown_format(other)),
        }
    }

    /// Prints a response. `pretty` formats the decoded body; its bool argument says whether to include the hash and indexes.
    pub(in crate::commands) fn show<T: DeserializeOwned>(
        self,
        session: &mut Context<'_, '_>,
        answer: &Answer,
        pretty: impl FnOnce(&T, bool) -> String,
    ) -> Outcome {
        match self {
            Self::Json => session.io.say_json(::watch::indent(&answer.text(), 4)),
            Self::Pretty { meta } => {
                let object = answer.json().map_err(|e| Failure::new(e.to_string()))?;
                let text = pretty(&object, meta);
                // Print nothing for an empty list.
                if !text.is_empty() {
                    session.io.say(text);
                }
            }
        }
        Ok(())
    }
}

/// The fields common to all ACL objects.
#[derive(Deserialize, Default, Debug)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Record {
    /// The object's hash, base64-encoded.
    hash: Option<String>,
    create_index: u64,
    modify_index: u64,
    namespace: String,
    partition: String,
}

/// Builds `Label: value` lines with aligned values.
pub(super) struct Lines {
    text: String,
    indent: usize,
    width: usize,
}

impl Lines {
    /// `width` is the width of the label column, including the colon and padding.
    pub(super) fn new(width: usize) -> Self {
        Self { text: String::new(), indent: 0, width }
    }

    /// Starts a block of lines under a title, as used in lists.
    pub(super) fn below(title: &str, width: usize) -> Self {
        Self { text: format!("{title}:\n"), indent: 3, width }
    }

    /// Starts the output for an ACL object with its ID and name. In a list, the name becomes the heading.
    pub(super) fn named(id: &str, name: &str, in_list: bool) -> Self {
        let mut lines = if in_list { Self::below(name, LABELS) } else { Self::new(LABELS) };
        lines.label("ID", id);
        if !in_list {
            lines.label("Name", name);
        }
        lines
    }

    /// Adds a label and its value. The padding is kept even if the value is empty.
    pub(super) fn label(&mut self, label: &str, value: impl Display) {
        let width = self.width;
        self.line(0, format!("{:<width$}{value}", format!("{label}: ")));
    }

    /// Like `label`, but skips an empty value.
    pub(super) fn some(&mut self, label: &str, value: &str) {
        if !value.is_empty() {
            self.label(label, value);
        }
    }

    /// Adds a label with a multi-line value, aligning all its lines. Skips an empty value.
    pub(super) fn text(&mut self, label: &str, text: &str) {
        let mut lines = text.trim().lines();
        if let Some(first) = lines.next() {
            self.label(label, first);
        }
        let width = self.width;
        for line in lines {
            self.line(0, format!("{:width$}{line}", ""));
        }
    }

    pub(super) fn line(&mut self, depth: usize, line: impl Display) {
        let indent = self.indent + 3 * depth;
        // Writing to a `String` cannot fail.
        let _ = writeln!(self.text, "{:indent$}{line}", "");
    }

    /// Adds multi-line text, indented by `depth` levels.
    pub(super) fn block(&mut self, depth: usize, text: &str) {
        for line in text.trim_matches('\n').lines() {
            if line.is_empty() {
                self.text.push('\n');
            } else {
                self.line(depth, line);
            }
        }
    }

    pub(super) fn nested(&mut self, depth: usize, add: impl FnOnce(&mut Self)) {
        self.indent += 3 * depth;
        add(self);
        self.indent -= 3 * depth;
    }

    /// Adds the partition and namespace, if set.
    pub(super) fn owner(&mut self, record: &Record) {
        self.some("Partition", &record.partition);
        self.some("Namespace", &record.namespace);
    }

    /// Adds the hash and indexes if `meta` is set.
    pub(super) fn meta(&mut self, record: &Record, meta: bool) {
        if !meta {
            return;
        }
        if let Some(hash) = &record.hash {
            self.label("Hash", types::text::hex(&STANDARD.decode(hash).unwrap_or_default()));
        }
        self.label("Create Index", record.create_index);
        self.label("Modify Index", record.modify_index);
    }

    /// Returns the text, with a newline after every line.
    pub(super) fn finish(self) -> String {
        self.text
    }
}

/// Converts an RFC 3339 time to Go's default format: `2006-01-02 15:04:05.9 +0000 UTC`.
pub(super) fn time(rfc3339: &str) -> String {
    let Some((date, rest)) = rfc3339.split_once('T') else { return rfc3339.to_owned() };
    if let Some(clock) = rest.strip_suffix('Z') {
        return format!("{date} {clock} +0000 UTC");
    }
    let Some((clock, zone)) = rest.rfind(['+', '-']).and_then(|at| rest.split_at_checked(at)) else {
        return rfc3339.to_owned();
    };
    let zone = zone.replace(':', "");
    format!("{date} {clock} {zone} {zone}")
}

pub(super) fn capitalize(word: &str) -> String {
    let mut letters = word.chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_readable() {
        for (api, shown) in [
            ("2024-05-06T07:08:09.1234Z", "2024-05-06 07:08:09.1234 +0000 UTC"),
            ("2024-05-06T07:08:09-03:30", "2024-05-06 07:08:09 -0330 -0330"),
            ("2024-05-06T07:08:09", "2024-05-06T07:08:09"),
            ("soon", "soon"),
        ] {
            assert_eq!(time(api), shown);
        }
    }

    #[test]
    fn labels_are_aligned() {
        let mut lines = Lines::below("p1", 14);
        lines.label("ID", "x");
        lines.label("Description", "");
        lines.label("TokenLocality", "local");
        lines.some("Namespace", "");
        let record = Record { hash: Some("AP8=".into()), create_index: 7, ..Record::default() };
        lines.meta(&record, true);
        lines.block(1, "\na {\n\n  b\n}\n");
        assert_eq!(
            lines.finish(),
            "p1:\n   ID:           x\n   Description:  \n   TokenLocality: local\n   Hash:         00ff\n   \
             Create Index: 7\n   Modify Index: 0\n      a {\n\n        b\n      }\n"
        );
    }
}
