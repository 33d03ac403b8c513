//! Checks a request with an external authorizer.

use super::{
    exchange::Exchange,
    source::{PeekError, Source},
};
use crate::authorizer;
use http::StatusCode;
use proxy_core::{
    authorize::{Allowed, BodyPrefix},
    decide::Rules,
    format::{Facts, Record},
    head::Head,
    reply::Reply,
};
use proxy_plan::{Authorizer, CheckedBody};

/// Largest request body that the built-in proxy sends to an external authorizer, whatever `MaxRequestBytes` is.
const CHECKED_BYTES_MAX: usize = 8 << 20;

pub(super) async fn authorize(
    exchange: &Exchange,
    rules: Rules<'_>,
    plan: &Authorizer,
    head: &Head,
    body: &mut Source,
) -> Result<Allowed, Reply> {
    let shared = exchange.shared();
    let mut head = head.clone();
    rules.finish(&mut head);
    let record = {
        let own = &exchange.state.lock().record;
        Record { start_ms: own.start_ms, client: own.client, trace_id: own.trace_id, ..Record::default() }
    };
    let facts = Facts {
        request: Some(&head),
        ..Facts::new(&exchange.peer.client.facts, &record, &shared.common.context.hostname)
    };
    let check = async {
        let prefix = match plan.body {
            Some(wanted) if !body.is_end() => Some(read_prefix(exchange, wanted, body).await?),
            _ => None,
        };
        authorizer::check(shared, plan, &facts, prefix.as_ref(), &exchange.peer.stats.verdicts).await
    };
    tokio::select! {
        verdict = check => verdict,
        timeout = exchange.expired(None) => Err(timeout.reply(exchange.is_received())),
    }
}

async fn read_prefix(
    exchange: &Exchange,
    wanted: CheckedBody,
    body: &mut Source,
) -> Result<BodyPrefix, Reply> {
    let limit = CHECKED_BYTES_MAX.min(wanted.bytes_max as usize);
    let mut bytes = body
        .peek(limit, exchange.shared().common.bodies.account(), || exchange.receive(0, false))
        .await
        .map_err(|error| match error {
            PeekError::Broken => Reply::bad_request("invalid_request"),
            PeekError::Overloaded => Reply::unavailable("the proxy is overloaded", "OM", "overload"),
        })?;
    if body.is_end() {
        exchange.receive(0, true);
    }
    let is_partial = bytes.len() > limit;
    if is_partial && !wanted.allows_partial {
        return Err(Reply::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            "Payload Too Large",
            "",
            "request_payload_too_large",
        ));
    }
    bytes.truncate(limit);
    Ok(BodyPrefix { bytes, is_partial })
}
