//! Finds the chunk extensions and the end of a chunked body. Decoding and validation are left to hyper.

/// Maximum extension bytes stripped from each chunk. Any excess counts towards hyper's limit of 16 KiB of extensions per body.
const EXTENSION_BYTES_MAX: usize = 1 << 10;

/// The parser's state within an HTTP/1.1 chunked body.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Chunks {
    /// Reading the digits of a chunk size.
    Size(u64),
    /// Between the chunk size and the first semicolon.
    AfterSize(u64),
    /// Reading chunk extensions, of which up to `room` more bytes may be skipped.
    Extension { size: u64, room: usize },
    /// In the rest of the chunk size line.
    LineEnd(u64),
    /// In chunk data, with this many bytes left before the next chunk size.
    Data(u64),
    /// After the last chunk, before a trailer or the empty line.
    Last,
    /// Reading a trailer field.
    Trailer,
    /// Expecting the line feed that ends a trailer field.
    TrailerLineFeed,
    /// Expecting the line feed of the empty line that ends the body.
    LastLineFeed,
}

/// Classification of the first `length` bytes of the input.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Scanned {
    /// A part of the body.
    Part { next: Chunks, length: usize },
    /// Chunk extensions, without the first semicolon. They contain no line break, so skipping them preserves the framing.
    Extension { next: Chunks, length: usize },
    /// The end of the body.
    End { length: usize },
    /// Malformed input.
    Unknown,
}

impl Chunks {
    pub(super) const START: Self = Self::Size(0);

    pub(super) fn scan(mut self, bytes: &[u8]) -> Scanned {
        if let Self::Extension { size, room } = self {
            let length = bytes.iter().take(room).take_while(|byte| !matches!(byte, b'\r' | b'\n')).count();
            if length > 0 {
                return Scanned::Extension { next: Self::Extension { size, room: room - length }, length };
            }
            self = Self::LineEnd(size);
        }
        let mut at = 0;
        while let Some(&byte) = bytes.get(at) {
            let mut taken = 1;
            self = match (self, byte) {
                (Self::Extension { .. }, _) => break,
                (Self::Data(left), _) => {
                    taken = usize::try_from(left).unwrap_or(usize::MAX).min(bytes.len() - at);
                    if left == taken as u64 { Self::START } else { Self::Data(left - taken as u64) }
                }
                (Self::Size(size) | Self::AfterSize(size) | Self::LineEnd(size), b'\n') => {
                    // Add 2 for the CRLF after the chunk data.
                    if size == 0 { Self::Last } else { Self::Data(size.saturating_add(2)) }
                }
                (Self::Size(size) | Self::AfterSize(size), b';') => {
                    Self::Extension { size, room: EXTENSION_BYTES_MAX }
                }
                (Self::Size(size), _) => match char::from(byte).to_digit(16) {
                    Some(digit) => Self::Size(size.saturating_mul(16).saturating_add(digit.into())),
                    None => Self::AfterSize(size),
                },
                (Self::AfterSize(_) | Self::LineEnd(_), _) => self,
                (Self::Last, b'\r') => Self::LastLineFeed,
                (Self::Trailer, b'\r') => Self::TrailerLineFeed,
                (Self::TrailerLineFeed, b'\n') => Self::Last,
                (Self::LastLineFeed, b'\n') => return Scanned::End { length: at + 1 },
                (Self::TrailerLineFeed | Self::LastLineFeed, _) | (_, b'\n') => return Scanned::Unknown,
                (Self::Last | Self::Trailer, _) => Self::Trailer,
            };
            at += taken;
        }
        Scanned::Part { next: self, length: at }
    }
}
