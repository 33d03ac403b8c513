//! Request bodies.

use crate::{conn::incoming::Incoming, error::HttpError};
use bytes::{Bytes, BytesMut};
use http::{HeaderMap, StatusCode, header};
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use overload::{LARGE_BYTES, current};
use std::{io, time::Duration};
use types::RequestError;

/// How much of a body that is too large anyway is read, so that the client sees the answer instead of a broken connection.
const DISCARD_MAX: u64 = 4 << 20;

/// How long a response waits for a request body that no handler read.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// A request body and how far it was read. A connection can serve another request only after the end of the body.
pub(crate) enum RequestBody {
    Unread(Incoming),
    /// With the bytes, if they were collected, because a request that is forwarded to Consul is routed twice.
    Consumed(Bytes),
    /// Reading stopped before the end.
    Abandoned,
}

enum Collected {
    Whole(Bytes),
    TooLarge,
    /// The agent has no room for it.
    Shed(RequestError),
}

impl RequestBody {
    /// Hands out the stream. The body counts as abandoned until the caller marks it consumed.
    pub(crate) fn take(&mut self) -> Result<Incoming, HttpError> {
        match std::mem::replace(self, Self::Abandoned) {
            Self::Unread(body) => Ok(body),
            Self::Consumed(_) | Self::Abandoned => Err(HttpError::internal("Request body was already read")),
        }
    }

    /// Whether nothing of it is left on the connection.
    pub(crate) fn is_consumed(&self) -> bool {
        match self {
            Self::Unread(body) => body.is_end_stream(),
            Self::Consumed(_) => true,
            Self::Abandoned => false,
        }
    }

    /// Reads at most `max` bytes within `limit`.
    pub(crate) async fn read(
        &mut self,
        max: usize,
        limit: Duration,
        see: Option<&str>,
    ) -> Result<Bytes, HttpError> {
        if let Self::Consumed(bytes) = self {
            return Ok(bytes.clone());
        }
        if self.is_consumed() {
            return Ok(Bytes::new());
        }
        let body = self.take()?;
        let announced = body.size_hint().exact();
        match tokio::time::timeout(limit, self.collect(body, max)).await {
            Ok(Ok(Collected::Whole(bytes))) => Ok(bytes),
            Ok(Ok(Collected::Shed(refusal))) => Err(refusal.into()),
            Ok(Ok(Collected::TooLarge)) => {
                Err(HttpError::too_large(announced.unwrap_or(max as u64 + 1), max, see))
            }
            Ok(Err(e)) => Err(HttpError::bad_request(format!("Request body cannot be read: {e}"))),
            Err(_elapsed) => {
                Err(HttpError::new(StatusCode::REQUEST_TIMEOUT, "Request body did not arrive in time"))
            }
        }
    }

    /// Discards an unread body if it is small and arrives promptly.
    pub(crate) async fn discard(&mut self, headers: &HeaderMap) {
        // Reading would send "100 Continue", and so ask for a body that is not wanted.
        if !headers.contains_key(header::EXPECT) {
            // Only the resulting state matters.
            let _ = self.read(0, DISCARD_TIMEOUT, None).await;
        }
    }

    async fn collect(&mut self, mut body: Incoming, max: usize) -> io::Result<Collected> {
        let announced = body.size_hint().exact();
        let mut fits = announced.is_none_or(|n| n <= max as u64);
        let mut first = Bytes::new();
        let mut rest = BytesMut::new();
        let mut seen = 0u64;
        let (mut reserved, mut shed) = (0, None);
        if announced.is_some_and(|n| n > max as u64 + DISCARD_MAX) {
            return Ok(Collected::TooLarge);
        }
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame?.into_data() else { continue };
            seen += data.len() as u64;
            if seen > max as u64 {
                fits = false;
                rest = BytesMut::new();
                if seen > max as u64 + DISCARD_MAX {
                    return Ok(Collected::TooLarge);
                }
            }
            if fits && seen >= LARGE_BYTES as u64 && seen > reserved as u64 {
                // All that is announced, so that bodies which arrive together cannot exceed the budget.
                let needed = announced.unwrap_or(seen) as usize;
                shed = Box::pin(current::reserve_ahead(needed - std::mem::replace(&mut reserved, needed)))
                    .await
                    .err();
                fits = shed.is_none();
            }
            if !fits {
                continue;
            }
            if first.is_empty() && rest.is_empty() {
                // The usual case: one piece, which is not copied.
                first = data;
            } else {
                rest.reserve(reserved.saturating_sub(rest.len()));
                if rest.is_empty() {
                    rest.extend_from_slice(&first);
                }
                rest.extend_from_slice(&data);
            }
        }
        *self = Self::Consumed(Bytes::new());
        if !fits {
            return Ok(shed.map_or(Collected::TooLarge, Collected::Shed));
        }
        let whole = if rest.is_empty() { first } else { rest.freeze() };
        *self = Self::Consumed(whole.clone());
        Ok(Collected::Whole(whole))
    }
}
