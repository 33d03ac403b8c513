//! The handler for transactions, `PUT /v1/txn`.

use super::{common::ReplyFuture, kv::validate_written_key};
use crate::{
    context::Ctx,
    error::{HttpError, bounded},
    options::{Family, query_options},
    reply::Reply,
};
use bytes::Bytes;
use http::StatusCode;
use overload::{LARGE_BYTES, current};
use rpc::response_bytes;
use types::{
    RequestError,
    command::{Command, CommandResponse},
    query::{Query, QueryMeta, QueryResult, TxnRead},
    txn::{KvVerb, TXN_OPS_MAX, TxnAnswer, TxnOp},
};

pub(crate) fn run<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let ops = api::request::txn(&body, &ctx.tenancy())
            .map_err(|e| HttpError::bad_request(format!("Failed to parse body: {e}")))?;
        if ops.len() > TXN_OPS_MAX {
            let (n, max) = (ops.len(), TXN_OPS_MAX);
            let text = format!("Transaction contains too many operations ({n} > {max})");
            return Err(HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, text));
        }
        values_fit(ctx, &ops)?;
        for op in &ops {
            if let TxnOp::Kv { verb: KvVerb::Set | KvVerb::Cas | KvVerb::Lock, key, .. } = op {
                validate_written_key(ctx, key)?;
            }
        }
        if ops.iter().any(TxnOp::writes) { write(ctx, ops).await } else { read(ctx, ops).await }
    })
}

fn values_fit(ctx: &Ctx<'_>, ops: &[TxnOp]) -> Result<(), HttpError> {
    let max = ctx.config.kv_max_value_size;
    for op in ops {
        if let TxnOp::Kv { key, value, .. } = op
            && value.len() > max
        {
            let (key, n) = (api::decode::quote(key), value.len());
            let text = format!("Value for key {key} is too large ({n} > {max} bytes)");
            return Err(HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, text));
        }
    }
    Ok(())
}

async fn write(ctx: &Ctx<'_>, ops: Vec<TxnOp>) -> Result<Reply, HttpError> {
    let datacenter = ctx.datacenter();
    // Once it is written, its response cannot be refused.
    if ops
        .iter()
        .any(|op| matches!(op, TxnOp::Kv { verb: KvVerb::Get | KvVerb::GetOrEmpty | KvVerb::GetTree, .. }))
    {
        current::prepare(LARGE_BYTES, || None::<()>).await?;
    }
    // The command includes the target datacenter's name, because node rows store it.
    let home = datacenter.clone().unwrap_or_else(|| ctx.config.datacenter.clone());
    let command = Command::Txn { datacenter: home.into(), ops };
    let (_index, answer) = ctx.server.submit.submit(datacenter.as_deref(), &ctx.token(), command).await?;
    match answer {
        CommandResponse::Txn(answer) => Ok(show(*answer, None)),
        _ => Err(RequestError::Malformed("transaction expected".into()).into()),
    }
}

async fn read(ctx: &Ctx<'_>, ops: Vec<TxnOp>) -> Result<Reply, HttpError> {
    let mut options = query_options(ctx, Family::Other)?;
    (options.min_index, options.filter) = (0, None);
    let mistakes = types::txn::mistakes(&ops);
    if !mistakes.is_empty() {
        let answer = TxnAnswer { errors: mistakes, ..TxnAnswer::default() };
        return Ok(show(answer, Some(&QueryMeta::default())));
    }
    let query = Query::Txn(TxnRead(ops));
    let response = match ctx.server.query.query_now(&query, &options) {
        Some(now) => now?,
        None => ctx.server.query.query(query, options).await?,
    };
    current::prepare(response_bytes(&response.result), || None::<()>).await?;
    // Anonymous callers must not learn that ACLs filtered the results.
    let meta = QueryMeta {
        filtered_by_acls: response.meta.filtered_by_acls && !ctx.own_token().is_empty(),
        ..response.meta
    };
    match response.result {
        QueryResult::Txn(answer) => Ok(show(answer, Some(&meta))),
        _ => Err(RequestError::Malformed("transaction expected".into()).into()),
    }
}

fn show(mut answer: TxnAnswer, meta: Option<&QueryMeta>) -> Reply {
    for (_, message) in &mut answer.errors {
        if let Some(short) = bounded(message) {
            *message = short.into();
        }
    }
    // A buffer that grows leaves twice its size to the allocator.
    let mut out = Vec::with_capacity(rpc::results_bytes(&answer.results));
    api::encode::txn_answer(&mut out, &answer, meta);
    let status = if answer.errors.is_empty() { StatusCode::OK } else { StatusCode::CONFLICT };
    let reply = Reply::json(out).status(status);
    let Some(meta) = meta else { return reply };
    let contact = meta.last_contact.as_millis().to_string();
    reply
        .with("x-consul-knownleader", if meta.known_leader { "true" } else { "false" })
        .with("x-consul-lastcontact", &contact)
}
