//! The settings of every HTTP/2 server.

use h2::server::Builder;
use std::time::Duration;

/// Concurrent streams on a connection to the HTTPS port.
const HTTPS_STREAMS_MAX: u32 = 250;
/// Concurrent calls on a connection to the gRPC port.
const GRPC_STREAMS_MAX: u32 = 200;
const GRPC_HEAD_BYTES_MAX: usize = 16 << 10;
/// How long a response of the HTTP API waits for a client that takes no data.
const HTTPS_STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for gRPC. It is longer because Envoy does not read while it applies a large configuration.
const GRPC_STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Concurrent streams on a connection to or from a built-in sidecar.
pub const STREAMS_MAX: u32 = 1024;
/// The receive window of such a stream.
pub const STREAM_WINDOW: u32 = 512 << 10;
/// Largest frame that a built-in sidecar accepts. Each frame costs a read and a wakeup.
pub const FRAME_BYTES_MAX: u32 = 64 << 10;
/// Data of one stream that `h2` may hold.
pub const SEND_BUFFER_BYTES: usize = 128 << 10;
/// The lower bound of h2's limits on reset streams. Clients may open, and then reset, this many streams before they receive our SETTINGS.
const RESETS_MIN: u32 = 100;

/// Receive window sizes for flow control.
struct Windows {
    stream: u32,
    connection: u32,
    /// h2's budget for the overhead of small DATA frames. Exceeding it closes the connection.
    small_frames: usize,
}

const AGENT: Windows = Windows { stream: 1 << 20, connection: 1 << 20, small_frames: 1 << 20 };
/// The connection window is the sum of all stream windows, so that a few stalled streams cannot block the other requests on the connection.
/// Circuit breakers bound the number of stalled streams.
const MESH: Windows =
    Windows { stream: STREAM_WINDOW, connection: STREAMS_MAX * STREAM_WINDOW, small_frames: 64 << 20 };
const EDGE: Windows = Windows { stream: 256 << 10, connection: 4 << 20, small_frames: 4 << 20 };

fn builder(windows: &Windows, streams: u32, head_bytes: usize) -> Builder {
    // Scale the reset limits with the stream limit, because a client may cancel all its requests at once.
    let resets = streams.clamp(RESETS_MIN, STREAMS_MAX) as usize;
    let mut builder = Builder::new();
    builder
        .initial_window_size(windows.stream)
        .initial_connection_window_size(windows.connection)
        .data_frame_budget(windows.small_frames)
        .max_concurrent_streams(streams)
        .max_pending_accept_reset_streams(resets)
        .max_concurrent_reset_streams(resets)
        .max_header_list_size(u32::try_from(head_bytes).unwrap_or(u32::MAX))
        .max_send_buffer_size(SEND_BUFFER_BYTES);
    builder
}

/// The settings of the built-in proxy for clients in the mesh.
pub fn sidecar(head_bytes: usize) -> Builder {
    let mut builder = builder(&MESH, STREAMS_MAX, head_bytes);
    builder.max_frame_size(FRAME_BYTES_MAX);
    builder
}

/// The settings of the built-in proxy for clients outside the mesh.
pub fn gateway(streams: u32, head_bytes: usize) -> Builder {
    builder(&EDGE, streams, head_bytes)
}

/// A port of the agent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Port {
    /// The HTTP API.
    Https {
        /// The limit on a request's target and headers.
        head_bytes: usize,
        /// How long a client may take to receive a response of known length.
        write_timeout: Option<Duration>,
        /// How long a connection without streams stays open.
        idle_timeout: Option<Duration>,
    },
    /// gRPC, with or without TLS.
    Grpc,
}

impl Port {
    pub(crate) fn builder(self) -> Builder {
        let head_bytes = match self {
            Self::Https { head_bytes, .. } => head_bytes,
            Self::Grpc => GRPC_HEAD_BYTES_MAX,
        };
        builder(&AGENT, self.streams(), head_bytes)
    }

    pub(crate) fn streams(self) -> u32 {
        if self == Self::Grpc { GRPC_STREAMS_MAX } else { HTTPS_STREAMS_MAX }
    }

    pub(crate) fn write_timeout(self) -> Option<Duration> {
        if let Self::Https { write_timeout, .. } = self { write_timeout } else { None }
    }

    pub(crate) fn idle_timeout(self) -> Option<Duration> {
        if let Self::Https { idle_timeout, .. } = self { idle_timeout } else { None }
    }

    pub(crate) fn stall_timeout(self) -> Duration {
        if self == Self::Grpc { GRPC_STALL_TIMEOUT } else { HTTPS_STALL_TIMEOUT }
    }
}
