//! One request and its response: progress, timeouts, and what is counted and logged at the end.

use super::{
    peer::Peer,
    replay::{Owner, Recording},
};
use crate::{
    budget::Reserved,
    common::unless_zero,
    shared::Shared,
    snapshot::{Chain, Snapshot, Table},
    spans,
    stats::ClusterStats,
};
use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use proxy_core::{
    format::{Facts, Record},
    head::Head,
    reply::Reply,
    trace::Span,
};
use proxy_plan::{Direction, Forward, defaults};
use std::{
    sync::{Arc, Weak},
    time::Duration,
};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Timeout {
    Request,
    Try,
    Idle,
}

impl Timeout {
    /// The response to a timeout, as in Envoy: 504 if the request was fully received, and otherwise 408.
    pub(super) fn reply(self, is_received: bool) -> Reply {
        let status = if is_received { StatusCode::GATEWAY_TIMEOUT } else { StatusCode::REQUEST_TIMEOUT };
        match self {
            Self::Request => Reply::new(status, "upstream request timeout", "UT", "response_timeout"),
            Self::Try => Reply::new(status, "upstream request timeout", "UT", "upstream_per_try_timeout"),
            Self::Idle => Reply::new(status, "stream timeout", "SI", "stream_idle_timeout"),
        }
    }
}

pub(super) struct Exchange {
    pub(super) peer: Arc<Peer>,
    pub(super) chain: Option<Chain>,
    /// The route table that the filter chain refers to by name. It comes from the same configuration snapshot as the chain.
    pub(super) table: Option<Arc<Table>>,
    pub(super) start: Duration,
    is_observed: bool,
    pub(super) state: Mutex<State>,
}

pub(super) struct State {
    pub(super) record: Record,
    progress: Duration,
    /// When the request was fully received or when it was forwarded, whichever is later.
    received: Option<Duration>,
    timeout: Duration,
    idle_timeout: Duration,
    status: Option<StatusCode>,
    is_complete: bool,
    /// The statistics of the upstream cluster, set while its response is being forwarded.
    pub(super) cluster: Option<Arc<ClusterStats>>,
    /// Request and response details, kept only if an access log or span needs them.
    pub(super) details: Option<Box<Details>>,
    pub(super) reserved: [Option<Reserved>; 2],
    /// The configuration snapshot in which the route was found. It is held until the request is forwarded.
    pub(super) snapshot: Option<Arc<Snapshot>>,
    recording: Weak<Mutex<Recording>>,
}

#[derive(Default)]
pub(super) struct Details {
    pub(super) request: Option<Head>,
    pub(super) response: HeaderMap,
    pub(super) trailers: Option<HeaderMap>,
    pub(super) span: Option<Span>,
}

impl Exchange {
    pub(super) fn new(peer: Arc<Peer>, has_body: bool) -> Arc<Self> {
        let shared = peer.shared();
        let (start, snapshot) = (shared.common.now(), shared.snapshot.load_full());
        let chain = peer.chain(&snapshot);
        let table = chain.as_ref().and_then(|chain| chain.table(&snapshot));
        let http = chain.as_ref().and_then(|chain| chain.plan().http());
        let is_observed = http.is_some_and(|http| http.access_log.is_some() || http.tracing.is_some());
        peer.stats.requests.increment();
        peer.stats.active.raise();
        let mut activity = peer.activity.lock();
        (activity.open, activity.head_since) = (activity.open + 1, None);
        drop(activity);
        let state = State {
            record: Record { start_ms: shared.common.context.clock.unix_ms(), ..Record::default() },
            progress: start,
            received: (!has_body).then_some(start),
            timeout: Duration::MAX,
            idle_timeout: defaults::STREAM_IDLE_TIMEOUT,
            status: None,
            is_complete: false,
            cluster: None,
            details: is_observed.then(Box::default),
            reserved: [None, None],
            snapshot: Some(snapshot),
            recording: Weak::new(),
        };
        Arc::new(Self { peer, chain, table, start, is_observed, state: Mutex::new(state) })
    }

    /// Counts and logs a request that was refused before its head was parsed.
    pub(super) fn record_refusal(
        peer: &Arc<Peer>,
        status: Option<StatusCode>,
        flag: &'static str,
        details: &'static str,
    ) {
        let exchange = Self::new(peer.clone(), false);
        exchange.state.lock().record.details = details;
        match status {
            Some(status) => exchange.respond(status, &HeaderMap::new()),
            None => peer.stats.resets.increment(),
        }
        exchange.end(flag);
    }

    /// Saves the current request head, if an access log or span needs it.
    pub(super) fn note_request(&self, head: impl FnOnce() -> Head) {
        if self.is_observed
            && let Some(details) = &mut self.state.lock().details
        {
            details.request = Some(head());
        }
    }

    pub(super) fn shared(&self) -> &Arc<Shared> {
        self.peer.shared()
    }

    /// Starts the route's timeouts, and returns the current time.
    pub(super) fn forward(&self, plan: &Forward) -> Duration {
        let (now, mut state) = (self.shared().common.now(), self.state.lock());
        state.timeout = unless_zero(plan.timeout.unwrap_or(defaults::REQUEST_TIMEOUT));
        state.idle_timeout = unless_zero(plan.idle_timeout.unwrap_or(defaults::STREAM_IDLE_TIMEOUT));
        (state.progress, state.received) = (now, state.received.map(|_| now));
        now
    }

    pub(super) fn timeout(&self) -> Duration {
        self.state.lock().timeout
    }

    pub(super) fn is_received(&self) -> bool {
        self.state.lock().received.is_some()
    }

    pub(super) fn receive(&self, bytes: usize, is_last: bool) {
        let (now, mut state) = (self.shared().common.now(), self.state.lock());
        state.record.received += bytes as u64;
        (state.progress, state.received) = (now, state.received.or(is_last.then_some(now)));
        state.record.request_duration = is_last.then(|| now - self.start);
    }

    pub(super) fn send(&self, bytes: usize) {
        let (now, mut state) = (self.shared().common.now(), self.state.lock());
        state.record.sent += bytes as u64;
        state.progress = now;
    }

    /// Records the response head. After an upgrade or a local reply, only the idle timeout still applies.
    pub(super) fn respond(&self, status: StatusCode, headers: &HeaderMap) {
        self.peer.stats.responses.count(status);
        let (now, mut state) = (self.shared().common.now(), self.state.lock());
        (state.status, state.progress, state.snapshot) = (Some(status), now, None);
        match state.cluster {
            Some(_) if !status.is_informational() => {}
            _ => state.timeout = Duration::MAX,
        }
        state.record.response_duration = state.cluster.as_ref().map(|_| now - self.start);
        if let Some(details) = &mut state.details {
            details.response = headers.clone();
        }
    }

    /// Records the end of the response. A non-empty `flag` gives the reason why it is incomplete.
    pub(super) fn end(&self, flag: &'static str) {
        let mut state = self.state.lock();
        if !std::mem::replace(&mut state.is_complete, true) {
            state.record.flag(flag);
            state.timeout = Duration::MAX;
        }
    }

    /// Stops reading the request body once the response has ended, since no timeout would bound that read.
    pub(super) fn abandon_request(&self) {
        let recording = self.state.lock().recording.upgrade();
        recording.iter().for_each(|recording| recording.lock().abandon());
    }

    /// Returns the earliest deadline and its kind. It may move later while the request is still being received.
    fn deadline(&self, now: Duration, per_try: Option<(Duration, Duration)>) -> (Duration, Timeout) {
        let state = self.state.lock();
        let received = state.received.unwrap_or(now);
        let of_try =
            per_try.map_or(Duration::MAX, |(start, limit)| start.max(received).saturating_add(limit));
        let all = [
            (received.saturating_add(state.timeout), Timeout::Request),
            (of_try, Timeout::Try),
            (state.progress.saturating_add(state.idle_timeout), Timeout::Idle),
        ];
        all.into_iter().min_by_key(|(at, _)| *at).unwrap_or(all[0])
    }

    /// Whether the whole request has waited for nine tenths of its timeout.
    pub(super) fn is_nearly_expired(&self) -> bool {
        let (now, state) = (self.shared().common.now(), self.state.lock());
        state.received.is_some_and(|received| now.saturating_sub(received) >= state.timeout / 10 * 9)
    }

    /// Returns the deadline of a response in progress, and marks the response as aborted if it has passed.
    pub(super) fn response_deadline(&self, now: Duration) -> Duration {
        if self.state.lock().status.is_none() {
            return Duration::MAX;
        }
        let (at, timeout) = self.deadline(now, None);
        if at <= now {
            self.abort(timeout);
        }
        at
    }

    pub(super) fn abort(&self, timeout: Timeout) {
        let (reply, mut state) = (timeout.reply(true), self.state.lock());
        state.record.details = reply.details;
        state
            .cluster
            .iter()
            .filter(|_| timeout == Timeout::Request)
            .for_each(|stats| stats.timeouts.increment());
        drop(state);
        self.end(reply.flag);
    }

    /// Resolves at the first timeout. `per_try` is the current attempt's start time and timeout.
    pub(super) async fn expired(&self, per_try: Option<(Duration, Duration)>) -> Timeout {
        loop {
            let now = self.shared().common.now();
            match self.deadline(now, per_try) {
                (at, timeout) if at <= now => return timeout,
                (at, _) => self.shared().common.sleep_until(at).await,
            }
        }
    }
}

impl Owner for Exchange {
    fn adopt(&self, recording: Weak<Mutex<Recording>>) -> Reserved {
        self.state.lock().recording = recording;
        self.shared().common.bodies.account()
    }

    fn arrived(&self, bytes: usize, is_last: bool) {
        self.receive(bytes, is_last);
    }

    fn clean(&self, mut trailers: HeaderMap) -> Option<HeaderMap> {
        self.peer.arrival(self.chain.as_ref()?)?.clean_trailers(&mut trailers);
        (!trailers.is_empty()).then_some(trailers)
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        let (peer, state) = (&self.peer, self.state.get_mut());
        let (shared, now) = (peer.shared(), peer.shared().common.now());
        peer.stats.active.lower();
        peer.stats.responses.time(now - self.start);
        if let Some((cluster, received)) =
            state.cluster.as_ref().zip(state.received).filter(|_| state.is_complete)
        {
            cluster.responses.time(now - received);
        }
        let mut activity = peer.activity.lock();
        (activity.open, activity.idle_since) = (activity.open - 1, now);
        drop(activity);
        let (Some(details), Some(chain)) = (&state.details, &self.chain) else { return };
        if !state.is_complete {
            state.record.flag("DC");
            state.record.details = "downstream_remote_disconnect";
        }
        state.record.duration = Some(now - self.start);
        let facts = Facts {
            request: details.request.as_ref(),
            response: state.status.map(|status| (status, &details.response)),
            trailers: details.trailers.as_ref(),
            ..Facts::new(&peer.client.facts, &state.record, &shared.common.context.hostname)
        };
        if let Some((sink, line)) = chain.log() {
            shared.common.logs.push(sink, &line.write(&facts), &shared.common.stats.global);
        }
        let tracing = chain.plan().http().and_then(|http| http.tracing.as_ref());
        if let Some((plan, span)) = tracing.zip(details.span.filter(|span| span.sampled)) {
            spans::record(&shared.common, plan, span, peer.direction == Some(Direction::Outbound), &facts);
        }
    }
}
