//! The body of a response to a client.

use super::{
    exchange::Exchange,
    source::{Broken, Next, Source},
};
use crate::upstream::Lease;
use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

pub(super) enum Content {
    /// A buffered body, which is empty once sent.
    Whole(Bytes),
    /// A streamed upstream body, with the bytes remaining according to `Content-Length`.
    Upstream(Source, Lease, Option<u64>),
}

pub(super) struct ResponseBody {
    content: Content,
    exchange: Arc<Exchange>,
}

impl ResponseBody {
    pub(super) fn new(content: Content, exchange: Arc<Exchange>) -> Self {
        let mut out = Self { content, exchange };
        if out.is_end_stream() {
            out.finish();
        }
        out
    }

    fn finish(&mut self) {
        self.exchange.end("");
        if let Content::Upstream(_, lease, _) =
            std::mem::replace(&mut self.content, Content::Whole(Bytes::new()))
        {
            lease.release(&self.exchange.shared().common);
        }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Broken;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Next {
        let this = &mut *self;
        let frame = match &mut this.content {
            Content::Whole(bytes) => {
                Some(std::mem::take(bytes)).filter(|bytes| !bytes.is_empty()).map(Frame::data)
            }
            Content::Upstream(source, _, promised) => {
                let frame = ready!(source.poll(cx)).transpose().inspect_err(|_| this.exchange.end("UC"))?;
                let length = frame.as_ref().and_then(Frame::data_ref).map_or(0, Bytes::len);
                *promised = promised.map(|left| left.saturating_sub(length as u64));
                frame
            }
        };
        match frame.as_ref().map(|frame| (frame.data_ref(), frame.trailers_ref())) {
            Some((Some(data), _)) => this.exchange.send(data.len()),
            Some((_, trailers)) => this
                .exchange
                .state
                .lock()
                .details
                .iter_mut()
                .for_each(|kept| kept.trailers = trailers.cloned()),
            None => {}
        }
        if frame.as_ref().is_none_or(Frame::is_trailers) || this.is_end_stream() {
            this.finish();
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        match &self.content {
            Content::Whole(bytes) => bytes.is_empty(),
            Content::Upstream(source, ..) => source.is_end(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        // Give no size hint, because a known length is already in `Content-Length`.
        SizeHint::default()
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        // The response is complete once `Content-Length` bytes are sent, which can be before an HTTP/2 upstream ends its stream.
        if matches!(self.content, Content::Upstream(_, _, Some(0))) {
            self.exchange.end("");
        }
    }
}
