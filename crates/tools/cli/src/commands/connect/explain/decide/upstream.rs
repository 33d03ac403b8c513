//! Whether the source has a way to the destination.

use crate::commands::connect::explain::{
    call::{Call, parted},
    json::{list, text},
    step::Step,
};
use serde_json::{Value as Json, json};
use types::names::ANY;

/// Whether the proxies of the source have the destination as an upstream, and that upstream. That of a transparent proxy is `*`.
pub(crate) fn of_proxies(rows: &Json, call: &Call<'_>) -> (Step, Json) {
    let (about, mut found) = ("upstream", Json::Null);
    let (mut with, mut transparent) = (Vec::new(), false);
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
                with.push(format!("{at} (proxy {})", text(&row["Service"], "ID")));
            }
        }
    }
    let near = call.source.partition;
    let (source, destination) = (call.source.shown(near), call.destination.shown(near));
    let step = match with.is_empty() {
        false => Step::good(about, format!("{source} calls {destination} at {}", with.join(", "))),
        true if transparent => {
            found = json!({ "DestinationName": ANY });
            Step::good(about, format!("proxies of {source} are transparent"))
        }
        true => Step::bad(about, format!("no proxy of {source} has {destination} among its upstreams")),
    };
    (step, found)
}

/// Whether a gateway has a way to the destination: one that it exposes itself, or a route that is `bound` to an API gateway.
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
        let is = |written: &str| parted(written, call.source).is_ok_and(|found| found.is(call.destination));
        return match services.into_iter().find(|(name, _)| is(name)).and_then(|(_, by)| list(by).first()) {
            Some(route) => Step::good(
                "upstream",
                format!(
                    "{source} is a gateway, and its {} {} leads there",
                    text(route, "Kind"),
                    text(route, "Name")
                ),
            ),
            None => {
                Step::bad("upstream", format!("no route leads from the gateway {source} to {destination}"))
            }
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
