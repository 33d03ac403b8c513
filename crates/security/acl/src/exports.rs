//! Cross-partition reads. An `exported-services` entry lets the tokens of a consuming partition read the exported services.

use crate::{
    caller::Caller,
    permission::{Level, Resource},
    reads::sees_entry,
};
use catalog::{Store, Topic};
use std::{collections::BTreeMap, sync::Arc};
use types::{
    Str, Tenancy,
    entry::{ConfigEntry, EntryBody, EntryKind, ExportConsumer, ExportedService, ExportedServices},
    names::{ANY, fold},
    query::{Query, ServiceLookup},
    record::{HealthCheck, Node, NodeService, ServiceKind},
};

static TOPICS: [Topic; 2] =
    [Topic::EveryConfigKind(EntryKind::ExportedServices), Topic::EveryConfigKind(EntryKind::SamenessGroup)];

/// Returns the extra change topics that a blocking query must watch. A new service export could make more of its rows visible to the
/// caller.
pub fn topics(caller: &Caller, query: &Query) -> &'static [Topic] {
    if importer(caller, query).is_some() { &TOPICS } else { &[] }
}

/// Returns the caller's partition, if the query reads a different partition and the caller may read imported services.
fn importer<'a>(caller: &'a Caller, query: &Query) -> Option<&'a str> {
    let home = caller.rights.partition()?;
    (reads_elsewhere(query, home) && imports(caller, home)).then_some(home)
}

fn imports(caller: &Caller, home: &str) -> bool {
    [Resource::Service, Resource::Node]
        .into_iter()
        .all(|resource| caller.rights.reads_imports(resource, home))
}

#[expect(clippy::wildcard_enum_match_arm, reason = "exports grant nothing for a query that is not listed")]
fn reads_elsewhere(query: &Query, home: &str) -> bool {
    match query {
        Query::ServiceHealth { lookup: ServiceLookup::Ingress | ServiceLookup::ApiGateway, .. } => false,
        Query::Services { tenancy, peer }
        | Query::ServiceNodes { tenancy, peer, .. }
        | Query::ServiceHealth { tenancy, peer, .. }
        | Query::ServiceChecks { tenancy, peer, .. }
        | Query::VirtualIp { tenancy, peer, .. } => peer.is_local() && tenancy.partition() != home,
        Query::KindHealth { tenancy, .. }
        | Query::Instances { tenancy }
        | Query::ServiceNames { tenancy }
        | Query::Chain { tenancy, .. } => tenancy.partition() != home,
        // A mesh gateway lists partitions to find the ones to route to.
        Query::Partitions { .. } | Query::PartitionDetails { .. } => true,
        // These queries can fail over to other partitions.
        Query::GroupHealth(_) | Query::Execute(_) => true,
        Query::Merged(query) | Query::AllNamespaces { query, .. } => reads_elsewhere(query, home),
        Query::Changes(query) => reads_elsewhere(&query.listing, home),
        _ => false,
    }
}

/// Redacts the `exported-services` entries of a discovery chain, if the caller may not read them. Exports to partitions where the caller
/// has `service:write` are kept, because the caller's proxies need those exports.
pub(crate) fn reduce_for_chain(caller: &Caller, entries: &mut Vec<Arc<ConfigEntry>>) {
    let reduced = |entry: &Arc<ConfigEntry>| {
        if let EntryBody::ExportedServices(exports) = &entry.body
            && !sees_entry(caller, entry)
        {
            let exports = exports_to_proxies(caller, &entry.tenancy, exports, entries);
            return Arc::new(ConfigEntry {
                tenancy: entry.tenancy.clone(),
                body: EntryBody::ExportedServices(Box::new(exports)),
                index: entry.index,
                ..ConfigEntry::new(entry.kind(), &entry.name)
            });
        }
        Arc::clone(entry)
    };
    *entries = entries.iter().map(reduced).collect();
}

/// Keeps only the exports whose consumer is a partition in which the caller may run proxies. Sameness groups are looked up in `entries`.
fn exports_to_proxies(
    caller: &Caller,
    owner: &Tenancy,
    exports: &ExportedServices,
    entries: &[Arc<ConfigEntry>],
) -> ExportedServices {
    let mut decided = BTreeMap::<Str, bool>::new();
    let mut has_proxies = |partition: &str| {
        let decide = |name: &Str| name == ANY || caller.rights.writes_a_service(name);
        !partition.is_empty() && *decided.entry(fold(partition)).or_insert_with_key(decide)
    };
    let mut is_needed = |consumer: &ExportConsumer| {
        let is_its_group = |entry: &&Arc<ConfigEntry>| {
            entry.tenancy == *owner && entry.name.eq_ignore_ascii_case(&consumer.sameness_group)
        };
        has_proxies(&consumer.partition)
            || entries.iter().filter(is_its_group).any(|entry| {
                matches!(&entry.body, EntryBody::SamenessGroup(group)
                    if group.members.iter().any(|member| has_proxies(&member.partition)))
            })
    };
    let reduced = |service: &ExportedService| {
        let consumers = Vec::from_iter(service.consumers.iter().filter(|c| is_needed(c)).cloned());
        (!consumers.is_empty()).then(|| ExportedService { consumers, ..service.clone() })
    };
    let services = exports.services.iter().filter_map(reduced).collect();
    ExportedServices { services, ..ExportedServices::default() }
}

/// Read access granted by other partitions' exports to the caller's partition. The caller's `deny` rules override it.
#[derive(Clone, Copy)]
pub(crate) struct Exports<'a> {
    store: &'a Store,
    caller: &'a Caller,
    to: &'a str,
}

impl<'a> Exports<'a> {
    /// Returns the exported services that the caller can see in this query; `None` if exports cannot make more of its rows visible.
    pub(crate) fn for_read(store: &'a Store, caller: &'a Caller, query: &Query) -> Option<Self> {
        importer(caller, query).map(|to| Self { store, caller, to })
    }

    /// The caller's view of the services exported to its partition; `None` if it may not read them.
    pub(crate) fn of(store: &'a Store, caller: &'a Caller) -> Option<Self> {
        caller.rights.partition().filter(|home| imports(caller, home)).map(|to| Self { store, caller, to })
    }

    /// Whether the partition `from` exports anything to the caller's partition.
    pub(crate) fn partition(self, from: &str) -> bool {
        from != self.to && self.store.exports_to_partition(from, self.to)
    }

    pub(crate) fn service(self, owner: &Tenancy, name: &str) -> bool {
        owner.partition() != self.to
            && !self.denies(Resource::Service, owner, name)
            && self.store.is_exported_to_partition(owner, name, self.to)
    }

    /// Whether exports make this instance readable. They cover the instances and sidecars of an exported service, and the mesh gateways of
    /// an exporting partition. A `deny` rule overrides them.
    pub(crate) fn instance(self, node: &Node, service: &NodeService) -> bool {
        let proxy = service.proxy.as_ref().filter(|_| service.kind == ServiceKind::ConnectProxy);
        let granted = service.peer.is_local()
            && match service.kind == ServiceKind::MeshGateway {
                true => self.partition(service.tenancy.partition()),
                false => self.service(
                    &service.tenancy,
                    proxy.map_or(service.service.as_str(), |p| p.destination_service_name.as_str()),
                ),
            };
        granted && self.stand_in(node, service)
    }

    /// Whether no `deny` rule applies to this instance or its node. It does not check that the instance's service is exported.
    pub(crate) fn stand_in(self, node: &Node, service: &NodeService) -> bool {
        !self.denies(Resource::Node, &node.tenancy.node_scope(), &node.name)
            && !self.denies(Resource::Service, &service.tenancy, &service.service)
    }

    pub(crate) fn check(self, check: &HealthCheck) -> bool {
        !check.service_id.is_empty()
            && self.service(&check.tenancy, &check.service_name)
            && !self.denies(Resource::Node, &check.tenancy.node_scope(), &check.node)
    }

    fn denies(self, resource: Resource, tenancy: &Tenancy, name: &str) -> bool {
        self.caller.rights.level(resource, tenancy, Some(name)) == Some(Level::Deny)
    }
}
