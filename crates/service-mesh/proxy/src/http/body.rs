//! Bodies as they arrive, and the body of a response to a client.

use super::exchange::Exchange;
use crate::{budget::Reserved, upstream::Lease};
use bytes::Bytes;
use h2::{Reason, RecvStream};
use http::HeaderMap;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use std::{
    fmt,
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

/// A body broke off. It holds the reason with which to reset an HTTP/2 stream.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Broken(pub(crate) Reason);

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the body is incomplete")
    }
}

impl std::error::Error for Broken {}

impl From<h2::Error> for Broken {
    fn from(error: h2::Error) -> Self {
        // Other reasons could pass for success, or invite a retry.
        let is_passed_on = |reason: &Reason| [Reason::CANCEL, Reason::ENHANCE_YOUR_CALM].contains(reason);
        Self(
            error
                .reason()
                .filter(|_| error.is_reset())
                .filter(is_passed_on)
                .unwrap_or(Reason::INTERNAL_ERROR),
        )
    }
}

pub(super) type Next = Poll<Option<Result<Frame<Bytes>, Broken>>>;

/// An incoming body.
pub(crate) enum Source {
    Http1(Incoming),
    /// With whether its data has ended.
    Http2(RecvStream, bool),
}

impl Source {
    pub(crate) fn http2(stream: RecvStream) -> Self {
        Self::Http2(stream, false)
    }

    pub(super) fn is_end(&self) -> bool {
        match self {
            Self::Http1(body) => body.is_end_stream(),
            Self::Http2(stream, _) => stream.is_end_stream(),
        }
    }

    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Next {
        Poll::Ready(match self {
            Self::Http1(body) => match ready!(Pin::new(body).poll_frame(cx)) {
                // HTTP/1 trailers are dropped, as in Envoy.
                Some(Ok(frame)) => frame.is_data().then_some(Ok(frame)),
                Some(Err(_)) => Some(Err(Broken(Reason::INTERNAL_ERROR))),
                None => None,
            },
            Self::Http2(stream, has_ended) => {
                if !*has_ended && let Some(data) = ready!(stream.poll_data(cx)?) {
                    // The next chunk is asked for only when this one is on its way, so the window bounds what waits here.
                    let _ = stream.flow_control().release_capacity(data.len());
                    return Poll::Ready(Some(Ok(Frame::data(data))));
                }
                *has_ended = true;
                ready!(stream.poll_trailers(cx))?.map(|trailers| Ok(Frame::trailers(trailers)))
            }
        })
    }

    /// Reads all of it; `None` if it breaks off, or does not fit the limit or the budget.
    pub(crate) async fn collect(
        &mut self,
        reserved: &mut Reserved,
        limit: usize,
    ) -> Option<(Vec<u8>, HeaderMap)> {
        let mut all = Vec::new();
        while let Some(frame) = poll_fn(|cx| self.poll(cx)).await {
            match frame.ok()?.into_data() {
                Ok(data) => all.extend_from_slice(reserved.grow(data.len(), limit).then_some(&data)?),
                Err(frame) => return Some((all, frame.into_trailers().ok()?)),
            }
        }
        Some((all, HeaderMap::new()))
    }
}

pub(super) enum Content {
    /// Empty once it was sent.
    Whole(Bytes),
    /// With the bytes that its `Content-Length` still promises.
    Upstream(Source, Lease, Option<u64>),
}

/// The body of a response to a client.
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
            lease.release(self.exchange.shared());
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
        // The length is in the headers, if it is known.
        SizeHint::default()
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        // An HTTP/1 client has all that it was promised before an HTTP/2 upstream ends its stream.
        if matches!(self.content, Content::Upstream(_, _, Some(0))) {
            self.exchange.end("");
        }
    }
}
