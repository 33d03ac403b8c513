//! Sends a request to its cluster, with retries and mirrors.

use super::{
    exchange::{Exchange, Timeout},
    replay::{OnEnd, REPLAY_BYTES_MAX, RESEND_BYTES, Replayable},
    source::Source,
};
use crate::{
    shared::Shared,
    upstream::{Call, Failure, UpstreamResponse},
};
use bytes::Bytes;
use http::{HeaderName, StatusCode, header, response::Parts};
use proxy_core::{
    happens,
    head::Head,
    reply::{GRPC_MESSAGE, GRPC_STATUS, Reply, grpc_status},
    retry::{self, Outcome},
    rewrite,
};
use proxy_plan::{Forward, Retry, Str, defaults};
use rand::rngs::SmallRng;
use std::{future::poll_fn, sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// Largest gRPC response that the built-in proxy bridges to HTTP/1.1.
const BRIDGED_BYTES_MAX: usize = 4 << 20;
const EXPECTED_TIMEOUT: HeaderName = HeaderName::from_static("x-envoy-expected-rq-timeout-ms");
const SERVICE_TIME: HeaderName = HeaderName::from_static("x-envoy-upstream-service-time");

/// The destination and forwarding settings of a request.
pub(super) struct Forwarded<'a> {
    pub(super) plan: &'a Forward,
    pub(super) cluster: Option<&'a Str>,
    pub(super) hash: Option<u64>,
    pub(super) rng: SmallRng,
}

/// An attempt that ended without a response.
enum AttemptError {
    Failed(Failure),
    TimedOut(Timeout),
}

/// An attempt in progress. A caller with the same timeout gives up just before this proxy would, which must count against the endpoint too.
struct Attempt<'c, 'a> {
    call: &'c mut Call<'a>,
    /// `None` once the attempt has a result.
    waiting: Option<&'c Exchange>,
}

impl Drop for Attempt<'_, '_> {
    fn drop(&mut self) {
        if self.waiting.is_some_and(Exchange::is_nearly_expired) {
            self.call.timed_out();
        }
    }
}

fn milliseconds(time: Duration) -> u64 {
    time.as_millis().try_into().unwrap_or(u64::MAX)
}

pub(super) async fn forward(
    exchange: &Arc<Exchange>,
    to: Forwarded<'_>,
    head: &mut Head,
    body: Source,
) -> Result<UpstreamResponse, Reply> {
    let (shared, Forwarded { plan, cluster, hash, mut rng }) = (exchange.shared(), to);
    // Fall back to the configuration snapshot in which the route was found, because a later update may have removed the cluster.
    let snapshot = exchange.state.lock().snapshot.take();
    let Some(cluster) = cluster.and_then(|name| shared.cluster(name, snapshot.as_deref())) else {
        let status = if plan.missing_cluster_is_500 {
            StatusCode::INTERNAL_SERVER_ERROR
        } else {
            StatusCode::SERVICE_UNAVAILABLE
        };
        return Err(Reply::new(status, "", "NC", "cluster_not_found"));
    };
    let (start, limit) = (exchange.forward(plan), exchange.timeout());
    let policy = plan.retry.as_deref();
    let per_try =
        policy.and_then(|policy| policy.per_try_timeout).filter(|own| !own.is_zero() && *own < limit);
    if let Some(expected) = per_try.or(Some(limit).filter(|limit| *limit < Duration::MAX)) {
        head.headers.insert(EXPECTED_TIMEOUT, milliseconds(expected).into());
    }
    let mirrors = mirrors(shared, plan, head, limit, &mut rng);
    let is_replayed = mirrors.is_some() || policy.is_some_and(|policy| !policy.on.is_empty());
    let body = Replayable::new(
        body,
        head.length,
        exchange,
        if is_replayed { REPLAY_BYTES_MAX } else { RESEND_BYTES },
        mirrors,
    );
    let stats = cluster.stats.clone();
    let mut call = Call::new(shared, cluster, rng);
    (call.hash, call.destination, call.rewrites_host) =
        (hash, exchange.peer.client.facts.local, plan.auto_host == Some(true));
    call.earlier = snapshot;
    let (mut retries, mut try_start, mut retrying) = (0, start, None);
    let result = loop {
        let mut attempt = Attempt { call: &mut call, waiting: Some(exchange) };
        let result = tokio::select! {
            biased;
            response = attempt.call.send(head, &body) => response.map_err(AttemptError::Failed),
            timeout = exchange.expired(per_try.map(|limit| (try_start, limit))) => Err(AttemptError::TimedOut(timeout)),
        };
        attempt.waiting = None;
        drop(attempt);
        let outcome = match &result {
            Ok(response) => Some(Outcome::Response(response.head.status, &response.head.headers)),
            Err(AttemptError::Failed(failure)) => failure.outcome(),
            Err(AttemptError::TimedOut(Timeout::Idle)) => None,
            Err(AttemptError::TimedOut(timeout)) => {
                call.timed_out();
                if *timeout == Timeout::Try { &stats.per_try_timeouts } else { &stats.timeouts }.increment();
                (*timeout == Timeout::Try).then_some(Outcome::Reset)
            }
        };
        let was_retry = retrying.take().is_some();
        let Some(policy) =
            policy.filter(|policy| outcome.is_some_and(|outcome| retry::is_retriable(policy, outcome)))
        else {
            if was_retry && result.is_ok() {
                stats.retry_successes.increment();
            }
            break result;
        };
        let retry_limit =
            retry::concurrent_max(&call.cluster.breakers(), stats.active.get() + stats.pending.get());
        if retries >= policy.retries.unwrap_or(defaults::RETRIES) {
            stats.retries_exhausted.increment();
            exchange.state.lock().record.flag("URX");
            break result;
        }
        retrying = stats.retrying.hold(retry_limit);
        if retrying.is_none() {
            stats.retry_overflows.increment();
            exchange.state.lock().record.flag("UO");
            break result;
        }
        if !body.rewind() {
            break result;
        }
        drop(result);
        stats.retries.increment();
        if let Some(timeout) = Box::pin(back_off(exchange, policy, &mut call, retries)).await {
            break Err(AttemptError::TimedOut(timeout));
        }
        (retries, try_start) = (retries + 1, shared.common.now());
    };
    let is_received = exchange.is_received();
    let mut state = exchange.state.lock();
    (state.record.attempts, state.record.host) = (retries + 1, call.host().map(|host| host.name.clone()));
    let reply = match result {
        Ok(mut response) => {
            stats.responses.count(response.head.status);
            response.head.headers.insert(SERVICE_TIME, milliseconds(shared.common.now() - start).into());
            (state.record.details, state.record.local, state.cluster) =
                ("via_upstream", response.local, Some(stats.clone()));
            return Ok(response);
        }
        Err(AttemptError::TimedOut(timeout)) => timeout.reply(is_received),
        Err(AttemptError::Failed(failure)) => {
            tracing::debug!(cluster = %call.cluster.plan.name, "a request failed: {failure}");
            state.record.failure = matches!(failure, Failure::Connect(_)).then(|| failure.to_string());
            failure.reply()
        }
    };
    stats.responses.count(reply.status);
    Err(reply)
}

/// Waits for the retry backoff. Returns the timeout if one expires first.
async fn back_off(exchange: &Exchange, policy: &Retry, call: &mut Call<'_>, retries: u32) -> Option<Timeout> {
    if policy.other_hosts {
        call.avoid_last_host();
    }
    tokio::select! {
        () = sleep(retry::pause(policy.back_off, defaults::RETRY_BACK_OFF, retries, &mut call.rng)) => None,
        timeout = exchange.expired(None) => Some(timeout),
    }
}

/// Picks the mirror clusters for this request. Returns a callback that sends them the request once its body is complete. The clusters'
/// circuit breakers bound the number of spawned tasks.
fn mirrors(
    shared: &Arc<Shared>,
    plan: &Forward,
    head: &Head,
    limit: Duration,
    rng: &mut SmallRng,
) -> Option<OnEnd> {
    let sampled = plan.mirrors.iter().filter(|(_, share)| !head.websocket && happens(*share, rng));
    let clusters: Vec<_> = sampled.filter_map(|(name, _)| shared.cluster(name, None)).collect();
    clusters.first()?;
    let (shared, mut head, limit) = (shared.clone(), head.clone(), limit.min(defaults::STREAM_IDLE_TIMEOUT));
    rewrite::shadow(&mut head);
    Some(Box::new(move |body, reserved| {
        let request = Arc::new((head, Replayable::Whole(body), reserved));
        for cluster in clusters {
            let (owner, request) = (shared.clone(), request.clone());
            let mirror = async move {
                let stats = cluster.stats.clone();
                let mut response =
                    Call::new(&owner, cluster, owner.common.rng()).send(&request.0, &request.1).await.ok()?;
                stats.responses.count(response.head.status);
                while poll_fn(|cx| response.body.poll(cx))
                    .await
                    .transpose()
                    .ok()?
                    .is_some_and(|frame| frame.is_data())
                {}
                response.lease.release(&owner.common);
                Some(())
            };
            shared.common.spawn("mirror", async move {
                let _ = timeout(limit, mirror).await;
            });
        }
    }))
}

/// Buffers a gRPC response for an HTTP/1 client, and moves its status from the trailers to the head.
pub(super) async fn bridge(
    exchange: &Exchange,
    mut response: UpstreamResponse,
) -> Result<(Parts, Bytes), Reply> {
    let mut reserved = exchange.shared().common.bodies.account();
    let (body, mut trailers) = tokio::select! {
        read = response.body.collect(&mut reserved, BRIDGED_BYTES_MAX) => read.ok_or_else(|| {
            Reply::new(StatusCode::INTERNAL_SERVER_ERROR, "the response is incomplete or too large", "UC", "response_payload_too_large")
        })?,
        timeout = exchange.expired(None) => return Err(timeout.reply(exchange.is_received())),
    };
    response.lease.release(&exchange.shared().common);
    exchange.state.lock().reserved[1] = Some(reserved);
    let mut head = response.head;
    if trailers.contains_key(GRPC_STATUS) && grpc_status(&trailers) != Some(0) {
        head.status = StatusCode::SERVICE_UNAVAILABLE;
    }
    head.headers.extend(
        [GRPC_STATUS, GRPC_MESSAGE]
            .into_iter()
            .filter_map(|name| Some((name.clone(), trailers.remove(name)?))),
    );
    head.headers.insert(header::CONTENT_LENGTH, body.len().into());
    Ok((head, body.into()))
}
