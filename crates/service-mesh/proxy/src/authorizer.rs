//! Calls an external authorizer.

use crate::{common::unless_zero, http::Replayable, shared::Shared, stats::Verdicts, upstream::Call};
use proxy_core::{
    authorize::{self, Allowed, BodyPrefix, CheckResponse, Verdict},
    format::Facts,
    reply::{Reply, grpc_status},
};
use proxy_plan::Authorizer;
use std::sync::Arc;
use tokio::time::timeout;

/// Largest response of an external authorizer.
const VERDICT_BYTES_MAX: usize = 1 << 20;

/// Authorizes a request, or the connection if there is no request. Any failure results in a denial.
pub(crate) async fn check(
    shared: &Arc<Shared>,
    authorizer: &Authorizer,
    facts: &Facts<'_>,
    body: Option<&BodyPrefix>,
    stats: &Verdicts,
) -> Result<Allowed, Reply> {
    let result = call(shared, authorizer, facts, body).await;
    let stats = stats.of(&authorizer.stat_prefix);
    match result {
        Ok(Verdict::Allowed(allowed)) => {
            stats.allowed.increment();
            Ok(allowed)
        }
        Ok(Verdict::Denied(reply)) => {
            stats.denied.increment();
            Err(reply)
        }
        Err(why) => {
            stats.errors.increment();
            if stats.warnings.admits(shared.common.now()) {
                tracing::warn!(cluster = %authorizer.cluster, "traffic is denied, because its authorizer has failed: {why}");
            }
            Err(authorize::failure(authorizer))
        }
    }
}

async fn call(
    shared: &Arc<Shared>,
    authorizer: &Authorizer,
    facts: &Facts<'_>,
    body: Option<&BodyPrefix>,
) -> Result<Verdict, String> {
    let cluster = shared
        .cluster(&authorizer.cluster, None)
        .ok_or("it is not an upstream, the token cannot read it, or a resolver redirects it")?;
    let mut call = Call::new(shared, cluster, shared.common.rng());
    let result =
        timeout(unless_zero(authorizer.timeout), exchange(shared, &mut call, authorizer, facts, body)).await;
    result.unwrap_or_else(|_elapsed| {
        call.timed_out();
        Err("timeout".to_owned())
    })
}

async fn exchange(
    shared: &Shared,
    call: &mut Call<'_>,
    authorizer: &Authorizer,
    facts: &Facts<'_>,
    body: Option<&BodyPrefix>,
) -> Result<Verdict, String> {
    let (head, body) =
        authorize::check_request(authorizer, facts, body).ok_or("its path or a header is invalid")?;
    let mut reserved = shared.common.bodies.take(body.len()).ok_or("the proxy holds too many bodies")?;
    let limit = body.len() + VERDICT_BYTES_MAX;
    let mut answer =
        call.send(&head, &Replayable::Whole(body)).await.map_err(|failure| failure.to_string())?;
    let status = answer.head.status;
    call.cluster.stats.responses.count(status);
    let (body, trailers) =
        answer.body.collect(&mut reserved, limit).await.ok_or("its response is incomplete or too large")?;
    answer.lease.release(&shared.common);
    if let Some(code @ 1..) = grpc_status(&trailers)
        .or(grpc_status(&answer.head.headers))
        .filter(|_| head.is_grpc() && status.is_success())
    {
        return Err(format!("gRPC status {code}"));
    }
    let response = CheckResponse { status, headers: answer.head.headers, body: body.into(), trailers };
    authorize::verdict(authorizer, facts.request, response)
        .ok_or_else(|| format!("its response, with status {status}, has no valid decision"))
}
