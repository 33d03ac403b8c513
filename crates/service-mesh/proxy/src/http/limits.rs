//! Buffer and window sizes that downstream and upstream connections share.

/// Buffer size per direction of an HTTP/1 connection in the built-in proxy.
pub(crate) const BUFFER_BYTES: usize = 128 << 10;
pub(crate) const STREAM_WINDOW: u32 = 512 << 10;
/// Largest HTTP/2 frame that a built-in sidecar accepts. Each frame costs a read and a wakeup.
pub(crate) const FRAME_BYTES_MAX: u32 = 64 << 10;
pub(crate) const SEND_BUFFER_BYTES: usize = 128 << 10;
/// Maximum concurrent streams on an HTTP/2 connection to or from a built-in sidecar.
pub(crate) const STREAMS_MAX: u32 = 1024;
/// Bytes of each request head that are exempt from the shared head budget, so that large heads cannot crowd out normal requests.
pub(super) const FREE_HEAD_BYTES: usize = 8 << 10;
