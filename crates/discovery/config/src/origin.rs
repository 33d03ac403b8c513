//! Where a setting was written.

use std::{collections::BTreeMap, fmt};
use types::Str;

/// A line of a file.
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

/// The origins of a block and of its keys. What a flag has set has none.
#[derive(Clone, Default)]
pub(crate) struct Origins {
    pub(crate) block: Option<Origin>,
    pub(crate) keys: BTreeMap<&'static str, Origin>,
}

/// `message`, followed by its origin if that is known.
pub fn located(message: impl fmt::Display, origin: Option<&Origin>) -> String {
    let message = message.to_string();
    match origin {
        Some(origin) => format!("{} ({origin})", message.trim_end()),
        None => message,
    }
}
