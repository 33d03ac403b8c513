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
/// The services that ask for an address, the closest first.
type Claimants<'a> = BTreeSet<(Rank, &'a Str, &'a Str)>;
type Claims<'a> = BTreeMap<&'a Str, Claimants<'a>>;

/// The most addresses that the servers accept for a service.
const ADDRESSES_MAX: usize = 8;

/// How a Service relates to the mesh service of a pod that it selects, the closest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// It is the pod's primary Service and has the name of the mesh service.
    Namesake,
    /// Its routes are the router of the mesh service, which needs no pods.
    Routed,
    Primary,
    Further,
}

/// An IPv4 cluster IP that a pod asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) ip: Str,
    pub(super) rank: Rank,
}

/// The routers that stand for Services, each with the Service's cluster IP and its own `CreateIndex`.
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

/// The envelope of a `service-router` entry.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Router<'a> {
    namespace: Option<&'a str>,
    name: &'a str,
    meta: Option<BTreeMap<&'a str, &'a str>>,
    create_index: u64,
}

/// The addresses that were assigned to each service.
#[derive(Debug, Default)]
pub struct VirtualIps {
    assigned: BTreeMap<Service, BTreeSet<Str>>,
    /// The servers forget an assignment when a service loses its last instance, so it is repeated after each registration.
    unconfirmed: BTreeSet<Service>,
    /// The addresses that were last claimed with [`Rank::Further`].
    further: BTreeSet<Str>,
    routers: Routers,
    /// The addresses that were assigned only because of a router, and are withdrawn with it.
    routed: BTreeSet<Str>,
    /// Whether the assignments of the previous controller have been taken over.
    adopted: bool,
}

impl VirtualIps {
    /// Takes over from the previous controller, given the first snapshot of the catalog. Later ones are ignored.
    ///
    /// The rows name only the address of each pod's primary Service. Writing that list again removes every other address that no
    /// pod claims any more.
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

    /// Notes that an instance of the service was written.
    pub fn registered(&mut self, namespace: &Str, name: &Str) {
        let service = (namespace.clone(), name.clone());
        if self.assigned.contains_key(&service) {
            self.unconfirmed.insert(service);
        }
    }

    /// Replaces the routers. The servers may have forgotten the assignment of one that was deleted and created again.
    pub fn set_routers(&mut self, routers: Routers) {
        for (service, router) in &routers.0 {
            if self.assigned.contains_key(service) && self.routers.0.get(service) != Some(router) {
                self.unconfirmed.insert(service.clone());
            }
        }
        self.routers = routers;
    }

    /// The services whose addresses must be written, with all their addresses.
    ///
    /// A Service's address goes to the mesh service of the same name, or else to the only mesh service among its pods. It stays
    /// assigned while the Service exists, even without pods, because failover depends on it. Of too many
    /// addresses, those of the closest Services are assigned.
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
            // A Service that has stopped being an alias of a service with pods must not lead there any more.
            let is_kept = |ip: &&Str| {
                let is_withdrawn = self.routed.contains(*ip)
                    || self.further.contains(*ip) && has_pods.contains(&(&service.0, &service.1));
                existing.contains(ip) && !claims.contains_key(ip) && !is_withdrawn
            };
            ranked
                .insert(service.clone(), ips.iter().filter(is_kept).map(|ip| (Rank::Further, ip)).collect());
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
        self.further.retain(|ip| existing.contains(ip));
        self.routed.retain(|ip| existing.contains(ip));
        for (ip, claimants) in claims {
            if !matches!(claimants.first(), Some((Rank::Routed, ..))) {
                self.routed.remove(ip);
            }
            match claimants.first() {
                Some((Rank::Further, ..)) => self.further.insert(ip.clone()),
                _ => self.further.remove(ip),
            };
        }
        wanted.retain(|service, ips| {
            self.assigned.get(service) != Some(ips) || self.unconfirmed.contains(service)
        });
        wanted.into_iter().collect()
    }

    /// Records a write.
    pub fn confirm(&mut self, service: Service, ips: BTreeSet<Str>) {
        self.unconfirmed.remove(&service);
        if ips.is_empty() {
            self.assigned.remove(&service);
        } else {
            self.assigned.insert(service, ips);
        }
    }
}

/// The namesake among the claimants, or else the closest one unless there are several.
fn winner(claimants: &Claimants<'_>) -> Option<(Rank, Service)> {
    let (rank, namespace, name) = claimants.first()?;
    let is_clear =
        *rank == Rank::Namesake || claimants.iter().filter(|(other, ..)| other == rank).count() == 1;
    is_clear.then(|| (*rank, ((*namespace).clone(), (*name).clone())))
}
