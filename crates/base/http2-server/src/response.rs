//! Sends a response at the pace of the client.

use crate::settings::SEND_BUFFER_BYTES;
use bytes::{Buf, Bytes};
use h2::{Reason, SendStream, server::SendResponse};
use http::{Response, StatusCode, header};
use hyper::body::Body;
use std::{future::poll_fn, pin::Pin, sync::Arc, task::Poll, time::Duration};
use tokio::{sync::oneshot, time::timeout};

/// HTTP/2 forbids them (RFC 9113, section 8.2.2).
const CONNECTION_HEADERS: [&str; 6] =
    ["connection", "keep-alive", "proxy-connection", "te", "transfer-encoding", "upgrade"];

/// A slice of a body that `h2` holds. Its channel closes when the last chunk of the response has been written.
pub(crate) struct Chunk {
    data: Bytes,
    _unsent: Arc<oneshot::Sender<()>>,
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

/// Awaits `handler` and sends its response. A reset of the stream drops the handler or the body.
pub(crate) async fn answer<B: Body<Data = Bytes> + Unpin>(
    mut handler: Pin<Box<dyn Future<Output = Response<B>> + Send>>,
    mut respond: SendResponse<Chunk>,
    mut first_read: Option<oneshot::Receiver<()>>,
    stall_timeout: Duration,
    write_timeout: Option<Duration>,
) {
    let response = poll_fn(|cx| {
        if let Poll::Ready(response) = handler.as_mut().poll(cx) {
            return Poll::Ready(Some(response));
        }
        if let Some(Poll::Ready(read)) = first_read.as_mut().map(|signal| Pin::new(signal).poll(cx)) {
            first_read = None;
            if read.is_ok() {
                let mut interim = Response::new(());
                *interim.status_mut() = StatusCode::CONTINUE;
                // It fails if the stream has been reset, which is noticed below.
                let _ = respond.send_informational(interim);
            }
        }
        respond.poll_reset(cx).map(|_| None)
    });
    let Some((mut stream, body)) = response.await.and_then(|response| send_head(response, &mut respond))
    else {
        return;
    };
    // A stream may last for days, and the future's memory is not needed for it.
    drop(handler);
    let limit = write_timeout.filter(|_| body.size_hint().exact().is_some());
    let sent = match limit {
        None => send_body(body, &mut stream, stall_timeout).await,
        Some(limit) => Box::pin(timeout(limit, send_body(body, &mut stream, stall_timeout)))
            .await
            .unwrap_or(Err(Reason::CANCEL)),
    };
    if let Err(reason) = sent {
        stream.send_reset(reason);
    }
}

/// Returns the body and its stream, unless the response has ended.
fn send_head<B: Body>(
    response: Response<B>,
    respond: &mut SendResponse<Chunk>,
) -> Option<(SendStream<Chunk>, B)> {
    let (mut head, body) = response.into_parts();
    for name in CONNECTION_HEADERS {
        head.headers.remove(name);
    }
    let is_empty = body.is_end_stream();
    if let Some(length) = body.size_hint().exact().filter(|_| !is_empty) {
        head.headers.entry(header::CONTENT_LENGTH).or_insert_with(|| length.into());
    }
    let Ok(stream) = respond.send_response(Response::from_parts(head, ()), is_empty) else {
        respond.send_reset(Reason::INTERNAL_ERROR);
        return None;
    };
    (!is_empty).then_some((stream, body))
}

/// Returns the reason with which to reset the stream, if the body fails or the client does not take it.
async fn send_body<B: Body<Data = Bytes> + Unpin>(
    mut body: B,
    stream: &mut SendStream<Chunk>,
    stall_timeout: Duration,
) -> Result<(), Reason> {
    let (unsent, sent) = oneshot::channel();
    let unsent = Arc::new(unsent);
    let mut is_last = false;
    while !is_last {
        let frame = poll_fn(|cx| {
            if stream.poll_reset(cx).is_ready() {
                return Poll::Ready(Err(Reason::CANCEL));
            }
            Pin::new(&mut body)
                .poll_frame(cx)
                .map(|frame| frame.transpose().map_err(|_failed| Reason::INTERNAL_ERROR))
        });
        let mut data;
        (data, is_last) = match frame.await?.map(|frame| frame.into_data()) {
            None => (Bytes::new(), true),
            Some(Ok(data)) => (data, body.is_end_stream()),
            Some(Err(frame)) => {
                stream
                    .send_trailers(frame.into_trailers().unwrap_or_default())
                    .map_err(|_closed| Reason::CANCEL)?;
                break;
            }
        };
        loop {
            let length = if data.is_empty() {
                0
            } else {
                room(stream, data.len(), stall_timeout).await.ok_or(Reason::CANCEL)?
            };
            let chunk = Chunk { data: data.split_to(length), _unsent: Arc::clone(&unsent) };
            stream.send_data(chunk, is_last && data.is_empty()).map_err(|_closed| Reason::CANCEL)?;
            if data.is_empty() {
                break;
            }
        }
    }
    drop((body, unsent));
    // A client can shrink its window below what it has granted, and the last chunks would then keep the whole body in memory.
    timeout(stall_timeout, sent).await.map(drop).map_err(|_elapsed| Reason::CANCEL)
}

/// Waits until some of `wanted` bytes fit in the client's window and the send buffer. Returns `None` after a reset or the timeout.
async fn room(stream: &mut SendStream<Chunk>, wanted: usize, stall_timeout: Duration) -> Option<usize> {
    stream.reserve_capacity(wanted.min(SEND_BUFFER_BYTES));
    while stream.capacity() == 0 {
        timeout(stall_timeout, poll_fn(|cx| stream.poll_capacity(cx))).await.ok()??.ok()?;
    }
    Some(stream.capacity().min(wanted))
}
