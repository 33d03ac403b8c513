//! Converts the bootstrap's metrics and readiness listeners to the built-in proxy's format. They keep their Envoy resource names. Those
//! names are reserved, so that the agent cannot replace these listeners.

use super::{BootstrapError, endpoint, named, trusted};
use crate::json::{address, at, first, list, text};
use proxy_plan::{
    Action, Certificate, Chain, ClientAuth, Cluster, Destination, Discovery, Forward, Handler, Http, KeyPair,
    Listener, Normalization, PathMatch, PathRewrite, Resource, Route, RouteMatch, RouteTable, Routes,
    ServerTls, Source, VirtualHost,
};
use serde_json::Value as Json;
use std::collections::BTreeMap;

const GENERATED: [&str; 3] =
    ["envoy_prometheus_metrics_listener", "envoy_metrics_listener", "envoy_ready_listener"];

/// Converts the bootstrap's generated metrics and readiness listeners, with their clusters. Lists other listeners in `ignored`.
pub(super) fn read(document: &Json, ignored: &mut Vec<String>) -> Result<Vec<Resource>, BootstrapError> {
    let (mut out, mut clusters) = (Vec::new(), BTreeMap::new());
    for listener in list(document, "static_resources.listeners") {
        let name = text(listener, "name");
        let chain = first(listener, "filter_chains");
        let manager = at(first(chain, "filters"), "typed_config");
        // Accept only a listener that is exactly as generated.
        // A user may have added a filter that restricts access, and conversion would lose it.
        let is_unchanged = list(listener, "filter_chains").len() == 1
            && at(chain, "filter_chain_match").is_null()
            && list(manager, "http_filters").len() == 1;
        if !GENERATED.contains(&name) || !is_unchanged {
            ignored.push(format!("the static listener {name:?}"));
            continue;
        }
        let route = first(first(manager, "route_config.virtual_hosts"), "routes");
        let cluster = text(route, "route.cluster");
        let backend = endpoint(named(document, "clusters", cluster));
        clusters.insert(cluster, backend.ok_or(BootstrapError::Missing("cluster for a static listener"))?);
        let chain = Chain {
            tls: tls(document, at(chain, "transport_socket"))?,
            handler: Handler::Http(Box::new(http(text(manager, "stat_prefix"), route))),
            ..Chain::default()
        };
        out.push(Resource::Listener(Box::new(Listener {
            name: name.into(),
            address: address(listener, "address").ok_or(BootstrapError::Missing("address of a listener"))?,
            chains: vec![chain],
            ..Listener::default()
        })));
    }
    out.extend(clusters.into_iter().map(|(name, address)| {
        let discovery = Discovery::Static(address);
        Resource::Cluster(Box::new(Cluster { name: name.into(), discovery, ..Cluster::default() }))
    }));
    Ok(out)
}

/// Builds an HTTP handler that serves the bootstrap's `route` and responds with 404 to everything else.
fn http(stat_prefix: &str, route: &Json) -> Http {
    let path = match text(route, "match.prefix") {
        "" => PathMatch::Exact(text(route, "match.path").into()),
        prefix => PathMatch::Prefix(prefix.into()),
    };
    let forward = Forward {
        to: Destination::Cluster(text(route, "route.cluster").into()),
        path: at(route, "route.prefix_rewrite").as_str().map(|to| Box::new(PathRewrite::Prefix(to.into()))),
        ..Forward::default()
    };
    let routes = vec![
        Route {
            matches: RouteMatch { path, ..RouteMatch::default() },
            action: Action::Forward(Box::new(forward)),
            ..Route::default()
        },
        Route { action: Action::Respond(404, "".into()), ..Route::default() },
    ];
    let host = VirtualHost { domains: vec!["*".into()], routes, ..VirtualHost::default() };
    Http {
        stat_prefix: stat_prefix.into(),
        routes: Routes::Inline(Box::new(RouteTable { hosts: vec![host], ..RouteTable::default() })),
        normalize: Normalization { path: true, ..Normalization::default() },
        ..Http::default()
    }
}

fn tls(document: &Json, socket: &Json) -> Result<Option<Box<ServerTls>>, BootstrapError> {
    if socket.is_null() {
        return Ok(None);
    }
    let common = at(socket, "typed_config.common_tls_context");
    let secret = |path| named(document, "secrets", text(first(common, path), "name"));
    let pair = at(secret("tls_certificate_sds_secret_configs"), "tls_certificate");
    let file = |path| match text(pair, path) {
        "" => Err(BootstrapError::Missing("certificate and key files for metrics")),
        file => Ok(Source::File(file.into())),
    };
    let pair = KeyPair { chain: file("certificate_chain.filename")?, key: file("private_key.filename")? };
    let clients = ClientAuth::Ca {
        roots: trusted(at(secret("validation_context_sds_secret_config"), "validation_context"))?.into(),
        optional: at(socket, "typed_config.require_client_certificate") != true,
        accept_untrusted: false,
    };
    Ok(Some(Box::new(ServerTls {
        certificates: vec![Certificate::Pair(pair)],
        clients,
        ..ServerTls::default()
    })))
}
