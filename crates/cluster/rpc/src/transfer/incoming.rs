//! Reassembles messages from their fragments.

use super::{FRAGMENT_HEADER, PARTIAL_BYTES_MAX, TransferError, WHOLE_BYTES_MAX};
use crate::message::{FRAME_BYTES_MAX, Frame, Kind};
use bytes::{Buf as _, Bytes};
use std::collections::BTreeMap;

struct Partial {
    kind: Kind,
    len: usize,
    received: Vec<u8>,
}

/// The messages that one side of a connection has partly received.
#[derive(Default)]
pub(crate) struct Incoming {
    partial: BTreeMap<u64, Partial>,
    /// The declared total size of the partial messages.
    partial_bytes: usize,
}

impl Incoming {
    /// Adds a fragment, and returns its message if that is now complete.
    pub(crate) fn add(&mut self, id: u64, mut fragment: Bytes) -> Result<Option<Frame>, TransferError> {
        if fragment.len() <= FRAGMENT_HEADER {
            return Err(TransferError::Fragment);
        }
        let kind = Kind::from_u8(fragment.get_u8()).filter(|kind| kind.is_message());
        let len = fragment.get_u32_le() as usize;
        let kind = kind.filter(|_| len > WHOLE_BYTES_MAX && len <= FRAME_BYTES_MAX);
        let kind = kind.ok_or(TransferError::Fragment)?;
        let mut message = match self.remove(id) {
            Some(message) => message,
            None if fragment.len() == len => return Ok(Some(Frame { kind, id, payload: fragment })),
            None if self.partial_bytes + len > PARTIAL_BYTES_MAX => {
                return Err(TransferError::TooManyPartial);
            }
            None => Partial { kind, len, received: Vec::with_capacity(len) },
        };
        if (message.kind, message.len) != (kind, len) || message.received.len() + fragment.len() > len {
            return Err(TransferError::Fragment);
        }
        message.received.extend_from_slice(&fragment);
        if message.received.len() == len {
            return Ok(Some(Frame { kind, id, payload: message.received.into() }));
        }
        self.partial_bytes += len;
        self.partial.insert(id, message);
        Ok(None)
    }

    /// Drops what has arrived of a message that its sender abandoned.
    pub(crate) fn discard(&mut self, id: u64) {
        self.remove(id);
    }

    fn remove(&mut self, id: u64) -> Option<Partial> {
        self.partial.remove(&id).inspect(|message| self.partial_bytes -= message.len)
    }
}
