//! Large messages, sent as fragments so that they delay no other message and their progress is known. No I/O.
//!
//! A socket accepts megabytes long before it delivers them, so the receiver acknowledges fragments, and the sender limits the
//! unacknowledged bytes to what the link carries in a short time ([`window`]).

mod incoming;
mod outgoing;
mod window;

use crate::message::FRAME_BYTES_MAX;
pub(crate) use incoming::Incoming;
pub(crate) use outgoing::{Advanced, Outgoing};
use std::time::Duration;

/// Larger messages are fragmented.
pub(crate) const WHOLE_BYTES_MAX: usize = 16 << 10;
/// The total size of the messages that may be partly sent in one direction of a connection.
const PARTIAL_BYTES_MAX: usize = 80 << 20;
/// The shortest time between two reports that a message is advancing.
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
/// A fragment starts with the kind of its message and that message's length.
const FRAGMENT_HEADER: usize = 5;

const _: () = assert!(PARTIAL_BYTES_MAX > FRAME_BYTES_MAX);

/// A protocol violation. The connection must be closed.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum TransferError {
    #[error("malformed fragment")]
    Fragment,
    #[error("too many partly sent messages")]
    TooManyPartial,
    #[error("malformed acknowledgement")]
    Acknowledgement,
}

#[cfg(test)]
mod tests;
