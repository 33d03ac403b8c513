//! What the dry run of a destination's intentions would decide, and what its proxy has counted.

use super::{Call, Step, intention, list, read, text};
use crate::commands::{Context, troubleshoot::Admin};
use api_client::blocking::{Client, Params};
use serde_json::{Value as Json, json};
use std::cmp::Reverse;

pub(super) const ABOUT: &str = "dry run";

/// Never stops a request. `enforced` are the destination's intentions.
pub(super) fn judge(
    client: &Client,
    enforced: &Json,
    default_allow: bool,
    protocol: &str,
    call: &Call<'_>,
) -> Option<Step> {
    let (to, mut all) = (call.destination, Vec::new());
    // A listing, because the agent logs a warning for each entry that is missing or hidden.
    let entries = read(client, "/v1/config/service-intentions", to.owner()).ok()?;
    for entry in list(&entries) {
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
                "SourcePeer": source["Peer"], "DestinationName": name, "DestinationNS": to.namespace,
                "Precedence": source["Precedence"], "Action": source["Action"], "Permissions": source["Permissions"],
                "JWT": entry["JWT"],
            }));
        }
    }
    if all.is_empty() {
        return None;
    }
    // The sort is stable, so a dry-run source hides the enforced one of the same name.
    all.extend_from_slice(list(enforced));
    all.sort_by_key(|one| Reverse(one["Precedence"].as_i64()));
    let step = intention(&all.into(), default_allow, protocol, call);
    Some(Step { warns: step.stops, ..Step::good(ABOUT, format!("if enforced: {}", step.text)) })
}

/// The shadow counters of the Envoy that `-envoy-admin-endpoint` names.
pub(super) fn counts(session: &Context<'_, '_>) -> Step {
    let Some(at) = session.flags.given("envoy-admin-endpoint") else {
        return Step::good(ABOUT, "for its counts, set -envoy-admin-endpoint to the destination's proxy");
    };
    let query = Params::new().with("format", "json").with("filter", "shadow_");
    let Ok(stats) = Admin::new(session).and_then(|admin| admin.get("/stats", query)) else {
        return Step::warning(ABOUT, format!("cannot read the statistics of Envoy at {at}"));
    };
    let [allowed, denied] = ["rbac.shadow_allowed", "rbac.shadow_denied"].map(|suffix| {
        let counters = list(&stats["stats"]).iter().filter(|stat| text(stat, "name").ends_with(suffix));
        counters.filter_map(|stat| stat["value"].as_u64()).sum::<u64>()
    });
    let text = format!(
        "Envoy at {at} would have allowed {allowed} and denied {denied}, of all callers since it started"
    );
    Step { warns: denied > 0, ..Step::good(ABOUT, text) }
}
