//! Percent-encoded request paths.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

const STEPS: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b':');
const STEP: &AsciiSet = &STEPS.add(b'/');

/// An encoded request path. When it is built from a string, slashes separate segments, as in a KV key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Path(String);

impl Path {
    /// Appends `name` to `route` as a single segment, escaping slashes, because IDs can be URLs or paths.
    pub fn of(route: &str, name: &str) -> Self {
        let name = match name {
            // Escape the dots, or the server would resolve the name as a relative path segment.
            "." | ".." => name.replace('.', "%2E"),
            _ => utf8_percent_encode(name, STEP).to_string(),
        };
        Self(format!("{}{name}", utf8_percent_encode(route, STEPS)))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

impl std::fmt::Display for Path {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<&str> for Path {
    fn from(text: &str) -> Self {
        Self(utf8_percent_encode(text, STEPS).to_string())
    }
}

impl From<&String> for Path {
    fn from(text: &String) -> Self {
        text.as_str().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_one_step_and_keys_are_many() {
        for (name, path) in [
            ("web", "/r/web"),
            ("http://h:1/a?b#c", "/r/http:%2F%2Fh:1%2Fa%3Fb%23c"),
            ("a b%2Fé", "/r/a%20b%252F%C3%A9"),
            ("..", "/r/%2E%2E"),
            ("a.b", "/r/a.b"),
        ] {
            assert_eq!(Path::of("/r/", name).as_str(), path);
        }
        assert_eq!(Path::from("/v1/kv/a//b c?").as_str(), "/v1/kv/a//b%20c%3F");
    }
}
