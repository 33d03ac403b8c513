//! Buffer and window sizes that downstream and upstream connections share.

/// What an HTTP/1 connection of the built-in proxy buffers in each direction.
pub(crate) const BUFFER_BYTES: usize = 128 << 10;
/// What the other end may send ahead on an HTTP/2 stream.
pub(crate) const STREAM_WINDOW: u32 = 512 << 10;
/// Largest HTTP/2 frame that a built-in sidecar accepts. Each frame costs a read and a wakeup.
pub(crate) const FRAME_BYTES_MAX: u32 = 64 << 10;
/// What an HTTP/2 stream queues for its connection.
pub(crate) const SEND_BUFFER_BYTES: usize = 128 << 10;
/// Streams of an HTTP/2 connection to or from a built-in sidecar.
pub(crate) const STREAMS_MAX: u32 = 1024;
/// The part of a head that is not charged to the budget, so that large heads cannot crowd out ordinary ones.
pub(super) const FREE_HEAD_BYTES: usize = 8 << 10;
