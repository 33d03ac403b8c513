//! Makes the API calls needed to trace a request, and passes each response to `decide`.

use super::{
    call::{Call, Service},
    decide::{
        chain::walk_chain,
        dry_run,
        intentions::{intention, missing_upstream},
        peers::{self, decided_by_peer},
        proxies::states,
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
use serde_json::Value as Json;
use types::names::{ANY, DEFAULT};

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

/// Returns the step that describes how a local caller sends the request, and the caller's matching upstream, if any.
fn origin(client: &Client, call: &Call<'_>) -> Result<(Step, Json), Failure> {
    let source = call.source;
    let query = tenancy_params(source).flag("merge-central-config", true);
    let proxies = read(client, Path::of("/v1/health/connect/", source.name), query)?;
    if !list(&proxies).is_empty() {
        return Ok(of_proxies(&proxies, call));
    }
    let exposed =
        read(client, Path::of("/v1/catalog/gateway-services/", source.name), tenancy_params(source))?;
    // Only an API gateway has a `bound-api-gateway` entry.
    let bound = client
        .get(Path::of("/v1/config/bound-api-gateway/", source.name), tenancy_params(source))
        .and_then(|answer| answer.json())
        .ok();
    Ok((of_gateway(&exposed, bound.as_ref(), call), Json::Null))
}

/// Runs the checks along a request's path from caller to destination, and returns their findings in order.
pub(super) fn trace_request(client: &Client, call: &Call<'_>) -> Result<Vec<Step>, Failure> {
    let (source, destination) = (call.source, call.destination);
    let (mut steps, upstream) = match source.peer {
        "" => origin(client, call).map(|(step, upstream)| (vec![step], upstream))?,
        _ => (inbound(client, source, destination)?, Json::Null),
    };
    let call = &Call { mode: text(&upstream["MeshGateway"], "Mode"), ..*call };
    let chain = if destination.peer.is_empty() {
        let query = tenancy_params(destination).with_some("compile-dc", text(&upstream, "Datacenter"));
        read(client, Path::of("/v1/discovery-chain/", destination.name), query)?
    } else {
        // An upstream in a peered cluster has no discovery chain.
        steps.extend(outbound(client, destination, call.mode)?);
        steps.push(decided_by_peer(destination));
        Json::Null
    };
    let chain = &chain["Chain"];
    let chain_targets = if chain.is_null() {
        Vec::new()
    } else {
        walk_chain(chain, text(chain, "StartNode"), call, 100.0, &mut steps)
    };
    // Intentions are evaluated against the final target, after routing and failover.
    let mut evaluated = Vec::new();
    for end in &chain_targets {
        let (found, final_service) =
            targets::choose(chain, end, call, |target| inspect(client, target, call))?;
        let final_call = Call { destination: final_service, path: &end.path, ..*call };
        if !evaluated.contains(&(final_service, &end.path)) {
            evaluated.push((final_service, &end.path));
            steps.extend(match final_service.peer {
                "" => evaluate(client, text(chain, "Protocol"), &final_call)?,
                _ => vec![decided_by_peer(final_service)],
            });
        }
        steps.extend(found);
    }
    if upstream["DestinationName"] == ANY && destination.peer.is_empty() && !steps.iter().any(Step::stops) {
        let (found, default_allow) = intentions_of(client, destination)?;
        steps.extend(missing_upstream(&found, default_allow, call));
    }
    // Only a proxy's local agent knows its state.
    let served = client.get("/v1/agent/connect/proxies", Params::new()).and_then(|answer| answer.json());
    if let Ok(served) = served {
        let all = std::iter::once(source).chain(evaluated.iter().map(|(service, _)| *service));
        let local: Vec<_> =
            all.filter(|service| service.peer.is_empty()).map(|service| service.name).collect();
        steps.extend(states(&served, &local));
    }
    Ok(steps)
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
    // List the entries instead of reading each one, because the agent logs a warning for each missing or hidden entry.
    let listing = |namespace| {
        let listed = read(
            client,
            "/v1/config/service-intentions",
            tenancy_params(Service { namespace, ..destination }),
        );
        listed.map(|listed| list(&listed).to_vec())
    };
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
fn inspect(client: &Client, target: &Json, call: &Call<'_>) -> Result<Vec<Step>, Failure> {
    let (service, own, target_name) =
        (peers::of_target(target), call.source.partition, targets::name(target, call));
    if !service.peer.is_empty() {
        let mode = Some(call.mode).filter(|m| !m.is_empty()).unwrap_or(text(&target["MeshGateway"], "Mode"));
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
    let query =
        tenancy_params(service).with("dc", datacenter).with_some("filter", text(&target["Subset"], "Filter"));
    let rows = client
        .get(Path::of("/v1/health/connect/", service.name), query)
        .and_then(|answer| answer.json::<Json>())
        .map_err(Failure::request(format!("Error reading instances of {target_name}")))?;
    steps.push(targets::instances(list(&rows), &target_name));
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
    let query = || Params::new().with("partition", partition).with("ns", DEFAULT);
    let (services, mut rows) = (read(client, "/v1/internal/ui/services", query())?, Vec::new());
    for gateway in list(&services).iter().filter(|service| text(service, "Kind") == "mesh-gateway") {
        let found = read(client, Path::of("/v1/health/service/", text(gateway, "Name")), query())?;
        rows.extend_from_slice(list(&found));
    }
    Ok(peers::local_gateways(&rows, partition))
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
