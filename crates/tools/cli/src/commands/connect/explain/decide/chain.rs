//! Traces a request through the routers and splitters of a discovery chain.

use super::conditions::matches_http;
use crate::commands::connect::explain::{
    call::Call,
    json::{list, text},
    step::Step,
};
use serde_json::Value as Json;

/// A resolver target and its share of the requests.
#[derive(PartialEq, Debug)]
pub(crate) struct ChainTarget {
    pub(crate) target: String,
    /// The share of requests, in percent.
    pub(crate) share: f64,
    pub(crate) failover: Vec<String>,
    /// The request path after rewrites.
    pub(crate) path: String,
}

pub(super) fn rewritten(path: &str, http: &Json, destination: &Json) -> String {
    match text(destination, "PrefixRewrite") {
        "" => path.to_owned(),
        new => format!(
            "{new}{}",
            path.get(text(http, "PathPrefix").len()..)
                .filter(|_| text(http, "PathExact").is_empty())
                .unwrap_or_default()
        ),
    }
}

/// Whether a route with these `Callers` applies to the source. `None` if the answer differs between source instances.
fn applies_to_source(callers: &[Json], call: &Call<'_>) -> Option<bool> {
    let is_source = |caller: &&Json| {
        let is = |key: &str, own: &str| {
            text(caller, key).is_empty() || text(caller, key).eq_ignore_ascii_case(own)
        };
        let source = call.source;
        let is_local =
            source.peer.is_empty() && source.partition.eq_ignore_ascii_case(call.destination.partition);
        is_local && is("Name", source.name) && is("Namespace", source.namespace)
    };
    let own: Vec<_> = callers.iter().filter(is_source).collect();
    if own.is_empty() {
        return Some(callers.is_empty());
    }
    own.iter().any(|caller| caller["Subset"].is_null() && caller["Meta"].is_null()).then_some(true)
}

/// Returns the step for a route with a redirect or direct response.
fn response(number: usize, destination: &Json) -> Option<Step> {
    if !destination["Redirect"].is_null() {
        return Some(Step::good("route", format!("route {number} redirects it")));
    }
    let status = destination["DirectResponse"]["Status"].as_u64()?;
    Some(Step::verdict(status < 400, "route", format!("route {number} responds with status {status}")))
}

/// Walks the chain from `node`, and returns the targets that the request can reach.
pub(crate) fn walk_chain(
    chain: &Json,
    node: &str,
    call: &Call<'_>,
    share: f64,
    steps: &mut Vec<Step>,
) -> Vec<ChainTarget> {
    let found = &chain["Nodes"][node];
    match text(found, "Type") {
        "router" => {
            for (i, route) in list(&found["Routes"]).iter().enumerate() {
                let matches = &route["Definition"]["Match"]["HTTP"];
                let applies = applies_to_source(list(&route["Definition"]["Match"]["Callers"]), call);
                if !matches_http(matches, call) || applies == Some(false) {
                    continue;
                }
                let number = i + 1;
                let has_conditions =
                    ["Header", "QueryParam"].iter().any(|key| !list(&matches[*key]).is_empty());
                if applies.is_none() || has_conditions {
                    let when = match applies {
                        None => "for some of the caller's instances",
                        Some(_) => "depending on headers and query parameters",
                    };
                    steps.push(Step::good("route", format!("route {number} matches {when}")));
                    continue;
                }
                if let Some(step) = response(number, &route["Definition"]["Destination"]) {
                    steps.push(step);
                    break;
                }
                steps.push(Step::good("route", format!("route {number} matches")));
                let path = rewritten(call.path, matches, &route["Definition"]["Destination"]);
                let call = Call { path: &path, ..*call };
                return walk_chain(chain, text(route, "NextNode"), &call, share, steps);
            }
            Vec::new()
        }
        "splitter" => {
            let each = list(&found["Splits"]).iter().filter(|s| s["Weight"].as_f64().unwrap_or(0.0) > 0.0);
            let each = each.flat_map(|split| {
                let part = split["Weight"].as_f64().unwrap_or(0.0) / 100.0;
                walk_chain(chain, text(split, "NextNode"), call, share * part, steps)
            });
            each.collect()
        }
        _ => {
            let resolver = &found["Resolver"];
            let others = list(&resolver["Failover"]["Targets"]).iter().filter_map(Json::as_str);
            vec![ChainTarget {
                target: text(resolver, "Target").to_owned(),
                share,
                failover: others.map(str::to_owned).collect(),
                path: call.path.to_owned(),
            }]
        }
    }
}
