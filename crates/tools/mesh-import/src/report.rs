//! The conversion report, by object and field.

use std::fmt::{self, Write};

/// The severity of a note.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Level {
    /// The setting has no equivalent and was dropped.
    Lost,
    /// The setting was converted, but behaves differently in the case described.
    Differs,
    /// The user must take a manual step.
    Todo,
    /// The setting had no effect in the source mesh, or is not needed in Praetor.
    Ignored,
    /// A general remark, which names no object.
    Note,
}

/// One line of the report.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Note {
    /// The severity.
    pub level: Level,
    /// The input object concerned, as `KIND/NAME`; empty for a general note.
    pub object: String,
    /// The object's namespace.
    pub namespace: String,
    /// The field's path, or empty for the whole object.
    pub field: String,
    /// The message.
    pub text: String,
}

impl Note {
    /// Creates a note about the import as a whole.
    pub fn general(level: Level, text: impl Into<String>) -> Self {
        let (object, namespace, field) = Default::default();
        Self { level, object, namespace, field, text: text.into() }
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.level {
            Level::Lost => "lost",
            Level::Differs => "differs",
            Level::Todo => "todo",
            Level::Ignored => "ignored",
            Level::Note => "note",
        })?;
        for part in [&self.object, &self.field].into_iter().filter(|part| !part.is_empty()) {
            write!(f, " {}", OneLine(part))?;
        }
        write!(f, ": {}", OneLine(&self.text))?;
        match self.namespace.as_str() {
            "" | "default" => Ok(()),
            namespace => write!(f, " (namespace {})", OneLine(namespace)),
        }
    }
}

/// Input text with its control characters escaped.
pub(crate) struct OneLine<'a>(pub &'a str);

impl fmt::Display for OneLine<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|c| match c.is_control() {
            true => write!(f, "{}", c.escape_default()),
            false => f.write_char(c),
        })
    }
}
