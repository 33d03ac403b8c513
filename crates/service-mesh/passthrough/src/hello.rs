//! Incrementally parses the SNI from a TLS `ClientHello`.
//!
//! Only the fields needed to find the name are parsed (RFC 8446 section 4.1.2, RFC 6066 section 3). rustls' `Acceptor` is unsuitable:
//! it rejects clients that the backend might accept, and consumes bytes that must be forwarded unchanged.
//!
//! The message may span any number of TCP segments and TLS records.

/// Maximum size of a `ClientHello` on the wire, in bytes.
pub const HELLO_BYTES_MAX: usize = 16 << 10;
/// The longest SNI host name, in bytes (RFC 1035 section 2.3.4).
pub const NAME_BYTES_MAX: usize = 255;

const RECORD_HEAD: usize = 5;
const HANDSHAKE_HEAD: usize = 4;
const RECORD_BYTES_MAX: usize = 16 << 10;

/// An invalid `ClientHello`. The connection must be closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum HelloError {
    /// The first record is not a TLS handshake, as with plain HTTP.
    #[error("the connection does not begin with TLS")]
    NotTls,
    /// The data starts as TLS but is malformed.
    #[error("the TLS hello is malformed: {0}")]
    Malformed(&'static str),
    /// The message is still incomplete after [`HELLO_BYTES_MAX`] bytes.
    #[error("the TLS hello is larger than {HELLO_BYTES_MAX} bytes")]
    TooLarge,
}

/// A parsed `ClientHello`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Hello {
    /// The lowercase SNI, if the client sent one.
    pub server_name: Option<String>,
}

/// Buffers a connection's bytes until its `ClientHello` is complete. Takes linear time regardless of fragmentation.
#[derive(Default, Debug)]
pub struct Peek {
    /// The received bytes, to be forwarded to the backend.
    wire: Vec<u8>,
    /// The offset up to which `wire` has been parsed.
    seen: usize,
    /// Bytes remaining in the current record.
    record_left: usize,
    /// The handshake message, without record headers.
    message: Vec<u8>,
}

impl Peek {
    /// Creates an empty buffer.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns all bytes received so far.
    pub fn wire(&self) -> &[u8] {
        &self.wire
    }

    /// How many more bytes of the ClientHello may be buffered before the size limit is reached.
    pub fn room(&self) -> usize {
        HELLO_BYTES_MAX.saturating_sub(self.wire.len())
    }

    /// Consumes the buffer and returns all received bytes.
    pub fn into_wire(self) -> Vec<u8> {
        self.wire
    }

    /// Appends received bytes. Returns the `ClientHello` once it is complete, and `None` until then.
    ///
    /// # Errors
    /// [`HelloError`]: the connection should be closed.
    pub fn push(&mut self, bytes: &[u8]) -> Result<Option<Hello>, HelloError> {
        self.wire.extend_from_slice(bytes);
        while let Some(rest) = self.wire.get(self.seen..).filter(|r| !r.is_empty()) {
            if self.record_left == 0 {
                let Some(head) = rest.get(..RECORD_HEAD) else {
                    // Two bytes identify a TLS record, so other protocols are rejected without waiting for a full header.
                    check_record_start(rest, self.message.is_empty())?;
                    break;
                };
                check_record_start(head, self.message.is_empty())?;
                let length = usize::from(u16::from_be_bytes([head[3], head[4]]));
                if length == 0 || length > RECORD_BYTES_MAX {
                    return Err(HelloError::Malformed("invalid record length"));
                }
                (self.record_left, self.seen) = (length, self.seen + RECORD_HEAD);
                continue;
            }
            let take = rest.len().min(self.record_left);
            self.message.extend_from_slice(&rest[..take]);
            (self.record_left, self.seen) = (self.record_left - take, self.seen + take);
            if let Some(hello) = complete(&self.message)? {
                return Ok(Some(hello));
            }
        }
        if self.wire.len() >= HELLO_BYTES_MAX { Err(HelloError::TooLarge) } else { Ok(None) }
    }
}

fn check_record_start(head: &[u8], first: bool) -> Result<(), HelloError> {
    let wrong =
        if first { HelloError::NotTls } else { HelloError::Malformed("unexpected non-handshake record") };
    match head {
        [22] | [22, 3, ..] => Ok(()),
        _ => Err(wrong),
    }
}

/// Parses the `ClientHello`, or returns `None` if it is incomplete.
fn complete(message: &[u8]) -> Result<Option<Hello>, HelloError> {
    if message.first().is_some_and(|kind| *kind != 1) {
        return Err(HelloError::Malformed("the first message is not a ClientHello"));
    }
    let Some((head, body)) = message.split_at_checked(HANDSHAKE_HEAD) else { return Ok(None) };
    let length = usize::from(head[1]) << 16 | usize::from(head[2]) << 8 | usize::from(head[3]);
    if length > HELLO_BYTES_MAX {
        return Err(HelloError::TooLarge);
    }
    match body.get(..length) {
        None => Ok(None),
        Some(body) => {
            Ok(Some(Hello { server_name: server_name(body).ok_or(HelloError::Malformed("fields"))?? }))
        }
    }
}

/// A cursor over bytes. Reads past the end return `None`.
struct Cursor<'a>(&'a [u8]);

impl<'a> Cursor<'a> {
    fn take(&mut self, n: usize) -> Option<&'a [u8]> {
        let (head, rest) = self.0.split_at_checked(n)?;
        self.0 = rest;
        Some(head)
    }
    fn u8(&mut self) -> Option<usize> {
        self.take(1).map(|b| usize::from(b[0]))
    }
    fn u16(&mut self) -> Option<usize> {
        self.take(2).map(|b| usize::from(u16::from_be_bytes([b[0], b[1]])))
    }
    fn list8(&mut self) -> Option<&'a [u8]> {
        let n = self.u8()?;
        self.take(n)
    }
    fn list16(&mut self) -> Option<&'a [u8]> {
        let n = self.u16()?;
        self.take(n)
    }
}

/// Extracts the SNI from a `ClientHello` body. The outer `None` means that the body is truncated.
fn server_name(body: &[u8]) -> Option<Result<Option<String>, HelloError>> {
    let mut c = Cursor(body);
    let (_version, _random) = (c.take(2)?, c.take(32)?);
    let (_session, _suites, _compression) = (c.list8()?, c.list16()?, c.list8()?);
    if c.0.is_empty() {
        return Some(Ok(None));
    }
    let mut extensions = Cursor(c.list16()?);
    if !c.0.is_empty() {
        return None;
    }
    let mut found = None;
    while !extensions.0.is_empty() {
        let (kind, data) = (extensions.u16()?, extensions.list16()?);
        if kind != 0 {
            continue;
        }
        if found.is_some() {
            return Some(Err(HelloError::Malformed("duplicate server name extension")));
        }
        found = Some(host_name(data)?);
    }
    Some(found.unwrap_or(Ok(None)))
}

fn host_name(data: &[u8]) -> Option<Result<Option<String>, HelloError>> {
    let mut outer = Cursor(data);
    let mut names = Cursor(outer.list16()?);
    if !outer.0.is_empty() {
        return None;
    }
    while !names.0.is_empty() {
        let (kind, name) = (names.u8()?, names.list16()?);
        if kind != 0 {
            continue;
        }
        let good = !name.is_empty() && name.len() <= NAME_BYTES_MAX && name.iter().all(u8::is_ascii_graphic);
        return Some(match std::str::from_utf8(name) {
            Ok(name) if good => Ok(Some(name.to_ascii_lowercase())),
            _ => Err(HelloError::Malformed("the server name")),
        });
    }
    Some(Ok(None))
}

/// Builds a plaintext fatal alert record, to reject a well-formed `ClientHello` (RFC 8446 section 6).
pub fn fatal_alert(description: u8) -> [u8; 7] {
    [21, 3, 1, 0, 2, 2, description]
}

#[cfg(test)]
mod tests;
