//! Splits large messages into fragments, so that they delay no other message and their progress is known. This module does no I/O.
//!
//! The receiver acknowledges fragments, because a socket accepts megabytes long before it delivers them. The sender limits the
//! unacknowledged bytes to what the link can carry in a short time ([`window`]).

mod incoming;
mod outgoing;
mod window;

use crate::message::FRAME_BYTES_MAX;
pub(crate) use incoming::Incoming;
pub(crate) use outgoing::{Advanced, Outgoing};
use std::time::Duration;

/// The largest message that is sent as one frame; larger messages are fragmented.
pub(crate) const WHOLE_BYTES_MAX: usize = 16 << 10;
/// Maximum combined size of the partly sent messages in one direction of a connection.
const PARTIAL_BYTES_MAX: usize = 80 << 20;
/// Minimum interval between two progress reports for a large message.
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
/// The size of a fragment's header, which holds the kind and total length of its message.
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
