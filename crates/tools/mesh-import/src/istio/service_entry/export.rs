//! Copies ServiceEntry destinations to the namespaces they are exported to, because a destination serves only its own namespace.

use crate::{
    budget::{LOOKUP_STEPS, size},
    istio::{Converter, exported_to, sidecar::Egress},
    names::Name,
    object::Object,
};
use std::collections::BTreeSet;
use types::entry::{Destination, EntryKind};

/// The destination for one port of a ServiceEntry.
pub(in crate::istio) struct Written<'a> {
    pub object: &'a Object,
    pub name: Name,
    pub protocol: &'static str,
    pub destination: Destination,
    /// Whether an authorization policy applies to the destination.
    pub has_policy: bool,
}

impl<'a> Converter<'_, 'a> {
    /// Copies each external destination into the namespaces whose callers could not otherwise reach it. Reports those that cannot be
    /// copied.
    pub(in crate::istio) fn export_destinations(&mut self, all: &[Written<'a>], egress: &Egress<'_>) {
        let workloads = self.cx.cluster.workloads.iter().map(|workload| workload.object.namespace.as_str());
        let with_pods = self.services.iter().map(|service| service.namespace.as_str()).chain(workloads);
        let mut restricted: BTreeSet<String> = with_pods.map(str::to_owned).collect();
        restricted.extend(
            egress.restricted.iter().filter(|name| **name != self.config.root).map(|name| (*name).to_owned()),
        );
        restricted.retain(|namespace| egress.is_restricted(namespace));
        let mut taken = BTreeSet::new();
        for Written { name, destination, .. } in all {
            taken.extend(
                destination
                    .addresses
                    .iter()
                    .map(|address| (Name::new(&name.namespace, address), destination.port)),
            );
        }
        for Written { object, name, protocol, destination, has_policy } in all {
            if !object.work(restricted.len(), 1) {
                return;
            }
            let (field, exported) = (object.spec().get("exportTo"), exported_to(object));
            if exported.as_ref().is_some_and(|list| list.iter().all(|other| *other == object.namespace)) {
                continue;
            }
            if *has_policy || !destination.direct {
                field.differs(format!(
                    "its policies, TLS and gateway apply only to callers in {}; repeat the ServiceEntry in the namespaces of the others",
                    object.namespace
                ));
                continue;
            }
            if exported.is_none() && egress.is_mesh_restricted {
                field.differs(
                    "callers reach it only from namespaces that have a Service or workload in the input",
                );
            }
            let namespaces: Vec<&str> = match &exported {
                Some(list) => {
                    list.iter().copied().filter(|namespace| egress.is_restricted(namespace)).collect()
                }
                None => restricted.iter().map(String::as_str).collect(),
            };
            let hosts = object.spec().get("hosts").strings();
            for namespace in namespaces.into_iter().filter(|namespace| *namespace != object.namespace) {
                if !object.work(hosts.len(), LOOKUP_STEPS + egress.patterns(namespace)) {
                    return;
                }
                let is_hidden = self.config.hides_services && exported.is_none();
                if is_hidden || !hosts.iter().all(|host| egress.shows(namespace, &object.namespace, host)) {
                    field.differs("it is not copied to namespaces where a Sidecar or the mesh configuration may hide it from a caller");
                    continue;
                }
                if !object.reserve(4, size(destination)) {
                    return;
                }
                let mut copy = destination.clone();
                // Drop addresses that the namespace already has a ServiceEntry for, because its own entry takes precedence.
                copy.addresses.retain(|address| taken.insert((Name::new(namespace, address), copy.port)));
                if copy.addresses.is_empty() {
                    continue;
                }
                let wanted = Name::new(namespace, &format!("{}-{}", name.name, name.namespace));
                let name = self.destination_name(&self.unused_name(EntryKind::ServiceDefaults, &wanted));
                let defaults = self.cx.entries.defaults(&name, object);
                (defaults.protocol, defaults.destination) = ((*protocol).into(), Some(copy));
                self.admit_callers(&name, exported.is_some().then_some(&[namespace][..]), object);
            }
        }
    }
}
