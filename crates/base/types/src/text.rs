//! Text of the files that people bring: configuration, definitions, entries, exports, keys, tokens.
//!
//! Editors save UTF-8 with and without a byte-order mark, UTF-16, and three kinds of line ends; [`decode`] makes one text of
//! all of them. What is in an older encoding cannot be told from what it would mean in another one, so it is refused with its
//! place, before anything of it is used. Errors never show what the file says, which may be a secret.

use std::borrow::Cow;

const UTF8_MARK: &[u8] = b"\xef\xbb\xbf";

/// Why bytes are not taken for text, and where. `Display` says what to do.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("line {line}, column {column}: {why}; save it as UTF-8")]
pub struct NotText {
    /// Line, from 1.
    pub line: u32,
    /// Column in characters, from 1.
    pub column: u32,
    /// What is wrong there.
    pub why: Why,
}

/// What is wrong with bytes that should be text.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Why {
    /// A byte that UTF-8 does not have in this place.
    #[error("byte 0x{0:02X} is not UTF-8, the text seems to be in an older encoding such as Windows-1252")]
    Byte(u8),
    /// Half a character of UTF-16.
    #[error("the text is in UTF-16 and damaged here")]
    Half,
    /// UTF-32, which no editor writes by itself.
    #[error("the text is in UTF-32")]
    Utf32,
}

impl From<NotText> for std::io::Error {
    fn from(e: NotText) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, e)
    }
}

/// The text in `bytes`: UTF-8 or UTF-16, without a byte-order mark and with `\n` as the end of each line.
///
/// # Errors
/// [`NotText`] for everything else.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let text = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
            return Err(NotText { line: 1, column: 1, why: Why::Utf32 });
        }
        [0xff, 0xfe, rest @ ..] => Cow::Owned(utf16(rest, u16::from_le_bytes)?),
        [0xfe, 0xff, rest @ ..] => Cow::Owned(utf16(rest, u16::from_be_bytes)?),
        // No text has a zero byte, so one beside the first character gives UTF-16 away without a mark.
        [1..=255, 0, ..] => Cow::Owned(utf16(bytes, u16::from_le_bytes)?),
        [0, 1..=255, ..] => Cow::Owned(utf16(bytes, u16::from_be_bytes)?),
        _ => Cow::Borrowed(utf8(bytes.strip_prefix(UTF8_MARK).unwrap_or(bytes))?),
    };
    Ok(match text {
        Cow::Borrowed(text) => line_ends(text),
        Cow::Owned(text) => Cow::Owned(line_ends(&text).into_owned()),
    })
}

/// `bytes` as they are, if they are UTF-8.
///
/// # Errors
/// [`NotText`] with the place of the first byte that is not.
pub fn utf8(bytes: &[u8]) -> Result<&str, NotText> {
    std::str::from_utf8(bytes).map_err(|e| {
        let (before, rest) = bytes.split_at(e.valid_up_to());
        let before = String::from_utf8_lossy(before);
        not_text(&before, Why::Byte(rest.first().copied().unwrap_or_default()))
    })
}

/// The text of a PEM file. Programs write names of people and authorities around the blocks in any encoding, and nobody reads
/// them, so they refuse nothing.
pub fn pem(bytes: &[u8]) -> Cow<'_, str> {
    decode(bytes).unwrap_or_else(|_foreign_remarks| String::from_utf8_lossy(bytes))
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, NotText> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut out = String::with_capacity(bytes.len());
    for ch in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        match ch {
            Ok(ch) => out.push(ch),
            Err(_unpaired) => return Err(not_text(&out, Why::Half)),
        }
    }
    if rest.is_empty() { Ok(out) } else { Err(not_text(&out, Why::Half)) }
}

fn line_ends(text: &str) -> Cow<'_, str> {
    if text.contains('\r') {
        Cow::Owned(text.replace("\r\n", "\n").replace('\r', "\n"))
    } else {
        Cow::Borrowed(text)
    }
}

fn not_text(before: &str, why: Why) -> NotText {
    let before = line_ends(before);
    let (lines, last) = before
        .rsplit_once('\n')
        .map_or((0, &*before), |(all, last)| (1 + all.bytes().filter(|b| *b == b'\n').count(), last));
    let number = |n: usize| u32::try_from(n + 1).unwrap_or(u32::MAX);
    NotText { line: number(lines), column: number(last.chars().count()), why }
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
    fn one_text_however_it_is_saved() {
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
        for nothing in [&b""[..], UTF8_MARK, b"\xff\xfe", b"\xfe\xff"] {
            assert_eq!(decode(nothing).as_deref(), Ok(""));
        }
    }

    #[test]
    fn an_older_encoding_is_refused_with_its_place() {
        for ends in ["\n", "\r\n", "\r"] {
            let mut bytes = format!("{{{ends}\"Zürich\": 1,{ends}\"Caf").into_bytes();
            bytes.extend(b"\xe9\": 2}");
            let e = decode(&bytes).unwrap_err();
            assert_eq!((e.line, e.column, &e.why), (3, 5, &Why::Byte(0xe9)));
            let said = e.to_string();
            assert!(said.starts_with("line 3, column 5: byte 0xE9 ") && !said.contains("Caf"), "{said}");
        }
        assert_eq!(
            decode(b"\xff\xfea\0\n\0\0\xd8").unwrap_err(),
            NotText { line: 2, column: 1, why: Why::Half }
        );
        assert_eq!(decode(b"\xfe\xff\0a\0").unwrap_err(), NotText { line: 1, column: 2, why: Why::Half });
        assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0").unwrap_err().why, Why::Utf32);
        assert_eq!(utf8(b"\xef\xbb\xbfa\r\n"), Ok("\u{feff}a\r\n"), "as it is");
    }

    #[test]
    fn remarks_around_certificates_may_be_anything() {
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
