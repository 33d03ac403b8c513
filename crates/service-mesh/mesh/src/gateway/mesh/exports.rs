//! Services that a mesh gateway offers to peers. TCP is passed through; HTTP is terminated and follows the exporter's routes.

use super::{Gateway, health};
use crate::{
    clusters::{self, write},
    endpoints::{self, From},
    guard,
    http::{Incoming, Manager, RoutesFrom, Via, alpn, sees_requests},
    kind::Kind,
    paths,
    peers::{self, Peer},
    plan::clusters::{ClusterPlan, locality::Preference},
    resources::Resources,
    routes,
    tls::Identity,
    upstream::named,
};
use connect_ca::SpiffeId;
use serde_json::{Value as Json, json};
use service_config::chain::{Chain, Node, Overrides, Resolver, Target};
use std::collections::BTreeMap;
use types::{
    Str, Tenancy,
    ca::CaRoots,
    entry::Mesh,
    peering::{Export, PeeringQuery, PeeringRows},
    query::{QueryResult, ServiceLookup},
};

/// Prefix of the clusters that exported services lead to.
const PREFIX: &str = "exported~";

/// The exports of a gateway's partition.
pub(super) struct Exports<'a> {
    pub(super) gateway: &'a Gateway<'a>,
    /// The default namespace of the partition.
    pub(super) partition: &'a Tenancy,
    pub(super) roots: &'a CaRoots,
    pub(super) mesh: Option<&'a Mesh>,
}

/// What exports add to each listener.
#[derive(Default)]
pub(super) struct Exported {
    /// Filter chains by server name.
    pub(super) chains: BTreeMap<String, Json>,
    pub(super) routes: Vec<(Kind, Str)>,
}

impl Exports<'_> {
    /// Adds all exported services. One that is not ready delays no other.
    pub(super) fn add(&self, out: &mut Resources, peers: &[Peer]) -> Exported {
        let query = PeeringQuery::Exports { partition: Str::new(self.partition.partition()) };
        let exports = peers::read(self.gateway.inputs, query, |rows| match rows {
            PeeringRows::Exports(rows) => Some(rows.clone()),
            _ => None,
        });
        let mut exported = Exported::default();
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
        let Gateway { around, inputs, trust_domain, logs, .. } = *self.gateway;
        let (owner, service) = (&export.tenancy, &export.service.0);
        let chain = clusters::chain(inputs, owner, service, &around.datacenter, &Overrides::default())?;
        let mut chain =
            chain.and_then(checked).map_err(|why| out.report(Kind::Listener, service, why)).ok()?;
        for target in chain.targets.values_mut() {
            let name = if target.name.is_empty() { &target.id } else { &target.name };
            target.name = format!("{PREFIX}{name}").into();
        }
        // The empty name stands for the gateway's own identity.
        let leaf = if sees_requests(&chain.protocol) { Some(inputs.leaf(self.partition, "")?) } else { None };
        let tls = self.mesh.and_then(|mesh| mesh.tls.as_ref());
        let identity =
            leaf.as_deref().map(|leaf| Identity { leaf, roots: self.roots, tls, qualifier: "?mesh-gateway" });
        for node in chain.nodes.values() {
            let Node::Resolver(resolver) = node else { continue };
            let name = self.add_cluster(out, &chain, resolver, identity.as_ref()).to_ascii_lowercase();
            if identity.is_some() {
                // The cluster presents the gateway's certificate, so the catch-all chain must not reach it by name.
                // A chain without filters closes the connection.
                let closed = json!({ "filter_chain_match": { "server_names": [name] } });
                exported.chains.insert(name, closed);
            }
        }
        let host = [service.as_str(), owner.namespace(), owner.partition(), &around.datacenter].join(".");
        let stat_prefix = format!("mesh_gateway_local_peered.{host}").replace(':', "_");
        let route = named(service, owner, self.partition, &[]);
        let mut filters = Vec::new();
        if let Some(identity) = &identity {
            identity.add_secrets(out);
            let each = routes::for_peers(out, &chain);
            filters = routes::filters(each.iter());
            let host = json!({ "name": route, "domains": ["*"], "routes": each });
            out.add(Kind::Route, &route, &json!({ "name": route, "virtual_hosts": [host] }));
            exported.routes.push((Kind::Route, Str::new(&route)));
        }
        // A chain for each peer, so that its server name accepts only its own certificates.
        for peer in consumers {
            let mut value = match (&identity, chain.nodes.get(&chain.start)?) {
                (Some(identity), _) => json!({
                    "filters": [self.manager(&stat_prefix, &chain.protocol, &route, peer, &filters)],
                    "transport_socket": identity.incoming_from(out, peer, alpn(&chain.protocol)),
                }),
                (None, Node::Resolver(resolver)) => {
                    json!({ "filters": [clusters::tcp_filter(&chain, resolver, &stat_prefix, logs)] })
                }
                (None, _) => return None,
            };
            let name = peer.export_name(service, owner, trust_domain);
            value["filter_chain_match"] = json!({ "server_names": [name] });
            exported.chains.insert(name, value);
        }
        Some(())
    }

    fn manager(&self, stat_prefix: &str, protocol: &str, route: &str, peer: &Peer, filters: &[Json]) -> Json {
        let manager = Manager {
            stat_prefix,
            // The gRPC filters would create statistics for every method that a peer names.
            protocol: if protocol == "grpc" { "http2" } else { protocol },
            routes: RoutesFrom::Named(route),
            filters: [&[guard::only_services_of(peer)], filters].concat(),
            logs: self.gateway.logs,
            incoming: Some(Incoming { mesh: self.mesh, via: Via::Peer, metadata: false }),
            fetch_timeout: self.gateway.dialing.fetch_timeout.clone(),
        };
        let mut manager = manager.build();
        paths::protect_gateway(&mut manager, self.mesh);
        manager
    }

    /// Whether a peer may reach a target. Exports are not transitive, so it must be in this datacenter and partition.
    fn is_local(&self, target: &Target) -> bool {
        target.peer.is_empty()
            && target.datacenter == self.gateway.around.datacenter
            && target.tenancy.node_scope() == *self.partition
    }

    /// Adds the cluster of a resolver and returns its name. Failover is not followed, as it could lead back to the peer. `identity` is
    /// the gateway's, unless TLS is passed through.
    fn add_cluster(
        &self,
        out: &mut Resources,
        chain: &Chain,
        resolver: &Resolver,
        identity: Option<&Identity<'_>>,
    ) -> String {
        let (gateway, name) = (self.gateway, clusters::name(chain, &resolver.target));
        let Some(target) = chain.targets.get(&resolver.target).filter(|target| self.is_local(target)) else {
            out.add(Kind::Cluster, &name, &clusters::empty(&name));
            return name;
        };
        let id =
            SpiffeId::service(gateway.trust_domain, &target.tenancy, &target.datacenter, &target.service);
        let mut value =
            write::upstream(&name, &ClusterPlan::of_target(chain, resolver, target, &gateway.limits));
        if let Some(identity) = identity {
            value["transport_socket"] = identity.outgoing(&target.sni, &[id.to_string()]);
        }
        let preference = Preference::new(target.locality.as_ref(), &gateway.inputs.locality);
        let query = health(&target.tenancy, &target.service, ServiceLookup::Connect);
        let found = match gateway.inputs.instances(None, query, &target.instances.filter).as_deref() {
            Some(QueryResult::ServiceHealth(rows)) => {
                Some(endpoints::ranked(rows, From::Inside, target.instances.only_passing, &preference))
            }
            _ => None,
        };
        gateway.dialing.add(out, &name, value, found);
        name
    }
}

/// Refuses a chain with a name that Envoy would read as a wildcard server name.
fn checked(chain: Chain) -> Result<Chain, String> {
    match chain.service.contains('*') || chain.targets.keys().any(|id| id.contains('*')) {
        true => {
            Err("it cannot be exported, because a service name in its discovery chain contains `*`"
                .to_owned())
        }
        false => Ok(chain),
    }
}
