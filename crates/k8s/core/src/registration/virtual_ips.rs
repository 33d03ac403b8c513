//! Assigns the cluster IPs of Services to mesh services, so that transparent proxies recognise them.

use super::{
    cluster::Cluster,
    ledger::{Ledger, Snapshot},
};
use crate::gateway_api::{CLUSTER_IP_META, OWNER_META};
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use types::{Str, names::DEFAULT};

/// A Consul namespace and a service name.
pub(super) type Service = (Str, Str);
/// The services that claim an address, best rank first.
type Claimants<'a> = BTreeSet<(Rank, &'a Str, &'a Str)>;
type Claims<'a> = BTreeMap<&'a Str, Claimants<'a>>;

/// The maximum number of virtual IPs that the servers accept per service.
const ADDRESSES_MAX: usize = 8;

/// The strength of a mesh service's claim to a Service's cluster IP, strongest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// The Service is the pod's primary Service and has the same name as the mesh service.
    SameName,
    /// The mesh service has a `service-router` built from Gateway API routes attached to the Service. This claim needs no pods.
    Routed,
    Primary,
    Alias,
}

/// A pod's claim to an IPv4 cluster IP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) ip: Str,
    pub(super) rank: Rank,
}

/// The routers built from Service routes, each with the Service's cluster IP and the entry's `CreateIndex`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Routers(BTreeMap<Service, (Str, u64)>);

impl Routers {
    /// Reads the `service-router` entries that the Gateway API controller of the release `owner` has written.
    pub fn of(entries: &[Value], owner: &str) -> Self {
        let read = |entry: &Value| {
            let Router { namespace, name, meta, create_index } = Router::deserialize(entry).ok()?;
            let meta = meta.filter(|meta| meta.get(OWNER_META) == Some(&owner))?;
            let service = (Str::new(namespace.unwrap_or(DEFAULT)), Str::new(name));
            Some((service, (Str::new(meta.get(CLUSTER_IP_META)?), create_index)))
        };
        Self(entries.iter().filter_map(read).collect())
    }
}

/// The identifying fields and metadata of a `service-router` config entry.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Router<'a> {
    namespace: Option<&'a str>,
    name: &'a str,
    meta: Option<BTreeMap<&'a str, &'a str>>,
    create_index: u64,
}

/// The cluster IPs assigned to each mesh service as virtual IPs.
#[derive(Debug, Default)]
pub struct VirtualIps {
    assigned: BTreeMap<Service, BTreeSet<Str>>,
    /// Services whose virtual IPs must be rewritten after a registration. The servers drop a service's virtual IPs when its last instance
    /// is removed.
    unconfirmed: BTreeSet<Service>,
    /// The addresses that were last claimed with [`Rank::Alias`].
    aliases: BTreeSet<Str>,
    routers: Routers,
    /// The addresses that were assigned only because of a router. They are withdrawn when the router is deleted.
    routed: BTreeSet<Str>,
    /// Whether the virtual IP assignments made by the previous controller have been adopted.
    adopted: bool,
}

impl VirtualIps {
    /// Recovers the previous controller's virtual IP assignments from the first catalog snapshot. Later calls do nothing.
    ///
    /// Catalog rows reveal only the cluster IP of each pod's primary Service. Any other assigned address is removed at the service's next
    /// virtual IP write, unless a pod claims it.
    pub fn adopt(&mut self, snapshot: &Snapshot) {
        if std::mem::replace(&mut self.adopted, true) {
            return;
        }
        let mut claims = Claims::new();
        for (service, claim) in snapshot.primary_services() {
            self.assigned.entry(service.clone()).or_default();
            self.unconfirmed.insert(service.clone());
            if let Some(Claim { ip, rank }) = claim {
                claims.entry(ip).or_default().insert((*rank, &service.0, &service.1));
            }
        }
        for (ip, claimants) in claims {
            if let Some((_, service)) = winner(&claimants) {
                self.assigned.entry(service).or_default().insert(ip.clone());
            }
        }
    }

    /// Records that an instance of the service was written.
    pub fn registered(&mut self, namespace: &Str, name: &Str) {
        let service = (namespace.clone(), name.clone());
        if self.assigned.contains_key(&service) {
            self.unconfirmed.insert(service);
        }
    }

    /// Replaces the known `service-router` entries. A service whose router changed has its virtual IPs written again, because the servers
    /// may have dropped them if the router was deleted and recreated.
    pub fn set_routers(&mut self, routers: Routers) {
        for (service, router) in &routers.0 {
            if self.assigned.contains_key(service) && self.routers.0.get(service) != Some(router) {
                self.unconfirmed.insert(service.clone());
            }
        }
        self.routers = routers;
    }

    /// Returns the mesh services whose virtual IPs must be written, each with its full address list.
    ///
    /// A Kubernetes Service's cluster IP goes to the mesh service of the same name, or else to the only mesh service among its pods. It
    /// stays assigned while the Service exists, even without pods, because failover needs it. A mesh service with too many addresses keeps
    /// the best-ranked ones.
    pub fn plan(&mut self, cluster: &Cluster, ledger: &Ledger) -> Vec<(Service, BTreeSet<Str>)> {
        let (mut claims, mut has_pods) = (Claims::new(), BTreeSet::new());
        for entry in ledger.entries.values() {
            let Some(name) = &entry.name else { continue };
            has_pods.extend(entry.has_rows().then_some((&entry.namespace, name)));
            for Claim { ip, rank } in &entry.virtual_ips {
                claims.entry(ip).or_default().insert((*rank, &entry.namespace, name));
            }
        }
        let existing = cluster.cluster_ips();
        for (service, (ip, _)) in self.routers.0.iter().filter(|(_, (ip, _))| existing.contains(ip)) {
            claims.entry(ip).or_default().insert((Rank::Routed, &service.0, &service.1));
            if !self.assigned.get(service).is_some_and(|ips| ips.contains(ip)) {
                self.routed.insert(ip.clone());
            }
        }
        let mut ranked: BTreeMap<Service, Vec<(Rank, &Str)>> = BTreeMap::new();
        for (service, ips) in &self.assigned {
            // An address that nothing claims any more stays assigned while its Kubernetes Service exists, with two exceptions. It is
            // withdrawn if it was assigned only for a `service-router`, or if it came from a non-primary Service and the mesh service still
            // has pods.
            let is_kept = |ip: &&Str| {
                let is_withdrawn = self.routed.contains(*ip)
                    || self.aliases.contains(*ip) && has_pods.contains(&(&service.0, &service.1));
                existing.contains(ip) && !claims.contains_key(ip) && !is_withdrawn
            };
            ranked.insert(service.clone(), ips.iter().filter(is_kept).map(|ip| (Rank::Alias, ip)).collect());
        }
        for (ip, claimants) in &claims {
            if let Some((rank, service)) = winner(claimants) {
                ranked.entry(service).or_default().push((rank, ip));
            }
        }
        let closest = |(service, mut ips): (Service, Vec<(Rank, &Str)>)| {
            ips.sort_unstable();
            (service, ips.into_iter().take(ADDRESSES_MAX).map(|(_, ip)| ip.clone()).collect())
        };
        let mut wanted: BTreeMap<Service, BTreeSet<Str>> = ranked.into_iter().map(closest).collect();
        self.aliases.retain(|ip| existing.contains(ip));
        self.routed.retain(|ip| existing.contains(ip));
        for (ip, claimants) in claims {
            if !matches!(claimants.first(), Some((Rank::Routed, ..))) {
                self.routed.remove(ip);
            }
            match claimants.first() {
                Some((Rank::Alias, ..)) => self.aliases.insert(ip.clone()),
                _ => self.aliases.remove(ip),
            };
        }
        wanted.retain(|service, ips| {
            self.assigned.get(service) != Some(ips) || self.unconfirmed.contains(service)
        });
        wanted.into_iter().collect()
    }

    /// Records that `ips` were written as the service's virtual IPs.
    pub fn confirm(&mut self, service: Service, ips: BTreeSet<Str>) {
        self.unconfirmed.remove(&service);
        if ips.is_empty() {
            self.assigned.remove(&service);
        } else {
            self.assigned.insert(service, ips);
        }
    }
}

/// Picks the mesh service with the best-ranked claim to an address. Returns `None` on a tie, unless the rank is `SameName`.
fn winner(claimants: &Claimants<'_>) -> Option<(Rank, Service)> {
    let (rank, namespace, name) = claimants.first()?;
    let is_clear =
        *rank == Rank::SameName || claimants.iter().filter(|(other, ..)| other == rank).count() == 1;
    is_clear.then(|| (*rank, ((*namespace).clone(), (*name).clone())))
}
