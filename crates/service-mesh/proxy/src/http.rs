//! Downstream HTTP connections and their requests.

mod authorize;
mod body;
mod corked;
mod exchange;
mod forward;
mod frames;
mod http1;
mod http2;
mod limits;
mod peer;
mod replay;
mod request;
mod routed;
mod source;
mod tunnel;
mod watched;

pub(crate) use {
    corked::Corked,
    frames::{Chunk, SendError, send_body},
    limits::{BUFFER_BYTES, FRAME_BYTES_MAX, SEND_BUFFER_BYTES, STREAM_WINDOW, STREAMS_MAX},
    replay::{Replayable, RequestBody},
    source::Source,
};

use crate::{
    client::Client,
    drain::Drain,
    snapshot::{Chain, ChainStats},
    stream::Stream,
    when_woken::when_woken,
};
use peer::Peer;
use proxy_core::connection::HTTP2_PREFACE;
use std::{io, pin::pin, sync::Arc};
use tokio::{io::AsyncReadExt as _, sync::watch};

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
        let closing = pin!(peer.closing(&mut changes));
        let mut closing = pin!(when_woken(closing));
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

/// Peeks at the stream to detect the HTTP/2 preface.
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
