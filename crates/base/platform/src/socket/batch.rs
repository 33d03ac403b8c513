//! Batched receiving and sending of datagrams.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(any(test, not(target_os = "linux")))]
mod portable;

#[cfg(target_os = "linux")]
pub use linux::*;
#[cfg(not(target_os = "linux"))]
pub use portable::*;

/// Maximum number of datagrams in one batched receive or send.
pub const BATCH: usize = 32;
/// The receive buffer size per datagram. A longer datagram is truncated, or dropped on Windows.
const PACKET_BYTES_MAX: usize = 4096;
