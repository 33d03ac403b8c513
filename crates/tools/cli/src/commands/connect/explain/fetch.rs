//! Makes the API calls needed to trace a request, and passes each response to `decide`.

use super::{
    call::{Call, Service},
    decide::{
        chain::{ChainTarget, walk_chain},
        dry_run, filters,
        intentions::{denial, intention, missing_upstream},
        peers::{self, decided_by_peer},
        proxies::{Involved, states},
        targets,
        upstream::{of_gateway, of_proxies},
    },
    json::{list, text},
    step::Step,
};
use crate::commands::{Context, Failure, troubleshoot::Admin};
use api_client::{
    Path,
    blocking::{Client, Params},
};
use mesh::predict::{Effect, Request};
use serde_json::Value as Json;
use service_config::is_http;
use types::{
    entry::{EntryBody, Mesh},
    names::{ANY, DEFAULT},
};

/// Returns the default partition, from the flags or else the agent.
pub(super) fn own_partition(client: &Client, destination: Service<'_>) -> Result<String, Failure> {
    // Read the partition from the destination's discovery chain, because that needs no additional ACL permission.
    let own = read(client, Path::of("/v1/discovery-chain/", destination.name), Params::new())?;
    Ok(Some(text(&own["Chain"], "Partition")).filter(|p| !p.is_empty()).unwrap_or(DEFAULT).to_owned())
}

fn read(client: &Client, path: impl Into<Path>, query: Params) -> Result<Json, Failure> {
    client
        .get(path, client.scoped(query))
        .and_then(|answer| answer.json())
        .map_err(Failure::request("Error reading the mesh configuration"))
}

/// Lists entries instead of reading one, because the agent logs a warning for each missing or hidden entry.
fn entries(client: &Client, kind: &str, service: Service<'_>) -> Result<Vec<Json>, Failure> {
    read(client, Path::of("/v1/config/", kind), tenancy_params(service)).map(|listed| list(&listed).to_vec())
}

fn sidecars(client: &Client, service: Service<'_>, datacenter: &str) -> Result<Json, Failure> {
    let query = tenancy_params(service).with_some("dc", datacenter).flag("merge-central-config", true);
    let query = if datacenter.is_empty() { client.scoped(query) } else { query };
    let answer =
        client.get(Path::of("/v1/health/connect/", service.name), query).and_then(|answer| answer.json());
    answer.map_err(Failure::request("Error reading the mesh configuration"))
}

/// How a local caller sends the request.
#[derive(Default)]
struct Origin {
    /// The caller's matching upstream, if any.
    upstream: Json,
    sidecars: Json,
    is_api_gateway: bool,
}

fn origin(client: &Client, call: &Call<'_>) -> Result<(Step, Origin), Failure> {
    let source = call.source;
    let sidecars = sidecars(client, source, "")?;
    if !list(&sidecars).is_empty() {
        let (step, upstream) = of_proxies(&sidecars, call);
        return Ok((step, Origin { upstream, sidecars, is_api_gateway: false }));
    }
    let exposed =
        read(client, Path::of("/v1/catalog/gateway-services/", source.name), tenancy_params(source))?;
    // Only an API gateway has a `bound-api-gateway` entry.
    let bound = client
        .get(Path::of("/v1/config/bound-api-gateway/", source.name), tenancy_params(source))
        .and_then(|answer| answer.json())
        .ok();
    Ok((
        of_gateway(&exposed, bound.as_ref(), call),
        Origin { is_api_gateway: bound.is_some(), ..Origin::default() },
    ))
}

/// Returns the request as the sidecars of `service` evaluate it, or `None` with a step if they refuse it.
fn normalized(
    client: &Client,
    service: Service<'_>,
    request: &Request,
    steps: &mut Vec<Step>,
) -> Option<Request> {
    let found = entries(client, "mesh", Service { namespace: DEFAULT, ..service }).unwrap_or_default();
    let mesh: Option<Box<Mesh>> =
        found.first().and_then(|entry| match api::entry::decode(entry).ok()?.body {
            EntryBody::Mesh(mesh) => Some(mesh),
            _ => None,
        });
    let refuse = |refused| {
        steps.push(Step::bad("route", format!("{} is not normalized, so {refused}", request.line())));
    };
    request.clone().normalized(mesh.as_deref()).map_err(refuse).ok()
}

/// Returns the targets of the destination's discovery chain that the request reaches.
fn route(
    client: &Client,
    chain: &Json,
    origin: &Origin,
    call: &Call<'_>,
    steps: &mut Vec<Step>,
) -> Vec<ChainTarget> {
    let mut start = text(chain, "StartNode");
    if !is_http(text(chain, "Protocol")) {
        return walk_chain(chain, start, call, steps);
    }
    if origin.is_api_gateway {
        // The gateway's route replaces the destination's router, whose last route leads to the service itself.
        start = list(&chain["Nodes"][start]["Routes"]).last().map_or(start, |route| text(route, "NextNode"));
        steps.push(Step::note(
            "route",
            "the matches, filters and access rules of the gateway's route are not evaluated",
        ));
    }
    let Some(request) = normalized(client, call.source, call.request, steps) else { return Vec::new() };
    walk_chain(chain, start, &Call { request: &request, ..*call }, steps)
}

/// Runs the checks along a request's path from caller to destination, and returns their findings in order.
pub(super) fn trace_request(client: &Client, call: &Call<'_>) -> Result<Vec<Step>, Failure> {
    let (source, destination) = (call.source, call.destination);
    let (mut steps, origin) = match source.peer {
        "" => origin(client, call).map(|(step, origin)| (vec![step], origin))?,
        _ => (inbound(client, source, destination)?, Origin::default()),
    };
    let upstream = &origin.upstream;
    let call = &Call { mode: text(&upstream["MeshGateway"], "Mode"), ..*call };
    let chain = if destination.peer.is_empty() {
        let query = tenancy_params(destination).with_some("compile-dc", text(upstream, "Datacenter"));
        read(client, Path::of("/v1/discovery-chain/", destination.name), query)?
    } else {
        // An upstream in a peered cluster has no discovery chain.
        steps.extend(outbound(client, destination, call.mode)?);
        steps.push(decided_by_peer(destination));
        Json::Null
    };
    let (chain, protocol) = (&chain["Chain"], text(&chain["Chain"], "Protocol"));
    steps.extend(extensions(client, &origin.sidecars, source, Some(destination.name), protocol, call));
    let chain_targets =
        if chain.is_null() { Vec::new() } else { route(client, chain, &origin, call, &mut steps) };
    let mut destinations = Vec::new();
    for end in &chain_targets {
        // Intentions are evaluated against the final target, after routing and failover.
        let (found, target) =
            targets::choose(chain, end, call, |target| inspect(client, chain, target, call))?;
        let last = Call { destination: peers::of_target(target), request: &end.request, ..*call };
        let received = match last.destination.peer {
            "" => receive(client, protocol, text(target, "Datacenter"), &last)?,
            _ => vec![decided_by_peer(last.destination)],
        };
        if !received.iter().all(|step| steps.contains(step)) {
            steps.extend(received);
        }
        steps.extend(found);
        destinations.extend(last.destination.peer.is_empty().then_some(last.destination.name));
    }
    if upstream["DestinationName"] == ANY && destination.peer.is_empty() && !steps.iter().any(Step::stops) {
        let (found, default_allow) = intentions_of(client, destination)?;
        steps.extend(missing_upstream(&found, default_allow, call));
    }
    // Only a proxy's local agent knows its state.
    let served = client.get("/v1/agent/connect/proxies", Params::new()).and_then(|answer| answer.json());
    if let Ok(served) = served {
        let (source, is_gateway) = (source.peer.is_empty().then_some(source.name), origin.sidecars.is_null());
        steps.extend(states(
            &served,
            &Involved { source, is_gateway, upstream: destination.name, destinations },
        ));
    }
    Ok(steps)
}

/// Runs the checks of the destination's sidecar in `datacenter`.
fn receive(client: &Client, protocol: &str, datacenter: &str, call: &Call<'_>) -> Result<Vec<Step>, Failure> {
    let (destination, mut steps) = (call.destination, Vec::new());
    let request = match is_http(protocol) {
        true => normalized(client, destination, call.request, &mut steps),
        false => Some(call.request.clone()),
    };
    let Some(request) = &request else { return Ok(steps) };
    steps.extend(evaluate(client, protocol, &Call { request, ..*call })?);
    let sidecars = sidecars(client, destination, datacenter)?;
    steps.extend(extensions(client, &sidecars, destination, None, protocol, call));
    if is_http(protocol) {
        let defaults = entries(client, "service-defaults", destination).unwrap_or_default();
        let own = defaults.iter().find(|entry| text(entry, "Name").eq_ignore_ascii_case(destination.name));
        steps.extend(own.and_then(|entry| filters::rate_limit(entry, request)));
    }
    Ok(steps)
}

/// Describes the extensions of the `sidecars` of `service` that act on its calls to `upstream`, or on those that it receives.
fn extensions(
    client: &Client,
    sidecars: &Json,
    service: Service<'_>,
    upstream: Option<&str>,
    protocol: &str,
    call: &Call<'_>,
) -> Vec<Step> {
    let each = filters::extensions(sidecars, service, upstream, is_http(protocol)).into_iter().map(|found| {
        let obstacle = match &found.effect {
            Effect::Authorizes(Some((owner, name))) => {
                let destination =
                    Service { peer: "", partition: owner.partition(), namespace: owner.namespace(), name };
                reach_authorizer(client, &Call { source: service, destination, mode: "", ..*call })
                    .ok()
                    .flatten()
            }
            _ => None,
        };
        filters::extension(&found, &service.display_name(call.source.partition), obstacle.as_ref())
    });
    each.collect()
}

/// Returns what certainly keeps a sidecar from asking an authorizer. The authorizer's router and splitter do not apply.
fn reach_authorizer(client: &Client, call: &Call<'_>) -> Result<Option<Step>, Failure> {
    let chain = read(
        client,
        Path::of("/v1/discovery-chain/", call.destination.name),
        tenancy_params(call.destination),
    )?;
    let (chain, start) = (&chain["Chain"], text(&chain["Chain"], "StartNode"));
    let is_plain = text(&chain["Nodes"][start], "Type") == "resolver";
    let Some(end) = is_plain.then(|| walk_chain(chain, start, call, &mut Vec::new()).pop()).flatten() else {
        return Ok(None);
    };
    let (mut steps, target) =
        targets::choose(chain, &end, call, |target| inspect(client, chain, target, call))?;
    let destination = peers::of_target(target);
    if destination.peer.is_empty() {
        let (found, default_allow) = intentions_of(client, destination)?;
        steps.extend(denial(&found, default_allow, &Call { destination, ..*call }));
    }
    Ok(steps.into_iter().find(Step::stops))
}

/// Returns a service's intentions in precedence order, and whether the default intention policy is allow.
fn intentions_of(client: &Client, destination: Service<'_>) -> Result<(Json, bool), Failure> {
    let query = tenancy_params(destination).with("by", "destination").with("name", destination.name);
    let intentions = read(client, "/v1/connect/intentions/match", query)?;
    // No intention can name the partition `*`, so checking the source `*/*/*` reveals the default intention policy.
    let query = Params::new().with("source", "*/*/*").with("destination", destination.full_name());
    let default_allow = read(client, "/v1/connect/intentions/check", query)?["Allowed"] == true;
    let found = intentions.as_object().and_then(|o| o.values().next()).cloned();
    Ok((found.unwrap_or_default(), default_allow))
}

/// Evaluates the enforced and dry-run intentions for a call.
fn evaluate(client: &Client, protocol: &str, call: &Call<'_>) -> Result<Vec<Step>, Failure> {
    let destination = call.destination;
    let (ref found, default_allow) = intentions_of(client, destination)?;
    let listing = |namespace| entries(client, "service-intentions", Service { namespace, ..destination });
    let entries = listing(destination.namespace).and_then(|mut entries| {
        entries.extend(listing("*")?.into_iter().filter(|entry| entry["Namespace"] == "*"));
        Ok(entries)
    });
    let mut steps = vec![intention(found, default_allow, protocol, call)];
    match entries {
        Ok(entries) => steps.extend(dry_run::evaluate(&entries.into(), found, default_allow, protocol, call)),
        Err(_) => steps.push(Step::warning(dry_run::ABOUT, "cannot list the service-intentions entries")),
    }
    Ok(steps)
}

/// Checks that a discovery chain target is reachable from the caller and has healthy instances.
fn inspect(client: &Client, chain: &Json, target: &Json, call: &Call<'_>) -> Result<Vec<Step>, Failure> {
    let (service, own, target_name) =
        (peers::of_target(target), call.source.partition, targets::name(target, call));
    let mode = Some(call.mode).filter(|m| !m.is_empty()).unwrap_or(text(&target["MeshGateway"], "Mode"));
    if !service.peer.is_empty() {
        return match targets::foreign_peering(target, call) {
            None => outbound(client, service, mode),
            Some(blocker) => Ok(vec![blocker]),
        };
    }
    let (datacenter, mut steps) = (text(target, "Datacenter"), Vec::new());
    if !service.partition.eq_ignore_ascii_case(own) {
        let exported = is_exported(client, service, datacenter, "Partitions", own);
        steps.extend(exported.map(|exported| targets::export(exported, service, own)));
    }
    let is_far = datacenter != text(chain, "Datacenter") || !service.partition.eq_ignore_ascii_case(own);
    if is_far && matches!(mode, "local" | "remote") {
        let near = (mode == "local").then_some((own, ""));
        for (partition, datacenter) in near.into_iter().chain([(service.partition, datacenter)]) {
            let place = format!(
                "partition {partition} in {}",
                if datacenter.is_empty() { "this datacenter" } else { datacenter }
            );
            steps.extend(targets::mesh_gateways(
                &gateways(client, partition, datacenter).unwrap_or_default(),
                &place,
            ));
        }
    }
    let rows = |lookup| {
        let query = tenancy_params(service)
            .with("dc", datacenter)
            .with_some("filter", text(&target["Subset"], "Filter"));
        let rows = client.get(Path::of(lookup, service.name), query).and_then(|answer| answer.json::<Json>());
        rows.map_err(Failure::request(format!("Error reading instances of {target_name}")))
    };
    let found = rows("/v1/health/connect/")?;
    let is_gateway = |row: &Json| text(&row["Service"], "Kind") == "terminating-gateway";
    if !list(&found).is_empty() && list(&found).iter().all(is_gateway) {
        steps.extend(targets::behind_gateway(
            chain,
            target,
            list(&rows("/v1/health/service/")?),
            &target_name,
        ));
    }
    steps.push(targets::instances(list(&found), &target_name));
    Ok(steps)
}

/// Checks a call to a peer's service on the importing side. `mode` is the mesh gateway mode.
fn outbound(client: &Client, service: Service<'_>, mode: &str) -> Result<Vec<Step>, Failure> {
    let (mut steps, peering) = peering(client, service);
    if steps.iter().any(Step::stops) {
        return Ok(steps);
    }
    let rows = |lookup| {
        read(client, Path::of(lookup, service.name), tenancy_params(service).with("peer", service.peer))
    };
    let (instances, gateways) = (rows("/v1/health/service/")?, rows("/v1/health/connect/")?);
    steps.extend(peers::imports(service, &peering, &instances, &gateways));
    if mode == "local" {
        steps.push(local_gateways(client, service.partition)?);
    }
    Ok(steps)
}

/// Checks a call from a peer on the exporting side, except for intentions.
fn inbound(client: &Client, source: Service<'_>, destination: Service<'_>) -> Result<Vec<Step>, Failure> {
    let (mut steps, _) = peering(client, source);
    let exported = is_exported(client, destination, "", "Peers", source.peer);
    steps.push(peers::export(exported, destination, source.peer));
    steps.push(local_gateways(client, destination.partition)?);
    Ok(steps)
}

/// Returns findings on the state and trust bundle of a service's peering, and the peering itself if the token can read it.
fn peering(client: &Client, service: Service<'_>) -> (Vec<Step>, Json) {
    let query = client.scoped(Params::new().with("partition", service.partition));
    let found = client.find(Path::of("/v1/peering/", service.peer), query);
    let found = found.and_then(|found| found.map(|answer| answer.json::<Json>()).transpose());
    (peers::peering(&found, service), found.ok().flatten().unwrap_or_default())
}

fn local_gateways(client: &Client, partition: &str) -> Result<Step, Failure> {
    Ok(peers::local_gateways(&gateways(client, partition, "")?, partition))
}

/// The mesh gateways of a partition. `datacenter` is empty for the caller's.
fn gateways(client: &Client, partition: &str, datacenter: &str) -> Result<Vec<Json>, Failure> {
    let read = |path: Path| {
        let query = Params::new().with("partition", partition).with("ns", DEFAULT);
        let query = if datacenter.is_empty() { client.scoped(query) } else { query.with("dc", datacenter) };
        client
            .get(path, query)
            .and_then(|answer| answer.json::<Json>())
            .map_err(Failure::request("Error reading the mesh gateways"))
    };
    let mut rows = Vec::new();
    for gateway in list(&read("/v1/internal/ui/services".into())?)
        .iter()
        .filter(|service| text(service, "Kind") == "mesh-gateway")
    {
        rows.extend_from_slice(list(&read(Path::of("/v1/health/service/", text(gateway, "Name")))?));
    }
    Ok(rows)
}

/// Whether a service is exported to `consumer`, a peer or partition. `None` if the token may not read the exports.
fn is_exported(
    client: &Client,
    service: Service<'_>,
    datacenter: &str,
    kind: &str,
    consumer: &str,
) -> Option<bool> {
    let query = Params::new().with("partition", service.partition);
    let query = if datacenter.is_empty() { client.scoped(query) } else { query.with("dc", datacenter) };
    let all: Json = client.get("/v1/exported-services", query).and_then(|answer| answer.json()).ok()?;
    Some(targets::is_exported(&all, service, kind, consumer))
}

/// Reports the dry-run counters (RBAC shadow rules) of the proxy at `-envoy-admin-endpoint`.
pub(super) fn dry_run_counts(session: &Context<'_, '_>) -> Step {
    let Some(at) = session.flags.given("envoy-admin-endpoint") else {
        return Step::good(
            dry_run::ABOUT,
            "for its counts, set -envoy-admin-endpoint to the destination's proxy",
        );
    };
    let query = Params::new().with("format", "json").with("filter", "shadow_");
    match Admin::new(session).and_then(|admin| admin.get("/stats", query)) {
        Ok(stats) => dry_run::counts(&stats, at),
        Err(_) => Step::warning(dry_run::ABOUT, format!("cannot read the statistics of the proxy at {at}")),
    }
}

fn tenancy_params(service: Service<'_>) -> Params {
    Params::new().with("ns", service.namespace).with("partition", service.partition)
}
