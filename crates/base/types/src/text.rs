//! Decodes user-supplied text files: configuration, definitions, config entries, exports, keys and tokens.
//!
//! [`decode`] accepts UTF-8 with or without a byte-order mark, UTF-16, and LF, CRLF or CR line endings. Legacy encodings are
//! ambiguous, so they are rejected with the position of the first invalid byte. Errors never quote the content, which may be secret.
//!
//! Also has the small text formats that several crates share.

use std::borrow::Cow;

const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

/// An encoding error and its position. `Display` includes advice.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("line {line}, column {column}: {why}; save it as UTF-8")]
pub struct NotText {
    /// Line, from 1.
    pub line: u32,
    /// Column in characters, from 1.
    pub column: u32,
    /// The kind of error.
    pub why: ErrorKind,
}

/// The kind of an encoding error.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ErrorKind {
    /// An invalid UTF-8 byte.
    #[error("byte 0x{0:02X} is not UTF-8, the text seems to be in an older encoding such as Windows-1252")]
    Byte(u8),
    /// An unpaired surrogate or a truncated code unit in UTF-16.
    #[error("the text is invalid UTF-16")]
    Utf16,
    /// UTF-32, which no editor writes by default.
    #[error("the text is in UTF-32")]
    Utf32,
}

impl From<NotText> for std::io::Error {
    fn from(e: NotText) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, e)
    }
}

/// Decodes UTF-8 or UTF-16, strips the byte-order mark, and normalizes line endings to LF.
///
/// # Errors
/// [`NotText`] for any other encoding.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let text = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
            return Err(NotText { line: 1, column: 1, why: ErrorKind::Utf32 });
        }
        [0xff, 0xfe, rest @ ..] => Cow::Owned(utf16(rest, u16::from_le_bytes)?),
        [0xfe, 0xff, rest @ ..] => Cow::Owned(utf16(rest, u16::from_be_bytes)?),
        // Text has no NUL, so a zero byte in the first code unit indicates UTF-16 without a byte-order mark.
        [1..=255, 0, ..] => Cow::Owned(utf16(bytes, u16::from_le_bytes)?),
        [0, 1..=255, ..] => Cow::Owned(utf16(bytes, u16::from_be_bytes)?),
        _ => Cow::Borrowed(utf8(bytes.strip_prefix(UTF8_BOM).unwrap_or(bytes))?),
    };
    Ok(match text {
        Cow::Borrowed(text) => normalize_line_endings(text),
        Cow::Owned(text) => Cow::Owned(normalize_line_endings(&text).into_owned()),
    })
}

fn utf8(bytes: &[u8]) -> Result<&str, NotText> {
    std::str::from_utf8(bytes).map_err(|e| {
        let (before, rest) = bytes.split_at(e.valid_up_to());
        let before = String::from_utf8_lossy(before);
        not_text(&before, ErrorKind::Byte(rest.first().copied().unwrap_or_default()))
    })
}

/// Decodes a PEM file, lossily if needed. This is safe because only the ignored text between blocks can be in another encoding.
pub fn pem(bytes: &[u8]) -> Cow<'_, str> {
    decode(bytes).unwrap_or_else(|_error| String::from_utf8_lossy(bytes))
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, NotText> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut out = String::with_capacity(bytes.len());
    for ch in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        match ch {
            Ok(ch) => out.push(ch),
            Err(_unpaired) => return Err(not_text(&out, ErrorKind::Utf16)),
        }
    }
    if rest.is_empty() { Ok(out) } else { Err(not_text(&out, ErrorKind::Utf16)) }
}

fn normalize_line_endings(text: &str) -> Cow<'_, str> {
    if text.contains('\r') {
        Cow::Owned(text.replace("\r\n", "\n").replace('\r', "\n"))
    } else {
        Cow::Borrowed(text)
    }
}

fn not_text(before: &str, why: ErrorKind) -> NotText {
    let before = normalize_line_endings(before);
    let (lines, last) = before
        .rsplit_once('\n')
        .map_or((0, &*before), |(all, last)| (1 + all.bytes().filter(|b| *b == b'\n').count(), last));
    let number = |n: usize| u32::try_from(n + 1).unwrap_or(u32::MAX);
    NotText { line: number(lines), column: number(last.chars().count()), why }
}

/// Returns the message of an OS error, in lower case and without the error number. Scripts match this wording, which is Go's.
pub fn os_words(error: &std::io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or(&text);
    let mut chars = text.chars();
    chars.next().map_or_else(String::new, |first| first.to_lowercase().chain(chars).collect())
}

/// Whether `text` is a UUID, in either letter case.
pub fn is_uuid(text: &str) -> bool {
    text.len() == 36
        && text.bytes().enumerate().all(|(at, b)| match at {
            8 | 13 | 18 | 23 => b == b'-',
            _ => b.is_ascii_hexdigit(),
        })
}

/// Encodes bytes as lower-case hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Parses an unsigned Go duration such as `1h30m` into nanoseconds. Unlike `api::duration`, it has no upper limit, because a stored CA
/// lifetime may overflow 64 bits.
pub fn duration_ns(text: &str) -> Option<f64> {
    let (mut rest, mut total) = (text, 0.0);
    if rest.is_empty() {
        return None;
    }
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let number: f64 = rest[..digits].parse().ok()?;
        rest = &rest[digits..];
        let unit = rest.find(|c: char| c.is_ascii_digit()).unwrap_or(rest.len());
        total += number
            * match &rest[..unit] {
                "ns" => 1.0,
                "us" | "µs" => 1e3,
                "ms" => 1e6,
                "s" => 1e9,
                "m" => 60e9,
                "h" => 3600e9,
                _ => return None,
            };
        rest = &rest[unit..];
    }
    Some(total)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const TEXT: &str = "a = \"Zürich\"\n# 🦀\nb = 1";

    fn units(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn all_supported_encodings_decode_alike() {
        for text in [TEXT.to_owned(), TEXT.replace('\n', "\r\n"), TEXT.replace('\n', "\r")] {
            let marked = format!("\u{feff}{text}");
            for bytes in [
                text.clone().into_bytes(),
                marked.clone().into_bytes(),
                units(&marked, u16::to_le_bytes),
                units(&marked, u16::to_be_bytes),
                units(&text, u16::to_le_bytes),
                units(&text, u16::to_be_bytes),
            ] {
                assert_eq!(decode(&bytes).as_deref(), Ok(TEXT), "{bytes:x?}");
            }
        }
        assert!(matches!(decode(TEXT.as_bytes()), Ok(Cow::Borrowed(_))));
        for nothing in [&b""[..], UTF8_BOM, b"\xff\xfe", b"\xfe\xff"] {
            assert_eq!(decode(nothing).as_deref(), Ok(""));
        }
    }

    #[test]
    fn a_legacy_encoding_is_rejected_with_its_position() {
        for ends in ["\n", "\r\n", "\r"] {
            let mut bytes = format!("{{{ends}\"Zürich\": 1,{ends}\"Caf").into_bytes();
            bytes.extend(b"\xe9\": 2}");
            let e = decode(&bytes).unwrap_err();
            assert_eq!((e.line, e.column, &e.why), (3, 5, &ErrorKind::Byte(0xe9)));
            let message = e.to_string();
            assert!(
                message.starts_with("line 3, column 5: byte 0xE9 ") && !message.contains("Caf"),
                "{message}"
            );
        }
        assert_eq!(
            decode(b"\xff\xfea\0\n\0\0\xd8").unwrap_err(),
            NotText { line: 2, column: 1, why: ErrorKind::Utf16 }
        );
        assert_eq!(
            decode(b"\xfe\xff\0a\0").unwrap_err(),
            NotText { line: 1, column: 2, why: ErrorKind::Utf16 }
        );
        assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0").unwrap_err().why, ErrorKind::Utf32);
        assert_eq!(utf8(b"\xef\xbb\xbfa\r\n"), Ok("\u{feff}a\r\n"), "as it is");
    }

    #[test]
    fn pem_comments_may_use_any_encoding() {
        let block = "-----BEGIN X-----\nAAAA\n-----END X-----\n";
        assert_eq!(pem(&units(&format!("\u{feff}{block}"), u16::to_le_bytes)), block);
        let mut remarked = b"friendlyName: Caf\xe9\n".to_vec();
        remarked.extend(block.as_bytes());
        assert!(pem(&remarked).ends_with(block));
    }

    proptest! {
        #[test]
        fn any_bytes_are_text_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..80)) {
            if let Ok(text) = decode(&bytes) {
                prop_assert!(!text.contains('\r'));
            }
            let _ = pem(&bytes);
        }
    }
}
