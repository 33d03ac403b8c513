//! The target at which a request ends: the primary one, or the first failover target that can take it.

use super::{Call, End, Service, Step, healthy, is_exported, list, peers, text};
use crate::commands::Failure;
use api_client::{
    Path,
    blocking::{Client, Params},
};
use serde_json::Value as Json;

/// The steps to the target that takes the request, and that target. If none can, the primary one.
pub(super) fn choose<'c>(
    client: &Client,
    chain: &'c Json,
    end: &End,
    call: &Call<'_>,
) -> Result<(Vec<Step>, Service<'c>), Failure> {
    // The mesh gateway that serves a peer does not fail over.
    let failover = end.failover.iter().filter(|_| call.source.peer.is_empty());
    let targets: Vec<&Json> =
        [&end.target].into_iter().chain(failover).map(|id| &chain["Targets"][id]).collect();
    let (mut skipped, mut primary) = (Vec::new(), Vec::new());
    for (i, &target) in targets.iter().enumerate() {
        let mut steps = inspect(client, target, call)?;
        if let Some(last) = steps.last_mut().filter(|_| end.share < 100.0) {
            last.text = format!("{}% to {}", end.share, last.text);
        }
        if let Some(cause) = steps.iter().find(|step| step.stops) {
            skipped.push(Step::warning(
                "failover",
                match cause.about {
                    "instances" => cause.text.clone(),
                    _ => format!("skips {}: {}", name(target, call), cause.text),
                },
            ));
            if i == 0 {
                primary = steps;
            }
            continue;
        }
        if i > 0 {
            skipped.push(Step::good("failover", format!("{} takes over", name(target, call))));
        }
        let rest: Vec<_> = targets[i + 1..].iter().map(|target| name(target, call)).collect();
        if !rest.is_empty() {
            steps.push(Step::good("failover", format!("next: {}", rest.join("; "))));
        }
        skipped.extend(steps);
        return Ok((skipped, peers::of_target(target)));
    }
    primary.extend(skipped.into_iter().skip(1));
    Ok((primary, peers::of_target(targets[0])))
}

fn name(target: &Json, call: &Call<'_>) -> String {
    let mut name = peers::of_target(target).shown(call.source.partition);
    for (key, before) in [("ServiceSubset", ", subset "), ("Datacenter", " in ")] {
        if !text(target, key).is_empty() {
            name = format!("{name}{before}{}", text(target, key));
        }
    }
    name
}

/// Whether the source can reach a target, and whether it has healthy instances.
fn inspect(client: &Client, target: &Json, call: &Call<'_>) -> Result<Vec<Step>, Failure> {
    let (service, own, place) = (peers::of_target(target), call.source.partition, name(target, call));
    if !service.peer.is_empty() {
        let mode = Some(call.mode).filter(|m| !m.is_empty()).unwrap_or(text(&target["MeshGateway"], "Mode"));
        return match call.source.peer.is_empty() && service.partition.eq_ignore_ascii_case(own) {
            true => peers::outbound(client, service, mode),
            false => Ok(vec![Step::bad(
                "peering",
                format!("only partition {} can call {place}", service.partition),
            )]),
        };
    }
    let (datacenter, mut steps) = (text(target, "Datacenter"), Vec::new());
    if !service.partition.eq_ignore_ascii_case(own) {
        let shown = service.shown(own);
        steps.extend(is_exported(client, service, datacenter, "Partitions", own).map(|open| match open {
            true => Step::good("export", format!("{shown} is exported to partition {own}")),
            false => Step::bad("export", format!("{shown} is not exported to partition {own}")),
        }));
    }
    let query: Params =
        service.owner().with("dc", datacenter).with_some("filter", text(&target["Subset"], "Filter"));
    let rows = client
        .get(Path::of("/v1/health/connect/", service.name), query)
        .and_then(|answer| answer.json::<Json>())
        .map_err(Failure::request(format!("Error reading instances of {place}")))?;
    steps.push(match (list(&rows).len(), healthy(list(&rows))) {
        (0, _) => Step::bad("instances", format!("{place} has no instance in the mesh")),
        (all, 0) => Step::bad("instances", format!("none of {all} instances of {place} is healthy")),
        (all, up) => Step::good("instances", format!("{place}: {up} of {all} healthy")),
    });
    Ok(steps)
}
