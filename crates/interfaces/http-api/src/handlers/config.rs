//! `/v1/config*`: configuration entries.

use super::common::{ReplyFuture, ask, plain_options};
use crate::{
    context::Ctx,
    error::HttpError,
    options::{Family, query_options, spanning},
    read::Read,
    reply::Reply,
    shape::Shape,
};
use api::entry::{
    EntryError,
    older_clients::{self, FIELDS_KEY},
};
use bytes::Bytes;
use std::sync::Arc;
use types::{
    Str,
    command::{Command, CommandResponse},
    entry::{ConfigEntry, EntryKind},
    error::text::CONTROLLER_ONLY,
    query::{Query, QueryResponse, QueryResult},
};

/// Maximum number of read-modify-write attempts before the write is reported as not applied.
const ATTEMPTS_MAX: usize = 5;

/// Reads one entry, all entries of a kind, or all entries.
pub(crate) fn get(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let mut options = query_options(ctx, Family::Other)?;
    let (kind_name, name) = ctx.tail.split_once('/').unwrap_or((ctx.tail, ""));
    let kind =
        if kind_name.is_empty() { None } else { Some(parse_kind(kind_name).map_err(HttpError::internal)?) };
    // These kinds are partition-scoped, so the namespace inferred from the token does not apply.
    let partition_scoped =
        [EntryKind::ProxyDefaults, EntryKind::Mesh, EntryKind::ExportedServices, EntryKind::SamenessGroup];
    let is_partition_scoped =
        kind.is_some_and(|kind| partition_scoped.contains(&kind)) && !ctx.names_namespace();
    let tenancy = if is_partition_scoped { ctx.tenancy().node_scope() } else { ctx.tenancy() };
    let query = match kind {
        Some(kind) if !name.is_empty() => {
            check_wildcard(ctx, kind)?;
            options.filter = None;
            let query = Query::ConfigEntry { tenancy, kind, name: Str::new(name) };
            let shape = Shape::Entry { partition: ctx.names_partition(), namespace: ctx.names_namespace() };
            return Ok(Read { shape, ..Read::plain(query, options) });
        }
        kind => {
            if options.filter.is_some() && kind != Some(EntryKind::ServiceDefaults) {
                return Err(HttpError::internal(format!(
                    "filtering not supported for config entry kind={kind_name}"
                )));
            }
            spanning(ctx, Query::ConfigEntries { tenancy, kind })
        }
    };
    Ok(Read::plain(query, options))
}

/// Rejects `ns=*` in a request for a single config entry, unless its kind is `service-intentions`.
fn check_wildcard(ctx: &Ctx<'_>, kind: EntryKind) -> Result<(), HttpError> {
    if ctx.all_namespaces() && kind != EntryKind::ServiceIntentions {
        return Err(HttpError::bad_request(
            "The wildcard namespace is only valid for listing config entries, and for service-intentions",
        ));
    }
    Ok(())
}

/// Parses an entry kind. The error is the message for the client.
fn parse_kind(kind_name: &str) -> Result<EntryKind, String> {
    EntryKind::parse(kind_name).ok_or_else(|| EntryError::UnknownKind(kind_name.to_owned()).to_string())
}

pub(crate) fn put<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let refuse = |reason: String| HttpError::bad_request(format!("Request decoding failed: {reason}"));
        let body = api::decode::first_value(&body).map_err(|e| refuse(e.to_string()))?;
        let mut entry =
            api::entry::decode_for(&body.to_value(), &ctx.tenancy()).map_err(|e| refuse(e.to_string()))?;
        check_wildcard(ctx, entry.kind())?;
        let cas = cas(ctx)?;
        let done = match older_clients::take_key(&mut entry) {
            true => set_with_stored_fields(ctx, &entry, cas).await?,
            false => set(ctx, entry, cas).await?,
        };
        Ok(Reply::bool(done))
    })
}

async fn set(ctx: &Ctx<'_>, mut entry: ConfigEntry, cas: Option<u64>) -> Result<bool, HttpError> {
    // Validate locally, so that a client agent rejects an invalid entry without an RPC.
    entries::prepare(&mut entry)?;
    mesh::check_extensions(&entry)?;
    for warning in entries::warnings(&entry) {
        tracing::warn!(kind = entry.kind().as_str(), name = %entry.name, "a configuration entry has a value without effect: {warning}");
    }
    write(ctx, Command::ConfigEntrySet { entry: Box::new(entry), cas }).await
}

/// Writes a config entry from a client that does not know the Praetor-only fields. Those fields are carried over from the stored entry.
async fn set_with_stored_fields(
    ctx: &Ctx<'_>,
    written: &ConfigEntry,
    cas: Option<u64>,
) -> Result<bool, HttpError> {
    let (tenancy, name) = (written.tenancy.clone(), api::entry::shown_name(written));
    let query = Query::ConfigEntry { tenancy, kind: written.kind(), name };
    let options = plain_options(ctx, ctx.datacenter());
    for _ in 0..ATTEMPTS_MAX {
        let QueryResult::ConfigEntry(Some(stored)) = ask(ctx, query.clone(), &options).await?.result else {
            // Reject the write, because there is no stored entry to take the Praetor-only fields from. Otherwise an entry copied to a new
            // name would silently lose them.
            return Err(HttpError::bad_request(format!(
                "The entry lacks the fields that its Meta key {FIELDS_KEY:?} names, and no stored entry has them; \
                 remove the key to write it without them"
            )));
        };
        if cas.is_some_and(|index| index != stored.index.modify) {
            return Ok(false);
        }
        let entry = older_clients::restore(written, &stored).map_err(HttpError::bad_request)?;
        let done = set(ctx, entry, Some(stored.index.modify)).await?;
        if done || cas.is_some() {
            return Ok(done);
        }
    }
    Ok(false)
}

pub(crate) fn delete<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let (kind_name, name) = ctx.tail.split_once('/').unwrap_or((ctx.tail, ""));
        if name.is_empty() {
            return Err(HttpError::not_found("Must provide both a kind and name to delete"));
        }
        let kind = parse_kind(kind_name).map_err(HttpError::bad_request)?;
        if kind == EntryKind::BoundApiGateway {
            return Err(HttpError::forbidden(CONTROLLER_ONLY));
        }
        check_wildcard(ctx, kind)?;
        let cas = cas(ctx)?;
        let command = Command::ConfigEntryDelete { tenancy: ctx.tenancy(), kind, name: Str::new(name), cas };
        let done = write(ctx, command).await?;
        Ok(if cas.is_some() { Reply::bool(done) } else { Reply::json("{}") })
    })
}

/// Parses the `cas` parameter. An invalid value returns 500, for compatibility.
fn cas(ctx: &Ctx<'_>) -> Result<Option<u64>, HttpError> {
    match ctx.params.get("cas") {
        "" => Ok(None),
        text => text.parse().map(Some).map_err(|_e| {
            HttpError::internal(format!(
                "Invalid cas {}: expected a whole number from 0 to 2^64-1",
                api::decode::quote(text)
            ))
        }),
    }
}

async fn write(ctx: &Ctx<'_>, command: Command) -> Result<bool, HttpError> {
    let (_index, response) =
        ctx.server.submit.submit(ctx.datacenter().as_deref(), &ctx.token(), command).await?;
    Ok(!matches!(response, CommandResponse::Bool(false)))
}

pub(crate) fn show(read: &Read, response: &QueryResponse) -> Reply {
    let mut out = Vec::new();
    match (&response.result, &read.query) {
        (QueryResult::ConfigEntry(None), Query::ConfigEntry { kind, name, .. }) => {
            let text = format!("Config entry not found for \"{kind}\" / {}", api::decode::quote(name));
            return HttpError::not_found(text).into();
        }
        (QueryResult::ConfigEntry(Some(entry)), _) => {
            api::entry::encode_response(&mut out, entry);
            add_requested_tenancy(&mut out, entry, read.shape);
        }
        (QueryResult::ConfigEntries(list), _) => {
            api::entry::encode_list(&mut out, list.iter().map(Arc::as_ref));
        }
        _ => return read.unfit(response),
    }
    Reply::json(out)
}

/// Adds the `default` partition or namespace, which the encoder omits, if the request named it. Terraform recreates an entry if the
/// response lacks the configured partition or namespace.
fn add_requested_tenancy(object: &mut Vec<u8>, entry: &ConfigEntry, shape: Shape) {
    let Shape::Entry { partition, namespace } = shape else { return };
    for (requested, name, field) in [
        (partition, entry.tenancy.partition(), r#","Partition":"default"}"#),
        (namespace, entry.tenancy.namespace(), r#","Namespace":"default"}"#),
    ] {
        if requested && name == types::names::DEFAULT && object.pop_if(|last| *last == b'}').is_some() {
            object.extend_from_slice(field.as_bytes());
        }
    }
}
