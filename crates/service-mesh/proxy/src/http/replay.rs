//! The body of a request. It streams to the upstream, and is recorded so that it can be sent again.

use super::source::{Broken, Next, Source};
use crate::budget::Reserved;
use bytes::Bytes;
use h2::Reason;
use http::HeaderMap;
use hyper::body::{Body, Frame};
use parking_lot::Mutex;
use std::{
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll, Waker, ready},
};

/// Largest request body that the built-in proxy retries or mirrors.
pub(super) const REPLAY_BYTES_MAX: usize = 1 << 20;
/// How much of a request body is buffered on routes without retries or mirrors.
/// This allows a resend if the upstream refuses the request without processing it.
pub(super) const RESEND_BYTES: usize = 64 << 10;
/// The overhead charged per recorded chunk, which bounds the number of tiny chunks.
const CHUNK_OVERHEAD: usize = 64;

/// A callback that receives the complete body and its budget reservation.
pub(super) type OnEnd = Box<dyn FnOnce(Bytes, Option<Reserved>) + Send>;

/// The request that a body belongs to.
pub(super) trait Owner: Send + Sync {
    /// Links the request to its buffered body, so that the request can abandon the body. Returns the buffer's memory reservation.
    fn adopt(&self, recording: Weak<Mutex<Recording>>) -> Reserved;
    fn arrived(&self, bytes: usize, is_last: bool);
    /// Returns the trailers that may be forwarded.
    fn clean(&self, trailers: HeaderMap) -> Option<HeaderMap>;
}

pub(crate) struct Recording {
    /// The client's body stream and the request that it belongs to; `None` once the body has ended.
    source: Option<(Source, Arc<dyn Owner>)>,
    chunks: Vec<Bytes>,
    trailers: Option<HeaderMap>,
    reserved: Reserved,
    /// How many more body bytes may be buffered for retries and mirrors.
    room: usize,
    /// The bytes remaining according to `Content-Length`.
    /// At 0 the body is treated as ended, because hyper stops polling an HTTP/1 body at that point.
    promised: Option<u64>,
    /// Whether a chunk was forwarded without being recorded.
    has_gap: bool,
    is_broken: bool,
    /// The ID and waker of the current reader. Earlier readers are invalid.
    reader: (u32, Option<Waker>),
    on_end: Option<OnEnd>,
}

pub(crate) enum Replayable {
    Whole(Bytes),
    Streamed(Arc<Mutex<Recording>>),
}

impl Replayable {
    pub(super) fn new(
        source: Source,
        promised: Option<u64>,
        owner: &Arc<impl Owner + 'static>,
        limit: usize,
        on_end: Option<OnEnd>,
    ) -> Self {
        if source.is_end() {
            on_end.into_iter().for_each(|on_end| on_end(Bytes::new(), None));
            return Self::Whole(Bytes::new());
        }
        let recording = Arc::new_cyclic(|recording| {
            Mutex::new(Recording {
                promised,
                source: Some((source, owner.clone())),
                chunks: Vec::new(),
                trailers: None,
                reserved: owner.adopt(recording.clone()),
                room: limit,
                has_gap: false,
                is_broken: false,
                reader: (0, None),
                on_end,
            })
        });
        if promised == Some(0) {
            owner.arrived(0, true);
        }
        Self::Streamed(recording)
    }

    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Self::Whole(bytes) if bytes.is_empty())
    }

    /// Whether all data received so far can be replayed.
    pub(crate) fn is_complete_so_far(&self) -> bool {
        let Self::Streamed(recording) = self else { return true };
        let recording = recording.lock();
        !recording.has_gap && !recording.is_broken
    }

    /// Prepares to resend the body, and returns false if it cannot be replayed. On success the previous attempt's reader is invalidated, so
    /// that it reads nothing more from the client.
    pub(super) fn rewind(&self) -> bool {
        let Self::Streamed(recording) = self else { return true };
        let mut recording = recording.lock();
        let can_replay = !recording.has_gap && !recording.is_broken;
        if can_replay {
            recording.reader.0 += 1;
            recording.reader.1.take().into_iter().for_each(Waker::wake);
        }
        can_replay
    }

    /// Returns a reader from the start of the body, or `None` if part of it was not recorded. Invalidates earlier readers.
    pub(crate) fn reader(&self) -> Option<RequestBody> {
        match self {
            Self::Whole(bytes) => Some(RequestBody::Whole(bytes.clone())),
            Self::Streamed(recording) => self.rewind().then(|| RequestBody::Reader {
                recording: recording.clone(),
                id: recording.lock().reader.0,
                at: 0,
            }),
        }
    }
}

impl Drop for Replayable {
    fn drop(&mut self) {
        // No more retries will follow, so keep recording the body only if a mirror needs it.
        if let Self::Streamed(recording) = self {
            let mut recording = recording.lock();
            recording.room = if recording.on_end.is_some() { recording.room } else { 0 };
        }
    }
}

impl Recording {
    /// Stops reading from the client. The upstream request is aborted unless its body is complete.
    pub(super) fn abandon(&mut self) {
        if self.source.take().is_some() {
            self.is_broken |= self.promised != Some(0);
            self.reader.1.take().into_iter().for_each(Waker::wake);
        }
    }

    /// Takes the next chunk from the client; `None` at the end of the data.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Broken>> {
        let Some((source, owner)) = &mut self.source else { return Poll::Ready(Ok(None)) };
        let Poll::Ready(frame) = source.poll(cx) else {
            self.reader.1 = Some(cx.waker().clone());
            return Poll::Pending;
        };
        let data = match frame.transpose().inspect_err(|_| self.is_broken = true)?.map(Frame::into_data) {
            Some(Ok(data)) => Some(data),
            Some(Err(frame)) => {
                self.trailers = frame.into_trailers().ok().and_then(|trailers| owner.clean(trailers));
                None
            }
            None => None,
        };
        let is_last = data.is_none() || source.is_end();
        let length = data.as_ref().map_or(0, Bytes::len);
        self.promised = self.promised.map(|left| left.saturating_sub(length as u64));
        let has_all_data = is_last || self.promised == Some(0);
        owner.arrived(length, has_all_data);
        if let Some(data) = data.as_ref().filter(|_| !self.has_gap) {
            self.has_gap = data.len() > self.room
                || !self.reserved.grow(data.len() + CHUNK_OVERHEAD, 2 * REPLAY_BYTES_MAX);
            self.room = self.room.saturating_sub(data.len());
            match self.has_gap {
                true => drop((std::mem::take(&mut self.chunks), self.reserved.split())),
                false => self.chunks.push(data.clone()),
            }
        }
        if is_last {
            self.source = None;
        }
        if let Some(on_end) = self.on_end.take_if(|_| has_all_data).filter(|_| !self.has_gap) {
            on_end(self.chunks.concat().into(), Some(self.reserved.split()));
        }
        Poll::Ready(Ok(data))
    }
}

pub(crate) enum RequestBody {
    Whole(Bytes),
    Reader { recording: Arc<Mutex<Recording>>, id: u32, at: usize },
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = Broken;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Next {
        let (recording, id, at) = match &mut *self {
            Self::Whole(bytes) => {
                return Poll::Ready((!bytes.is_empty()).then(|| Ok(Frame::data(std::mem::take(bytes)))));
            }
            Self::Reader { recording, id, at } => (recording, *id, at),
        };
        let mut recording = recording.lock();
        if recording.reader.0 != id || recording.is_broken {
            return Poll::Ready(Some(Err(Broken(Reason::CANCEL))));
        }
        let data = match recording.chunks.get(*at) {
            Some(recorded) => Some(recorded.clone()),
            None => ready!(recording.poll(cx))?,
        };
        *at += 1;
        let Some(data) = data else {
            let trailers = recording.trailers.clone();
            drop(recording);
            *self = Self::Whole(Bytes::new());
            return Poll::Ready(trailers.map(|trailers| Ok(Frame::trailers(trailers))));
        };
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Whole(bytes) => bytes.is_empty(),
            Self::Reader { recording, id, at } => {
                let recording = recording.lock();
                recording.reader.0 == *id
                    && !recording.is_broken
                    && *at >= recording.chunks.len()
                    && recording.source.is_none()
                    && recording.trailers.is_none()
            }
        }
    }
}
