//! How objects of access control are shown: lines of labels, or the JSON of the API.

use super::{Context, Failure, Outcome};
use crate::flags::{Flag, Kind};
use api_client::blocking::Answer;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, de::DeserializeOwned};
use std::fmt::{Display, Write as _};

/// Width of the column of labels, of all objects but tokens.
pub(super) const LABELS: usize = 14;

pub(in crate::commands) const FORMAT: Flag =
    Flag::new("format", Kind::Text, "Output format: pretty (default) or json.");
pub(super) const META: Flag = Flag::new("meta", Kind::Bool, "Also show the hash and Raft indexes.");

/// What `-format` and `-meta` ask for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::commands) enum Format {
    Json,
    Pretty { meta: bool },
}

impl Format {
    /// Refuses what is no format. Commands that write ask first.
    pub(in crate::commands) fn of(session: &Context<'_, '_>) -> Result<Self, Failure> {
        match session.flags.text("format") {
            // Where `-meta` is something else, this one has another name.
            "" | "pretty" => {
                let meta = session.flags.bool("meta") || session.flags.bool("show-meta");
                Ok(Self::Pretty { meta })
            }
            "json" => Ok(Self::Json),
            other => Err(Failure::unknown_format(other)),
        }
    }

    /// Shows an answer; `pretty` makes the text of what it holds, with hash and indexes if its second argument is true.
    pub(in crate::commands) fn show<T: DeserializeOwned>(
        self,
        session: &mut Context<'_, '_>,
        answer: &Answer,
        pretty: impl FnOnce(&T, bool) -> String,
    ) -> Outcome {
        match self {
            Self::Json => session.io.say(::watch::indent(&answer.text(), 4)),
            Self::Pretty { meta } => {
                let object = answer.json().map_err(|e| Failure::new(e.to_string()))?;
                let text = pretty(&object, meta);
                // An empty list has no line.
                if !text.is_empty() {
                    session.io.say(text);
                }
            }
        }
        Ok(())
    }
}

/// What every object has.
#[derive(Deserialize, Default, Debug)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Record {
    /// Base64.
    hash: Option<String>,
    create_index: u64,
    modify_index: u64,
    namespace: String,
    partition: String,
}

/// Lines of labels with their values in one column.
pub(super) struct Lines {
    text: String,
    indent: usize,
    width: usize,
}

impl Lines {
    /// `width` is that of the column of labels, with colon and blanks.
    pub(super) fn new(width: usize) -> Self {
        Self { text: String::new(), indent: 0, width }
    }

    /// Lines below a title, as in lists.
    pub(super) fn below(title: &str, width: usize) -> Self {
        Self { text: format!("{title}:\n"), indent: 3, width }
    }

    /// Starts with an object's ID and name. In a list, the name is the title.
    pub(super) fn named(id: &str, name: &str, in_list: bool) -> Self {
        let mut lines = if in_list { Self::below(name, LABELS) } else { Self::new(LABELS) };
        lines.label("ID", id);
        if !in_list {
            lines.label("Name", name);
        }
        lines
    }

    /// A label and its value. The blanks stay if there is none.
    pub(super) fn label(&mut self, label: &str, value: impl Display) {
        let width = self.width;
        self.line(0, format!("{:<width$}{value}", format!("{label}: ")));
    }

    /// The same, unless the value is empty.
    pub(super) fn some(&mut self, label: &str, value: &str) {
        if !value.is_empty() {
            self.label(label, value);
        }
    }

    /// A label and a text that may have several lines, unless it is empty. All begin in the same column.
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

    /// A line of its own, so many steps further in.
    pub(super) fn line(&mut self, steps: usize, line: impl Display) {
        let indent = self.indent + 3 * steps;
        // Writing to a text cannot fail.
        let _ = writeln!(self.text, "{:indent$}{line}", "");
    }

    /// A text of any lines, so many steps further in.
    pub(super) fn block(&mut self, steps: usize, text: &str) {
        for line in text.trim_matches('\n').lines() {
            if line.is_empty() {
                self.text.push('\n');
            } else {
                self.line(steps, line);
            }
        }
    }

    /// Lines so many steps further in.
    pub(super) fn nested(&mut self, steps: usize, add: impl FnOnce(&mut Self)) {
        self.indent += 3 * steps;
        add(self);
        self.indent -= 3 * steps;
    }

    /// Namespace and partition, of those that have one.
    pub(super) fn owner(&mut self, record: &Record) {
        self.some("Partition", &record.partition);
        self.some("Namespace", &record.namespace);
    }

    /// Hash and indexes, if `meta`.
    pub(super) fn meta(&mut self, record: &Record, meta: bool) {
        if !meta {
            return;
        }
        if let Some(hash) = &record.hash {
            self.label("Hash", hex(hash));
        }
        self.label("Create Index", record.create_index);
        self.label("Modify Index", record.modify_index);
    }

    /// All lines, each with its end.
    pub(super) fn finish(self) -> String {
        self.text
    }
}

/// Base64 as hexadecimal digits.
fn hex(base64: &str) -> String {
    STANDARD.decode(base64).unwrap_or_default().iter().fold(String::new(), |mut out, byte| {
        let _ = write!(out, "{byte:02x}");
        out
    })
}

/// A time of the API the way people read it: `2006-01-02 15:04:05.9 +0000 UTC`.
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

/// `word` with its first letter in upper case.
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
    fn labels_stand_in_a_column() {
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
