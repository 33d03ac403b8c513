//! Incremental decoder for a snapshot that arrives in chunks of any size.

use super::{
    MAGIC, SnapshotError,
    reader::{Consumer, FRAME_HEAD_BYTES, Sequence, check_frame, frame_length, open},
};

/// Decoder state: the element expected next.
#[derive(Clone, Copy, Default)]
enum Expect {
    #[default]
    Header,
    FrameHead,
    Payload([u8; FRAME_HEAD_BYTES]),
}

/// A frame decoder that buffers at most one incomplete frame.
#[derive(Default)]
pub(super) struct Frames {
    expect: Expect,
    buffer: Vec<u8>,
    sequence: Sequence,
}

impl Frames {
    /// Consumes `bytes`, and calls `each` for every completed record.
    pub(super) fn feed(&mut self, mut bytes: &[u8], each: &mut Consumer<'_>) -> Result<(), SnapshotError> {
        while !bytes.is_empty() {
            if self.sequence.ended {
                return Err(SnapshotError::Damaged("there is data after its end"));
            }
            let wanted = match self.expect {
                Expect::Header => MAGIC.len() + 2,
                Expect::FrameHead => FRAME_HEAD_BYTES,
                Expect::Payload(head) => frame_length(head)?,
            };
            let (mut part, rest) = bytes.split_at(bytes.len().min(wanted - self.buffer.len()));
            bytes = rest;
            if part.len() < wanted {
                self.buffer.extend_from_slice(part);
                part = &self.buffer;
            }
            if part.len() < wanted {
                break;
            }
            self.expect = match self.expect {
                Expect::Header => open(&mut part).map(|()| Expect::FrameHead)?,
                Expect::FrameHead => Expect::Payload(std::array::from_fn(|i| part[i])),
                Expect::Payload(head) => {
                    check_frame(head, part)?;
                    self.sequence.frame(part, each)?;
                    Expect::FrameHead
                }
            };
            self.buffer.clear();
        }
        Ok(())
    }

    /// Checks that the input was complete.
    pub(super) fn finish(&self) -> Result<(), SnapshotError> {
        if self.sequence.ended { Ok(()) } else { Err(SnapshotError::Damaged("it is truncated")) }
    }
}
