//! Checks whether the source has an upstream or gateway route to the destination.

use crate::commands::connect::explain::{
    call::{Call, parse_service},
    json::{list, text},
    step::Step,
};
use serde_json::{Value as Json, json};
use types::names::ANY;

/// Checks whether the source's proxies have the destination as an upstream, and returns that upstream. For a transparent proxy, returns the
/// wildcard upstream `*`.
pub(crate) fn of_proxies(rows: &Json, call: &Call<'_>) -> (Step, Json) {
    let (about, mut found) = ("upstream", Json::Null);
    let (mut listeners, mut transparent) = (Vec::new(), false);
    for row in list(rows) {
        let proxy = &row["Service"]["Proxy"];
        transparent |= text(proxy, "Mode") == "transparent";
        for upstream in list(&proxy["Upstreams"]) {
            let or = |key: &str, own: &str| match text(upstream, key) {
                "" => own.to_owned(),
                other => other.to_lowercase(),
            };
            let (from, to) = (call.source, call.destination);
            let is = text(upstream, "DestinationName").eq_ignore_ascii_case(to.name)
                && text(upstream, "DestinationPeer").eq_ignore_ascii_case(to.peer)
                && or("DestinationNamespace", from.namespace).eq_ignore_ascii_case(to.namespace)
                && or("DestinationPartition", from.partition).eq_ignore_ascii_case(to.partition);
            if is && text(upstream, "DestinationType") != "prepared_query" {
                let at = match text(upstream, "LocalBindSocketPath") {
                    "" => {
                        let address = Some(text(upstream, "LocalBindAddress")).filter(|a| !a.is_empty());
                        format!("{}:{}", address.unwrap_or("127.0.0.1"), upstream["LocalBindPort"])
                    }
                    path => path.to_owned(),
                };
                found.clone_from(upstream);
                listeners.push(format!("{at} (proxy {})", text(&row["Service"], "ID")));
            }
        }
    }
    let local_partition = call.source.partition;
    let (source, destination) =
        (call.source.display_name(local_partition), call.destination.display_name(local_partition));
    let step = match listeners.is_empty() {
        false => Step::good(about, format!("{source} calls {destination} at {}", listeners.join(", "))),
        true if transparent => {
            found = json!({ "DestinationName": ANY });
            Step::good(about, format!("proxies of {source} are transparent"))
        }
        true => Step::bad(about, format!("no proxy of {source} has {destination} among its upstreams")),
    };
    (step, found)
}

/// Checks whether a gateway exposes the destination, directly or through a route that is `bound` to an API gateway.
pub(crate) fn of_gateway(exposed: &Json, bound: Option<&Json>, call: &Call<'_>) -> Step {
    let (source, destination) = (call.source.name, call.destination.name);
    if !call.destination.peer.is_empty() {
        return Step::bad(
            "upstream",
            format!("{source} has no proxy; a gateway reaches a peer only through a service-resolver"),
        );
    }
    if let Some(bound) = bound {
        let services = bound["Services"].as_object().into_iter().flatten();
        let is =
            |written: &str| parse_service(written, call.source).is_ok_and(|found| found.is(call.destination));
        return match services.into_iter().find(|(name, _)| is(name)).and_then(|(_, by)| list(by).first()) {
            Some(route) => Step::good(
                "upstream",
                format!(
                    "{source} is a gateway, and its {} {} routes to the destination",
                    text(route, "Kind"),
                    text(route, "Name")
                ),
            ),
            None => Step::bad("upstream", format!("the gateway {source} has no route to {destination}")),
        };
    }
    let is = |row: &&Json| text(&row["Service"], "Name").eq_ignore_ascii_case(destination);
    match list(exposed).iter().find(is) {
        Some(row) => {
            Step::good("upstream", format!("{source} is a gateway that exposes it, port {}", row["Port"]))
        }
        None if list(exposed).is_empty() => {
            Step::bad("upstream", format!("{source} has no proxy: it is not in the mesh"))
        }
        None => Step::bad("upstream", format!("the gateway {source} does not expose {destination}")),
    }
}
