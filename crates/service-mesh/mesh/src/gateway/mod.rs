//! API, ingress, mesh and terminating gateways.

mod api;
mod edge;
mod ingress;
mod mesh;
mod terminating;

pub(crate) use api::api_gateway;
pub(crate) use ingress::ingress;
pub(crate) use mesh::mesh_gateway;
pub(crate) use terminating::terminating;

use crate::{
    bind_host::BindHost,
    endpoints::{self, Endpoint, Resolve},
    http,
    input::Inputs,
    plan::millis,
    resources::{Resources, Style},
    settings::Settings,
    tracing::Traced,
};
use proxy_plan::{Chain, Cluster, Handler, Lifetime, Listener, Ports, defaults::CONNECT_TIMEOUT};
use std::time::Duration;
use types::record::{AccessLogs, NodeService};

/// How a mesh or terminating gateway connects to endpoints, which may be host names.
#[derive(Clone, Copy)]
struct Dialing {
    connect_timeout: Duration,
    resolve: Resolve,
}

impl Dialing {
    fn new(settings: &Settings) -> Self {
        let timeout = settings.number("connect_timeout_ms").filter(|ms| *ms > 0);
        let all = settings.text("envoy_dns_discovery_type").eq_ignore_ascii_case("strict_dns");
        Self {
            connect_timeout: timeout.map_or(CONNECT_TIMEOUT, millis),
            resolve: Resolve { all, background: false },
        }
    }

    fn in_background(self) -> Self {
        Self { resolve: Resolve { background: true, ..self.resolve }, ..self }
    }

    /// Adds a cluster and its endpoints. `found` is `None` until the endpoints have been fetched.
    fn add(self, out: &mut Resources, mut cluster: Cluster, style: Style, found: Option<Vec<Endpoint>>) {
        cluster.connect_timeout.get_or_insert(self.connect_timeout);
        endpoints::add(out, cluster, style, found, self.resolve);
    }
}

/// Adds a listener that selects a filter chain by SNI. If no chain matches, the SNI is used as the cluster name.
fn add_by_server_name(
    out: &mut Resources,
    (name, address, port): &(String, BindHost, i64),
    mut chains: Vec<Chain>,
    stat_prefix: &str,
    logs: Option<&AccessLogs>,
    traced: Option<&Traced>,
) {
    if let Some(tracing) = traced.and_then(Traced::plan) {
        // Block the trace collector's cluster, which a client could otherwise reach by using its name as the SNI.
        chains.push(Chain { matches: http::server_names([&tracing.cluster]), ..http::chain(Handler::Close) });
    }
    chains.push(http::chain(http::tcp(stat_prefix, None, Lifetime::default(), logs)));
    let listener = http::listener(&format!("{name}:{address}:{port}"), None, chains, logs);
    out.add_listener_at(address, *port, Listener { inspect_tls: Some(Ports::ALL), ..listener });
}

/// Returns a gateway's bind addresses as (name, host, port), sorted by name.
fn binds(inputs: &Inputs<'_>, service: &NodeService, settings: &Settings) -> Vec<(String, BindHost, i64)> {
    let address = inputs.default_bind(service);
    let mut out = Vec::new();
    if !settings.flag("envoy_gateway_no_default_bind") {
        out.push(("default".to_owned(), address.clone(), service.port));
    }
    if settings.flag("envoy_gateway_bind_tagged_addresses") {
        let tagged = service.tagged_addresses.iter().flatten();
        out.extend(tagged.map(|(name, at)| (name.to_string(), at.address.as_str().into(), at.port)));
    }
    let named = settings.list("envoy_gateway_bind_addresses").iter().filter_map(|v| v.as_object());
    for (name, at) in named.flatten() {
        let at = Settings::of(at.as_array().map_or(Some(at), |list| list.first()).cloned());
        let port = at.number("port").unwrap_or(service.port);
        let address = Some(at.text("address"))
            .filter(|a| !a.is_empty())
            .map_or_else(|| address.clone(), BindHost::from);
        out.push((name.clone(), address, port));
    }
    // If one address is explicitly `::`, the dual-stack wildcard would collide with it, so narrow the wildcard to `0.0.0.0`.
    if out.iter().any(|(_, address, _)| *address == "::".into()) {
        for (_, address, _) in out.iter_mut().filter(|(_, address, _)| *address == BindHost::DualStack) {
            *address = "0.0.0.0".into();
        }
    }
    out.sort();
    // Binds with the same address and port share one listener.
    let mut seen = Vec::new();
    out.retain(|(_, address, port)| {
        let place = (address.clone(), *port);
        let new = !seen.contains(&place);
        seen.push(place);
        new
    });
    out
}
