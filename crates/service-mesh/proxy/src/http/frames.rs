//! Sends a body on an HTTP/2 stream.

use super::source::Broken;
use bytes::{Buf, Bytes};
use h2::SendStream;
use hyper::body::Body;
use std::{future::poll_fn, pin::Pin, sync::Arc, task::Poll};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The minimum number of bytes that a chunk counts against the queue limit, because a small chunk may keep a whole read buffer alive.
const CHUNK_BYTES_MIN: usize = 4 << 10;

/// Queued data, with its permit from the connection's queue limit.
pub(crate) struct Chunk {
    data: Bytes,
    _queued: Option<OwnedSemaphorePermit>,
}

impl Buf for Chunk {
    fn remaining(&self) -> usize {
        self.data.len()
    }
    fn chunk(&self) -> &[u8] {
        &self.data
    }
    fn advance(&mut self, count: usize) {
        self.data.advance(count);
    }
}

/// Why sending a body failed: an error in the body's source, or in the HTTP/2 stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SendError {
    Body,
    Stream,
}

/// Sends a body within the limits of the flow control window and `queue`, so a slow peer causes backpressure instead of buffering. A
/// body error resets the stream.
pub(crate) async fn send_body(
    body: &mut (dyn Body<Data = Bytes, Error = Broken> + Send + Unpin),
    stream: &mut SendStream<Chunk>,
    queue: Option<&Arc<Semaphore>>,
) -> Result<(), SendError> {
    let stream_error = |_: h2::Error| SendError::Stream;
    loop {
        let next = poll_fn(|cx| match Pin::new(&mut *body).poll_frame(cx) {
            Poll::Pending => stream.poll_reset(cx).map(|_| Err(SendError::Stream)),
            Poll::Ready(frame) => Poll::Ready(Ok(frame)),
        });
        let (mut data, is_last) = match next.await?.map(|frame| frame.map(|frame| frame.into_data())) {
            None => (Bytes::new(), true),
            Some(Ok(Ok(data))) => (data, body.is_end_stream()),
            Some(Ok(Err(frame))) => {
                return stream.send_trailers(frame.into_trailers().unwrap_or_default()).map_err(stream_error);
            }
            Some(Err(Broken(reason))) => {
                stream.send_reset(reason);
                return Err(SendError::Body);
            }
        };
        if data.is_empty() && is_last {
            return stream.send_data(Chunk { data, _queued: None }, true).map_err(stream_error);
        }
        while !data.is_empty() {
            stream.reserve_capacity(data.len());
            let mut available = stream.capacity();
            while available == 0 {
                available = poll_fn(|cx| stream.poll_capacity(cx))
                    .await
                    .ok_or(SendError::Stream)?
                    .map_err(stream_error)?;
            }
            let part =
                if available < data.len() { data.split_to(available) } else { std::mem::take(&mut data) };
            let queued = match queue {
                Some(queue) => {
                    queue.clone().acquire_many_owned(part.len().max(CHUNK_BYTES_MIN) as u32).await.ok()
                }
                None => None,
            };
            stream
                .send_data(Chunk { data: part, _queued: queued }, is_last && data.is_empty())
                .map_err(stream_error)?;
        }
        if is_last {
            return Ok(());
        }
    }
}
