//! Validating a snapshot while it is received, without building its state.

use super::{
    MAGIC, SnapshotError,
    reader::{FRAME_HEAD_BYTES, Sequence, check_frame, frame_length, open},
};
use std::io::{self, Write};

/// What the next bytes are.
#[derive(Default)]
enum Expect {
    #[default]
    Header,
    FrameHead,
    Payload([u8; FRAME_HEAD_BYTES]),
}

/// Passes a snapshot on to `out`, and fails at the first bad header, checksum or record. It holds one frame at a time.
pub struct Verifier<W> {
    out: W,
    expect: Expect,
    buffer: Vec<u8>,
    sequence: Sequence,
}

impl<W> Verifier<W> {
    /// A verifier at the start of a snapshot.
    pub fn new(out: W) -> Self {
        Self { out, expect: Expect::default(), buffer: Vec::new(), sequence: Sequence::default() }
    }

    /// Ends the input and returns the writer.
    ///
    /// # Errors
    /// The snapshot is incomplete.
    pub fn finish(self) -> Result<W, SnapshotError> {
        if self.sequence.ended { Ok(self.out) } else { Err(SnapshotError::Damaged("it is truncated")) }
    }

    fn feed(&mut self, mut bytes: &[u8]) -> Result<(), SnapshotError> {
        while !bytes.is_empty() {
            if self.sequence.ended {
                return Err(SnapshotError::Damaged("there is data after its end"));
            }
            let wanted = match self.expect {
                Expect::Header => MAGIC.len() + 2,
                Expect::FrameHead => FRAME_HEAD_BYTES,
                Expect::Payload(head) => frame_length(head)?,
            };
            let (taken, rest) = bytes.split_at(bytes.len().min(wanted - self.buffer.len()));
            self.buffer.extend_from_slice(taken);
            bytes = rest;
            if self.buffer.len() < wanted {
                break;
            }
            self.expect = match self.expect {
                Expect::Header => open(&mut self.buffer.as_slice()).map(|()| Expect::FrameHead)?,
                Expect::FrameHead => Expect::Payload(std::array::from_fn(|i| self.buffer[i])),
                Expect::Payload(head) => {
                    check_frame(head, &self.buffer)?;
                    self.sequence.frame(&self.buffer, &mut |_, _| Ok(()))?;
                    Expect::FrameHead
                }
            };
            self.buffer.clear();
        }
        Ok(())
    }
}

impl<W: Write> Write for Verifier<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.feed(bytes).map_err(io::Error::other)?;
        self.out.write_all(bytes)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
