//! Envoy's format strings, used in access logs and header values: text with command operators such as `%REQ(:METHOD):10%`.
//!
//! Every `%` must start an operator or `%%`. A single stray `%` makes Envoy reject the whole listener or route table.

use std::{collections::BTreeMap, sync::LazyLock};

/// Longest argument of a command operator, in bytes.
pub const ARGUMENT_BYTES_MAX: usize = 2048;

/// Maps each command operator to the kind of argument that it takes.
static OPERATORS: LazyLock<BTreeMap<&str, &str>> = LazyLock::new(|| {
    let lines = include_str!("operators.txt").lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| line.split_once(' ')).collect()
});

/// The reason why a `%` does not start a valid operator.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FormatError<'a> {
    /// A literal percent sign, as in `50% off` or `%C3%A9`.
    #[error("a % that begins no command operator must be written as %%")]
    Percent,
    /// An operator name that Envoy does not know.
    #[error("%{0:.64}% is not an Envoy command operator (write %% for a percent sign)")]
    Unknown(&'a str),
    /// A known operator with invalid syntax.
    #[error("the command operator {0} has invalid arguments or no closing %")]
    Syntax(&'a str),
}

/// The errors in an Envoy format string, each with the byte offset of the offending `%`.
pub fn errors(format: &str) -> impl Iterator<Item = (usize, FormatError<'_>)> {
    let mut next = 0;
    std::iter::from_fn(move || {
        loop {
            let at = next + format[next..].find('%')?;
            next = at + 1;
            match operator(&format[next..]) {
                Ok(rest) => next = format.len() - rest.len(),
                Err(error) => return Some((at, error)),
            }
        }
    })
}

/// The names of the valid command operators in an Envoy format string.
pub fn operators(format: &str) -> impl Iterator<Item = &str> {
    let mut rest = format;
    std::iter::from_fn(move || {
        loop {
            let (_, text) = rest.split_once('%')?;
            let read = operator(text);
            rest = read.unwrap_or(text);
            if read.is_ok() && !text.starts_with('%') {
                return Some(split_name(text).0);
            }
        }
    })
}

/// Escapes every `%` that is not part of a valid operator, so that Envoy accepts the format.
pub fn escape(format: &str) -> String {
    let (mut out, mut copied) = (String::with_capacity(format.len()), 0);
    for (at, _) in errors(format) {
        out.push_str(&format[copied..=at]);
        copied = at;
    }
    out + &format[copied..]
}

/// Parses the operator after an opening `%`, and returns the text after the closing `%`.
fn operator(text: &str) -> Result<&str, FormatError<'_>> {
    if let Some(rest) = text.strip_prefix('%') {
        return Ok(rest);
    }
    let (name, rest) = split_name(text);
    let Some(kind) = OPERATORS.get(name) else {
        let url_encoded = name.bytes().take(2).all(|b| b.is_ascii_hexdigit());
        let intended = name.len() > 2 && !url_encoded && rest.starts_with(['%', '(']);
        return Err(if intended { FormatError::Unknown(name) } else { FormatError::Percent });
    };
    let parts = match rest.strip_prefix('(') {
        None => ending(rest).map(|end| ("", end)),
        Some(inner) => {
            let line = inner.bytes().take(ARGUMENT_BYTES_MAX + 1).take_while(|b| !b"\0\r\n".contains(b));
            let mut closing = line.enumerate().filter(|(_, b)| *b == b')');
            closing.find_map(|(at, _)| Some((&inner[..at], ending(&inner[at + 1..])?)))
        }
    };
    match parts {
        Some((argument, (length, rest))) if accepts(kind, argument, length) => Ok(rest),
        _ => Err(FormatError::Syntax(name)),
    }
}

/// Splits `text` into the leading operator name and the rest.
fn split_name(text: &str) -> (&str, &str) {
    let rest = text.trim_start_matches(|c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_');
    text.split_at(text.len() - rest.len())
}

/// Parses `%` or `:LENGTH%`, and returns the length and the remaining text.
fn ending(text: &str) -> Option<(Option<&str>, &str)> {
    let Some(text) = text.strip_prefix(':') else { return Some((None, text.strip_prefix('%')?)) };
    let (digits, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    Some((Some(digits), rest.strip_prefix('%').filter(|_| !digits.is_empty())?))
}

fn accepts(kind: &str, argument: &str, length: Option<&str>) -> bool {
    let truncates = matches!(kind, "text" | "json" | "header" | "state" | "metadata" | "path" | "query");
    if length.is_some_and(|digits| !truncates || digits.parse::<u32>().is_err()) {
        return false;
    }
    let parts: Vec<&str> = argument.split(':').collect();
    match (kind, &parts[..]) {
        ("text" | "key", _) => !argument.is_empty(),
        ("json", _) => {
            serde_json::from_str::<serde_json::Value>(argument).is_ok_and(|v| v["operators"].get(0).is_some())
        }
        ("header", _) => {
            let mut names = argument.splitn(2, '?');
            names.all(|name| is_header_name(name.strip_prefix(':').unwrap_or(name)))
        }
        // Reject strftime's `%n`, which expands to a line break.
        ("time", _) => !argument.split('%').skip(1).any(|directive| {
            directive
                .trim_start_matches(|c: char| c.is_ascii_digit() || "-_^#EO".contains(c))
                .starts_with('n')
        }),
        ("state", [key] | [key, "PLAIN" | "TYPED"]) => !key.is_empty(),
        ("state", [key, "FIELD", field]) => !key.is_empty() && !field.is_empty(),
        ("option", _)
        | ("plain", [""])
        | ("interval", [_, _] | [_, _, "ms" | "us" | "ns"])
        | ("status", ["" | "CAMEL_STRING" | "SNAKE_STRING" | "NUMBER"])
        | ("metadata", ["DYNAMIC" | "CLUSTER" | "ROUTE" | "UPSTREAM_HOST" | "VIRTUAL_HOST", ..])
        | ("metadata", ["LISTENER" | "LISTENER_FILTER_CHAIN", ..])
        | ("path", ["" | "WQ" | "NQ"] | ["" | "WQ" | "NQ", "ORIG" | "PATH" | "ORIG_OR_PATH"])
        | ("query", ["" | "ORIG" | "DECODED"])
        | ("sni", ["" | "SNI_ONLY" | "SNI_FIRST" | "HOST_FIRST"])
        | ("sni", ["SNI_ONLY" | "SNI_FIRST" | "HOST_FIRST", "ORIG" | "HOST" | "ORIG_OR_HOST"]) => true,
        _ => false,
    }
}

/// Whether a name is an HTTP field name (a token of RFC 9110).
pub fn is_header_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&b))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operators_stay_and_other_percent_signs_are_escaped() {
        for valid in ["", "100%%", "%REQ(x-a?:path):9%%PROTOCOL%", "[%START_TIME(%s.%3f)%]", "%CEL(size(a))%"]
        {
            assert_eq!((errors(valid).next(), escape(valid).as_str()), (None, valid));
        }
        for (format, escaped, error) in [
            ("50% off", "50%% off", FormatError::Percent),
            ("caf%C3%A9", "caf%%C3%%A9", FormatError::Percent),
            ("%STATUS% %PROTOCOL%", "%%STATUS%% %PROTOCOL%", FormatError::Unknown("STATUS")),
            ("%REQ%", "%%REQ%%", FormatError::Syntax("REQ")),
            ("%PROTOCOL:3%", "%%PROTOCOL:3%%", FormatError::Syntax("PROTOCOL")),
            ("%DURATION", "%%DURATION", FormatError::Syntax("DURATION")),
        ] {
            assert_eq!(errors(format).next().map(|(_, e)| e), Some(error));
            assert_eq!(escape(format), escaped);
        }
    }

    #[test]
    fn operators_are_listed_by_name() {
        let found = operators("5% %%HOSTNAME%% %START_TIME(%s)%%REQ(a):3%%%%PROTOCOL%");
        assert_eq!(found.collect::<Vec<_>>(), ["START_TIME", "REQ", "PROTOCOL"]);
    }

    proptest::proptest! {
        #[test]
        fn an_escaped_format_is_valid(format in "(%|%REQ|%START_TIME|%DURATION%|[():é1a ]){0,12}") {
            assert_eq!(errors(&escape(&format)).next(), None);
        }
    }
}
