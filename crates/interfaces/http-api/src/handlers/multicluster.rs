//! `/api/multicluster/v2/<kind>[/<name>]`: manages exported services through Consul's resource API.

use super::common::{ReplyFuture, ask, plain_options, unexpected};
use crate::{
    context::Ctx,
    error::HttpError,
    reply::{Content, Reply},
};
use api::decode::quote;
use bytes::Bytes;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Arc};
use types::{
    Str,
    command::{Command, CommandResponse},
    entry::{ConfigEntry, EntryBody, EntryKind, ExportedServices},
    export_resource::{
        Consumer, ExportChange, ExportCommand, ExportOutcome, ExportResource, ExportSet, RESOURCES_BYTES_MAX,
        ResourceId, ResourceKind,
    },
    names::ANY,
    query::{Query, QueryResult},
};

/// Maximum number of exports per resource, counted as services times consumers.
const EXPORTS_MAX: usize = 10_000;
const NAME_BYTES_MAX: usize = 63;

#[derive(Deserialize)]
struct Body {
    data: Option<Data>,
    metadata: Option<BTreeMap<Str, Str>>,
    owner: Option<Value>,
}

#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Data {
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "consumers")]
    consumers: Vec<Consumer>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    services: Vec<Str>,
}

/// Deserializes the consumers, also accepting the protobuf field name `sameness_group`.
fn consumers<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Vec<Consumer>, D::Error> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    enum Written {
        Peer(Str),
        Partition(Str),
        #[serde(alias = "sameness_group")]
        SamenessGroup(Str),
    }
    let consumer = |written| match written {
        Written::Peer(name) => Consumer::Peer(name),
        Written::Partition(name) => Consumer::Partition(name),
        Written::SamenessGroup(name) => Consumer::SamenessGroup(name),
    };
    Ok(Vec::deserialize(from)?.into_iter().map(consumer).collect())
}

impl Data {
    /// Returns the validation error, if this is not a valid resource of `kind`.
    fn violation(&self, kind: ResourceKind) -> Option<String> {
        if kind == ResourceKind::Services && self.services.is_empty() {
            return Some("invalid \"services\" field: at least one service must be set".into());
        }
        if let Some(i) = self.services.iter().position(|name| name.is_empty() || name == ANY) {
            return Some(format!("invalid element at index {i} of list \"services\": must name one service"));
        }
        self.consumers.iter().enumerate().find_map(|(i, consumer)| {
            let (list, why) = match consumer {
                Consumer::Peer(name) if name.is_empty() || name == "local" => ("peer", "empty or local"),
                Consumer::Partition(name) if name.is_empty() => ("partition", "empty"),
                Consumer::SamenessGroup(name) if name.is_empty() => ("sameness_group", "empty"),
                _ => return None,
            };
            Some(format!("invalid element at index {i} of list \"{list}\": can not be {why}"))
        })
    }
}

pub(crate) fn get<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let shown = if ctx.tail.contains('/') {
            let id = id(ctx)?;
            let resources = load(ctx).await?;
            let found = resources.iter().find(|resource| resource.id == id);
            show(ctx, found.ok_or_else(|| status(StatusCode::NOT_FOUND, "NotFound", "resource not found"))?)
        } else {
            let (kind, namespace) = scope(ctx, ctx.tail)?;
            let prefix = ctx.params.get("name_prefix");
            let resources = load(ctx).await?;
            let listed = resources.iter().filter(|resource| {
                let id = &resource.id;
                id.kind == kind && id.namespace == namespace && id.name.starts_with(prefix)
            });
            json!({ "resources": listed.map(|resource| show(ctx, resource)).collect::<Vec<_>>() })
        };
        Ok(Reply::json(shown.to_string()))
    })
}

pub(crate) fn put<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let id = id(ctx)?;
        let (data, metadata) = decode(id.kind, &body)?;
        let uid = Str::from(ctx.agent().fresh_id().to_string());
        let Data { consumers, services } = data;
        let resource = ExportResource {
            id,
            uid,
            version: 0,
            metadata,
            services,
            consumers,
            unknown: Default::default(),
        };
        check_exports(ctx, &resource)?;
        let ExportOutcome::Stored(stored) = submit(ctx, ExportChange::Set(resource)).await? else {
            return Err(unexpected());
        };
        Ok(Reply::json(show(ctx, &stored).to_string()))
    })
}

pub(crate) fn delete<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        submit(ctx, ExportChange::Delete(id(ctx)?)).await?;
        Ok(Reply::new(StatusCode::NO_CONTENT, Content::None, ""))
    })
}

fn decode(kind: ResourceKind, body: &[u8]) -> Result<(Data, BTreeMap<Str, Str>), HttpError> {
    let schema =
        |why: &str| HttpError::bad_request(format!("Request body didn't follow the resource schema: {why}"));
    let body: Body = serde_json::from_slice(body).map_err(|e| match e.is_data() {
        true => schema(&e.to_string()),
        false => HttpError::bad_request("Request body format is invalid"),
    })?;
    let data = body.data.ok_or_else(|| schema("missing field `data`"))?;
    if kind != ResourceKind::Services && !data.services.is_empty() {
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

/// Parses the resource kind in a path segment, and returns it with the namespace in which such resources live.
fn scope(ctx: &Ctx<'_>, segment: &str) -> Result<(ResourceKind, Str), HttpError> {
    let kind = ResourceKind::parse(segment).ok_or_else(|| HttpError::not_found("404 page not found\n"))?;
    Ok((
        kind,
        if kind == ResourceKind::Partition {
            Str::new_static(ANY)
        } else {
            Str::new(ctx.tenancy().namespace())
        },
    ))
}

fn id(ctx: &Ctx<'_>) -> Result<ResourceId, HttpError> {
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
    Ok(ResourceId { kind, namespace, name: Str::new(name) })
}

/// Validates a resource's exports by the rules of the `exported-services` entry.
fn check_exports(ctx: &Ctx<'_>, resource: &ExportResource) -> Result<(), HttpError> {
    let body = ExportedServices { services: resource.items(), ..ExportedServices::default() };
    let mut entry = ConfigEntry {
        tenancy: ctx.tenancy().node_scope(),
        body: EntryBody::ExportedServices(Box::new(body)),
        ..ConfigEntry::new(EntryKind::ExportedServices, "")
    };
    entries::prepare(&mut entry).map_err(|e| invalid(&e.to_string()))
}

async fn load(ctx: &Ctx<'_>) -> Result<Vec<Arc<ExportResource>>, HttpError> {
    let query = Query::ExportResources { partition: Str::new(ctx.tenancy().partition()) };
    let options = plain_options(ctx, ctx.datacenter());
    let QueryResult::ExportResources(stored) = ask(ctx, query, &options).await?.result else {
        return Err(unexpected());
    };
    let set = ExportSet::open(&ctx.tenancy(), &stored);
    set.map(|set| set.rows())
        .map_err(|e| status(StatusCode::INTERNAL_SERVER_ERROR, "DataLoss", &e.to_string()))
}

/// Submits a change, and converts a failed outcome into an HTTP error.
async fn submit(ctx: &Ctx<'_>, change: ExportChange) -> Result<ExportOutcome, HttpError> {
    let (partition, version) = (Str::new(ctx.tenancy().partition()), Str::new(ctx.params.get("version")));
    let command = Command::Export(Box::new(ExportCommand { partition, change, version }));
    let (_index, answer) =
        ctx.server.submit.submit(ctx.datacenter().as_deref(), &ctx.token(), command).await?;
    let CommandResponse::Export(outcome) = answer else { return Err(unexpected()) };
    let aborted = |why| Err(status(StatusCode::CONFLICT, "Aborted", why));
    match outcome {
        ExportOutcome::Stored(_) | ExportOutcome::Deleted | ExportOutcome::Unchanged => Ok(outcome),
        ExportOutcome::Conflict => {
            aborted("CAS operation failed because the given version doesn't match what is stored")
        }
        ExportOutcome::Contended => aborted("the exported-services entry keeps changing; try again"),
        ExportOutcome::TooLarge => Err(invalid(&format!(
            "the resources of a partition exceed {RESOURCES_BYTES_MAX} bytes; use the exported-services config entry"
        ))),
    }
}

fn show(ctx: &Ctx<'_>, resource: &ExportResource) -> Value {
    let ExportResource { id, uid, version, metadata, .. } = resource;
    let data = Data { consumers: resource.consumers.clone(), services: resource.services.clone() };
    let mut tenancy = json!({ "partition": ctx.tenancy().partition() });
    if id.kind != ResourceKind::Partition {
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
