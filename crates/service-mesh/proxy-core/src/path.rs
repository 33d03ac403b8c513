//! Path normalization. Access rules, routes and the application all see the normalized path.

use std::borrow::Cow;

/// Decodes the percent escape at the start of `text`.
fn escape(text: &[u8]) -> Option<u8> {
    let [b'%', high, low, ..] = *text else { return None };
    u8::try_from(char::from(high).to_digit(16)? * 16 + char::from(low).to_digit(16)?).ok()
}

fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~')
}

/// Whether a byte must be escaped in a path.
fn is_unsafe(byte: u8) -> bool {
    !byte.is_ascii_graphic() || matches!(byte, b'"' | b'<' | b'>' | b'^' | b'`' | b'{' | b'|' | b'}')
}

/// Decodes the percent escapes of the bytes that `wanted` selects.
fn unescape(path: &str, wanted: fn(u8) -> bool) -> String {
    let (mut out, mut rest) = (String::with_capacity(path.len()), path);
    while let Some(at) = rest.find('%') {
        out.push_str(&rest[..at]);
        let found = escape(&rest.as_bytes()[at..]).filter(|byte| byte.is_ascii() && wanted(*byte));
        out.push(found.map_or('%', char::from));
        rest = &rest[at + if found.is_some() { 3 } else { 1 }..];
    }
    out + rest
}

/// The path with `%2F` and `%5C` decoded; `None` if it has neither.
pub(crate) fn unescape_slashes(path: &str) -> Option<String> {
    path.contains('%').then(|| unescape(path, |b| matches!(b, b'/' | b'\\'))).filter(|new| new != path)
}

/// Decodes unreserved characters, escapes unsafe ones, turns backslashes into slashes and resolves dot segments. `None` for a path
/// with `%00`.
pub(crate) fn canonical(path: &str) -> Option<Cow<'_, str>> {
    if !path.bytes().any(|b| b == b'%' || b == b'\\' || is_unsafe(b)) && !path.contains("/.") {
        return Some(Cow::Borrowed(path));
    }
    let (bytes, mut plain, mut at) = (path.as_bytes(), String::with_capacity(path.len()), 0);
    while let Some(&byte) = bytes.get(at) {
        at += 1;
        match (byte, escape(&bytes[at - 1..])) {
            (_, Some(0)) => return None,
            (_, Some(decoded)) if is_unreserved(decoded) => {
                plain.push(decoded.into());
                at += 2;
                // A stray `%` must not combine with decoded hex digits into a new escape: `%%32%65` would otherwise become `%2e`.
                let from = plain.len().saturating_sub(3);
                let stray = plain[from..].rfind('%').map(|found| from + found);
                if let Some(stray) = stray.filter(|_| decoded.is_ascii_hexdigit())
                    && plain.as_bytes()[stray + 1..].iter().all(u8::is_ascii_hexdigit)
                {
                    plain.insert_str(stray + 1, "25");
                }
            }
            (b'\\', _) => plain.push('/'),
            _ if is_unsafe(byte) => plain.push_str(percent_encoding::percent_encode_byte(byte)),
            _ => plain.push(byte.into()),
        }
    }
    let mut out = String::with_capacity(plain.len());
    let mut segments = plain.split('/').skip(1).peekable();
    while let Some(segment) = segments.next() {
        // Treat `..;x` as `..`, because some applications ignore path parameters.
        match segment.split(';').next().unwrap_or_default() {
            "." => {}
            ".." => out.truncate(out.rfind('/').unwrap_or(0)),
            _ => {
                out.extend(["/", segment]);
                continue;
            }
        }
        if segments.peek().is_none() {
            out.push('/');
        }
    }
    Some(Cow::Owned(out))
}

/// Merges adjacent slashes. Returns `None` if there are none.
pub(crate) fn merge_slashes(path: &str) -> Option<String> {
    path.contains("//").then(|| {
        let mut previous = '\0';
        path.chars().filter(|c| std::mem::replace(&mut previous, *c) != '/' || *c != '/').collect()
    })
}

/// Whether an application might see a `..` segment in the path, including next to an escaped slash or a backslash, or with
/// parameters.
pub(crate) fn has_parent_segment(path: &str) -> bool {
    if !path.contains('%') && !path.contains("..") {
        return false;
    }
    let plain = unescape(path, |b| matches!(b, b'/' | b'\\' | b'.' | b';'));
    plain.split(['/', '\\']).any(|segment| segment == ".." || segment.starts_with("..;"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn spellings_of_one_path_agree() {
        for (given, expected) in [
            ("/a/../b", "/b"),
            ("/a/%2e%2E/b/.", "/b/"),
            (r"/a\..\b", "/b"),
            ("/../../a//../b", "/a/b"),
            ("/a/..", "/"),
            ("/a;v/b/..;x/.;/c", "/a;v/c"),
            ("/%61dmin/%2f%20", "/admin/%2f%20"),
            ("/a/.../..b", "/a/.../..b"),
            ("/%%32%65", "/%252e"),
            ("/%%%361", "/%%2561"),
            ("/é\"", "/%C3%A9%22"),
        ] {
            assert_eq!(canonical(given).as_deref(), Some(expected), "{given}");
        }
        assert_eq!(canonical("/a%00"), None);
        assert!(matches!(canonical("/a/b.c"), Some(Cow::Borrowed(_))), "a usual path is not copied");
        assert_eq!(merge_slashes("//a///b/").as_deref(), Some("/a/b/"));
        assert_eq!(unescape_slashes("/a%2Fb%5c%252f").as_deref(), Some(r"/a/b\%252f"));
    }

    #[test]
    fn hidden_parents_are_found() {
        for path in ["/a/..%2fb", "/a/%2E%2e%2Fb", "/a/..%5cb", "/a/..;x/b", "/a%2f..", "/a/..%3B"] {
            assert!(has_parent_segment(path), "{path}");
        }
        for path in ["/projects/group%2Fname", "/compare/a..b", "/a/.../b", "/a;v=1/b"] {
            assert!(!has_parent_segment(path), "{path}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]

        /// Normalization must be idempotent, because the next proxy normalizes the path again and must authorize the path that was routed.
        #[test]
        fn normalizing_twice_changes_nothing(path in r"/(/|\\|\.|%|%2[eEfF5]|%3[0-2]|%65|2|e|0|a|é|;){0,12}") {
            if let Some(once) = canonical(&path) {
                prop_assert!(once.starts_with('/') && !once.split('/').any(|s| s == ".." || s == "."));
                prop_assert_eq!(canonical(&once), Some(Cow::Borrowed(&*once)));
            }
        }
    }
}
