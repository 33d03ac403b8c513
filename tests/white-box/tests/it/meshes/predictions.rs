//! Compares what `config plan`, `connect explain` and the graph say with what proxies do.

use super::{
    generate::{BACKED, Mesh, Outcome, Outcomes, Probe, Site},
    model::Expected,
};
use serde_json::{Value, json};
use std::collections::BTreeSet;

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Whether a call of a plan includes a probe.
fn covers(call: &Value, probe: &Probe) -> bool {
    // A plan names normalized paths.
    let path = match probe.path.split_once("/../") {
        Some((before, after)) => {
            format!("{}/{after}", before.rsplit_once('/').map_or("", |(parent, _)| parent))
        }
        None => probe.path.clone(),
    };
    let has_path = |class: &Value| {
        *class == path
            || class
                .as_str()
                .and_then(|text| text.strip_suffix('*'))
                .is_some_and(|start| path.starts_with(start))
    };
    let has_method = |key: &str| items(&call[key]).any(|one| one == probe.method);
    (call["Source"] == "web" && call["Destination"] == "api")
        && (has_path(&call["Path"]) && !items(&call["ExceptPaths"]).any(has_path))
        && ((call["Methods"] == json!([]) || has_method("Methods")) && !has_method("ExceptMethods"))
}

/// Whether one of the outcomes that a plan lists admits a result.
fn admits(listed: &Value, outcome: &Outcome) -> bool {
    let Outcome::Served(service, site, _) = outcome else {
        return items(listed).any(|one| one["Access"] != "allowed");
    };
    let name = match site {
        Site::Home => service.clone(),
        Site::Datacenter => format!("{service} in dc2"),
        Site::Peer => format!("peer:west/{service}"),
        Site::Partition => format!("team/default/{service}"),
    };
    let is_it = |target: &str| {
        target.starts_with(&name) && (*site == Site::Datacenter || !target.contains(" in dc2"))
    };
    items(listed).any(|one| one["Access"] != "denied" && one["Target"].as_str().is_some_and(is_it))
}

/// Who gets the requests, and `None` for those that are refused.
fn receivers(outcomes: &Outcomes) -> BTreeSet<Option<(&str, Site)>> {
    outcomes
        .iter()
        .map(
            |one| {
                if let Outcome::Served(service, site, _) = one {
                    Some((service.as_str(), *site))
                } else {
                    None
                }
            },
        )
        .collect()
}

pub fn of_plan(mesh: &Mesh, plan: &Value, Expected { old, new, mixed }: &Expected) -> Vec<String> {
    let mut violations = Vec::new();
    for (((probe, old), new), mixed) in mesh.probes.iter().zip(old).zip(new).zip(mixed) {
        let call = items(&plan["Calls"]).find(|call| covers(call, probe));
        let agrees = call.map_or_else(
            || receivers(old) == receivers(new),
            |call| {
                old.iter().all(|one| admits(&call["Before"], one))
                    && new.iter().all(|one| admits(&call["After"], one))
            },
        );
        if !agrees {
            violations.push(format!("{probe:?} changes from {old:?} to {new:?}, and the plan says {call:?}"));
        }
        let [before, after, between] = [old, new, mixed].map(|outcomes| receivers(outcomes).contains(&None));
        if between && !before && !after && !call.is_some_and(|call| call["MayFailMeanwhile"] == true) {
            violations.push(format!(
                "{probe:?} can get {mixed:?} while the change spreads, and the plan says {call:?}"
            ));
        }
    }
    violations
}

/// Checks the exit status and the output of `connect explain`.
pub fn of_explain(probe: &Probe, outcomes: &Outcomes, status: Option<i32>, text: &str) -> Option<String> {
    let is_refused = receivers(outcomes).contains(&None);
    let agrees = match status {
        Some(0) => {
            !is_refused || text.lines().any(|line| line.starts_with("warn") && line.contains("authorizer"))
        }
        Some(2) => is_refused,
        _ => false,
    };
    (!agrees).then(|| format!("{probe:?} gets {outcomes:?}, and explain says:\n{text}"))
}

/// Checks that the graph has an edge to each service that gets requests, except by failover.
pub fn of_graph(mesh: &Mesh, graph: &Value, outcomes: &[Outcomes]) -> Vec<String> {
    let direct =
        outcomes.iter().flatten().filter(|one| !matches!(one, Outcome::Served(.., path) if path == BACKED));
    let is_drawn = |(service, site): &(&str, Site)| {
        let place = match site {
            Site::Home => Value::Null,
            Site::Datacenter => json!({ "dc": "dc2" }),
            Site::Peer => json!({ "peer": "west" }),
            Site::Partition => json!({ "partition": "team" }),
        };
        items(&graph["Graph"]["Edges"])
            .any(|edge| edge["Source"] == "web" && edge["Destination"] == *service && edge["Place"] == place)
    };
    let direct = direct.cloned().collect();
    let missing = receivers(&direct).into_iter().flatten().filter(|one| !is_drawn(one));
    missing
        .map(|one| format!("the graph of {mesh} has no edge to {one:?}: {}", graph["Graph"]["Edges"]))
        .collect()
}
