//! A mesh gateway's SNI passthrough routes for cluster peering: imported services, and the servers' peering streams.

use super::{Gateway, SniRoute};
use crate::{
    endpoints::{self, AddressScope, Endpoint},
    imports::{Import, dialable},
    input::health,
    kind::Kind,
    peers::{self, Peer},
    resources::{Resources, Style},
};
use std::{collections::BTreeMap, sync::Arc};
use types::{
    Str, Tenancy,
    names::{SERVER_SERVICE, fold},
    peering::{Peering, PeeringQuery, PeeringRows},
    query::{Query, QueryResult, ServiceLookup},
};

impl Gateway<'_> {
    /// Adds a cluster for each service imported from a peer. The catch-all filter chain selects the cluster by SNI.
    pub(super) fn add_imports(&self, out: &mut Resources, partition: &Tenancy, peers: &[Peer]) {
        for row in peers::imports(self.inputs, partition.partition()) {
            let Some(peer) = peers::named(peers, row.peer.as_str()) else { continue };
            let Some(import) = Import::read(self.inputs, peer, &row.tenancy, &row.service) else { continue };
            let name = import.sni.to_ascii_lowercase();
            if out.has_cluster(&name) {
                let why = format!("the server name of {} from peer {} is taken", row.service, peer.name());
                out.report(Kind::Cluster, &name, why);
                continue;
            }
            self.add_peer(out, &name, import.endpoints);
        }
    }

    /// Adds the route to the local servers, for peers that dial this cluster.
    pub(super) fn to_own_servers(&self, out: &mut Resources) -> Option<SniRoute> {
        let found = self.inputs.read(health(&Tenancy::default(), SERVER_SERVICE, ServiceLookup::Plain))?;
        let QueryResult::ServiceHealth(rows) = &*found else { return None };
        let servers =
            rows.iter().zip(endpoints::of_rows(rows, AddressScope::Lan, false)).filter_map(|(row, at)| {
                let meta = row.service.meta.as_ref()?;
                let port: u16 = meta.get("grpc_tls_port")?.parse().ok()?;
                // Skip read replicas: peers must reach the leader, and a read replica never leads.
                let votes = meta.get("read_replica").is_none_or(|value| value != "true");
                (votes && port > 0).then_some(Endpoint { port: port.into(), ..at })
            });
        let name = format!("server.{}.peering.{}", fold(&self.agent.datacenter), self.trust_domain);
        self.add(out, &name, servers.collect(), false);
        Some(SniRoute { pattern: name.clone(), cluster: name, stat: "local_peering_server" })
    }

    /// Adds routes to the servers of each peer that this cluster dials.
    pub(super) fn to_peer_servers(&self, out: &mut Resources, partition: &Tenancy) -> Vec<SniRoute> {
        let mut servers = BTreeMap::<String, Vec<Endpoint>>::new();
        for peering in self.peerings(partition).iter().filter(|p| p.is_dialer() && p.is_live()) {
            let name = peering.peer_server_name.to_ascii_lowercase();
            if is_peering_server_name(&name) && !name.ends_with(self.trust_domain) {
                servers.entry(name).or_default().extend(peering.dial_addresses().iter().filter_map(endpoint));
            } else {
                let why = "the peer's server name is not `server.<datacenter>.peering.<its trust domain>`";
                out.report(Kind::Cluster, &peering.name, why.to_owned());
            }
        }
        let routes = servers.into_iter().map(|(name, found)| {
            self.add_peer(out, &name, dialable(found));
            SniRoute { pattern: name.clone(), cluster: name, stat: "remote_peering_servers" }
        });
        routes.collect()
    }

    /// Returns the peerings that a gateway in partition `own` serves. A gateway in the default partition serves those of all partitions,
    /// because the servers are in that partition.
    fn peerings(&self, own: &Tenancy) -> Vec<Arc<Peering>> {
        let mut partitions = vec![Str::new(own.partition())];
        if own.is_default()
            && let Some(QueryResult::Partitions(rows)) =
                self.inputs.read(Query::Partitions { name: None }).as_deref()
        {
            partitions.extend(rows.iter().map(|row| row.name.clone()).filter(|name| name != own.partition()));
        }
        let each = partitions.into_iter().filter_map(|partition| {
            peers::read(self.inputs, PeeringQuery::Peerings { partition, name: None }, |rows| match rows {
                PeeringRows::Peerings(rows) => Some(rows.clone()),
                _ => None,
            })
        });
        each.flatten().collect()
    }

    fn add_peer(&self, out: &mut Resources, name: &str, found: Vec<Endpoint>) {
        self.dialing.in_background().add(out, self.cluster(name, true), Style::Plain, Some(found));
    }
}

fn is_peering_server_name(name: &str) -> bool {
    let parts = name.strip_prefix("server.").and_then(|rest| rest.split_once(".peering."));
    parts.is_some_and(|(datacenter, domain)| peers::is_label(datacenter) && peers::is_trust_domain(domain))
}

/// Parses `host:port`.
fn endpoint(text: &Str) -> Option<Endpoint> {
    let (host, port) = text.rsplit_once(':')?;
    let address = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host).to_owned();
    Some(Endpoint::fixed(address, port.parse().ok()?))
}
