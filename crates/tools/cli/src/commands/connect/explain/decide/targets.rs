//! Selects the target of a request: the primary target, or the first usable failover target.

use super::{chain::ChainTarget, peers};
use crate::commands::connect::explain::{
    call::{Call, Service},
    json::{healthy, list, or_default, text},
    step::Step,
};
use serde_json::Value as Json;

/// Returns the first usable target, or the primary if none is usable, with the steps that led to it.
///
/// `inspect` returns the findings for one target. Targets after the chosen one are not inspected.
pub(crate) fn choose<'c, E>(
    chain: &'c Json,
    end: &ChainTarget,
    call: &Call<'_>,
    inspect: impl Fn(&Json) -> Result<Vec<Step>, E>,
) -> Result<(Vec<Step>, &'c Json), E> {
    // Calls from a peer get no failover, because the mesh gateway that receives them does not fail over.
    let failover = end.failover.iter().filter(|_| call.source.peer.is_empty());
    let targets: Vec<&Json> =
        [&end.target].into_iter().chain(failover).map(|id| &chain["Targets"][id]).collect();
    let (mut skipped, mut primary) = (Vec::new(), Vec::new());
    for (i, &target) in targets.iter().enumerate() {
        let mut steps = inspect(target)?;
        if let Some(last) = steps.last_mut().filter(|_| end.share < 100.0) {
            last.text = format!("{}% to {}", end.share, last.text);
        }
        if let Some(cause) = steps.iter().find(|step| step.stops()) {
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
        return Ok((skipped, target));
    }
    primary.extend(skipped.into_iter().skip(1));
    Ok((primary, targets[0]))
}

pub(crate) fn name(target: &Json, call: &Call<'_>) -> String {
    let mut name = peers::of_target(target).display_name(call.source.partition);
    for (key, before) in [("ServiceSubset", ", subset "), ("Datacenter", " in ")] {
        if !text(target, key).is_empty() {
            name = format!("{name}{before}{}", text(target, key));
        }
    }
    name
}

/// Returns a failure if the target's peering is not in the caller's partition. A peering serves only its own partition.
pub(crate) fn foreign_peering(target: &Json, call: &Call<'_>) -> Option<Step> {
    let partition = peers::of_target(target).partition;
    let usable = call.source.peer.is_empty() && partition.eq_ignore_ascii_case(call.source.partition);
    (!usable)
        .then(|| Step::bad("peering", format!("only partition {partition} can call {}", name(target, call))))
}

/// Reports whether a service of another partition is exported to the caller's partition, `own`.
pub(crate) fn export(exported: bool, service: Service<'_>, own: &str) -> Step {
    let display_name = service.display_name(own);
    match exported {
        true => Step::good("export", format!("{display_name} is exported to partition {own}")),
        false => Step::bad("export", format!("{display_name} is not exported to partition {own}")),
    }
}

/// Reports whether the target named `target_name` has healthy instances.
pub(crate) fn instances(rows: &[Json], target_name: &str) -> Step {
    match (rows.len(), healthy(rows)) {
        (0, _) => Step::bad("instances", format!("{target_name} has no instance in the mesh")),
        (all, 0) => Step::bad("instances", format!("none of {all} instances of {target_name} is healthy")),
        (all, up) => Step::good("instances", format!("{target_name}: {up} of {all} healthy")),
    }
}

/// Checks the last hop to a target whose mesh instances are terminating gateways. `outside` are the service's own instances.
pub(crate) fn behind_gateway(
    chain: &Json,
    target: &Json,
    outside: &[Json],
    target_name: &str,
) -> Option<Step> {
    if target["External"] == true {
        return Some(Step::bad(
            "gateway",
            format!("the terminating gateway of {target_name} has no route for its ExternalSNI"),
        ));
    }
    let why = format!(
        "none of {} instances of {target_name} behind its terminating gateway is healthy",
        outside.len()
    );
    let has_failover = |node: &Json| {
        let (resolver, id) = (&node["Resolver"], &target["ID"]);
        let others = list(&resolver["Failover"]["Targets"]);
        !others.is_empty() && (resolver["Target"] == *id || others.contains(id))
    };
    if outside.is_empty() || healthy(outside) > 0 {
        None
    } else if chain["Nodes"].as_object().is_some_and(|nodes| nodes.values().any(has_failover)) {
        Some(Step::bad("instances", why))
    } else {
        Some(Step::warning("instances", format!("{why}, so the gateway tries unhealthy ones")))
    }
}

/// Checks the mesh gateways `rows` of `place`, which the request passes. Says nothing if one is healthy.
pub(crate) fn mesh_gateways(rows: &[Json], place: &str) -> Option<Step> {
    match (rows.len(), healthy(rows)) {
        (0, _) => {
            Some(Step::warning("gateway", format!("{place} has no mesh gateway that the token can read")))
        }
        (all, 0) => Some(Step::bad("gateway", format!("none of {all} mesh gateways of {place} is healthy"))),
        _ => None,
    }
}

/// Whether the exports in `all` list `consumer` in the `Peers` or `Partitions` of `service`.
pub(crate) fn is_exported(all: &Json, service: Service<'_>, kind: &str, consumer: &str) -> bool {
    let is_it = |row: &&Json| {
        text(row, "Service").eq_ignore_ascii_case(service.name)
            && or_default(text(row, "Namespace")).eq_ignore_ascii_case(service.namespace)
    };
    let to = list(all).iter().find(is_it).map_or(&[][..], |row| list(&row["Consumers"][kind]));
    to.iter().filter_map(Json::as_str).any(|one| one == "*" || one.eq_ignore_ascii_case(consumer))
}
