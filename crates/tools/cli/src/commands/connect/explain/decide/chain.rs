//! Traces a request through the routers and splitters of a discovery chain.

use crate::commands::connect::explain::{
    call::Call,
    json::{item, list, text},
    step::Step,
};
use mesh::predict::{self, Action, Fact, Request, Route, names_service};
use serde_json::Value as Json;
use types::entry::{self, EntryBody, RouteCaller};

const ABOUT: &str = "route";

/// A resolver target and its share of the requests.
#[derive(Debug)]
pub(crate) struct ChainTarget {
    pub(crate) target: String,
    /// The share of requests, in percent.
    pub(crate) share: f64,
    pub(crate) failover: Vec<String>,
    /// The request after rewrites.
    pub(crate) request: Request,
}

/// Whether a route with these `Callers` applies to the source. `None` if the answer differs between source instances.
fn applies_to_source(callers: &[RouteCaller], call: &Call<'_>) -> Option<bool> {
    let (source, owner) = (call.source, call.destination.tenancy());
    let is_source = |caller: &&RouteCaller| {
        source.peer.is_empty() && names_service(caller, &owner, &source.tenancy(), source.name)
    };
    let own: Vec<_> = callers.iter().filter(is_source).collect();
    if own.is_empty() {
        return Some(callers.is_empty());
    }
    own.iter().any(|caller| caller.subset.is_empty() && caller.meta.is_empty()).then_some(true)
}

fn definition(route: &Json) -> Option<entry::Route> {
    let EntryBody::ServiceRouter(mut router) = item("service-router", "Routes", &route["Definition"])? else {
        return None;
    };
    router.routes.pop()
}

/// Returns the route that takes the request with its next node, unless the route answers it.
fn choose<'a>(routes: &'a [Json], call: &Call<'_>, steps: &mut Vec<Step>) -> Option<(Route, &'a str)> {
    for (found, number) in routes.iter().zip(1..) {
        let Some(given) = definition(found) else {
            steps.push(Step::warning(
                ABOUT,
                format!("route {number} has settings that this command does not know"),
            ));
            continue;
        };
        let Some(route) = predict::route(&given) else { continue };
        let applies = applies_to_source(given.matches.as_ref().map_or(&[], |one| &one.callers), call);
        let matched = call.request.matches(&route);
        if matched.is(false) || applies == Some(false) {
            continue;
        }
        if applies.is_none() || !matched.holds_as_given() {
            let when = match applies {
                None => "for some of the caller's instances",
                Some(_) if matched.depends_on.contains(&Fact::Host) => "depending on -host",
                Some(_) => "depending on headers and query parameters",
            };
            steps.push(Step::good(ABOUT, format!("route {number} matches {when}")));
            continue;
        }
        let bare = if matched.is(true) { "" } else { " without other headers" };
        match (predict::status(&route), &route.action) {
            (Some(status), _) => {
                steps.push(Step::verdict(
                    status < 400,
                    ABOUT,
                    format!("route {number} responds with status {status}"),
                ));
            }
            (None, Action::Forward(_)) => {
                steps.push(Step::good(ABOUT, format!("route {number} matches{bare}")));
                let aborts = route.fault.as_ref().is_some_and(|fault| fault.abort.is_some());
                steps.extend(
                    aborts.then(|| {
                        Step::warning(ABOUT, format!("route {number} aborts a share of the requests"))
                    }),
                );
                return Some((route, text(found, "NextNode")));
            }
            (None, _) => steps.push(Step::good(ABOUT, format!("route {number} redirects it"))),
        }
        break;
    }
    None
}

/// Walks the chain from `node`, and returns the targets that the request can reach.
pub(crate) fn walk_chain(
    chain: &Json,
    node: &str,
    call: &Call<'_>,
    steps: &mut Vec<Step>,
) -> Vec<ChainTarget> {
    let nodes = &chain["Nodes"];
    let chosen = match text(&nodes[node], "Type") {
        "router" => choose(list(&nodes[node]["Routes"]), call, steps),
        _ => predict::route(&entry::Route::default()).map(|route| (route, node)),
    };
    let Some((route, next)) = chosen else { return Vec::new() };
    let of_split = |split: &'_ Json| {
        let share = match item("service-splitter", "Splits", &split["Definition"]) {
            Some(EntryBody::ServiceSplitter(splitter)) => {
                splitter.splits.iter().map(predict::share).collect()
            }
            _ => Vec::new(),
        };
        (text(split, "NextNode").to_owned(), split["Weight"].as_f64().unwrap_or(0.0), share)
    };
    let branches = match text(&nodes[next], "Type") {
        "splitter" => list(&nodes[next]["Splits"]).iter().map(of_split).collect(),
        _ => vec![(next.to_owned(), 100.0, Vec::new())],
    };
    let mut targets = Vec::new();
    for (node, share, splits) in branches.into_iter().filter(|(_, share, _)| *share > 0.0) {
        let resolver = &nodes[node]["Resolver"];
        let failover = list(&resolver["Failover"]["Targets"])
            .iter()
            .filter_map(Json::as_str)
            .map(str::to_owned)
            .collect();
        match call.request.forwarded(&route, &splits) {
            Ok(request) => targets.push(ChainTarget {
                target: text(resolver, "Target").to_owned(),
                share,
                failover,
                request,
            }),
            Err(refused) => {
                steps.push(Step::bad(ABOUT, format!("its rewritten path is invalid, so {refused}")));
            }
        }
    }
    targets
}
