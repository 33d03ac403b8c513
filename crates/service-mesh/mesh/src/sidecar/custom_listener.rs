//! `envoy_public_listener_json`: a public listener that the user wrote.

use super::listener::Inbound;
use crate::{
    kind::Kind,
    resources::Resources,
    settings::Settings,
    write::{
        Writer,
        http::{http_filter, rbac_filter},
        json::field,
        listener::tls_inspector,
        rbac::REQUESTS,
    },
};
use entries::proxy::EscapeHatch;
use proxy_plan::{Chain, Handler};
use serde_json::{Map, Value as Json, json};

/// The parsed listener, or its validation error.
pub(super) struct Custom(Result<Json, String>);

impl Custom {
    /// Reads `envoy_public_listener_json`. Returns `None` if it is unset, or for the built-in proxy, which fails closed instead.
    pub(super) fn read(out: &Resources, settings: &Settings) -> Option<Self> {
        EscapeHatch::PUBLIC_LISTENER
            .read(settings)
            .map_err(String::from)
            .transpose()
            .filter(|_| !out.is_planned())
            .map(Self)
    }

    /// Makes each HTTP connection manager normalize paths before intentions match them, unless it sets `normalize_path` itself.
    pub(super) fn normalize_paths(&mut self) {
        for manager in self.0.iter_mut().flat_map(chains).flat_map(managers) {
            manager.entry("normalize_path").or_insert_with(|| true.into());
        }
    }

    /// Adds the custom listener to `out` under `name`. `closed` is the filter chain that rejects connections to the service's named ports.
    pub(super) fn add(
        self,
        out: &mut Resources,
        name: &str,
        local: &Inbound,
        peers: &[Inbound],
        closed: Option<Chain>,
    ) {
        let writer = out.writer();
        let closed = closed.map(|chain| writer.chain(&chain, None));
        match self.0.and_then(|listener| protect(listener, local, peers, closed, writer)) {
            Ok(mut listener) => {
                listener["name"] = name.into();
                out.add(Kind::Listener, name, &listener);
            }
            Err(text) => out.refused.push((Kind::Listener, name.into(), text)),
        }
    }
}

fn chains(listener: &mut Json) -> impl Iterator<Item = &mut Json> {
    listener.as_object_mut().into_iter().flatten().flat_map(|(key, value)| match (key.as_str(), value) {
        ("filter_chains", Json::Array(chains)) => chains.as_mut_slice(),
        ("default_filter_chain", chain) => std::slice::from_mut(chain),
        _ => &mut [],
    })
}

/// The settings of a filter chain's HTTP connection managers.
fn managers(chain: &mut Json) -> impl Iterator<Item = &mut Map<String, Json>> {
    let filters = chain.get_mut("filters").and_then(Json::as_array_mut).into_iter().flatten();
    let settings = filters.filter_map(|filter| field(filter, "typed_config", "typedConfig")?.as_object_mut());
    settings.filter(|settings| settings.contains_key("http_filters"))
}

/// Adds mutual TLS and intentions to every filter chain of a custom listener. The catch-all chain is copied for each peer.
fn protect(
    mut listener: Json,
    local: &Inbound,
    peers: &[Inbound],
    closed: Option<Json>,
    writer: Writer,
) -> Result<Json, String> {
    let mut all = listener["filter_chains"].as_array().into_iter().flatten();
    let general = all.find(|chain| chain.get("filter_chain_match").is_none()).cloned();
    for chain in chains(&mut listener) {
        protect_chain(chain, local, writer)?;
    }
    let mut added = Vec::new();
    if let Some(Json::Object(mut general)) = general {
        general.remove("name");
        for peer in peers {
            let mut chain = Json::Object(general.clone());
            protect_chain(&mut chain, peer, writer)?;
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

fn protect_chain(chain: &mut Json, inbound: &Inbound, writer: Writer) -> Result<(), String> {
    if let Some(Json::Array(filters)) = chain.get_mut("filters") {
        add_guard(filters, inbound, writer)?;
    }
    writer
        .secure(chain, &Chain { access: Some(inbound.guard.plan.clone()), ..inbound.chain(Handler::Close) });
    if let Some(hops) = inbound.guard.trusted_hops.checked_sub(1) {
        trust_hops(chain, hops);
    }
    Ok(())
}

/// Makes a filter chain's HTTP connection managers skip the last `skipped` entries of `X-Forwarded-For`.
fn trust_hops(chain: &mut Json, skipped: u32) {
    for manager in managers(chain) {
        // Add one hop if `use_remote_address` is set.
        // Envoy then counts hops from the connection's address, not from the last `X-Forwarded-For` entry.
        let edge = ["use_remote_address", "useRemoteAddress"]
            .iter()
            .any(|key| manager.get(*key) == Some(&Json::Bool(true)));
        manager.remove("xffNumTrustedHops");
        manager.insert("xff_num_trusted_hops".into(), (skipped + u32::from(edge)).into());
    }
}

fn add_guard(filters: &mut Vec<Json>, inbound: &Inbound, writer: Writer) -> Result<(), String> {
    let guard = &inbound.guard;
    if inbound.routes.is_none() {
        filters.insert(0, writer.connection_guard("connect_authz", &guard.plan));
        return Ok(());
    }
    let requests =
        filters.iter_mut().find_map(|f| f.pointer_mut("/typed_config/http_filters")?.as_array_mut());
    let why =
        "envoy_public_listener_json: each filter chain of an HTTP service needs an HTTP connection manager";
    // The user's routes have no access rules, so put the rules in the RBAC filter itself.
    let rules = rbac_filter(REQUESTS, writer.rbac(&guard.plan));
    requests.ok_or(why)?.splice(0..0, guard.tokens.iter().flat_map(http_filter).chain([rules]));
    Ok(())
}

/// Appends to a repeated field, which may be absent.
fn append(list: &mut Json, item: Json) {
    match list {
        Json::Array(items) => items.push(item),
        absent => *absent = json!([item]),
    }
}
