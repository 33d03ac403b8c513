//! What a partition exports and imports, with wildcards and sameness groups expanded.

use crate::{
    query::gateways::standing_gateways,
    scope::Scope,
    store::Store,
    topic::{TableTopic, Topic},
};
use service_config::{View, sameness::Member};
use smallvec::SmallVec;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use types::{
    PeerName, Str, Tenancy,
    entry::{ConfigEntry, EntryBody, EntryKey, EntryKind, ExportConsumer, ExportedServices, ServiceRef},
    names::{ANY, SERVER_SERVICE, fold},
    peering::{Export, ImportedService, PeeringQuery, TrustBundle},
    record::ServiceKind,
};

/// Kinds of entries that give a service a discovery chain of its own.
const CHAIN_KINDS: [EntryKind; 3] =
    [EntryKind::ServiceRouter, EntryKind::ServiceSplitter, EntryKind::ServiceResolver];

pub(crate) fn topics(query: &PeeringQuery) -> SmallVec<Topic, 2> {
    let with_entries = |other: EntryKind, tables: &[TableTopic]| {
        let kinds =
            [EntryKind::ExportedServices, EntryKind::SamenessGroup, EntryKind::ServiceDefaults, other];
        let kinds = kinds.into_iter().chain(CHAIN_KINDS).map(Topic::EveryConfigKind);
        kinds.chain(tables.iter().copied().map(Topic::from)).collect()
    };
    match query {
        PeeringQuery::Peerings { .. } => SmallVec::from([TableTopic::Peerings.into()]),
        PeeringQuery::TrustBundles { service: None, .. } => SmallVec::from([TableTopic::TrustBundles.into()]),
        PeeringQuery::TrustBundles { .. } => {
            with_entries(EntryKind::ProxyDefaults, &[TableTopic::TrustBundles])
        }
        PeeringQuery::Exports { .. } => {
            with_entries(EntryKind::TerminatingGateway, &[TableTopic::ServiceKinds])
        }
        PeeringQuery::Imports { .. } => {
            with_entries(EntryKind::TerminatingGateway, &[TableTopic::ServiceKinds, TableTopic::Imports])
        }
    }
}

/// Case-folded names of a service's consumers.
#[derive(Default)]
struct Consumers {
    peers: BTreeSet<Str>,
    partitions: BTreeSet<Str>,
}

/// Whether a list of lower-cased consumer partition names includes `partition`, by name or as `*`.
fn includes<'a>(partitions: impl IntoIterator<Item = &'a Str>, partition: &str) -> bool {
    let wanted = Tenancy::new(partition, "");
    partitions.into_iter().any(|name| name == ANY || name == wanted.partition())
}

impl Store {
    /// Whether a service is exported to another partition, by name, wildcard or sameness group.
    pub fn is_exported_to_partition(&self, owner: &Tenancy, service: &str, partition: &str) -> bool {
        includes(&self.consumers_of(owner, service).partitions, partition)
    }

    /// Whether the partition `from` exports anything to the partition `to`.
    pub fn exports_to_partition(&self, from: &str, to: &str) -> bool {
        let home = Tenancy::new(from, "");
        let services = self.exported_services(&home).into_iter().flat_map(|entry| &entry.services);
        let consumers = self.expand(&home, services.flat_map(|service| &service.consumers));
        includes(&consumers.partitions, to)
    }

    /// The topics that a blocking `query` must watch, given the current state.
    pub(crate) fn peering_topics(&self, query: &PeeringQuery) -> SmallVec<Topic, 2> {
        // If the partition has no trust bundles, do not watch config entries. Every proxy runs this query, so each config entry change
        // would wake them all.
        if let PeeringQuery::TrustBundles { partition, .. } = query
            && self.peerings.in_partition(partition).all(|row| row.bundle.is_none())
        {
            return SmallVec::from([TableTopic::TrustBundles.into()]);
        }
        topics(query)
    }

    fn stored_entry(&self, owner: &Tenancy, kind: EntryKind, name: &str) -> Option<&Arc<ConfigEntry>> {
        self.entry_table(owner)?.get(&EntryKey::new(kind, name))
    }

    fn exported_services(&self, home: &Tenancy) -> Option<&ExportedServices> {
        let entry = self.stored_entry(home, EntryKind::ExportedServices, home.partition())?;
        if let EntryBody::ExportedServices(body) = &entry.body { Some(body) } else { None }
    }

    fn consumers_of(&self, owner: &Tenancy, service: &str) -> Consumers {
        let (home, service) = (owner.node_scope(), fold(service));
        let entry = self.exported_services(&home);
        self.expand(&home, entry.into_iter().flat_map(|entry| entry.consumers(owner.namespace(), &service)))
    }

    /// Replaces sameness groups with their members. A missing group expands to nothing.
    fn expand<'a>(&self, home: &Tenancy, listed: impl Iterator<Item = &'a ExportConsumer>) -> Consumers {
        let mut all = Consumers::default();
        let view = View::new(&*self.entries, home);
        for member in listed.flat_map(|consumer| view.expand(consumer)) {
            match member {
                Member::Peer(name) => all.peers.insert(name),
                Member::Partition(name) => name != home.partition() && all.partitions.insert(name),
            };
        }
        all
    }

    /// Routers, splitters and resolvers of a partition.
    fn chain_entries<'a>(&'a self, home: &'a Tenancy) -> impl Iterator<Item = &'a Arc<ConfigEntry>> {
        let tables = self.entries.iter().filter(move |(scope, _)| scope.tenancy.node_scope() == *home);
        tables.flat_map(|(_, table)| CHAIN_KINDS.into_iter().flat_map(move |kind| table.list(Some(kind))))
    }

    /// The services that a wildcard export matches, keyed by tenancy and case-folded name. They include non-proxy services, the
    /// destinations of sidecars, and services that have a discovery chain.
    fn exportable(&self, home: &Tenancy) -> BTreeMap<(Tenancy, Str), Str> {
        let mut all = BTreeMap::new();
        // If names differ only in case, the last one wins.
        let mut add = |owner: &Tenancy, name: &Str| all.insert((owner.clone(), fold(name)), name.clone());
        let nodes = Scope::local(home);
        let tables: Vec<_> =
            self.catalog.services.iter().filter(|(scope, _)| scope.of_nodes() == nodes).collect();
        for (scope, table) in &tables {
            for name in table.connect.keys() {
                add(&scope.tenancy, name);
            }
        }
        for entry in self.chain_entries(home) {
            add(&entry.tenancy, &entry.name);
        }
        for (scope, table) in &tables {
            let groups = table.groups.values();
            let typical =
                groups.filter(|g| g.instances.values().any(|i| i.service.kind == ServiceKind::Typical));
            for name in typical.filter_map(|group| group.name()) {
                add(&scope.tenancy, name);
            }
        }
        all
    }

    fn is_in_mesh(&self, owner: &Tenancy, folded: &Str) -> bool {
        let scope = Scope::local(owner);
        self.catalog.services.get(&scope).is_some_and(|table| table.connect.contains_key(folded))
            || CHAIN_KINDS.iter().any(|kind| self.stored_entry(owner, *kind, folded).is_some())
            || !standing_gateways(self, &scope, folded).is_empty()
    }

    pub(super) fn exports(&self, home: &Tenancy) -> Vec<Export> {
        let Some(entry) = self.exported_services(home) else { return Vec::new() };
        let known = if entry.has_wildcards() { self.exportable(home) } else { BTreeMap::new() };
        let mut all = BTreeMap::<(Str, Str), (Str, Consumers)>::new();
        for listed in entry.services.iter().filter(|listed| !listed.consumers.is_empty()) {
            let consumers = self.expand(home, listed.consumers.iter());
            let mut add = |owner: &Tenancy, name: &Str| {
                let key = (Str::new(owner.namespace()), fold(name));
                let (_, known) = all.entry(key).or_insert_with(|| (name.clone(), Consumers::default()));
                known.peers.extend(consumers.peers.iter().cloned());
                known.partitions.extend(consumers.partitions.iter().cloned());
            };
            let (wanted, name) = (Tenancy::new(home.partition(), &listed.namespace), fold(&listed.name));
            if name != ANY && listed.namespace != ANY {
                add(&wanted, &listed.name);
                continue;
            }
            for ((owner, folded), spelled) in &known {
                if wanted.covers(owner) && (name == ANY || name == *folded) {
                    add(owner, spelled);
                }
            }
        }
        let exported = all.into_iter().filter(|((_, folded), _)| folded != SERVER_SERVICE);
        exported
            .map(|((namespace, folded), (name, consumers))| {
                let tenancy = Tenancy::new(home.partition(), &namespace);
                Export {
                    in_mesh: self.is_in_mesh(&tenancy, &folded),
                    tenancy,
                    service: name.into(),
                    peers: consumers.peers.into_iter().collect(),
                    partitions: consumers.partitions.into_iter().collect(),
                }
            })
            .collect()
    }

    /// Answers [`PeeringQuery::Imports`]: the services of peers, then those of other partitions.
    pub(super) fn imports(&self, home: &Tenancy) -> Vec<ImportedService> {
        let mut all = Vec::new();
        for row in self.peerings.in_partition(home.partition()) {
            let peer = PeerName::new(&row.peering.name);
            all.extend(row.names.iter().map(|(namespace, name)| {
                let tenancy = Tenancy::new(home.partition(), namespace);
                let table = self.catalog.services.get_for(&tenancy, &peer);
                let in_mesh = table.is_some_and(|table| table.connect.contains_key(&fold(name)));
                ImportedService { tenancy, peer: peer.clone(), service: name.clone().into(), in_mesh }
            }));
        }
        let homes =
            self.entries.iter().map(|(scope, _)| scope.tenancy).filter(|t| *t == t.node_scope() && t != home);
        for other in homes.filter(|other| self.exports_to_partition(other.partition(), home.partition())) {
            let exports = self.exports(&other).into_iter();
            let ours = exports.filter(|export| includes(&export.partitions, home.partition()));
            all.extend(ours.map(|Export { tenancy, service, in_mesh, .. }| ImportedService {
                tenancy,
                peer: PeerName::default(),
                service,
                in_mesh,
            }));
        }
        all
    }

    pub(super) fn trust_bundles(
        &self,
        home: &Tenancy,
        service: Option<&ServiceRef>,
    ) -> Vec<Arc<TrustBundle>> {
        let rows = self.peerings.in_partition(home.partition());
        let mut bundles: Vec<_> = rows.filter_map(|row| row.bundle.clone()).collect();
        if let Some(service) = service.filter(|_| !bundles.is_empty()) {
            let peers = self.peers_reaching(home, &service.owner(home), service);
            bundles.retain(|bundle| peers.contains(&bundle.peer));
        }
        bundles
    }

    /// Peers to which a service is exported, either directly or as a target of an exported discovery chain.
    fn peers_reaching(&self, home: &Tenancy, owner: &Tenancy, service: &str) -> BTreeSet<Str> {
        if owner.partition() != home.partition() {
            return BTreeSet::new();
        }
        let mut peers = self.consumers_of(owner, service).peers;
        // Add the peers of each exported discovery chain that targets this service. Such a chain depends on the service's
        // `service-resolver` key.
        let resolver = (owner.clone(), EntryKey::new(EntryKind::ServiceResolver, service));
        for entry in self.chain_entries(home) {
            let more = self.consumers_of(&entry.tenancy, &entry.name).peers;
            if !more.is_subset(&peers)
                && self.entries.chain_keys(&entry.tenancy, &entry.name).contains(&resolver)
            {
                peers.extend(more);
            }
        }
        peers
    }
}
