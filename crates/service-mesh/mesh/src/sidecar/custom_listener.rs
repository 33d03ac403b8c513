//! `envoy_public_listener_json`: a public listener that the user wrote.

use super::listener::Inbound;
use crate::http::tls_inspector;
use serde_json::{Value as Json, json};

/// Puts mutual TLS and intentions into every filter chain of a custom listener. Each peer gets a copy of the chain without a match.
/// `closed` is the finished chain that refuses named ports.
pub(super) fn protect(
    mut listener: Json,
    local: &Inbound,
    peers: &[Inbound],
    closed: Option<Json>,
    connections_only: bool,
) -> Result<Json, String> {
    let mut all = listener["filter_chains"].as_array().into_iter().flatten();
    let general = all.find(|chain| chain.get("filter_chain_match").is_none()).cloned();
    let chains =
        listener.as_object_mut().into_iter().flatten().flat_map(|(key, value)| match (key.as_str(), value) {
            ("filter_chains", Json::Array(chains)) => chains.as_mut_slice(),
            ("default_filter_chain", chain) => std::slice::from_mut(chain),
            _ => &mut [],
        });
    for chain in chains {
        protect_chain(chain, local, connections_only)?;
    }
    let mut added = Vec::new();
    if let Some(Json::Object(mut general)) = general {
        general.remove("name");
        for peer in peers {
            let mut chain = Json::Object(general.clone());
            protect_chain(&mut chain, peer, connections_only)?;
            added.push(chain);
        }
    }
    added.extend(closed);
    if added.is_empty() {
        return Ok(listener);
    }
    added.into_iter().for_each(|chain| append(&mut listener["filter_chains"], chain));
    let inspector = tls_inspector();
    let is_inspector = |filter: &Json| filter["typed_config"]["@type"] == inspector["typed_config"]["@type"];
    if !listener["listener_filters"].as_array().into_iter().flatten().any(is_inspector) {
        append(&mut listener["listener_filters"], inspector);
    }
    Ok(listener)
}

fn protect_chain(chain: &mut Json, inbound: &Inbound, connections_only: bool) -> Result<(), String> {
    if let Some(Json::Array(filters)) = chain.get_mut("filters") {
        add_guard(filters, inbound)?;
    }
    inbound.secure(chain, connections_only);
    Ok(())
}

fn add_guard(filters: &mut Vec<Json>, inbound: &Inbound) -> Result<(), String> {
    if inbound.routes.is_none() {
        filters.insert(0, inbound.guard.of_connections());
        return Ok(());
    }
    let requests =
        filters.iter_mut().find_map(|f| f.pointer_mut("/typed_config/http_filters")?.as_array_mut());
    let why =
        "envoy_public_listener_json: each filter chain of an HTTP service needs an HTTP connection manager";
    requests.ok_or(why)?.splice(0..0, inbound.guard.alone());
    Ok(())
}

/// Appends to a repeated field, which may be absent.
fn append(list: &mut Json, item: Json) {
    match list {
        Json::Array(items) => items.push(item),
        absent => *absent = json!([item]),
    }
}
