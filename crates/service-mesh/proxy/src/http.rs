//! HTTP connections of clients, and their requests.

mod body;
mod corked;
mod exchange;
mod forward;
mod frames;
mod http1;
mod http2;
mod peer;
mod replay;
mod request;
mod tunnel;

pub(crate) use {
    body::Source,
    corked::Corked,
    frames::{Chunk, SendError, send_body},
    replay::{Replayable, RequestBody},
};

use crate::{
    connection::Client,
    shared::Drain,
    snapshot::{Chain, ChainStats},
    stream::Stream,
};
use peer::Peer;
use proxy_core::connection::HTTP2_PREFACE;
use std::{io, pin::pin, sync::Arc};
use tokio::{io::AsyncReadExt as _, sync::watch};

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

pub(crate) async fn serve(
    client: Client,
    chain: Chain,
    mut stream: Stream,
    mut changes: watch::Receiver<Vec<Drain>>,
) {
    let ChainStats::Http(stats) = &chain.state().stats else { return };
    let stats = stats.clone();
    stats.connections.increment();
    let _open = stats.open.hold(u64::MAX);
    let peer = Arc::new(Peer::new(client, chain, stats.clone()));
    {
        let mut closing = pin!(peer.closing(&mut changes));
        let is_http2 = Box::pin(async {
            tokio::select! {
                biased;
                known = is_http2(&mut stream) => known.ok(),
                () = async { closing.as_mut().await; std::future::pending().await } => None,
                () = peer.expired() => None,
            }
        });
        match is_http2.await {
            None => return,
            Some(true) => return Box::pin(http2::serve(&peer, stream, closing)).await,
            Some(false) => Box::pin(http1::serve(&peer, stream, closing)).await,
        }
    }
    let upgraded = peer.tunnel.lock().take();
    if let Some(tunnel) = upgraded {
        Box::pin(tunnel.run(&peer, changes)).await;
    }
}

/// Reads until the version is clear, and puts the bytes back.
async fn is_http2(stream: &mut Stream) -> io::Result<bool> {
    let mut seen = Vec::new();
    while seen.len() < HTTP2_PREFACE.len() && HTTP2_PREFACE.starts_with(&seen) {
        seen.reserve(1 << 10);
        if stream.read_buf(&mut seen).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    stream.unread = seen.into();
    Ok(stream.unread.starts_with(HTTP2_PREFACE))
}
