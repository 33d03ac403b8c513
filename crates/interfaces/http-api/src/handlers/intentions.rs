//! `/v1/connect/intentions*`: reads and writes individual intentions.
//!
//! An intention is stored as a source in its destination's `service-intentions` entry. A write reads that entry from the primary
//! datacenter and writes it back with check-and-set.

mod decision;
mod names;

pub(crate) use decision::check;
pub(super) use decision::{allowed_by_default, authorized};

use super::acl::uuid;
use super::common::{ReplyFuture, array, json_reply, plain_options};
use crate::{
    context::Ctx,
    error::HttpError,
    options::{Family, query_options, spanning},
    read::Read,
    reply::Reply,
};
use api::{decode::first_value, intention::IntentionBody};
use bytes::Bytes;
use entries::{
    Refusal, intentions,
    intentions::{Change, Intention, Legacy, Pair, check_jwt_unchanged},
};
use filter::{Filter, Named, Shape};
use http::StatusCode;
use names::{named, pair, required};
use std::sync::Arc;
use types::{
    Denial, RequestError, Str, Tenancy,
    command::{Command, CommandResponse},
    entry::{ConfigEntry, EntryKind, IntentionSource},
    query::{IntentionsAbout, Query, QueryResponse, QueryResult},
};

/// Maximum number of check-and-set attempts when writes to a destination conflict.
const ATTEMPTS: usize = 16;
const MISSING: &str = "Intention not found";

/// Reduces an ACL denial to the generic error, because these endpoints do not name the missing permission.
fn generic_denial(e: HttpError) -> HttpError {
    match e.denial {
        Some(Denial::MissingPermission | Denial::RightsChanged) => acl::denied().into(),
        _ => e,
    }
}

/// Returns the primary datacenter, or `None` if the local datacenter is the primary.
fn primary(ctx: &Ctx<'_>) -> Option<Str> {
    let primary = &ctx.config.primary_datacenter;
    (!primary.is_empty() && *primary != ctx.config.datacenter).then(|| primary.clone())
}

async fn entry_of(
    ctx: &Ctx<'_>,
    datacenter: Option<Str>,
    tenancy: &Tenancy,
    destination: &Str,
) -> Result<Option<Arc<ConfigEntry>>, HttpError> {
    let (tenancy, name) = (tenancy.clone(), destination.clone());
    let query = Query::ConfigEntry { tenancy, kind: EntryKind::ServiceIntentions, name };
    match ctx.server.query.query(query, plain_options(ctx, datacenter)).await?.result {
        QueryResult::ConfigEntry(entry) => Ok(entry),
        _ => Err(unexpected()),
    }
}

/// Builds the query for all intentions of a tenancy that the caller may read.
fn list_query(tenancy: &Tenancy) -> Query {
    Query::Intentions { tenancy: tenancy.clone(), about: IntentionsAbout::Any, names: Vec::new() }
}

async fn all_entries(
    ctx: &Ctx<'_>,
    datacenter: Option<Str>,
    tenancy: &Tenancy,
) -> Result<Vec<Arc<ConfigEntry>>, HttpError> {
    match ctx.server.query.query(list_query(tenancy), plain_options(ctx, datacenter)).await?.result {
        QueryResult::ConfigEntries(entries) => Ok(entries),
        _ => Err(unexpected()),
    }
}

fn unexpected() -> HttpError {
    RequestError::Malformed("configuration entries expected".into()).into()
}

fn deletion(tenancy: &Tenancy, destination: &Str, cas: Option<u64>) -> Command {
    let kind = EntryKind::ServiceIntentions;
    Command::ConfigEntryDelete { tenancy: tenancy.clone(), kind, name: destination.clone(), cas }
}

/// Checks that the caller may write the destination's intentions, for a request that changes nothing.
///
/// Only the primary datacenter can authorize the write. This sends it a delete whose check-and-set index never matches.
async fn require_write(ctx: &Ctx<'_>, tenancy: &Tenancy, destination: &Str) -> Result<(), HttpError> {
    ctx.server.submit.submit(None, &ctx.token(), deletion(tenancy, destination, Some(0))).await?;
    Ok(())
}

/// Applies `edit` to a destination's entry, retrying on CAS conflicts.
async fn change(
    ctx: &Ctx<'_>,
    tenancy: &Tenancy,
    destination: &Str,
    edit: impl Fn(Option<&ConfigEntry>) -> Result<Change, Refusal>,
) -> Result<(), HttpError> {
    for _ in 0..ATTEMPTS {
        let stored = entry_of(ctx, primary(ctx), tenancy, destination).await?;
        let cas = Some(stored.as_ref().map_or(0, |entry| entry.index.modify));
        let command = match edit(stored.as_deref()) {
            Ok(Change::Set(entry)) => Command::ConfigEntrySet { entry, cas },
            Ok(Change::Delete) => deletion(tenancy, destination, cas),
            unchanged => {
                require_write(ctx, tenancy, destination).await?;
                return Ok(unchanged.map(drop)?);
            }
        };
        let (_, response) = ctx.server.submit.submit(None, &ctx.token(), command).await?;
        if response != CommandResponse::Bool(false) {
            return Ok(());
        }
    }
    let text = format!("too many concurrent writes to the intentions for {destination:?}, try again");
    Err(HttpError::new(StatusCode::SERVICE_UNAVAILABLE, text))
}

fn intention_reply(intention: Intention<'_>) -> Reply {
    json_reply(|out| api::intention::encode(out, intention.entry, intention.source))
}

pub(crate) fn list(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let mut options = query_options(ctx, Family::Other)?;
    let expression = options.filter.take().unwrap_or_default();
    let (tenancy, kind) = (ctx.tenancy(), Some(EntryKind::ServiceIntentions));
    let query = match ctx.all_namespaces() {
        true => spanning(ctx, Query::ConfigEntries { tenancy, kind }),
        false => list_query(&tenancy),
    };
    Ok(Read { expression, ..Read::plain(query, options) })
}

pub(crate) fn matching(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let mut options = query_options(ctx, Family::Other)?;
    options.filter = None;
    let about = match required(ctx, "by")? {
        "source" => IntentionsAbout::Source,
        "destination" => IntentionsAbout::Destination,
        _ => return Err(HttpError::internal("'by' parameter must be one of 'source' or 'destination'")),
    };
    required(ctx, "name")?;
    let mut tenancy = ctx.tenancy();
    let mut names = Vec::new();
    for text in ctx.params.all("name") {
        let (owner, name) = named(ctx, "name", text)?;
        if !names.is_empty() && owner != tenancy {
            return Err(HttpError::not_built("names of several namespaces at once"));
        }
        tenancy = owner;
        names.push(name);
    }
    Ok(Read::plain(Query::Intentions { tenancy, about, names }, options))
}

/// Encodes all intentions of `entries`, highest precedence first.
pub(super) fn encoded(entries: &[Arc<ConfigEntry>]) -> Vec<u8> {
    let mut out = Vec::new();
    write_list(&mut out, intentions::all(entries).iter());
    out
}

fn write_list<'a, 'e: 'a>(out: &mut Vec<u8>, selected: impl Iterator<Item = &'a Intention<'e>>) {
    array(out, selected, |out, intention| api::intention::encode(out, intention.entry, intention.source));
}

pub(crate) fn show(read: &Read, response: &QueryResponse) -> Reply {
    let QueryResult::ConfigEntries(entries) = &response.result else { return read.unfit(response) };
    let all = intentions::all(entries);
    let mut out = Vec::with_capacity(64 + 256 * all.len());
    if let Query::Intentions { tenancy, about, names } = &read.query
        && *about != IntentionsAbout::Any
    {
        let mut by_name = api::encode::Object::open(&mut out);
        for name in names {
            let matches = by_name.dynamic(name);
            let is_match = |i: &&Intention<'_>| match about {
                IntentionsAbout::Source => i.is_from(tenancy, name),
                _ => i.is_to(tenancy, name),
            };
            match all.iter().any(|i| is_match(&i)) {
                true => write_list(matches, all.iter().filter(is_match)),
                false => matches.extend_from_slice(b"null"),
            }
        }
        by_name.close();
    } else if read.expression.is_empty() {
        write_list(&mut out, all.iter());
    } else {
        match Filter::over_names(&read.expression, shape) {
            Ok(filter) => write_list(&mut out, all.iter().filter(|i| filter.matches(&fields(i)))),
            Err(e) => return read.fail(RequestError::Filter(Str::from(e.to_string()))),
        }
    }
    Reply::json(out)
}

/// Returns the type of a filter selector, or `None` if the selector is unknown.
fn shape(name: &str) -> Option<Shape> {
    const KNOWN: [&str; 13] = [
        "ID",
        "Description",
        "SourceNS",
        "SourceName",
        "SourcePartition",
        "SourcePeer",
        "SourceSamenessGroup",
        "SourceType",
        "DestinationNS",
        "DestinationName",
        "DestinationPartition",
        "Action",
        "Precedence",
    ];
    (KNOWN.contains(&name) || name.starts_with("Meta.")).then_some(Shape::Text)
}

fn fields(intention: &Intention<'_>) -> Named {
    let Intention { entry, source } = intention;
    let (from, to) = (source.owner(&entry.tenancy), &entry.tenancy);
    let precedence = source.precedence.to_string();
    let mut named = Named::default();
    for (name, value) in [
        ("ID", source.legacy_id.as_str()),
        ("Description", &source.description),
        ("SourceNS", from.namespace()),
        ("SourceName", &source.name),
        ("SourcePartition", from.partition()),
        ("SourcePeer", &source.peer),
        ("SourceSamenessGroup", &source.sameness_group),
        ("SourceType", &source.source_type),
        ("DestinationNS", to.namespace()),
        ("DestinationName", &entry.name),
        ("DestinationPartition", to.partition()),
        ("Action", &source.action),
        ("Precedence", &precedence),
    ] {
        named.texts.insert(Str::new_static(name), Str::new(value));
    }
    let meta = if source.legacy_id.is_empty() { &entry.meta } else { &source.legacy_meta };
    named.texts.extend(meta.iter().map(|(key, value)| (Str::from(format!("Meta.{key}")), value.clone())));
    named
}

pub(crate) fn exact<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let pair = pair(ctx)?;
        let entry = match entry_of(ctx, ctx.datacenter(), &pair.tenancy, &pair.destination).await {
            Ok(entry) => entry,
            Err(refused) if refused.status == StatusCode::FORBIDDEN => {
                // The token cannot read the destination, but read access to the source also reveals an intention. If none is visible that
                // way, return the denial rather than a 404.
                let all = all_entries(ctx, ctx.datacenter(), &pair.tenancy).await.map_err(generic_denial)?;
                let own = |entry: &Arc<ConfigEntry>| {
                    entry.tenancy == pair.tenancy && entry.name.eq_ignore_ascii_case(&pair.destination)
                };
                let found = all.into_iter().find(|entry| own(entry) && pair.find(entry).is_some());
                Some(found.ok_or_else(|| generic_denial(refused))?)
            }
            Err(e) => return Err(e),
        };
        let found = entry.as_deref().and_then(|entry| pair.find(entry));
        found.map(intention_reply).ok_or_else(|| HttpError::not_found(MISSING))
    })
}

/// Decodes an intention body. Any peer or sameness group in the body must match `pair`.
fn decode_body(
    body: &Bytes,
    pair: Option<&Pair>,
    decode_error: fn(String) -> HttpError,
) -> Result<IntentionBody, HttpError> {
    let value = first_value(body).map_err(|e| decode_error(e.to_string()))?;
    let submitted = api::intention::decode(&value.to_value()).map_err(|e| decode_error(e.to_string()))?;
    for (field, sent, existing) in [
        ("SourcePeer", &submitted.peer, pair.map(|p| &p.peer)),
        ("SourceSamenessGroup", &submitted.details.sameness_group, pair.map(|p| &p.sameness_group)),
    ] {
        if !sent.is_empty() && !existing.is_some_and(|existing| existing.eq_ignore_ascii_case(sent)) {
            let text = format!("{field} field is not supported on this endpoint. Use config entries instead");
            return Err(HttpError::internal(text));
        }
    }
    Ok(submitted)
}

pub(crate) fn set_exact<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let pair = pair(ctx)?;
        let submitted = decode_body(&body, Some(&pair), |e| {
            HttpError::bad_request(format!("Request decode failed: {e}"))
        })?;
        if !submitted.id.is_empty() {
            return Err(HttpError::internal("ID must not be specified"));
        }
        let edit = |stored: Option<&ConfigEntry>| {
            check_jwt_unchanged(stored, submitted.jwt.as_ref())?;
            intentions::upsert(stored, &pair, &submitted.details, &submitted.meta)
        };
        change(ctx, &pair.tenancy, &pair.destination, edit).await.map_err(generic_denial)?;
        Ok(Reply::bool(true))
    })
}

pub(crate) fn delete_exact<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let pair = pair(ctx)?;
        let edit = |stored: Option<&ConfigEntry>| intentions::remove(stored, &pair);
        change(ctx, &pair.tenancy, &pair.destination, edit).await.map_err(generic_denial)?;
        Ok(Reply::bool(true))
    })
}

/// Returns the source and destination of an intention in the legacy API.
fn legacy_pair(ctx: &Ctx<'_>, submitted: &IntentionBody) -> Pair {
    let (source, destination) = (submitted.source.clone(), submitted.destination.clone());
    let own = ctx.tenancy();
    let owner = |(partition, namespace): &(Str, Str)| own.named(partition, namespace);
    let (peer, sameness_group) = (Str::default(), Str::default());
    Pair {
        tenancy: owner(&submitted.to),
        from: owner(&submitted.from),
        peer,
        sameness_group,
        source,
        destination,
    }
}

fn legacy(submitted: &IntentionBody) -> IntentionSource {
    IntentionSource { legacy_meta: submitted.meta.clone(), ..submitted.details.clone() }
}

fn now(ctx: &Ctx<'_>) -> String {
    api::time::rfc3339(i64::try_from(ctx.server.clock.unix_ms()).unwrap_or(i64::MAX))
}

fn id_reply(id: &str) -> Reply {
    Reply::json(format!("{{\"ID\":\"{id}\"}}"))
}

pub(crate) fn create<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let submitted =
            decode_body(&body, None, |e| HttpError::internal(format!("Failed to decode request body: {e}")))?;
        if !submitted.id.is_empty() {
            return Err(HttpError::internal("ID must be empty when creating a new intention"));
        }
        let (id, now, pair) = (ctx.agent().fresh_id(), now(ctx), legacy_pair(ctx, &submitted));
        let wanted = legacy(&submitted);
        let new = Legacy { id: &id, wanted: &wanted, now: &now };
        let create = |stored: Option<&ConfigEntry>| {
            check_jwt_unchanged(stored, submitted.jwt.as_ref())?;
            new.create(stored, &pair)
        };
        change(ctx, &pair.tenancy, &pair.destination, create).await?;
        Ok(id_reply(&id))
    })
}

/// Validates and normalizes the intention ID in the path.
fn id(ctx: &Ctx<'_>) -> Result<Str, HttpError> {
    uuid(ctx.tail, "config entry").map_err(|e| HttpError::bad_request(e.text))
}

/// Returns the entries to search for an intention ID: the request's namespace if the ID is there, or else the whole partition.
async fn entries_with_id(
    ctx: &Ctx<'_>,
    datacenter: Option<Str>,
    id: &str,
) -> Result<Vec<Arc<ConfigEntry>>, HttpError> {
    let tenancy = ctx.tenancy();
    let own = all_entries(ctx, datacenter.clone(), &tenancy).await?;
    if intentions::by_id(&own, id).is_some() {
        return Ok(own);
    }
    let partition = Str::new(tenancy.partition());
    let query = Box::new(Query::ConfigEntries { tenancy, kind: Some(EntryKind::ServiceIntentions) });
    let response =
        ctx.server.query.query(Query::AllNamespaces { partition, query }, plain_options(ctx, datacenter));
    match response.await.map(|response| response.result) {
        Ok(QueryResult::ConfigEntries(entries)) => Ok(entries),
        Ok(_) => Err(unexpected()),
        // An older server does not support the partition-wide query, so fall back to the request's namespace.
        Err(RequestError::Malformed(_)) => Ok(own),
        Err(e) => Err(e.into()),
    }
}

pub(crate) fn get<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let id = id(ctx)?;
        let entries = entries_with_id(ctx, ctx.datacenter(), &id).await?;
        intentions::by_id(&entries, &id).map(intention_reply).ok_or_else(|| HttpError::not_found(MISSING))
    })
}

/// Looks up the source and destination of an intention ID in the primary datacenter.
async fn pair_by_id(ctx: &Ctx<'_>, id: &str, verb: &str) -> Result<Pair, HttpError> {
    let entries = entries_with_id(ctx, primary(ctx), id).await?;
    let found = intentions::by_id(&entries, id)
        .ok_or_else(|| HttpError::internal(format!("Cannot {verb} non-existent intention: '{id}'")))?;
    Ok(Pair {
        tenancy: found.entry.tenancy.clone(),
        from: found.source.owner(&found.entry.tenancy),
        peer: Str::default(),
        sameness_group: Str::default(),
        source: found.source.name.clone(),
        destination: found.entry.name.clone(),
    })
}

pub(crate) fn update<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let id = id(ctx)?;
        let submitted =
            decode_body(&body, None, |e| HttpError::bad_request(format!("Request decode failed: {e}")))?;
        let existing = pair_by_id(ctx, &id, "modify").await?;
        let (pair, now) = (legacy_pair(ctx, &submitted), now(ctx));
        let wanted = legacy(&submitted);
        let changed = Legacy { id: &id, wanted: &wanted, now: &now };
        let update = |stored: Option<&ConfigEntry>| match stored {
            Some(stored) => {
                check_jwt_unchanged(Some(stored), submitted.jwt.as_ref())?;
                changed.update(stored, &pair)
            }
            None => Err(Refusal::from(format!("Cannot modify non-existent intention: '{id}'"))),
        };
        change(ctx, &existing.tenancy, &existing.destination, update).await?;
        Ok(id_reply(&id))
    })
}

pub(crate) fn delete<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let existing = pair_by_id(ctx, &id(ctx)?, "delete").await?;
        let remove = |stored: Option<&ConfigEntry>| intentions::remove(stored, &existing);
        change(ctx, &existing.tenancy, &existing.destination, remove).await?;
        Ok(Reply::bool(true))
    })
}
