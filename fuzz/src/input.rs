//! Splits a fuzz input into several messages.

/// Separates messages. Unlike a length prefix, a separator survives the fuzzer's byte insertions and deletions.
const SEPARATOR: &[u8] = b"\n--\n";
/// The maximum number of messages in one fuzz input, which bounds its run time.
const PARTS_MAX: usize = 16;

/// Splits an input at each line `--`. The last part holds the rest.
pub(crate) fn parts(mut input: &[u8]) -> Vec<&[u8]> {
    let mut parts = Vec::new();
    while parts.len() + 1 < PARTS_MAX
        && let Some((part, rest)) = split_once(input, SEPARATOR)
    {
        parts.push(part);
        input = rest;
    }
    parts.push(input);
    parts
}

pub(crate) fn split_once<'a>(bytes: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let at = memchr::memmem::find(bytes, separator)?;
    Some((&bytes[..at], &bytes[at + separator.len()..]))
}

/// Prefixes `bytes` with their length as a little-endian `u32`.
pub(crate) fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_le_bytes(), bytes].concat()
}
