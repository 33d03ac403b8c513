//! A sidecar's upstreams at peers: explicit ones, and those that a transparent proxy reaches by virtual IP.

use crate::{
    clusters::PeerCluster,
    http::tcp_proxy,
    imports::Import,
    peers::{self, Peer},
    resources::Resources,
    routes,
    settings::Settings,
    upstream::{Upstreams, named, owner},
};
use proxy_plan::Handler;
use service_config::{View, chain::CONNECT_TIMEOUT_NS, merge::merged};
use std::net::IpAddr;
use types::{
    Str,
    query::QueryResult,
    record::{NodeService, ServiceKind, ServiceProxy, Upstream},
};

impl Upstreams<'_> {
    /// Adds the cluster of a peer upstream. Returns its handler and the service's virtual IP.
    pub(crate) fn add_imported(
        &self,
        out: &mut Resources,
        peers: &[Peer],
        upstream: &Upstream,
    ) -> (Handler, Option<IpAddr>) {
        let (own, service) = (self.clusters.tenancy, &upstream.destination_name);
        // Ignore the upstream's partition, because the peering belongs to the proxy's own partition.
        let owner = own.named("", &upstream.destination_namespace);
        let host = format!("{service}.{}.{}", owner.namespace(), upstream.destination_peer);
        let peer = peers::named(peers, &upstream.destination_peer);
        let import = peer.and_then(|peer| Import::read(self.clusters.inputs, peer, &owner, service));
        let name =
            peer.map_or_else(|| format!("{host}.external"), |p| p.cluster_name(service, owner.namespace()));
        let settings = Settings::new(upstream.config.as_ref());
        let timeout_ms = settings.number("connect_timeout_ms").filter(|ms| *ms > 0);
        // Use the protocol that the exporting peer reports and ignore the local setting, because the peer decides whether its gateway
        // terminates HTTP.
        let protocol = import.as_ref().map_or("tcp", |import| import.protocol.as_str());
        let cluster = PeerCluster {
            name: &name,
            protocol,
            mesh_gateway: &upstream.mesh_gateway.mode,
            connect_timeout_ns: timeout_ms.map_or(CONNECT_TIMEOUT_NS, |ms| ms.saturating_mul(1_000_000)),
        };
        self.clusters.add_peer(out, &cluster, import.as_ref(), &settings);
        let stat_prefix = format!("upstream_peered.{host}").replace(':', "_");
        let handler = if self.routes_requests(protocol) {
            let id = named(service, &owner, own, &[("peer", &upstream.destination_peer)]);
            let route = self.default_route(&name);
            let routes = routes::inline(&id, &host, vec![route], out.has_cluster(&name));
            self.routed(&stat_prefix, protocol, routes)
        } else {
            tcp_proxy(&stat_prefix, &name, self.logs)
        };
        (handler, import.and_then(|import| import.virtual_ip))
    }

    /// Adds the imported services that are not explicit upstreams, and returns the handler for each virtual IP. The exporter's
    /// intentions decide whether a call succeeds.
    pub(crate) fn add_all_imported(
        &self,
        out: &mut Resources,
        proxy: &ServiceProxy,
    ) -> Vec<(IpAddr, Handler)> {
        let (inputs, own) = (self.clusters.inputs, self.clusters.tenancy);
        let implicit = peers::imports(inputs, own.partition()).into_iter().filter(|row| {
            !proxy.upstreams.iter().any(|u| {
                u.destination_peer.eq_ignore_ascii_case(row.peer.as_str())
                    && u.destination_name.eq_ignore_ascii_case(&row.service)
                    && owner(u, own) == row.tenancy
            })
        });
        let upstreams = implicit.map(|row| Upstream {
            destination_name: row.service.0,
            destination_namespace: Str::new(row.tenancy.namespace()),
            destination_peer: Str::new(row.peer.as_str()),
            ..Upstream::default()
        });
        let upstreams: Vec<_> = upstreams.collect();
        if upstreams.is_empty() {
            return Vec::new();
        }
        let peers = peers::all(inputs, own.partition());
        let upstreams = self.with_central_settings(proxy, upstreams).unwrap_or_default();
        let added = upstreams.iter().map(|upstream| self.add_imported(out, &peers, upstream));
        added.filter_map(|(handler, ip)| Some((ip?, handler))).collect()
    }

    /// Applies the upstream defaults and overrides of the proxy's service.
    fn with_central_settings(&self, proxy: &ServiceProxy, upstreams: Vec<Upstream>) -> Option<Vec<Upstream>> {
        let (tenancy, name) = (self.clusters.tenancy, &proxy.destination_service_name);
        let found = self.clusters.inputs.chain_parts(tenancy, name)?;
        let QueryResult::Chain(parts) = &*found else { return None };
        let every = proxy.upstreams.iter().find(|u| u.destination_name == "*");
        let proxy = ServiceProxy {
            destination_service_name: name.clone(),
            mesh_gateway: every.map_or(&proxy.mesh_gateway, |u| &u.mesh_gateway).clone(),
            upstreams,
            ..ServiceProxy::default()
        };
        let service = NodeService {
            kind: ServiceKind::ConnectProxy,
            proxy: Some(proxy.into()),
            ..NodeService::default()
        };
        let mut upstreams = merged(&View::new(&parts.entries, tenancy), &service)?.proxy?.upstreams;
        upstreams.retain(|upstream| !upstream.destination_peer.is_empty());
        Some(upstreams)
    }
}
