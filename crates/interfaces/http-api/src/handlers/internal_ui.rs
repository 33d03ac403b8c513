//! `/v1/internal/ui/*`: catalog views for web UIs.
//!
//! Consul does not document these endpoints, but third-party dashboards read them. `mesh` is a compact listing of services and calls
//! for Praetor's own UI.

mod calls;
mod connections;
mod graph;
mod overview;
mod peers;
mod summary;

pub(crate) use overview::overview;
pub(crate) use peers::{exported, imported};

use super::{
    common::{ReplyFuture, array, ask, json_reply, objects, unexpected, with_meta},
    intentions,
};
use crate::{
    context::Ctx,
    error::HttpError,
    options::{Family, peer, query_options},
    read::{Read, missing},
    reply::{Content, Reply},
};
use acl::{Level, Resource};
use api::encode::{Array, Object};
use bytes::Bytes;
use calls::Mesh;
use connections::Connections;
use futures_util::StreamExt as _;
use graph::Graph;
use http::StatusCode;
use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
};
use summary::{Summary, summaries};
use types::{
    PeerName, ServiceName, Str, Tenancy,
    entry::{ConfigEntry, EntryBody, EntryKind},
    names::fold,
    query::{Query, QueryMeta, QueryOptions, QueryResponse, QueryResult},
    record::{CheckServiceNode, HealthCheck, Node, NodeService},
};

pub(crate) fn services(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let options = query_options(ctx, Family::Other)?;
    let peer = Some(peer(ctx)).filter(|peer| !peer.is_local());
    Ok(Read::plain(Query::PeerInstances { tenancy: ctx.tenancy(), peer }, options))
}

pub(crate) fn show(read: &Read, response: &QueryResponse) -> Reply {
    let QueryResult::ServiceHealth(rows) = &response.result else { return read.unfit(response) };
    let mut by_peer = BTreeMap::<_, Vec<_>>::new();
    for row in rows {
        by_peer.entry(&row.service.peer).or_default().push(row);
    }
    let all = by_peer.into_values().flat_map(|rows| summaries(rows).into_values());
    json_reply(|out| array(out, all, |out, summary| summary.write(out, true, |_| {})))
}

pub(crate) fn failing(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let options = query_options(ctx, Family::Other)?;
    Ok(Read::plain(Query::Failing { tenancy: ctx.tenancy() }, options))
}

/// Encodes non-passing checks, longest failing first. `Since` is empty if no server knows when the failure began.
pub(crate) fn show_failing(read: &Read, response: &QueryResponse) -> Reply {
    let QueryResult::Failing(rows) = &response.result else { return read.unfit(response) };
    let mut rows: Vec<_> = rows.iter().collect();
    rows.sort_by_key(|row| row.since_ms);
    Reply::json(objects(&rows, |o, row| {
        let check = &row.check;
        let since = match row.since_ms {
            0 => String::new(),
            ms => api::time::rfc3339(i64::try_from(ms).unwrap_or(i64::MAX)),
        };
        for (key, value) in [
            ("Node", check.node.as_str()),
            ("CheckID", &check.check_id),
            ("Name", &check.name),
            ("Status", &check.status),
            ("Output", &check.output),
            ("ServiceID", &check.service_id),
            ("ServiceName", &check.service_name),
            ("Since", &since),
        ] {
            api::encode::string(o.dynamic(key), value);
        }
    }))
}

/// Lists the services of a namespace that are below their minimum of healthy instances. Never blocks.
pub(crate) fn below_minimum<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let options = QueryOptions { min_index: 0, ..query_options(ctx, Family::Other)? };
        let answer = ctx.server.query.query(Query::BelowMinimum(None), options).await;
        let mut rows = match answer.map(|response| response.result) {
            Ok(QueryResult::BelowMinimum(rows)) => rows,
            Ok(_) => return Err(unexpected()),
            // Servers that do not know the query store no minimum either.
            Err(types::RequestError::Malformed(_)) => Vec::new(),
            Err(error) => return Err(error.into()),
        };
        rows.retain(|row| row.tenancy == ctx.tenancy());
        Ok(Reply::json(objects(&rows, |object, row| {
            api::encode::string(object.dynamic("Service"), &row.service);
            api::encode::u64(object.dynamic("Healthy"), row.share.healthy.into());
            api::encode::u64(object.dynamic("Counted"), row.share.counted.into());
        })))
    })
}

async fn instances(
    ctx: &Ctx<'_>,
    options: &QueryOptions,
) -> Result<(Vec<CheckServiceNode>, QueryMeta), HttpError> {
    instances_of(ctx, ctx.tenancy(), options).await
}

async fn instances_of(
    ctx: &Ctx<'_>,
    tenancy: Tenancy,
    options: &QueryOptions,
) -> Result<(Vec<CheckServiceNode>, QueryMeta), HttpError> {
    let response = ask(ctx, Query::Instances { tenancy }, options).await?;
    match response.result {
        QueryResult::ServiceHealth(rows) => Ok((rows, response.meta)),
        _ => Err(unexpected()),
    }
}

#[derive(Default)]
struct NodeContents {
    services: Vec<Arc<NodeService>>,
    checks: Vec<Arc<HealthCheck>>,
}

fn write_node(out: &mut Vec<u8>, node: &Node, contents: &NodeContents) {
    let mut o = Object::open(out);
    api::encode::string(o.dynamic("ID"), &node.id);
    api::encode::string(o.dynamic("Node"), &node.name);
    if !node.peer.is_local() {
        api::encode::string(o.dynamic("PeerName"), node.peer.as_str());
    }
    api::encode::string(o.dynamic("Address"), &node.address);
    api::encode::optional_map(o.dynamic("TaggedAddresses"), node.tagged_addresses.as_ref());
    api::encode::optional_map(o.dynamic("Meta"), node.meta.as_ref());
    array(o.dynamic("Services"), contents.services.iter().map(Arc::as_ref), api::encode::node_service);
    api::encode::checks(o.dynamic("Checks"), contents.checks.iter().map(Arc::as_ref));
    o.close();
}

/// Reads the node `wanted` with its services and checks. If `wanted` is `None`, reads all local and imported nodes.
async fn read_nodes(ctx: &Ctx<'_>, wanted: Option<&str>) -> Result<Reply, HttpError> {
    let options = query_options(ctx, Family::Other)?;
    let only = Some(peer(ctx)).filter(|peer| wanted.is_some() || !peer.is_local());
    let nodes = |peer| Query::Nodes { tenancy: ctx.tenancy(), peer };
    let checks = |peer| Query::ChecksInState { tenancy: ctx.tenancy(), peer, state: "any".into() };
    let instances = || match &only {
        Some(peer) if peer.is_local() => Query::Instances { tenancy: ctx.tenancy() },
        peer => Query::PeerInstances { tenancy: ctx.tenancy(), peer: peer.clone() },
    };
    if options.min_index > 0 {
        tokio::select! {
            changed = ask(ctx, nodes(peer(ctx)), &options) => drop(changed?),
            changed = ask(ctx, checks(peer(ctx)), &options) => drop(changed?),
            changed = ask(ctx, instances(), &options) => drop(changed?),
        }
    }
    let filtered = QueryOptions { min_index: 0, ..options.clone() };
    let non_blocking = QueryOptions { filter: None, ..filtered.clone() };
    let QueryResponse { result: QueryResult::ServiceHealth(rows), mut meta } =
        ask(ctx, instances(), &non_blocking).await?
    else {
        return Err(unexpected());
    };
    // Collect the peer names from the service instances, because every imported node has at least one instance.
    let mut peers = BTreeSet::from([peer(ctx)]);
    let mut all = BTreeMap::<(PeerName, Str), NodeContents>::new();
    for row in rows {
        peers.insert(row.node.peer.clone());
        all.entry((row.node.peer.clone(), row.node.name.folded())).or_default().services.push(row.service);
    }
    let mut found = Vec::new();
    meta.filtered_by_acls = false;
    for peer in peers {
        let listed = ask(ctx, nodes(peer.clone()), &filtered).await?;
        let checked = ask(ctx, checks(peer.clone()), &non_blocking).await?;
        let (QueryResult::Nodes(nodes), QueryResult::Checks(checks)) = (listed.result, checked.result) else {
            return Err(unexpected());
        };
        meta.index = meta.index.max(listed.meta.index).max(checked.meta.index);
        meta.filtered_by_acls |= listed.meta.filtered_by_acls;
        found.extend(nodes);
        for check in checks {
            all.entry((peer.clone(), check.node.folded())).or_default().checks.push(check);
        }
    }
    let empty = NodeContents::default();
    let contents = |node: &Node| all.get(&(node.peer.clone(), node.name.folded())).unwrap_or(&empty);
    let mut out = Vec::new();
    match wanted {
        Some(name) => match found.iter().find(|node| node.name.eq_ignore_ascii_case(name)) {
            Some(node) => write_node(&mut out, node, contents(node)),
            None => return Ok(missing()),
        },
        None => array(&mut out, &found, |out, node| write_node(out, node, contents(node))),
    }
    Ok(with_meta(out, meta, &options))
}

pub(crate) fn nodes<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(read_nodes(ctx, None))
}

pub(crate) fn node<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move { read_nodes(ctx, Some(ctx.required_tail("Missing node name")?)).await })
}

pub(crate) fn gateway_services<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let options = query_options(ctx, Family::Other)?;
        let gateway = ServiceName::new(ctx.required_tail("Missing gateway name")?);
        let linked = || Query::GatewayServices { tenancy: ctx.tenancy(), gateway: gateway.clone() };
        let non_blocking = QueryOptions { min_index: 0, ..options.clone() };
        if options.min_index > 0 {
            let QueryResult::GatewayServices(rows) = ask(ctx, linked(), &non_blocking).await?.result else {
                return Err(unexpected());
            };
            let tenancies: BTreeSet<Tenancy> =
                rows.iter().map(|row| row.service.owner(&ctx.tenancy())).collect();
            let queries = tenancies.into_iter().map(|tenancy| Query::Instances { tenancy }).chain([linked()]);
            let changes = queries.map(|query| Box::pin(ask(ctx, query, &options)));
            drop(futures_util::future::select_all(changes).await.0?);
        }
        let mut response = ask(ctx, linked(), &non_blocking).await?;
        let QueryResult::GatewayServices(linked) = response.result else { return Err(unexpected()) };
        let non_blocking = QueryOptions { filter: None, ..non_blocking };
        let mut by_tenancy = BTreeMap::new();
        for row in &linked {
            let owner = row.service.owner(&ctx.tenancy());
            if let Entry::Vacant(vacant) = by_tenancy.entry(owner.clone()) {
                let (rows, rows_meta) = instances_of(ctx, owner, &non_blocking).await?;
                response.meta.index = response.meta.index.max(rows_meta.index);
                vacant.insert(summaries(&rows));
            }
        }
        let mut out = Vec::new();
        let mut list = Array::open(&mut out);
        for row in linked {
            let unknown = Summary::without_instances(&row.service);
            let known = by_tenancy.get(&row.service.owner(&ctx.tenancy()));
            let known = known.and_then(|all| all.get(&fold(&row.service)));
            known.unwrap_or(&unknown).write(list.item(), false, |_| {});
        }
        list.close();
        Ok(with_meta(out, response.meta, &options))
    })
}

pub(crate) fn gateway_intentions<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let options = query_options(ctx, Family::Other)?;
        let gateway = ServiceName::new(ctx.required_tail("Missing gateway name")?);
        let response = ask(ctx, Query::GatewayServices { tenancy: ctx.tenancy(), gateway }, &options).await?;
        let QueryResult::GatewayServices(linked) = response.result else { return Err(unexpected()) };
        let mut by_tenancy = BTreeMap::<Tenancy, Vec<Str>>::new();
        for row in linked {
            by_tenancy.entry(row.service.owner(&ctx.tenancy())).or_default().push(row.service.name);
        }
        let non_blocking = QueryOptions { min_index: 0, ..options.clone() };
        let mut entries = BTreeMap::new();
        for (tenancy, names) in by_tenancy {
            let about = types::query::IntentionsAbout::Destination;
            let found = ask(ctx, Query::Intentions { tenancy, about, names }, &non_blocking).await?;
            let QueryResult::ConfigEntries(found) = found.result else { return Err(unexpected()) };
            // Deduplicate, because the `*/*` entry is returned for every namespace.
            entries.extend(found.into_iter().map(|entry| ((entry.tenancy.clone(), entry.key()), entry)));
        }
        let entries: Vec<_> = entries.into_values().collect();
        Ok(with_meta(intentions::encoded(&entries), response.meta, &options))
    })
}

/// The services of a namespace and the calls between them.
struct MeshRead {
    connections: Connections,
    graph: Option<serde_json::Value>,
    meta: QueryMeta,
    options: QueryOptions,
}

/// Reads a namespace's instances, intentions and routing entries. A blocking query returns when any of them changes.
async fn read_mesh(ctx: &Ctx<'_>, focus: Option<&str>, with_graph: bool) -> Result<MeshRead, HttpError> {
    let options = query_options(ctx, Family::Other)?;
    let entries = |kind| Query::ConfigEntries { tenancy: ctx.tenancy(), kind: Some(kind) };
    let tenancy = ctx.tenancy();
    let for_routing = routing_queries(&tenancy);
    let wildcard =
        Query::ConfigEntries { tenancy: tenancy.all_namespaces(), kind: Some(EntryKind::ServiceIntentions) };
    let own = [entries(EntryKind::ServiceIntentions), entries(EntryKind::IngressGateway), wildcard.clone()];
    let watched = [&own, &for_routing[..]].concat();
    if options.min_index > 0 {
        let queries = watched.iter().cloned().chain([Query::Instances { tenancy: ctx.tenancy() }]);
        let changes = queries.map(|query| Box::pin(ask(ctx, query, &options)));
        drop(futures_util::future::select_all(changes).await.0?);
    }
    let non_blocking = QueryOptions { min_index: 0, filter: None, ..options.clone() };
    // Read the Raft indexes before the data. Otherwise the index could cover a write that the data lacks, and the client's next blocking
    // query would miss that write.
    let mut index = 0;
    for query in watched {
        index = index.max(ask(ctx, query, &non_blocking).await?.meta.index);
    }
    let (rows, mut meta) = instances(ctx, &non_blocking).await?;
    meta.index = meta.index.max(index);
    let mut read = async |query| match ask(ctx, query, &non_blocking).await? {
        QueryResponse { result: QueryResult::ConfigEntries(found), meta: query_meta } => {
            meta.filtered_by_acls |= query_meta.filtered_by_acls;
            Ok(found)
        }
        _ => Err(unexpected()),
    };
    let mut intentions = read(entries(EntryKind::ServiceIntentions)).await?;
    intentions.extend(read(wildcard).await?);
    let intentions = with_groups_expanded(ctx, intentions, &non_blocking).await?;
    let mut exposed = Vec::new();
    for entry in read(entries(EntryKind::IngressGateway)).await? {
        let query =
            Query::GatewayServices { tenancy: ctx.tenancy(), gateway: ServiceName::from(entry.name.clone()) };
        let QueryResult::GatewayServices(rows) = ask(ctx, query, &non_blocking).await?.result else {
            return Err(unexpected());
        };
        // The graph covers only the request's namespace.
        let own = rows.into_iter().filter(|row| row.service.owner(&ctx.tenancy()) == ctx.tenancy());
        exposed.extend(own.map(|row| (row.gateway, row.service.name)));
    }
    let mut routing = Vec::new();
    for query in for_routing {
        routing.extend(read(query).await?);
    }
    routing.extend(linked_entries(ctx, &routing, &non_blocking).await?);
    let mesh = Mesh::new(&tenancy, &rows, intentions, &exposed, intentions::allowed_by_default(ctx), focus);
    let datacenter = ctx.datacenter().unwrap_or_else(|| ctx.config.datacenter.clone());
    let graph =
        Graph { mesh: &mesh, rows: &rows, entries: &routing, tenancy: &tenancy, datacenter: &datacenter };
    let (routes, graph) = graph.build(with_graph);
    Ok(MeshRead { connections: Connections::new(mesh, routes, meta.filtered_by_acls), graph, meta, options })
}

/// The most discovery chains that one request reads at a time.
const CHAIN_READS_MAX: usize = 8;

/// Reads the entries of other namespaces and partitions that the discovery chains of `routing` need, as a proxy does.
async fn linked_entries(
    ctx: &Ctx<'_>,
    routing: &[Arc<ConfigEntry>],
    options: &QueryOptions,
) -> Result<Vec<Arc<ConfigEntry>>, HttpError> {
    let (tenancy, mut linked) = (ctx.tenancy(), BTreeMap::new());
    let leaves = |entry: &&Arc<ConfigEntry>| {
        !graph::ROUTE_KINDS.contains(&entry.kind())
            && entry
                .service_links()
                .iter()
                .any(|link| tenancy.named(link.partition, link.namespace) != tenancy)
    };
    let names = BTreeSet::from_iter(routing.iter().filter(leaves).map(|entry| entry.name.clone()));
    let reads = Vec::from_iter(names.into_iter().map(|name| {
        ask(ctx, Query::Chain { tenancy: tenancy.clone(), service: ServiceName::from(name) }, options)
    }));
    let mut answers = futures_util::stream::iter(reads).buffered(CHAIN_READS_MAX);
    while let Some(answer) = answers.next().await {
        let QueryResult::Chain(parts) = answer?.result else { return Err(unexpected()) };
        let others = parts.entries.iter().filter(|entry| entry.tenancy != tenancy);
        linked.extend(others.map(|entry| ((entry.tenancy.clone(), entry.key()), entry.clone())));
    }
    Ok(linked.into_values().collect())
}

/// Builds the queries for the config entries that determine a namespace's routing.
fn routing_queries(tenancy: &Tenancy) -> Vec<Query> {
    let entries =
        |tenancy: &Tenancy, kind| Query::ConfigEntries { tenancy: tenancy.clone(), kind: Some(kind) };
    let partition = tenancy.node_scope();
    let mut out = Vec::from(graph::KINDS.map(|kind| entries(tenancy, kind)));
    out.extend(graph::ROUTE_KINDS.map(|kind| Query::AllNamespaces {
        partition: Str::new(tenancy.partition()),
        query: Box::new(entries(&partition, kind)),
    }));
    if partition != *tenancy {
        out.push(entries(&partition, EntryKind::ProxyDefaults));
    }
    out
}

/// Fetches the intentions with sameness groups expanded to their members. The servers expand them, as they do for proxies.
async fn with_groups_expanded(
    ctx: &Ctx<'_>,
    entries: Vec<Arc<ConfigEntry>>,
    options: &QueryOptions,
) -> Result<Vec<Arc<ConfigEntry>>, HttpError> {
    let (grouped, mut entries): (Vec<_>, Vec<_>) = entries.into_iter().partition(|entry| {
        matches!(&entry.body, EntryBody::ServiceIntentions(body) if body.sources.iter().any(|s| !s.sameness_group.is_empty()))
    });
    if !grouped.is_empty() {
        let names = grouped.iter().map(|entry| entry.name.clone()).collect();
        let query = Query::Intentions {
            tenancy: ctx.tenancy(),
            about: types::query::IntentionsAbout::Destination,
            names,
        };
        let QueryResult::ConfigEntries(expanded) = ask(ctx, query, options).await?.result else {
            return Err(unexpected());
        };
        entries.extend(expanded);
    }
    Ok(entries)
}

pub(crate) fn topology<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let service = ctx.required_tail("Missing service name")?;
        if !ctx.params.has("kind") {
            return Err(HttpError::bad_request("Missing service kind"));
        }
        let kind = ctx.params.get("kind");
        if !matches!(kind, "" | "ingress-gateway" | "api-gateway") {
            return Err(HttpError::bad_request(format!(
                "Unsupported service kind {}",
                api::decode::quote(kind)
            )));
        }
        let MeshRead { connections, meta, options, .. } = read_mesh(ctx, Some(service), false).await?;
        let chain = Query::Chain { tenancy: ctx.tenancy(), service: ServiceName::new(service) };
        let chain = ask(ctx, chain, &QueryOptions { min_index: 0, filter: None, ..options.clone() }).await?;
        let protocol = match &chain.result {
            QueryResult::Chain(parts) => {
                service_config::View::new(&parts.entries, &Tenancy::default()).protocol(service).to_owned()
            }
            _ => "tcp".to_owned(),
        };
        let out = connections.encode_topology(service, &protocol);
        Ok(with_meta(out, meta, &options))
    })
}

pub(crate) fn mesh<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        if ctx.params.has("services") {
            return services_only(ctx).await;
        }
        let MeshRead { connections, graph, meta, options } =
            read_mesh(ctx, None, ctx.params.has("graph")).await?;
        Ok(with_meta(connections.encode_compact(graph), meta, &options))
    })
}

/// Lists the services without the calls between them. It reads no config entries, so they cannot wake a blocking query or mark the result
/// as filtered by ACLs.
async fn services_only(ctx: &Ctx<'_>) -> Result<Reply, HttpError> {
    let options = QueryOptions { filter: None, ..query_options(ctx, Family::Other)? };
    let (rows, meta) = instances(ctx, &options).await?;
    let mut out = Vec::new();
    let mut o = Object::open(&mut out);
    connections::write_services(&mut o, &summaries(&rows));
    o.close();
    Ok(with_meta(out, meta, &options))
}

/// Proxies a query to the metrics backend, with the configured headers and none of the caller's.
pub(crate) fn metrics<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        if ctx.config.ui_path.is_none() {
            return Err(HttpError::not_found("UI is not enabled"));
        }
        // Require both node and service permissions, because metrics expose data about all services and nodes.
        for resource in [Resource::Node, Resource::Service] {
            ctx.require(resource, Level::Read, &Tenancy::default(), "")?;
        }
        if ctx.tail.split('/').any(|part| part == "..") {
            return Err(HttpError::bad_request("Invalid path."));
        }
        // Strip the agent's own parameters. In particular, the ACL token must not reach the backend.
        let query = ctx.params.encode_without(&["token", "dc", "ns", "partition"]);
        let response = ctx.agent().metrics_store(&format!("/{}", ctx.tail), &query).await?;
        let status = StatusCode::from_u16(response.status).unwrap_or(StatusCode::BAD_GATEWAY);
        Ok(Reply::new(status, Content::Json, response.body))
    })
}
