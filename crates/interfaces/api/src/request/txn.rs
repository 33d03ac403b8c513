//! Decodes the body of `PUT /v1/txn`.

use super::{
    acl::scoped_fields,
    catalog::{health_check, node_service},
};
use crate::decode::{DecodeError, Json, fields, first_value, ignore, lenient_fields, str_map};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use types::{
    NodeName, Str, Tenancy,
    names::fold_id,
    record::{HealthCheck, HealthCheckDefinition, Node, NodeService},
    txn::{KvVerb, RowVerb, TxnOp},
};

/// Decodes the operations of a transaction. Their tenancy defaults to `tenancy`.
///
/// # Errors
/// The body is malformed.
pub fn txn(body: &[u8], tenancy: &Tenancy) -> Result<Vec<TxnOp>, DecodeError> {
    let body = first_value(body)?;
    let list = match &body {
        Json::Null => return Ok(Vec::new()),
        Json::Array(list) => list,
        other => {
            return Err(DecodeError::Type { found: other.kind().to_owned(), wanted: "[]api.TxnOp" });
        }
    };
    let mut out = Vec::with_capacity(list.len().min(types::txn::TXN_OPS_MAX + 1));
    for item in list {
        // If an item has several operation types, the first in the order below wins. An item without an operation is skipped.
        let mut found: [Option<TxnOp>; 4] = Default::default();
        fields(item, "api.TxnOp", |k, v| {
            let (at, op) = match k {
                "kv" => (0, kv(v, tenancy)?),
                "node" => (1, node(v, tenancy)?),
                "service" => (2, service(v, tenancy)?),
                "check" => (3, check(v, tenancy)?),
                _ => return Ok(false),
            };
            if *v != Json::Null {
                found[at] = Some(op);
            }
            Ok(true)
        })?;
        out.extend(found.into_iter().flatten().next());
    }
    Ok(out)
}

fn tenancy_or(row: &Tenancy, tenancy: &Tenancy) -> Tenancy {
    if row.is_default() { tenancy.clone() } else { row.clone() }
}

fn kv(v: &Json, tenancy: &Tenancy) -> Result<TxnOp, DecodeError> {
    let (mut verb, mut key, mut session) = (Str::default(), Str::default(), Str::default());
    let (mut flags, mut index, mut value) = (0, 0, Bytes::new());
    let tenancy = scoped_fields(v, "api.KVTxnOp", tenancy, |k, v| match k {
        "verb" => v.set_str(&mut verb),
        "key" => v.set_str(&mut key),
        "value" => decode_base64(v, &mut value),
        "flags" => v.set_u64(&mut flags),
        "index" => v.set_u64(&mut index),
        "session" => v.set_str(&mut session),
        _ => Ok(false),
    })?;
    let verb = KvVerb::parse(&verb);
    Ok(TxnOp::Kv { tenancy, verb, key, value, flags, index, session: fold_id(&session) })
}

/// Decodes a base64 string, with Go's error messages.
fn decode_base64(v: &Json, to: &mut Bytes) -> Result<bool, DecodeError> {
    let Json::String(text) = v else {
        *to = Bytes::new();
        // Not a string: let `set_str` accept `null` and report a type error for anything else.
        return v.set_str(&mut Str::default());
    };
    let bad = |at: usize| DecodeError::Value(format!("illegal base64 data at input byte {at}"));
    let decoded = STANDARD.decode(text.as_str()).map_err(|e| match e {
        base64::DecodeError::InvalidByte(at, _)
        | base64::DecodeError::InvalidLastSymbol { offset: at, .. } => bad(at),
        base64::DecodeError::InvalidLength(len) => bad(len),
        base64::DecodeError::InvalidPadding => bad(text.len().saturating_sub(1)),
    })?;
    *to = decoded.into();
    Ok(true)
}

fn node(v: &Json, tenancy: &Tenancy) -> Result<TxnOp, DecodeError> {
    let mut verb = Str::default();
    let mut row = Node::default();
    let mut partition = Str::default();
    fields(v, "api.NodeTxnOp", |k, v| match k {
        "verb" => v.set_str(&mut verb),
        "node" => {
            fields(v, "api.Node", |k, v| match k {
                "id" => v.set_str(&mut row.id),
                "node" => v.set_str(&mut row.name),
                "address" => v.set_str(&mut row.address),
                "taggedaddresses" => str_map(v).map(|m| row.tagged_addresses = m).map(|()| true),
                "meta" => str_map(v).map(|m| row.meta = m).map(|()| true),
                "modifyindex" => v.set_u64(&mut row.index.modify),
                "partition" => v.set_str(&mut partition),
                "datacenter" | "peername" | "createindex" | "locality" => ignore(v),
                _ => Ok(false),
            })?;
            Ok(true)
        }
        _ => Ok(false),
    })?;
    row.tenancy = tenancy.named(&partition, "").node_scope();
    Ok(TxnOp::Node { verb: RowVerb::parse(&verb), node: Box::new(row) })
}

fn service(v: &Json, tenancy: &Tenancy) -> Result<TxnOp, DecodeError> {
    let (mut verb, mut node) = (Str::default(), NodeName::default());
    let mut row = NodeService::default();
    fields(v, "api.ServiceTxnOp", |k, v| match k {
        "verb" => v.set_str(&mut verb),
        "node" => v.set_str(&mut node),
        "service" => {
            row = node_service(v)?;
            row.index.modify = modify_index(v)?;
            Ok(true)
        }
        _ => Ok(false),
    })?;
    row.tenancy = tenancy_or(&row.tenancy, tenancy);
    Ok(TxnOp::Service { verb: RowVerb::parse(&verb), node, service: Box::new(row) })
}

fn check(v: &Json, tenancy: &Tenancy) -> Result<TxnOp, DecodeError> {
    let mut verb = Str::default();
    let mut row = HealthCheck::default();
    fields(v, "api.CheckTxnOp", |k, v| match k {
        "verb" => v.set_str(&mut verb),
        "check" => {
            health_check(v, &mut row)?;
            lenient_fields(v, "api.HealthCheck", |k, v| match k {
                "definition" => typed_durations(v, &mut row.definition).map(|()| true),
                _ => ignore(v),
            })?;
            row.index.modify = modify_index(v)?;
            // Use the submitted `Type`. Transactions do not derive it from the check definition.
            row.kind = Str::default();
            lenient_fields(v, "api.HealthCheck", |k, v| match k {
                "type" => v.set_str(&mut row.kind),
                _ => ignore(v),
            })?;
            Ok(true)
        }
        _ => Ok(false),
    })?;
    row.tenancy = tenancy_or(&row.tenancy, tenancy);
    Ok(TxnOp::Check { verb: RowVerb::parse(&verb), check: Box::new(row) })
}

/// Decodes the `*Duration` fields that Go clients send. For example, `IntervalDuration` overrides `Interval`.
fn typed_durations(v: &Json, to: &mut Option<Box<HealthCheckDefinition>>) -> Result<(), DecodeError> {
    let mut d = to.take().unwrap_or_default();
    lenient_fields(v, "api.HealthCheckDefinition", |k, v| match k {
        "intervalduration" => v.set_duration(&mut d.interval),
        "timeoutduration" => v.set_duration(&mut d.timeout),
        "deregistercriticalserviceafterduration" => v.set_duration(&mut d.deregister_critical_service_after),
        _ => ignore(v),
    })?;
    *to = Some(d).filter(|d| **d != HealthCheckDefinition::default());
    Ok(())
}

fn modify_index(v: &Json) -> Result<u64, DecodeError> {
    let mut index = 0;
    lenient_fields(v, "uint64", |k, v| match k {
        "modifyindex" => v.set_u64(&mut index),
        _ => ignore(v),
    })?;
    Ok(index)
}
