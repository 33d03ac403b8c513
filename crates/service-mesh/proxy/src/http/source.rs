//! Incoming HTTP/1 and HTTP/2 bodies.

use crate::budget::Reserved;
use bytes::Bytes;
use h2::{Reason, RecvStream};
use http::HeaderMap;
use hyper::body::{Body as _, Frame, Incoming};
use std::{
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll, ready},
};

/// A body ended prematurely. Holds the reason with which to reset an HTTP/2 stream.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the body is incomplete")]
pub(crate) struct Broken(pub(crate) Reason);

impl From<h2::Error> for Broken {
    fn from(error: h2::Error) -> Self {
        // Propagate only these reset reasons. Others could be mistaken for success, or trigger a retry.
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
    /// An HTTP/2 body, and whether its data has ended.
    Http2(RecvStream, bool),
    Buffered(Box<Buffered>),
}

/// A request body whose first bytes were buffered for an external authorizer.
pub(crate) struct Buffered {
    data: Bytes,
    trailers: Option<HeaderMap>,
    /// The unread remainder; `None` if the body has ended.
    rest: Option<Source>,
    _reserved: Reserved,
}

/// Why the start of a body could not be read.
pub(super) enum PeekError {
    Broken,
    Overloaded,
}

impl Source {
    pub(crate) fn http2(stream: RecvStream) -> Self {
        Self::Http2(stream, false)
    }

    pub(super) fn is_end(&self) -> bool {
        match self {
            Self::Http1(body) => body.is_end_stream(),
            Self::Http2(stream, _) => stream.is_end_stream(),
            Self::Buffered(body) => {
                body.data.is_empty() && body.trailers.is_none() && body.rest.as_ref().is_none_or(Self::is_end)
            }
        }
    }

    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Next {
        Poll::Ready(match self {
            Self::Buffered(body) if !body.data.is_empty() => {
                Some(Ok(Frame::data(std::mem::take(&mut body.data))))
            }
            Self::Buffered(body) => match &mut body.rest {
                Some(rest) => ready!(rest.poll(cx)),
                None => body.trailers.take().map(|trailers| Ok(Frame::trailers(trailers))),
            },
            Self::Http1(body) => match ready!(Pin::new(body).poll_frame(cx)) {
                // HTTP/1 trailers are dropped, as in Envoy.
                Some(Ok(frame)) => frame.is_data().then_some(Ok(frame)),
                Some(Err(_)) => Some(Err(Broken(Reason::INTERNAL_ERROR))),
                None => None,
            },
            Self::Http2(stream, has_ended) => {
                if !*has_ended && let Some(data) = ready!(stream.poll_data(cx)?) {
                    // The flow-control window still bounds buffering: the next chunk is polled only after this one is sent.
                    let _ = stream.flow_control().release_capacity(data.len());
                    return Poll::Ready(Some(Ok(Frame::data(data))));
                }
                *has_ended = true;
                ready!(stream.poll_trailers(cx))?.map(|trailers| Ok(Frame::trailers(trailers)))
            }
        })
    }

    /// Buffers and returns the body, stopping once more than `limit` bytes are read. The buffered data can still be read from this source,
    /// unless the call fails or is cancelled.
    pub(super) async fn peek(
        &mut self,
        limit: usize,
        mut reserved: Reserved,
        on_progress: impl Fn(),
    ) -> Result<Bytes, PeekError> {
        let mut data = Vec::new();
        let (has_ended, trailers) = loop {
            if data.len() > limit {
                break (false, None);
            }
            let frame = poll_fn(|cx| self.poll(cx)).await.transpose().map_err(|_broken| PeekError::Broken)?;
            on_progress();
            match frame.map(Frame::into_data) {
                Some(Ok(more)) if reserved.grow(more.len(), usize::MAX) => data.extend_from_slice(&more),
                Some(Ok(_)) => return Err(PeekError::Overloaded),
                Some(Err(frame)) => break (true, frame.into_trailers().ok()),
                None => break (true, None),
            }
        };
        let data = Bytes::from(data);
        let buffered = Buffered { data: data.clone(), trailers, rest: None, _reserved: reserved };
        let rest = std::mem::replace(self, Self::Buffered(Box::new(buffered)));
        if let Self::Buffered(buffered) = self {
            buffered.rest = (!has_ended).then_some(rest);
        }
        Ok(data)
    }

    /// Reads the whole body. Returns `None` if it fails, or exceeds the limit or the budget.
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
