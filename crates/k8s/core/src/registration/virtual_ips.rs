//! Assigns the cluster IPs of Services to mesh services, so that transparent proxies recognise them.

use super::{cluster::Cluster, ledger::Ledger};
use std::collections::{BTreeMap, BTreeSet};
use types::Str;

/// A Consul namespace and a service name.
type Service = (Str, Str);

/// The addresses that were assigned to each service.
#[derive(Debug, Default)]
pub struct VirtualIps {
    assigned: BTreeMap<Service, BTreeSet<Str>>,
    /// The servers forget an assignment when a service loses its last instance, so it is repeated after each registration.
    unconfirmed: BTreeSet<Service>,
}

impl VirtualIps {
    /// Notes that an instance of the service was written.
    pub fn registered(&mut self, namespace: &Str, name: &Str) {
        let service = (namespace.clone(), name.clone());
        if self.assigned.contains_key(&service) {
            self.unconfirmed.insert(service);
        }
    }

    /// The services whose addresses must be written, with all their addresses.
    ///
    /// A Service's address goes to the mesh service of the same name, or else to the only mesh service among its pods. It stays
    /// assigned while the Service exists, even without pods, because failover depends on it.
    pub fn plan(&self, cluster: &Cluster, ledger: &Ledger) -> Vec<(Service, BTreeSet<Str>)> {
        let mut claims: BTreeMap<&Str, BTreeSet<(bool, &Str, &Str)>> = BTreeMap::new();
        for entry in ledger.entries.values() {
            let (Some(name), Some((service, ips))) = (&entry.name, &entry.virtual_ips) else { continue };
            for ip in ips {
                claims.entry(ip).or_default().insert((name != service, &entry.namespace, name));
            }
        }
        let existing = cluster.cluster_ips();
        let kept = |ips: &BTreeSet<Str>| {
            ips.iter().filter(|ip| existing.contains(ip) && !claims.contains_key(ip)).cloned().collect()
        };
        let mut wanted: BTreeMap<Service, BTreeSet<Str>> =
            self.assigned.iter().map(|(service, ips)| (service.clone(), kept(ips))).collect();
        for (ip, claimants) in &claims {
            if let Some((renamed, namespace, name)) = claimants.first()
                && (!renamed || claimants.len() == 1)
            {
                wanted.entry(((*namespace).clone(), (*name).clone())).or_default().insert((*ip).clone());
            }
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
