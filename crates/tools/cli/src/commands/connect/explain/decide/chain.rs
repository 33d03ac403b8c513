//! The way of a request through the routers and splitters of a discovery chain.

use super::conditions::fits;
use crate::commands::connect::explain::{
    call::Call,
    json::{list, text},
    step::Step,
};
use serde_json::Value as Json;

/// A place where requests end, and how many of them.
#[derive(PartialEq, Debug)]
pub(crate) struct End {
    pub(crate) target: String,
    /// In percent.
    pub(crate) share: f64,
    pub(crate) failover: Vec<String>,
    /// The path that is asked for there.
    pub(crate) path: String,
}

/// The path after a route, which may write another beginning.
pub(super) fn rewritten(path: &str, http: &Json, destination: &Json) -> String {
    match text(destination, "PrefixRewrite") {
        "" => path.to_owned(),
        new => format!(
            "{new}{}",
            path.strip_prefix(text(http, "PathPrefix"))
                .filter(|_| text(http, "PathExact").is_empty())
                .unwrap_or_default()
        ),
    }
}

/// Follows a request from a node of the chain.
pub(crate) fn ends(chain: &Json, node: &str, call: &Call<'_>, share: f64, steps: &mut Vec<Step>) -> Vec<End> {
    let found = &chain["Nodes"][node];
    match text(found, "Type") {
        "router" => {
            let http = |route: &Json| route["Definition"]["Match"]["HTTP"].clone();
            for (i, route) in list(&found["Routes"]).iter().enumerate() {
                let matches = http(route);
                if !fits(&matches, call) {
                    continue;
                }
                let place = i + 1;
                let conditions = ["Header", "QueryParam"].iter().any(|key| !list(&matches[*key]).is_empty());
                if conditions {
                    steps.push(Step::good(
                        "route",
                        format!("route {place} takes it if headers and parameters fit"),
                    ));
                    continue;
                }
                steps.push(Step::good("route", format!("route {place} takes it")));
                let path = rewritten(call.path, &matches, &route["Definition"]["Destination"]);
                return ends(chain, text(route, "NextNode"), &Call { path: &path, ..*call }, share, steps);
            }
            Vec::new()
        }
        "splitter" => {
            let each = list(&found["Splits"]).iter().filter(|s| s["Weight"].as_f64().unwrap_or(0.0) > 0.0);
            let each = each.flat_map(|split| {
                let part = split["Weight"].as_f64().unwrap_or(0.0) / 100.0;
                ends(chain, text(split, "NextNode"), call, share * part, steps)
            });
            each.collect()
        }
        _ => {
            let resolver = &found["Resolver"];
            let others = list(&resolver["Failover"]["Targets"]).iter().filter_map(Json::as_str);
            vec![End {
                target: text(resolver, "Target").to_owned(),
                share,
                failover: others.map(str::to_owned).collect(),
                path: call.path.to_owned(),
            }]
        }
    }
}
