//! Evaluates a destination's dry-run intentions, and reads its proxy's shadow counters.

use super::intentions::intention;
use crate::commands::connect::explain::{
    call::Call,
    json::{list, text},
    step::Step,
};
use serde_json::{Value as Json, json};
use std::cmp::Reverse;

pub(crate) const ABOUT: &str = "dry run";

/// Evaluates the dry-run intentions, which never block a request. `entries` are the `service-intentions` of the destination's
/// namespace and `*/*`. `enforced` are the destination's enforced intentions.
pub(crate) fn evaluate(
    entries: &Json,
    enforced: &Json,
    default_allow: bool,
    protocol: &str,
    call: &Call<'_>,
) -> Option<Step> {
    let (to, mut all) = (call.destination, Vec::new());
    for entry in list(entries) {
        let name = text(entry, "Name");
        if name != "*" && !name.eq_ignore_ascii_case(to.name) {
            continue;
        }
        for source in list(&entry[if entry["DryRun"] == true { "Sources" } else { "DryRunSources" }]) {
            if !text(source, "SamenessGroup").is_empty() {
                return Some(Step::warning(
                    ABOUT,
                    "it names a sameness group, which only the proxies evaluate",
                ));
            }
            let namespace =
                Some(text(source, "Namespace")).filter(|own| !own.is_empty()).unwrap_or(to.namespace);
            all.push(json!({
                "SourceName": source["Name"], "SourceNS": namespace, "SourcePartition": source["Partition"],
                "SourcePeer": source["Peer"], "DestinationName": name,
                "DestinationNS": entry["Namespace"].as_str().unwrap_or(to.namespace),
                "Precedence": source["Precedence"], "Action": source["Action"], "Permissions": source["Permissions"],
                "JWT": entry["JWT"],
            }));
        }
    }
    if all.is_empty() {
        return None;
    }
    // Append the enforced intentions last. The sort is stable, so a dry-run intention overrides an enforced one with the same source.
    all.extend_from_slice(list(enforced));
    all.sort_by_key(|one| Reverse(one["Precedence"].as_i64()));
    let step = intention(&all.into(), default_allow, protocol, call);
    let text = format!("if enforced: {}", step.text);
    Some(if step.stops() { Step::warning(ABOUT, text) } else { Step::good(ABOUT, text) })
}

/// Reports the shadow counters in `stats`, which were read from the proxy at the address `at`.
pub(crate) fn counts(stats: &Json, at: &str) -> Step {
    let [allowed, denied] = ["rbac.shadow_allowed", "rbac.shadow_denied"].map(|suffix| {
        let counters = list(&stats["stats"]).iter().filter(|stat| text(stat, "name").ends_with(suffix));
        counters.filter_map(|stat| stat["value"].as_u64()).sum::<u64>()
    });
    let text = format!(
        "Envoy at {at} would have allowed {allowed} and denied {denied}, of all callers since it started"
    );
    if denied > 0 { Step::warning(ABOUT, text) } else { Step::good(ABOUT, text) }
}
