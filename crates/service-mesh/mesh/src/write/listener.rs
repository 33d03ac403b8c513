//! Listeners, filter chains and network filters.

use super::{
    Writer, access_log,
    json::{address, duration, filter, list, some, typed},
    matcher,
    rbac::CONNECTIONS,
    tls,
};
use proxy_plan::{
    Chain, ChainMatch, Direction, Edge, Guard, Handler, Listener, Ports, Tcp, access::METADATA_KEY,
};
use serde_json::{Value as Json, json};
use std::net::{IpAddr, Ipv6Addr};

impl Writer {
    pub(crate) fn listener(self, plan: &Listener) -> Json {
        let mut chains: Vec<Json> = plan.chains.iter().map(|chain| self.chain(chain, plan.edge)).collect();
        let matcher = plan.address_first.then(|| matcher::by_address(&mut chains));
        let http_inspector = || listener_filter("http_inspector", "HttpInspector");
        let filters = [
            plan.original_destination.then(|| listener_filter("original_dst", "OriginalDst")),
            plan.inspect_tls.as_ref().map(|ports| only_on(tls_inspector(), ports)),
            plan.inspect_http.as_ref().map(|ports| only_on(http_inspector(), ports)),
        ];
        let filters: Vec<Json> = filters.into_iter().flatten().collect();
        let mut out = json!({
            "name": plan.name,
            "address": address(&plan.address),
            "traffic_direction": plan.direction.map(|direction| match direction {
                Direction::Inbound => "INBOUND",
                Direction::Outbound => "OUTBOUND",
            }),
            "listener_filters": list(&filters),
            "default_filter_chain": plan.default_chain.as_ref().map(|chain| self.chain(chain, plan.edge)),
            "connection_balance_config": plan.exact_balance.then(|| json!({ "exact_balance": {} })),
            "access_log": plan.access_log.as_deref().map(|log| [access_log::of_listener(log)]),
        });
        if plan.ipv4_compat {
            out["address"]["socket_address"]["ipv4_compat"] = true.into();
        }
        (out["filter_chains"], out["filter_chain_matcher"]) = (chains.into(), matcher.into());
        some(out)
    }

    /// Builds a filter chain. `edge` has the limits of a gateway listener.
    pub(crate) fn chain(self, plan: &Chain, edge: Option<Edge>) -> Json {
        let handler = match &plan.handler {
            // A chain without filters closes its connections.
            Handler::Close => Vec::new(),
            Handler::Tcp(tcp) => tcp_filters(tcp),
            Handler::Http(http) => vec![self.manager(http, edge)],
        };
        let mut filters = Vec::new();
        if !handler.is_empty() {
            let stat_prefix = if edge.is_some() { "listener_access" } else { "connect_authz" };
            filters
                .extend(edge.and_then(|edge| edge.connections).map(|most| connection_limit("gateway", most)));
            filters.extend(plan.access.as_ref().map(|guard| self.connection_guard(stat_prefix, guard)));
            filters
                .extend(plan.max_connections.map(|most| connection_limit("inbound_connection_limit", most)));
            filters.extend(handler);
        }
        let handshake = edge.and_then(|edge| edge.headers_timeout).filter(|_| plan.tls.is_some());
        let mut out = some(json!({ "transport_socket_connect_timeout": handshake.map(duration) }));
        out["filters"] = filters.into();
        self.secure(&mut out, plan);
        out
    }

    /// Sets a filter chain's match and transport socket. For the TCP-only built-in proxy of earlier releases, also embeds the access rules
    /// as filter metadata.
    pub(crate) fn secure(self, out: &mut Json, plan: &Chain) {
        if plan.matches != ChainMatch::default() {
            out["filter_chain_match"] = chain_match(&plan.matches);
        }
        if let Some(tls) = &plan.tls {
            out["transport_socket"] = tls::server(tls);
        }
        if let Some(guard) = plan.access.as_ref().filter(|_| self.embeds_access) {
            out["metadata"] = json!({ "filter_metadata": { METADATA_KEY: guard.rules } });
        }
    }

    /// The network filter that applies access rules.
    pub(crate) fn connection_guard(self, stat_prefix: &str, guard: &Guard) -> Json {
        let mut settings = self.rbac(guard);
        settings["stat_prefix"] = stat_prefix.into();
        filter(CONNECTIONS, "network.rbac.v3.RBAC", settings)
    }
}

fn listener_filter(name: &str, message: &str) -> Json {
    let config = typed(&format!("envoy.extensions.filters.listener.{name}.v3.{message}"), json!({}));
    json!({ "name": format!("envoy.filters.listener.{name}"), "typed_config": config })
}

/// The listener filter that reads the SNI before a filter chain is chosen.
pub(crate) fn tls_inspector() -> Json {
    listener_filter("tls_inspector", "TlsInspector")
}

/// Limits a listener filter to some ports.
fn only_on(mut inspector: Json, ports: &Ports) -> Json {
    let range =
        |port: &u16| json!({ "destination_port_range": { "start": port, "end": u32::from(*port) + 1 } });
    let any_of = |ports: &[u16]| match ports {
        [one] => range(one),
        many => json!({ "or_match": { "rules": many.iter().map(range).collect::<Json>() } }),
    };
    match ports {
        Ports::Except(ports) if ports.is_empty() => {}
        Ports::Except(ports) => inspector["filter_disabled"] = any_of(ports),
        Ports::Only(ports) => inspector["filter_disabled"] = json!({ "not_match": any_of(ports) }),
    }
    inspector
}

fn chain_match(plan: &ChainMatch) -> Json {
    let range = |ip: &str, length: u8| json!({ "address_prefix": ip, "prefix_len": length });
    let single = |ip: &IpAddr| range(&ip.to_string(), if ip.is_ipv4() { 32 } else { 128 });
    let sources = (!plan.loopback_or.is_empty()).then(|| {
        // Skip `::1`, which is appended below, because Envoy rejects duplicate ranges.
        let others = plan.loopback_or.iter().filter(|ip| **ip != Ipv6Addr::LOCALHOST).map(single);
        [range("127.0.0.1", 8)].into_iter().chain(others).chain([range("::1", 128)]).collect::<Json>()
    });
    let aliases = plan.server_names.iter().filter_map(|name| proxy_plan::sni::alias(name));
    let server_names: Vec<_> = plan.server_names.iter().cloned().chain(aliases.map(Into::into)).collect();
    let addresses: Vec<Json> = plan.addresses.iter().map(single).collect();
    some(json!({
        "destination_port": plan.port,
        "prefix_ranges": list(&addresses),
        "server_names": list(&server_names),
        "transport_protocol": plan.tls.then_some("tls"),
        "application_protocols": plan.http.then_some(["http/1.0", "http/1.1", "h2c"]),
        "source_prefix_ranges": sources,
    }))
}

fn connection_limit(stat_prefix: &str, most: u32) -> Json {
    let settings = json!({ "stat_prefix": stat_prefix, "max_connections": most });
    filter("envoy.filters.network.connection_limit", "network.connection_limit.v3.ConnectionLimit", settings)
}

fn tcp_filters(plan: &Tcp) -> Vec<Json> {
    let settings = some(json!({
        "stat_prefix": plan.stat_prefix,
        "cluster": plan.cluster.as_deref().unwrap_or_default(),
        "idle_timeout": plan.lifetime.idle.map(duration),
        "max_downstream_connection_duration": plan.lifetime.total.map(duration),
        "access_log": plan.access_log.as_deref().map(|log| [access_log::of_filter(log)]),
    }));
    let by_sni =
        || filter("envoy.filters.network.sni_cluster", "network.sni_cluster.v3.SniCluster", json!({}));
    let proxy = filter("envoy.filters.network.tcp_proxy", "network.tcp_proxy.v3.TcpProxy", settings);
    plan.cluster.is_none().then(by_sni).into_iter().chain([proxy]).collect()
}
