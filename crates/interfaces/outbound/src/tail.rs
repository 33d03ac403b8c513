//! A bounded buffer for the end of a stream.

use std::collections::VecDeque;

/// Keeps the last bytes written to it and counts all of them.
pub struct Tail {
    kept: VecDeque<u8>,
    total: u64,
    limit: usize,
}

impl Tail {
    /// An empty buffer that keeps at most `limit` bytes.
    pub fn new(limit: usize) -> Self {
        Self { kept: VecDeque::new(), total: 0, limit }
    }

    /// Appends bytes, dropping the oldest beyond the limit.
    pub fn push(&mut self, bytes: &[u8]) {
        self.total += bytes.len() as u64;
        let fresh = &bytes[bytes.len().saturating_sub(self.limit)..];
        let excess = (self.kept.len() + fresh.len()).saturating_sub(self.limit);
        self.kept.drain(..excess);
        self.kept.extend(fresh);
    }

    /// The number of bytes pushed, including dropped ones.
    pub fn total(&self) -> u64 {
        self.total
    }

    /// The retained bytes.
    pub fn bytes(&mut self) -> &[u8] {
        self.kept.make_contiguous()
    }
}
