//! Source locations of settings.

use std::fmt;
use types::Str;

/// The file and line at which a setting was defined.
#[derive(Clone, Debug)]
pub struct Origin {
    pub(crate) file: Str,
    pub(crate) line: u32,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, line {}", self.file, self.line)
    }
}

/// The source locations of a block and its keys. Values set by flags have none.
#[derive(Clone, Default)]
pub(crate) struct Origins {
    pub(crate) block: Option<Origin>,
    /// The location of each key. This is a `Vec` because a map takes at least 500 bytes, and an agent may keep thousands of small blocks.
    pub(crate) keys: Vec<(&'static str, Origin)>,
}

impl Origins {
    /// Returns the origin of a key's last occurrence.
    pub(crate) fn of_key(&self, key: &str) -> Option<&Origin> {
        self.keys.iter().rfind(|(name, _)| *name == key).map(|(_, origin)| origin)
    }
}

/// `message`, followed by its origin if that is known.
pub fn located(message: impl fmt::Display, origin: Option<&Origin>) -> String {
    let message = message.to_string();
    match origin {
        Some(origin) => format!("{} ({origin})", message.trim_end()),
        None => message,
    }
}
