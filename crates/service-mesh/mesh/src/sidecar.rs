//! The configuration of one sidecar.

mod custom_listener;
mod listener;
pub(crate) mod named_ports;
mod ports;
pub(crate) mod rate_limits;

use crate::{
    clusters::Clusters,
    expose,
    input::{ProxyKind, mesh},
    kind::Kind,
    peers::Consumers,
    planning::Planning,
    resources::Resources,
    settings::Settings,
    tls::Identity,
    upstream::Upstreams,
};
use entries::proxy::EscapeHatch;
use listener::Public;
use service_config::View;
use std::sync::Arc;
use types::{
    entry::EntryKind,
    query::{IntentionsAbout, Query, QueryResult},
    record::ServiceProxy,
    validate::Violation,
};

/// Builds a sidecar's resources. Returns `None` until all required inputs are available.
pub(crate) fn sidecar(planning: Planning<'_>, proxy: &ServiceProxy) -> Option<Resources> {
    let Planning { agent, inputs, service, requester, traced } = planning;
    let tenancy = &service.tenancy;
    let name = proxy.destination_service_name.as_str();
    // Request all inputs before checking any, so that they load concurrently.
    let (roots, leaf) = (inputs.read(Query::CaRoots), inputs.leaf(tenancy, name));
    let found = inputs.intentions(tenancy, IntentionsAbout::Destination, name);
    let consumers = Consumers::read(inputs, tenancy, name);
    let mesh_config = inputs.shared(tenancy, EntryKind::Mesh);
    // This query needs no extra permission. The leaf certificate already needs `service:write`, which implies `service:read`.
    let own = inputs.chain_parts(tenancy, name);
    let with_checks = proxy.expose.checks && !proxy.destination_service_id.is_empty();
    let checks = with_checks.then(|| inputs.checks(tenancy, &requester.node, &proxy.destination_service_id));
    let (roots, leaf, found, mesh_config, own) = (roots?, leaf?, found?, mesh_config?, own?);
    let QueryResult::Chain(own) = &*own else { return None };
    let own = View::new(&own.entries, tenancy);
    let checks = match checks {
        Some(checks) => checks?,
        None => Arc::default(),
    };
    let QueryResult::CaRoots(roots) = &*roots else { return None };
    let QueryResult::ConfigEntries(intentions) = &*found else { return None };
    let mesh = mesh(&mesh_config);
    let identity = Identity { leaf: &leaf, roots, tls: mesh.and_then(|m| m.tls.as_ref()), qualifier: "" };
    let settings = Settings::new(proxy.config.as_ref());
    let logs = proxy.access_logs.as_deref();

    let mut out = Resources::new(service, &settings, requester);
    out.extend(agent, service, &roots.trust_domain, requester);
    out.observe(service, &settings, requester, traced);
    identity.add_secrets(&mut out);
    let tcp_only = requester.kind == ProxyKind::TcpOnly;
    let public = Public {
        agent,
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
    let clusters = Clusters { agent, inputs, identity: &identity, tenancy, calls_functions: !tcp_only };
    let upstreams = Upstreams::new(clusters, service, requester, &own, mesh);
    for upstream in proxy.upstreams.iter().filter(|u| u.destination_name != "*") {
        // Reject `DestinationPort` on peer and prepared query upstreams here, because service definition files skip the API's validation.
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
        // Exposed HTTP/2 paths can also use the `local_app` cluster if the user defined it, because it then sets its own protocol. They
        // must use it if the application listens on a Unix socket, because a separate cluster would need a port.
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
        upstreams.add_redirected(&mut out, proxy, requester, mesh_only);
    }
    upstreams.clusters.add_authorizers(&mut out, &proxy.upstreams);
    Some(out)
}
