//! The configuration of one sidecar.

mod custom_listener;
mod listener;
pub(crate) mod named_ports;
mod ports;
pub(crate) mod rate_limits;

use crate::{
    clusters::Clusters,
    expose,
    guard::intentions_for,
    input::{AgentContext, Inputs, Proxy, ProxyKind, mesh},
    kind::Kind,
    peers::Consumers,
    resources::Resources,
    settings::Settings,
    tls::Identity,
    tracing::Traced,
    upstream::Upstreams,
};
use entries::proxy::EscapeHatch;
use listener::Public;
use service_config::View;
use std::sync::Arc;
use types::{
    ServiceName, Str,
    entry::EntryKind,
    query::{Query, QueryResult},
    record::{NodeService, ServiceProxy},
    validate::Violation,
};

/// Everything for a sidecar; `None` while something is missing without which it could not work.
pub(crate) fn sidecar(
    around: &AgentContext,
    inputs: &Inputs<'_>,
    service: &NodeService,
    proxy: &ServiceProxy,
    asks: &Proxy,
    traced: Option<&Traced>,
) -> Option<Resources> {
    let tenancy = &service.tenancy;
    let name = proxy.destination_service_name.as_str();
    // Everything is asked for at once, so that nothing waits for the answer before it.
    let (roots, leaf) = (inputs.read(Query::CaRoots), inputs.leaf(tenancy, name));
    let found = intentions_for(inputs, tenancy, name);
    let consumers = Consumers::read(inputs, tenancy, name);
    let settings_of_mesh = inputs.shared(tenancy, EntryKind::Mesh);
    // It needs `service:read`, which the `service:write` for the leaf implies.
    let own =
        inputs.read(Query::Chain { tenancy: tenancy.clone(), service: ServiceName::from(Str::new(name)) });
    let with_checks = proxy.expose.checks && !proxy.destination_service_id.is_empty();
    let checks = with_checks.then(|| inputs.checks(tenancy, &asks.node, &proxy.destination_service_id));
    let (roots, leaf, found, settings_of_mesh, own) = (roots?, leaf?, found?, settings_of_mesh?, own?);
    let QueryResult::Chain(own) = &*own else { return None };
    let own = View::new(&own.entries, tenancy);
    let checks = match checks {
        Some(checks) => checks?,
        None => Arc::default(),
    };
    let QueryResult::CaRoots(roots) = &*roots else { return None };
    let QueryResult::ConfigEntries(intentions) = &*found else { return None };
    let mesh = mesh(&settings_of_mesh);
    let identity = Identity { leaf: &leaf, roots, tls: mesh.and_then(|m| m.tls.as_ref()), qualifier: "" };
    let settings = Settings::new(proxy.config.as_ref());
    let logs = proxy.access_logs.as_deref();

    let mut out = Resources::new(service, &settings, asks);
    out.extend(around, service, &roots.trust_domain, asks);
    out.observe(service, &settings, asks, traced);
    identity.add_secrets(&mut out);
    let tcp_only = asks.kind == ProxyKind::TcpOnly;
    let public = Public {
        around,
        inputs,
        service,
        proxy,
        settings: &settings,
        identity: &identity,
        mesh,
        own: &own,
        tcp_only,
    };
    public.add(&mut out, intentions, &consumers)?;
    let clusters = Clusters { around, inputs, identity: &identity, tenancy, calls_functions: !tcp_only };
    let upstreams = Upstreams::new(clusters, service, asks, &own, mesh);
    for upstream in proxy.upstreams.iter().filter(|u| u.destination_name != "*") {
        // Definition files are not validated as the API's registrations are.
        let has_ports = upstream.destination_peer.is_empty() && upstream.destination_type != "prepared_query";
        if has_ports || upstream.destination_port.is_empty() {
            upstreams.add(&mut out, upstream);
        } else {
            out.report(
                Kind::Listener,
                &upstream.destination_name,
                Violation::UpstreamPortUnsupported.to_string(),
            );
        }
    }
    let (address, _) = public.address();
    let application = expose::Application {
        address: &proxy.local_service_address,
        port: proxy.local_service_port,
        // A custom cluster chooses its own protocol, and a socket has no port for another cluster.
        takes_http2: matches!(public.protocol().as_str(), "http2" | "grpc")
            || matches!(EscapeHatch::LOCAL_CLUSTER.read(&settings), Ok(Some(_)))
            || !proxy.local_service_socket_path.is_empty(),
        paths: [&proxy.expose.paths, &checks.paths],
    };
    for path in &proxy.expose.paths {
        expose::path(&mut out, path, &address, &application, &[], logs);
    }
    for path in &checks.paths {
        expose::path(&mut out, path, &address, &application, &checks.callers, logs);
    }
    if proxy.mode == "transparent" {
        let mesh_only = own.defaults(name).and_then(|defaults| defaults.mesh_destinations_only);
        let mesh_only =
            mesh_only.unwrap_or_else(|| mesh.is_some_and(|m| m.transparent_proxy.mesh_destinations_only));
        upstreams.add_redirected(&mut out, proxy, asks, mesh_only);
    }
    Some(out)
}
