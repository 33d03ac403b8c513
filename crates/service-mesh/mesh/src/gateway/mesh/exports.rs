//! Services that a mesh gateway offers to peers. TCP is passed through.
//! For HTTP, the gateway terminates TLS and applies the service's routes.

use super::Gateway;
use crate::{
    clusters,
    endpoints::{self, AddressScope},
    http::{self, Via, alpn, sees_requests},
    input::health,
    kind::Kind,
    paths,
    peers::{self, Peer},
    plan::clusters::{self as plan, locality::Preference},
    resources::{Resources, Style},
    routes,
    tls::Identity,
    upstream::named,
};
use connect_ca::SpiffeId;
use proxy_plan::{Chain as FilterChain, Filter, Handler, Routes};
use service_config::chain::{Chain, Node, Overrides, Resolver, Target};
use std::collections::BTreeMap;
use types::{
    Str, Tenancy,
    ca::CaRoots,
    entry::Mesh,
    peering::{Export, PeeringQuery, PeeringRows},
    query::{QueryResult, ServiceLookup},
};

/// The name prefix of the clusters of exported services.
const PREFIX: &str = "exported~";

pub(super) struct Exports<'a> {
    pub(super) gateway: &'a Gateway<'a>,
    /// The gateway's partition, paired with the `default` namespace.
    pub(super) partition: &'a Tenancy,
    pub(super) roots: &'a CaRoots,
    pub(super) mesh: Option<&'a Mesh>,
}

/// The filter chains of exported services, by SNI. They are added to each listener of the mesh gateway.
type Exported = BTreeMap<String, FilterChain>;

impl Exports<'_> {
    /// Adds all exported services. A service that is still loading does not delay the others.
    pub(super) fn add(&self, out: &mut Resources, peers: &[Peer]) -> Exported {
        let query = PeeringQuery::Exports { partition: Str::new(self.partition.partition()) };
        let exports = peers::read(self.gateway.inputs, query, |rows| match rows {
            PeeringRows::Exports(rows) => Some(rows.clone()),
            _ => None,
        });
        let mut exported = Exported::new();
        for export in exports.iter().flatten().filter(|export| export.in_mesh) {
            let consumers: Vec<_> =
                export.peers.iter().filter_map(|name| peers::named(peers, name)).collect();
            if !consumers.is_empty() {
                self.add_service(out, export, &consumers, &mut exported);
            }
        }
        exported
    }

    fn add_service(
        &self,
        out: &mut Resources,
        export: &Export,
        consumers: &[&Peer],
        exported: &mut Exported,
    ) -> Option<()> {
        let Gateway { agent, inputs, trust_domain, logs, .. } = *self.gateway;
        let (owner, service) = (&export.tenancy, &export.service.0);
        let chain = clusters::chain(inputs, owner, service, &agent.datacenter, &Overrides::default())?;
        let mut chain =
            chain.and_then(checked).map_err(|why| out.report(Kind::Listener, service, why)).ok()?;
        for target in chain.targets.values_mut() {
            let name = if target.name.is_empty() { &target.id } else { &target.name };
            target.name = format!("{PREFIX}{name}").into();
        }
        // An empty service name requests the gateway's own certificate.
        let leaf = if sees_requests(&chain.protocol) { Some(inputs.leaf(self.partition, "")?) } else { None };
        let tls = self.mesh.and_then(|mesh| mesh.tls.as_ref());
        let identity =
            leaf.as_deref().map(|leaf| Identity { leaf, roots: self.roots, tls, qualifier: "?mesh-gateway" });
        for node in chain.nodes.values() {
            let Node::Resolver(resolver) = node else { continue };
            let name = self.add_cluster(out, &chain, resolver, identity.as_ref()).to_ascii_lowercase();
            if identity.is_some() {
                // Reject connections whose SNI is this cluster's name.
                // Otherwise any client could reach the service with the gateway's identity.
                let closed =
                    FilterChain { matches: http::server_names([&name]), ..http::chain(Handler::Close) };
                exported.insert(name, closed);
            }
        }
        let host = [service.as_str(), owner.namespace(), owner.partition(), &agent.datacenter].join(".");
        let stat_prefix = format!("mesh_gateway_local_peered.{host}").replace(':', "_");
        let route = named(service, owner, self.partition, &[]);
        let mut filters = Vec::new();
        if let Some(identity) = &identity {
            identity.add_secrets(out);
            let each = routes::for_peers(out, &chain);
            filters = routes::filters(each.iter());
            out.add_routes(routes::table(&route, vec![routes::any_host(&route, each)]));
        }
        // Use one filter chain per peer, so that each peer's SNI accepts only that peer's certificates.
        for peer in consumers {
            let (tls, handler) = match (&identity, chain.nodes.get(&chain.start)?) {
                (Some(identity), _) => (
                    Some(identity.incoming_from(out, peer, alpn(&chain.protocol))),
                    self.handler(&stat_prefix, &chain.protocol, &route, peer, &filters),
                ),
                (None, Node::Resolver(resolver)) => {
                    (None, clusters::tcp_handler(&chain, resolver, &stat_prefix, logs))
                }
                (None, _) => return None,
            };
            let name = peer.export_name(service, owner, trust_domain);
            let matches = http::server_names([&name]);
            exported.insert(name, FilterChain { matches, tls, ..http::chain(handler) });
        }
        Some(())
    }

    fn handler(
        &self,
        stat_prefix: &str,
        protocol: &str,
        route: &str,
        peer: &Peer,
        filters: &[Filter],
    ) -> Handler {
        // Omit the gRPC filters, which would create stats for every method name that a peer sends.
        let protocol = if protocol == "grpc" { "http2" } else { protocol };
        let mut http = http::routed(stat_prefix, protocol, Routes::Named(route.into()), self.gateway.logs);
        http::accept_from_mesh(&mut http, self.mesh, Via::Peer);
        // Reject a client certificate that has a second URI SAN, or whose URI contains `x-forwarded-client-cert` separators. Such a
        // certificate could spoof the caller identity in that header, which sidecars and applications trust.
        http.filters = [&[Filter::OnlyCallers(peer.services().into())], filters].concat();
        paths::protect_gateway(&mut http, self.mesh, false);
        Handler::Http(http)
    }

    /// Whether a peer may reach a target. Exports are not transitive, so the target must be in this datacenter and partition.
    fn is_local(&self, target: &Target) -> bool {
        target.peer.is_empty()
            && target.datacenter == self.gateway.agent.datacenter
            && target.tenancy.node_scope() == *self.partition
    }

    /// Adds a resolver's cluster and returns its name. Failover targets are ignored, because they could lead back to the peer. `identity`
    /// is the gateway's TLS identity, or `None` for TLS passthrough.
    fn add_cluster(
        &self,
        out: &mut Resources,
        chain: &Chain,
        resolver: &Resolver,
        identity: Option<&Identity<'_>>,
    ) -> String {
        let (gateway, name) = (self.gateway, clusters::name(chain, &resolver.target));
        let Some(target) = chain.targets.get(&resolver.target).filter(|target| self.is_local(target)) else {
            out.add_cluster(plan::empty(&name), Style::Plain);
            return name;
        };
        let id =
            SpiffeId::service(gateway.trust_domain, &target.tenancy, &target.datacenter, &target.service);
        let mut cluster =
            plan::without_panic(plan::of_target(&name, chain, resolver, target, &gateway.limits));
        cluster.tls = identity.map(|identity| identity.outgoing(&target.sni, &[id.to_string()]));
        let preference = Preference::new(target.locality.as_ref(), &gateway.inputs.locality);
        let query = health(&target.tenancy, &target.service, ServiceLookup::Connect);
        let found = match gateway.inputs.instances(None, query, &target.instances.filter).as_deref() {
            Some(QueryResult::ServiceHealth(rows)) => {
                Some(endpoints::ranked(rows, AddressScope::Lan, target.instances.only_passing, &preference))
            }
            _ => None,
        };
        gateway.dialing.add(out, cluster, Style::Upstream, found);
        name
    }
}

/// Rejects a discovery chain in which a service name contains `*`, because Envoy would treat its SNI as a wildcard.
fn checked(chain: Chain) -> Result<Chain, String> {
    match chain.service.contains('*') || chain.targets.keys().any(|id| id.contains('*')) {
        true => {
            Err("it cannot be exported, because a service name in its discovery chain contains `*`"
                .to_owned())
        }
        false => Ok(chain),
    }
}
