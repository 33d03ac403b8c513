//! Detects request heads that hyper would reject, and rewrites them into a form that it accepts.

use http::{HeaderMap, HeaderName, HeaderValue, Method};
use memchr::{memchr, memchr_iter};
use std::borrow::Cow;

/// Length of the longest request target that fits into an `http::Uri`.
const TARGET_MAX: usize = u16::MAX as usize - 1;
/// Number of headers that hyper parses without allocating.
const HEADERS_PLAIN: usize = 100;
/// Number of headers that are passed to hyper when a large request head is rewritten. Connection-level headers do not count.
const HEADERS_KEPT: usize = 50;
/// Maximum number of headers in a request.
pub const HEADERS_MAX: usize = 10_000;
/// Largest request head that is passed to hyper without being rewritten.
const BYTES_PLAIN: usize = 256 << 10;
/// Longest header, in bytes, that is passed to hyper when a large request head is rewritten. Connection-level headers are exempt.
const KEPT_HEADER_BYTES_MAX: usize = 4096;

/// Classification of the input where a request head is expected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum HeadKind {
    /// An incomplete head.
    Part,
    /// Input to pass to hyper unchanged: an acceptable head, or not a head at all.
    Plain { length: usize },
    /// A head that must be rewritten for hyper.
    Odd { length: usize },
}

/// The parts removed from a request head before hyper parsed it, and any anomalies found.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Odd {
    /// The client sent a TLS handshake instead of a request.
    pub tls: bool,
    /// Whether the request head exceeded a limit, so that hyper received a placeholder. See [`crate::Line::report_oversized`].
    pub is_oversized: bool,
    /// Whether a folded header mentions `Content-Length` or `Transfer-Encoding`. If so, a proxy may disagree about where the body ends.
    pub has_folded_framing: bool,
    /// The original request target, if it was replaced with `/`.
    pub(crate) target: Option<Vec<u8>>,
    /// Request headers that were removed before the head was passed to hyper.
    pub(crate) headers: Vec<(HeaderName, HeaderValue)>,
}

impl Odd {
    /// Restores the removed headers. Returns the original request target if it was replaced with `/`.
    pub fn restore(self, headers: &mut HeaderMap) -> Option<Vec<u8>> {
        for (name, value) in self.headers {
            // Cannot fail: `HEADERS_MAX` is below the capacity of a `HeaderMap`.
            let _ = headers.try_append(name, value);
        }
        self.target
    }
}

/// Classifies input where a head is expected. The bytes before `from` were already searched for the end of the head.
pub(super) fn classify(bytes: &[u8], from: usize) -> HeadKind {
    let plain = HeadKind::Plain { length: bytes.len() };
    if is_tls(bytes) {
        return HeadKind::Odd { length: bytes.len() };
    }
    // Leading empty lines are allowed.
    let Some(start) = bytes.iter().position(|b| !matches!(b, b'\r' | b'\n')) else { return plain };
    let Some(line_end) = memchr(b'\n', &bytes[start..]).map(|n| start + n) else {
        return if Method::from_bytes(&bytes[start..=start]).is_ok() { HeadKind::Part } else { plain };
    };
    let Some((_, target, _)) = words(&bytes[start..line_end]) else { return plain };
    let Some(length) = end(bytes, from.saturating_sub(3).max(line_end)) else { return HeadKind::Part };
    let is_odd = (target.len() > TARGET_MAX || target.iter().any(|b| is_odd(*b)))
        && !target.iter().any(u8::is_ascii_control);
    let (lines, folded) = lines(&bytes[line_end..length]);
    // `lines` includes the empty line that ends the head.
    if is_odd || folded || lines > HEADERS_PLAIN + 1 || length > BYTES_PLAIN {
        HeadKind::Odd { length }
    } else {
        HeadKind::Plain { length }
    }
}

/// Returns the number of lines, and whether any is a folded continuation line.
fn lines(bytes: &[u8]) -> (usize, bool) {
    let (mut lines, mut folded) = (0, false);
    for first in memchr_iter(b'\n', bytes).filter_map(|end| bytes.get(end + 1)) {
        lines += 1;
        folded |= matches!(first, b' ' | b'\t');
    }
    (lines, folded)
}

pub(super) fn has_too_many_headers(head: &[u8]) -> bool {
    let head = head.trim_ascii();
    let line_starts = memchr_iter(b'\n', head).filter_map(|end| head.get(end + 1));
    line_starts.filter(|first| !matches!(first, b' ' | b'\t')).count() > HEADERS_MAX
}

fn is_tls(bytes: &[u8]) -> bool {
    // A TLS handshake record, version 3.x.
    matches!(bytes, [0x16, 3, ..])
}

/// Splits the request line into method, target and version.
fn words(line: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let mut words = line.strip_suffix(b"\r").unwrap_or(line).split(|b| *b == b' ');
    match (words.next(), words.next(), words.next(), words.next()) {
        (Some(method), Some(target), Some(version), None) => Some((method, target, version)),
        _ => None,
    }
}

/// Returns the offset after the first empty line, which ends the head.
fn end(bytes: &[u8], from: usize) -> Option<usize> {
    let mut at = from;
    while let Some(n) = memchr(b'\n', &bytes[at..]) {
        at += n + 1;
        match bytes[at..] {
            [b'\n', ..] => return Some(at + 1),
            [b'\r', b'\n', ..] => return Some(at + 2),
            _ => {}
        }
    }
    None
}

/// Whether `http::Uri` rejects this byte or treats it as the end of the target.
pub fn is_odd(byte: u8) -> bool {
    matches!(byte, b'"' | b'<' | b'>' | b'`' | b'#') || !byte.is_ascii()
}

/// Returns a replacement for `head` that hyper accepts, and the parts that were removed.
pub(super) fn reduce(head: &[u8]) -> (Vec<u8>, Odd) {
    let mut odd = Odd { tls: is_tls(head), ..Odd::default() };
    if odd.tls {
        return (b"GET / HTTP/1.0\r\n\r\n".to_vec(), odd);
    }
    let start = head.iter().position(|b| !matches!(b, b'\r' | b'\n')).unwrap_or(0);
    let mut lines = head[start..].split(|b| *b == b'\n').map(|l| l.strip_suffix(b"\r").unwrap_or(l));
    let first = lines.next().unwrap_or_default();
    let mut out = Vec::with_capacity(head.len().min(16 << 10));
    // Keep the leading empty lines: hyper may already have read a CR whose LF is in this buffer.
    out.extend_from_slice(&head[..start]);
    match words(first) {
        Some((method, target, version)) if target.len() > TARGET_MAX || target.iter().any(|b| is_odd(*b)) => {
            odd.target = Some(target.to_vec());
            for part in [method, b" / ", version] {
                out.extend_from_slice(part);
            }
        }
        _ => out.extend_from_slice(first),
    }
    out.extend_from_slice(b"\r\n");
    let lines = unfolded(lines.take_while(|l| !l.is_empty()));
    odd.has_folded_framing =
        lines.iter().any(|line| matches!(line, Cow::Owned(joined) if mentions_framing(joined)));
    let strips_headers =
        (lines.len() > HEADERS_PLAIN || head.len() > BYTES_PLAIN) && lines.len() <= HEADERS_MAX;
    for (at, line) in lines.into_iter().enumerate() {
        if strips_headers
            && (at >= HEADERS_KEPT || line.len() > KEPT_HEADER_BYTES_MAX)
            && let Some(header) = header(&line)
        {
            odd.headers.push(header);
        } else {
            out.extend_from_slice(&line);
            out.extend_from_slice(b"\r\n");
        }
    }
    out.extend_from_slice(b"\r\n");
    (out, odd)
}

fn mentions_framing(line: &[u8]) -> bool {
    let line = String::from_utf8_lossy(line).to_ascii_lowercase();
    line.contains("content-length") || line.contains("transfer-encoding")
}

/// Joins folded headers (obs-fold) into one line each.
fn unfolded<'a>(lines: impl Iterator<Item = &'a [u8]>) -> Vec<Cow<'a, [u8]>> {
    let mut out: Vec<Cow<'a, [u8]>> = Vec::new();
    for line in lines {
        match out.last_mut() {
            Some(last) if line.starts_with(b" ") || line.starts_with(b"\t") => {
                let last = last.to_mut();
                last.push(b' ');
                last.extend_from_slice(line.trim_ascii());
            }
            _ => out.push(Cow::Borrowed(line)),
        }
    }
    out
}

/// Parses a header that can be hidden from hyper. Returns `None` for connection-level and malformed headers, which hyper must see.
fn header(line: &[u8]) -> Option<(HeaderName, HeaderValue)> {
    let colon = line.iter().position(|b| *b == b':')?;
    let name = HeaderName::from_bytes(&line[..colon]).ok()?;
    let connection =
        ["connection", "content-length", "expect", "host", "te", "trailer", "transfer-encoding", "upgrade"];
    if connection.contains(&name.as_str()) {
        return None;
    }
    Some((name, HeaderValue::from_bytes(line[colon + 1..].trim_ascii()).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heads_are_classified() {
        let many = format!("GET / HTTP/1.1\r\n{}\r\n", "A: b\r\n".repeat(101));
        let long = format!("GET /{} HTTP/1.1\r\n\r\n", "a".repeat(70_000));
        for (head, seen) in [
            ("GET /v1/kv/a?raw HTTP/1.1\r\nHost: x\r\n\r\nbody", HeadKind::Plain { length: 38 }),
            ("\r\nGET / HTTP/1.1\n\nGET", HeadKind::Plain { length: 18 }),
            ("GET /", HeadKind::Part),
            ("GET / HTTP/1.1\r\nHost: x\r\n", HeadKind::Part),
            ("GET /?a=\"b\" HTTP/1.1\r\n\r\n", HeadKind::Odd { length: 24 }),
            ("GET /é HTTP/1.1\r\n\r\n", HeadKind::Odd { length: 20 }),
            ("GET /\u{1}\" HTTP/1.1\r\n\r\n", HeadKind::Plain { length: 20 }),
            ("GET / HTTP/1.1\r\nA: b\r\n c\r\n\r\n", HeadKind::Odd { length: 28 }),
            ("no request\r\n", HeadKind::Plain { length: 12 }),
            ("\u{1}\u{2}", HeadKind::Plain { length: 2 }),
            ("\u{16}\u{3}\u{1}", HeadKind::Odd { length: 3 }),
            (&many, HeadKind::Odd { length: many.len() }),
            (&long, HeadKind::Odd { length: long.len() }),
        ] {
            assert_eq!(classify(head.as_bytes(), 0), seen, "{:.40}", head);
            // Resuming after an incomplete prefix must give the same result as classifying the whole head at once.
            for cut in 1..head.len().min(60) {
                let begun = classify(&head.as_bytes()[..cut], 0);
                if begun == HeadKind::Part {
                    assert_eq!(classify(head.as_bytes(), cut), seen, "{:.40} cut at {cut}", head);
                }
            }
        }
    }

    #[test]
    fn nothing_is_lost() {
        let (head, odd) =
            reduce(b"GET http://h:1/v1/a<b>?filter=x==\"y\"&z=%20# HTTP/1.1\r\nHost: h\r\n\r\n");
        assert_eq!(head, b"GET / HTTP/1.1\r\nHost: h\r\n\r\n");
        assert_eq!(odd.target.unwrap(), b"http://h:1/v1/a<b>?filter=x==\"y\"&z=%20#");

        let mut many = "PUT /x HTTP/1.1\r\n".to_owned();
        (0..150).for_each(|i| many.push_str(&format!("X-{i}: {i}\r\n")));
        many.push_str("Content-Length: 5\r\nbroken\r\n\r\n");
        let (head, odd) = reduce(many.as_bytes());
        let head = String::from_utf8(head).unwrap();
        assert!(
            head.starts_with("PUT /x HTTP/1.1\r\nX-0: 0\r\n")
                && head.ends_with("Content-Length: 5\r\nbroken\r\n\r\n")
        );
        assert_eq!((head.lines().count(), odd.headers.len()), (1 + 52 + 1, 100));
        assert_eq!(odd.headers[99].1, "149");
        assert!(reduce(b"\x16\x03\x01\x00").1.tls);
        let folded = reduce(b"GET / HTTP/1.1\r\nA: b\r\n c\r\n\td\r\nE: f\r\n\r\n");
        assert_eq!(folded, (b"GET / HTTP/1.1\r\nA: b c d\r\nE: f\r\n\r\n".to_vec(), Odd::default()));
    }
}
