//! Handles request bodies that are not valid UTF-8.
//!
//! Such a body is rejected, because lossy decoding would store corrupted names and values. Check output is the exception: scripts
//! print arbitrary bytes, and the check result matters more than its exact text.

use std::{borrow::Cow, fmt};

/// The position of invalid UTF-8 in a body.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BadText {
    /// The JSON key of the member whose key or value contains the invalid bytes.
    pub key: Option<String>,
    /// The 1-based line number.
    pub line: usize,
    /// The 1-based byte offset in the body.
    pub byte: usize,
}

impl fmt::Display for BadText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(key) = &self.key {
            write!(f, "the text of {} is not UTF-8", super::quote(key))?;
        } else {
            f.write_str("it is not UTF-8")?;
        }
        write!(f, " (line {}, byte {})", self.line, self.byte)
    }
}

/// Decodes the body as UTF-8. Invalid bytes are replaced in check output, and are an error anywhere else.
pub(super) fn text_of(body: &[u8]) -> Result<Cow<'_, str>, BadText> {
    // Strip the byte order mark.
    let body = body.strip_prefix(b"\xef\xbb\xbf").unwrap_or(body);
    match std::str::from_utf8(body) {
        Ok(text) => Ok(Cow::Borrowed(text)),
        Err(_) => find_invalid_outside_output(body).map_or_else(|| Ok(String::from_utf8_lossy(body)), Err),
    }
}

/// Replaces unpaired UTF-16 surrogate escapes such as `\ud83d` with U+FFFD, or returns `None` if there are none. Clients produce them by
/// truncating a string in the middle of a character.
pub(super) fn without_halves(text: &str) -> Option<String> {
    let code = |at: usize| {
        let digits = text.get(at..at + 6)?.strip_prefix("\\u")?;
        u32::from_str_radix(digits, 16).ok()
    };
    let (mut out, mut from, mut at) = (String::new(), 0, 0);
    while let Some(n) = text.get(at..).and_then(|rest| rest.find('\\')) {
        at += n;
        at += match (code(at), code(at + 6)) {
            (Some(0xD800..=0xDBFF), Some(0xDC00..=0xDFFF)) => 12,
            (Some(0xD800..=0xDFFF), _) => {
                out.push_str(&text[from..at]);
                out.push_str("\\ufffd");
                from = at + 6;
                6
            }
            // Skip the escaped character, which may itself be a backslash.
            _ => 1 + text[at + 1..].chars().next().map_or(0, char::len_utf8),
        };
    }
    (from > 0).then(|| out + &text[from..])
}

fn find_invalid_outside_output(body: &[u8]) -> Option<BadText> {
    let (mut key, mut at) = (None, 0);
    while at < body.len() {
        if body[at] != b'"' {
            if !body[at].is_ascii() {
                return Some(error_at(body, None, at));
            }
            at += 1;
            continue;
        }
        let end = string_end(body, at + 1);
        let string = &body[at + 1..end];
        let after = body.get(end + 1..).unwrap_or_default();
        if after.iter().find(|b| !b.is_ascii_whitespace()) == Some(&b':') {
            key = Some(string);
        }
        if let Err(e) = std::str::from_utf8(string)
            && !key.is_some_and(|k| k.eq_ignore_ascii_case(b"output"))
        {
            return Some(error_at(body, key, at + 1 + e.valid_up_to()));
        }
        at = end + 1;
    }
    None
}

/// Returns the offset of the closing quote of the string that starts at `at`.
fn string_end(body: &[u8], mut at: usize) -> usize {
    while at < body.len() && body[at] != b'"' {
        at += if body[at] == b'\\' { 2 } else { 1 };
    }
    at.min(body.len())
}

fn error_at(body: &[u8], key: Option<&[u8]>, at: usize) -> BadText {
    BadText {
        key: key.map(|k| String::from_utf8_lossy(k).into_owned()),
        line: 1 + body[..at].iter().filter(|b| **b == b'\n').count(),
        byte: at + 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(body: &[u8]) -> Option<String> {
        text_of(body).err().map(|e| e.to_string())
    }

    #[test]
    fn reports_the_position() {
        for (body, why) in [
            (&b"{\"Name\":\"caf\xe9\"}"[..], "the text of \"Name\" is not UTF-8 (line 1, byte 13)"),
            (b"{\n\"Tags\" : [\"a\\\"\",\n\"\xe9\"]}", "the text of \"Tags\" is not UTF-8 (line 3, byte 21)"),
            (b"{\"caf\xe9\":1}", "the text of \"caf\u{fffd}\" is not UTF-8 (line 1, byte 6)"),
            (b"[\"\xe9\"]", "it is not UTF-8 (line 1, byte 3)"),
            (b"\xff\xfe{\0\"\0", "it is not UTF-8 (line 1, byte 1)"),
            (b"{\"a\":\"\xe9", "the text of \"a\" is not UTF-8 (line 1, byte 7)"),
            (b"\"\\", "never"),
        ] {
            match refused(body) {
                Some(text) => assert_eq!(text, why),
                None => assert_eq!(why, "never"),
            }
        }
    }

    #[test]
    fn lone_surrogates_are_replaced() {
        for (text, whole) in [
            (r#""a\ud83d""#, Some(r#""a\ufffd""#)),
            (r#""\ud83d\ude00\ude00\\ud83d""#, Some(r#""\ud83d\ude00\ufffd\\ud83d""#)),
            (r#""\ud83d\ud83d\ude00é\é""#, Some(r#""\ufffd\ud83d\ude00é\é""#)),
            (r#""\ud83d\ude00 \u00e9 \u+123""#, None),
            ("\\", None),
            ("\\ud8", None),
        ] {
            assert_eq!(without_halves(text).as_deref(), whole, "{text}");
        }
    }

    #[test]
    fn check_output_and_bom_are_accepted() {
        assert_eq!(text_of(b"{\"Output\":\"caf\xe9\"}").as_deref(), Ok("{\"Output\":\"caf\u{fffd}\"}"));
        assert_eq!(text_of("\u{feff}{\"a\":\"é\"}".as_bytes()).as_deref(), Ok("{\"a\":\"é\"}"));
        assert!(refused(b"{\"output\":\"\xe9\",\"Name\":\"\xe9\"}").unwrap().contains("\"Name\""));
    }
}
