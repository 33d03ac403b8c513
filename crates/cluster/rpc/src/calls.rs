//! The calls that wait for a response on one connection, and when each times out.

use crate::{
    link::Link,
    message::Kind,
    transfer::{PROGRESS_INTERVAL, WHOLE_BYTES_MAX},
};
use bytes::Bytes;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{sync::oneshot, time::Instant};
use types::RequestError;

/// The link speed, in bytes per second, that timeouts assume if the server is too old to acknowledge the bytes that it receives.
const ASSUMED_RATE: f64 = 64_000.0;

/// The longest time that a call may go without progress. Progress is any delivery of request or response bytes, either on this connection
/// or on the next hop if the server forwarded the call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IdleTimeout {
    pub since: Instant,
    pub limit: Duration,
}

impl IdleTimeout {
    /// Returns the deadline if the call makes no further progress.
    pub(crate) fn deadline(self) -> Instant {
        self.since + self.limit
    }
}

/// Why a call has no response.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum CallError {
    /// The idle timeout expired.
    #[error("timed out")]
    Timeout,
    /// The connection failed, or the server returned an error.
    #[error(transparent)]
    Failed(#[from] RequestError),
}

/// The inbound RPC that the current task is serving.
#[derive(Clone)]
pub(crate) struct Upstream {
    pub link: Arc<Link>,
    pub id: u64,
}

tokio::task_local! {
    /// The inbound RPC that this task is serving, if its client accepts progress reports. The progress of the task's own outbound RPCs is
    /// relayed to that client.
    pub(crate) static UPSTREAM: Option<Upstream>;
}

struct Call {
    response: oneshot::Sender<Bytes>,
    /// The request's size if it exceeds the fragmentation threshold `WHOLE_BYTES_MAX`; otherwise zero.
    large_bytes: usize,
    advanced_at: Option<Instant>,
    upstream: Option<Upstream>,
    reported_at: Option<Instant>,
}

impl Call {
    fn advance(&mut self, now: Instant) {
        self.advanced_at = Some(now);
        if let Some(Upstream { link, id }) = &self.upstream
            && self.reported_at.is_none_or(|at| now - at >= PROGRESS_INTERVAL)
        {
            self.reported_at = Some(now);
            link.try_send(Kind::Progress, *id, Bytes::new());
        }
    }
}

#[derive(Default)]
pub(crate) struct Calls {
    /// The pending calls by request ID. The map is ordered, so that simulations fail a lost connection's calls in a fixed order.
    waiting: BTreeMap<u64, Call>,
    /// The total size of the large requests in `waiting`.
    large_bytes: usize,
    all_advanced_at: Option<Instant>,
}

impl Calls {
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Registers a pending call on behalf of the current task.
    pub(crate) fn insert(&mut self, id: u64, request_bytes: usize, response: oneshot::Sender<Bytes>) {
        let large_bytes = if request_bytes > WHOLE_BYTES_MAX { request_bytes } else { 0 };
        let upstream = UPSTREAM.try_with(Clone::clone).ok().flatten();
        self.large_bytes += large_bytes;
        self.waiting
            .insert(id, Call { response, large_bytes, advanced_at: None, upstream, reported_at: None });
    }

    /// Removes a call. Returns its response channel and whether its request was large.
    pub(crate) fn remove(&mut self, id: u64) -> Option<(oneshot::Sender<Bytes>, bool)> {
        let call = self.waiting.remove(&id)?;
        self.large_bytes -= call.large_bytes;
        Some((call.response, call.large_bytes > 0))
    }

    pub(crate) fn advance(&mut self, id: u64, now: Instant) {
        if let Some(call) = self.waiting.get_mut(&id) {
            call.advance(now);
        }
    }

    /// Records progress for all calls when a large frame advances, because any call may be queued behind that frame.
    pub(crate) fn advance_all(&mut self, now: Instant) {
        if self.all_advanced_at.is_none_or(|at| now - at >= PROGRESS_INTERVAL) {
            self.all_advanced_at = Some(now);
            self.waiting.values_mut().for_each(|call| call.advance(now));
        }
    }

    /// Returns a call's deadline. If the peer does not acknowledge received bytes, the deadline is extended by the estimated transfer time
    /// of the large requests in flight.
    pub(crate) fn deadline(&self, id: u64, timeout: IdleTimeout, is_acknowledged: bool) -> Instant {
        let since = self.waiting.get(&id).and_then(|call| call.advanced_at).unwrap_or(timeout.since);
        let unobserved = if is_acknowledged { 0 } else { self.large_bytes };
        since + timeout.limit + Duration::from_secs_f64(unobserved as f64 / ASSUMED_RATE)
    }
}
