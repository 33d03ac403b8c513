//! Finds the end of a chunked body. Hyper decodes and validates it; this only has to know where the next head begins.

/// A position in a chunked body.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Chunks {
    /// In the digits of a chunk size.
    Size(u64),
    /// In the rest of that line.
    Extension(u64),
    /// So many bytes before the next size.
    Data(u64),
    /// After the last chunk, before the empty line.
    Last,
    /// Before the line feed of that line.
    LastLineFeed,
}

/// What some bytes of a body were.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Scanned {
    /// The body goes on.
    Part(Chunks),
    /// It ends after so many of them.
    End { length: usize },
    /// It has trailers or is malformed.
    Unknown,
}

impl Chunks {
    pub(super) const START: Self = Self::Size(0);

    pub(super) fn scan(mut self, bytes: &[u8]) -> Scanned {
        let mut at = 0;
        while let Some(&byte) = bytes.get(at) {
            let mut taken = 1;
            self = match (self, byte) {
                (Self::Data(left), _) => {
                    taken = usize::try_from(left).unwrap_or(usize::MAX).min(bytes.len() - at);
                    if left == taken as u64 { Self::START } else { Self::Data(left - taken as u64) }
                }
                (Self::Size(0) | Self::Extension(0), b'\n') => Self::Last,
                // A line end follows the data.
                (Self::Size(size) | Self::Extension(size), b'\n') => Self::Data(size.saturating_add(2)),
                (Self::Size(size), _) => match char::from(byte).to_digit(16) {
                    Some(digit) => Self::Size(size.saturating_mul(16).saturating_add(digit.into())),
                    None => Self::Extension(size),
                },
                (Self::Extension(_), _) => self,
                (Self::Last, b'\r') => Self::LastLineFeed,
                (Self::LastLineFeed, b'\n') => return Scanned::End { length: at + 1 },
                (Self::Last | Self::LastLineFeed, _) => return Scanned::Unknown,
            };
            at += taken;
        }
        Scanned::Part(self)
    }
}
