//! `/api/multicluster/v2/<kind>[/<name>]`: exports as resources, stored in the partition's `exported-services` entry.

mod resource;

use super::common::{ask, unexpected};
use crate::{
    context::Ctx,
    error::HttpError,
    reply::{Content, Reply},
};
use api::decode::quote;
use bytes::Bytes;
use http::StatusCode;
use resource::{Data, Id, Kind, RECORD_BYTES_MAX, Resource, Resources};
use runtime::BoxFuture;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use types::{
    Str,
    command::{Command, CommandResponse},
    entry::{ConfigEntry, EntryBody, EntryKind, ExportedServices},
    names::ANY,
    query::{Query, QueryOptions, QueryResult},
};

type Answer<'a> = BoxFuture<'a, Result<Reply, HttpError>>;

/// Attempts to write the entry while others change it.
const ATTEMPTS_MAX: usize = 16;
/// Most exports of one resource: its services times its consumers.
const EXPORTS_MAX: usize = 10_000;
const NAME_BYTES_MAX: usize = 63;

#[derive(Deserialize)]
struct Body {
    data: Option<Data>,
    metadata: Option<BTreeMap<Str, Str>>,
    owner: Option<Value>,
}

pub(crate) fn get<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> Answer<'a> {
    Box::pin(async move {
        let shown = if ctx.tail.contains('/') {
            let id = id(ctx)?;
            let (_, resources, _) = load(ctx).await?;
            let found = resources.all.get(&id);
            show(ctx, found.ok_or_else(|| status(StatusCode::NOT_FOUND, "NotFound", "resource not found"))?)
        } else {
            let (kind, namespace) = scope(ctx, ctx.tail)?;
            let prefix = ctx.params.get("name_prefix");
            let (_, resources, _) = load(ctx).await?;
            let listed = resources.all.values().filter(|Resource { id, .. }| {
                id.kind == kind && id.namespace == namespace && id.name.starts_with(prefix)
            });
            json!({ "resources": listed.map(|resource| show(ctx, resource)).collect::<Vec<_>>() })
        };
        Ok(Reply::json(shown.to_string()))
    })
}

pub(crate) fn put<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> Answer<'a> {
    Box::pin(async move {
        let id = id(ctx)?;
        let (data, metadata) = decode(id.kind, &body)?;
        let uid = Str::from(ctx.agent().fresh_id().to_string());
        let mut resource = Resource { id, uid, version: 0, metadata, data };
        update(ctx, |resources, index| {
            let old = resources.all.get(&resource.id);
            check_version(ctx, old)?;
            if let Some(old) = old {
                resource.uid = old.uid.clone();
            }
            // Every write raises the entry's index, so a version is never used twice.
            resource.version = index + 1;
            resources.insert(resource.clone());
            Ok(true)
        })
        .await?;
        Ok(Reply::json(show(ctx, &resource).to_string()))
    })
}

pub(crate) fn delete<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> Answer<'a> {
    Box::pin(async move {
        let id = id(ctx)?;
        update(ctx, |resources, _index| {
            let Some(old) = resources.all.get(&id) else { return Ok(false) };
            check_version(ctx, Some(old))?;
            resources.remove(&id);
            Ok(true)
        })
        .await?;
        Ok(Reply::new(StatusCode::NO_CONTENT, Content::None, ""))
    })
}

fn decode(kind: Kind, body: &[u8]) -> Result<(Data, BTreeMap<Str, Str>), HttpError> {
    let schema =
        |why: &str| HttpError::bad_request(format!("Request body didn't follow the resource schema: {why}"));
    let body: Body = serde_json::from_slice(body).map_err(|e| match e.is_data() {
        true => schema(&e.to_string()),
        false => HttpError::bad_request("Request body format is invalid"),
    })?;
    let data = body.data.ok_or_else(|| schema("missing field `data`"))?;
    if kind != Kind::Services && !data.services.is_empty() {
        return Err(schema("unknown field `services`"));
    }
    if body.owner.is_some() {
        return Err(invalid("resource.owner is not supported"));
    }
    if data.services.len().max(1).saturating_mul(data.consumers.len()) > EXPORTS_MAX {
        return Err(invalid(&format!("services times consumers exceeds {EXPORTS_MAX}")));
    }
    match data.violation(kind) {
        Some(why) => Err(invalid(&why)),
        None => Ok((data, body.metadata.unwrap_or_default())),
    }
}

/// The kind that a path segment names, and the namespace of such resources.
fn scope(ctx: &Ctx<'_>, segment: &str) -> Result<(Kind, Str), HttpError> {
    let kind = Kind::parse(segment).ok_or_else(|| HttpError::not_found("404 page not found\n"))?;
    Ok((
        kind,
        if kind == Kind::Partition { Str::new_static(ANY) } else { Str::new(ctx.tenancy().namespace()) },
    ))
}

fn id(ctx: &Ctx<'_>) -> Result<Id, HttpError> {
    let (segment, name) = ctx.tail.split_once('/').unwrap_or((ctx.tail, ""));
    let (kind, namespace) = scope(ctx, segment)?;
    let valid = (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        && name.trim_matches('-') == name;
    if !valid {
        return Err(invalid(&format!(
            "id.name invalid: a resource name must consist of lower case alphanumeric characters or '-', must start and end \
             with an alphanumeric character and be less than 64 characters, got: {}",
            quote(name)
        )));
    }
    Ok(Id { kind, namespace, name: Str::new(name) })
}

/// The partition's entry, or a new one with index 0, its resources and the index of the read.
async fn load(ctx: &Ctx<'_>) -> Result<(ConfigEntry, Resources, u64), HttpError> {
    let (tenancy, kind) = (ctx.tenancy().node_scope(), EntryKind::ExportedServices);
    let name = Str::new(tenancy.partition());
    let query = Query::ConfigEntry { tenancy: tenancy.clone(), kind, name: name.clone() };
    let datacenter = ctx.datacenter().map(Into::into);
    let options = QueryOptions { datacenter, token: ctx.token(), ..QueryOptions::default() };
    let answer = ask(ctx, query, &options).await?;
    let QueryResult::ConfigEntry(found) = answer.result else { return Err(unexpected()) };
    let entry =
        found.map_or_else(|| ConfigEntry { tenancy, ..ConfigEntry::new(kind, name) }, |e| (*e).clone());
    let EntryBody::ExportedServices(body) = &entry.body else { return Err(unexpected()) };
    let resources = Resources::load(&entry.meta, body.services.clone());
    Ok((entry, resources, answer.meta.index))
}

/// Writes the entry with check-and-set if `change` returns true. It also gets the index of the read.
async fn update(
    ctx: &Ctx<'_>,
    mut change: impl FnMut(&mut Resources, u64) -> Result<bool, HttpError>,
) -> Result<(), HttpError> {
    for _ in 0..ATTEMPTS_MAX {
        let (old, mut resources, index) = load(ctx).await?;
        if !change(&mut resources, index)? {
            return Ok(());
        }
        let meta = resources.record(&old.meta).ok_or_else(|| {
            invalid(&format!(
                "the resources of a partition exceed {RECORD_BYTES_MAX} bytes; use the exported-services config entry"
            ))
        })?;
        let cas = Some(old.index.modify);
        let command = if meta.is_empty() && resources.services.is_empty() {
            Command::ConfigEntryDelete { kind: old.kind(), tenancy: old.tenancy, name: old.name, cas }
        } else {
            let body =
                EntryBody::ExportedServices(Box::new(ExportedServices { services: resources.services }));
            let mut entry = ConfigEntry { meta, body, hash: 0, index: Default::default(), ..old };
            entries::prepare(&mut entry).map_err(|e| invalid(&e.to_string()))?;
            Command::ConfigEntrySet { entry: Box::new(entry), cas }
        };
        let (_index, answer) =
            ctx.server.submit.submit(ctx.datacenter().as_deref(), &ctx.token(), command).await?;
        if !matches!(answer, CommandResponse::Bool(false)) {
            return Ok(());
        }
    }
    Err(status(StatusCode::CONFLICT, "Aborted", "the exported-services entry keeps changing; try again"))
}

fn check_version(ctx: &Ctx<'_>, stored: Option<&Resource>) -> Result<(), HttpError> {
    let wanted = ctx.params.get("version");
    if wanted.is_empty() || stored.is_some_and(|resource| resource.version.to_string() == wanted) {
        return Ok(());
    }
    let why = "CAS operation failed because the given version doesn't match what is stored";
    Err(status(StatusCode::CONFLICT, "Aborted", why))
}

fn show(ctx: &Ctx<'_>, resource: &Resource) -> Value {
    let Resource { id, uid, version, metadata, data } = resource;
    let mut tenancy = json!({ "partition": ctx.tenancy().partition() });
    if id.kind != Kind::Partition {
        tenancy["namespace"] = json!(id.namespace);
    }
    let kind = json!({ "group": "multicluster", "groupVersion": "v2", "kind": id.kind.as_str() });
    let mut out = json!({
        "data": data,
        "generation": version.to_string(),
        "id": { "name": id.name, "tenancy": tenancy, "type": kind, "uid": uid },
        "version": version.to_string(),
    });
    if !metadata.is_empty() {
        out["metadata"] = json!(metadata);
    }
    out
}

fn invalid(why: &str) -> HttpError {
    status(StatusCode::BAD_REQUEST, "InvalidArgument", why)
}

/// An error in the form of a gRPC status, as clients of this API expect.
fn status(http: StatusCode, code: &str, why: &str) -> HttpError {
    HttpError::new(http, format!("rpc error: code = {code} desc = {why}"))
}
