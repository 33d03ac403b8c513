//! Dispatches queries to the tables.

use super::topics;
use crate::{
    query::{self, all_namespaces, execute, gateways, services},
    scope::Scope,
    store::{Store, nodes, vips},
    topic::TableTopic,
    txn,
};
use types::{
    ServiceName, Str, Tenancy,
    entry::EntryKey,
    query::{ChainParts, Query, QueryResult, VirtualAddresses},
};

impl Store {
    /// Returns the result of a query and its index, which may be 0.
    pub(crate) fn answer(&self, query: &Query, node_meta: &[(Str, Str)]) -> (QueryResult, u64) {
        match query {
            Query::KvGet { tenancy, key } => self.kv.read(tenancy, |t| t.read_key(key)),
            Query::ServiceHealth { tenancy, peer, service, lookup, tags, passing_only } => {
                let request = services::Asked {
                    scope: &Scope::new(tenancy, peer),
                    service,
                    lookup: *lookup,
                    tags,
                    node_meta,
                };
                services::health(self, &request, *passing_only)
            }
            Query::ServiceNodes { tenancy, peer, service, lookup, tags } => {
                let request = services::Asked {
                    scope: &Scope::new(tenancy, peer),
                    service,
                    lookup: *lookup,
                    tags,
                    node_meta,
                };
                services::rows(self, &request)
            }
            Query::ServiceChecks { tenancy, peer, service } => {
                services::checks(self, &Scope::new(tenancy, peer), service, node_meta)
            }
            Query::Services { tenancy, peer } => services::names(self, &Scope::new(tenancy, peer), node_meta),
            Query::ServiceNames { tenancy } => {
                (self.service_names(tenancy, None), self.newest(&topics::topics_of(query, false)))
            }
            Query::Nodes { tenancy, peer } => {
                nodes::read::all(&self.catalog, &Scope::new(tenancy, peer), node_meta)
            }
            Query::NodeServices { tenancy, peer, node } => {
                nodes::read::services(&self.catalog, &Scope::new(tenancy, peer), node)
            }
            Query::NodeChecks { tenancy, peer, node } => {
                nodes::read::checks(&self.catalog, &Scope::new(tenancy, peer), node)
            }
            Query::Failing { tenancy } => nodes::read::failing(&self.catalog, &Scope::local(tenancy)),
            Query::NodeState { tenancy, node } => nodes::read::state(&self.catalog, tenancy, node),
            Query::ChecksInState { tenancy, peer, state } => {
                nodes::read::checks_in_state(&self.catalog, &Scope::new(tenancy, peer), state, node_meta)
            }
            Query::KvList { tenancy, prefix } => self.kv.read(tenancy, |t| t.read_list(prefix)),
            Query::KvKeys { tenancy, prefix, separator } => {
                self.kv.read(tenancy, |t| t.read_keys(prefix, separator))
            }
            Query::External(query) => (QueryResult::External(self.read_external(query)), self.row_index()),
            Query::BelowMinimum(only) => {
                (QueryResult::BelowMinimum(self.below_minimum(only.as_ref())), self.row_index())
            }
            Query::KvReplicas(tenancy) => {
                let rows = self.replicas.of(tenancy.as_ref()).map(|(_, row)| row.clone());
                (QueryResult::KvReplicas(rows.collect()), self.row_index())
            }
            Query::KvHistory(query) => (QueryResult::KvHistory(self.read_history(query)), self.row_index()),
            Query::ConfigEntry { tenancy, kind, name } => {
                self.entries.read_entry(tenancy, &EntryKey::new(*kind, name))
            }
            Query::ConfigEntries { tenancy, kind } => self.entries.read_list(tenancy, *kind),
            Query::Intentions { tenancy, about, names } => {
                self.entries.read_intentions(tenancy, *about, names)
            }
            Query::Chain { tenancy, service } => self.chain_parts(tenancy, service),
            // A change query returns the full listing here. `acl::changes` computes the changes later, because they depend on the caller's
            // permissions.
            Query::Changes(query) => query::run_query(self, &query.listing, node_meta),
            Query::Merged(query) => self.merged(query, node_meta),
            Query::AllNamespaces { partition, query } => {
                all_namespaces::answer(self, partition, query, |query| self.answer(query, node_meta))
            }
            Query::GatewayServices { tenancy, gateway } => {
                let (rows, index) = gateways::gateway_services(self, tenancy, gateway);
                (QueryResult::GatewayServices(rows), index)
            }
            Query::KindHealth { tenancy, kind } => {
                let scope = Scope { tenancy: tenancy.clone(), peer: Default::default() };
                services::of_kind(self, &scope, Some(kind), node_meta)
            }
            Query::Instances { tenancy } => {
                let scope = Scope { tenancy: tenancy.clone(), peer: Default::default() };
                services::of_kind(self, &scope, None, node_meta)
            }
            Query::PeerInstances { tenancy, peer: Some(peer) } => {
                services::of_kind(self, &Scope::new(tenancy, peer), None, node_meta)
            }
            Query::PeerInstances { tenancy, peer: None } => {
                let scopes = self.catalog.services.iter().filter(|(scope, _)| scope.tenancy == *tenancy);
                let rows = scopes.flat_map(|(scope, _)| services::instances(self, &scope, None, node_meta));
                (QueryResult::ServiceHealth(rows.collect()), self.newest(&topics::topics_of(query, false)))
            }
            Query::GroupHealth(lookup) => self.read_group(lookup, node_meta),
            Query::AllConfigEntries => {
                let entries = self.entries.iter().flat_map(|(_, t)| t.list(None)).cloned().collect();
                (QueryResult::ConfigEntries(entries), self.topic_index(&TableTopic::ConfigEntries.into()))
            }
            Query::FederationStates | Query::MeshGateways => self.federation.read_all(),
            Query::FederationState { datacenter } => self.federation.read_one(datacenter),
            Query::Session { tenancy, id } => self.sessions.read(tenancy, |t| t.read_one(id)),
            Query::Sessions { tenancy } => self.sessions.read(tenancy, |t| t.read_all()),
            Query::NodeSessions { tenancy, node } => {
                self.sessions.read(tenancy, |t| t.read_on_node(&node.folded()))
            }
            Query::Deadlines { keys_max } => query::deadlines(self, *keys_max as usize),
            Query::Txn(read) => (QueryResult::Txn(txn::read(self, &read.0)), self.row_index()),
            Query::Coordinates { tenancy, node, segment } => {
                self.coordinates.read(&Scope::local(&tenancy.node_scope()), node.as_ref(), segment.as_ref())
            }
            Query::Partitions { name } => self.tenancies.read_partitions(name.as_ref()),
            Query::PartitionDetails { name } => self.tenancies.read_details(name.as_ref()),
            Query::Namespaces { partition, name } => self.tenancies.read_namespaces(partition, name.as_ref()),
            Query::PreparedQueries { id } => self.queries.read(id.as_ref()),
            Query::Execute(request) => {
                let executed = execute::execute(self, request);
                (QueryResult::Executed(Box::new(executed)), self.queries.index)
            }
            Query::Acl(query) => self.acl.read(query),
            Query::Peering(query) => self.read_peering(query),
            Query::ExportResources { partition } => self.read_export_resources(partition),
            Query::Tenancies => self.tenancies.read_all(),
            Query::Usage => self.read_usage(),
            Query::Overview { tenancy } => self.read_overview(tenancy),
            Query::CaRoots => self.authority.read_roots(),
            Query::CaConfig => self.authority.read_config(),
            Query::Autopilot => self.autopilot.read(),
            Query::ByAddress { address } => nodes::read::by_address(&self.catalog, *address),
            Query::VirtualIp { tenancy, peer, service } => {
                self.vips.read(&Scope::new(tenancy, peer), service)
            }
        }
    }

    fn chain_parts(&self, tenancy: &Tenancy, service: &ServiceName) -> (QueryResult, u64) {
        let (scope, name) = (Scope::local(tenancy), service.folded());
        let (entries, changed) = self.entries.of_chain(tenancy, service);
        let addresses = self.vips.get(&scope, &name).map(|vip| VirtualAddresses {
            own: vips::address(vip.number),
            manual: vip.manual.iter().map(|a| Str::from(a.to_string())).collect(),
        });
        let trust_domain = self.authority.trust_domain();
        let index = changed.max(self.vips.index(&scope, &name)).max(self.authority.roots_index());
        (QueryResult::Chain(Box::new(ChainParts { entries, trust_domain, addresses })), index)
    }

    fn merged(&self, query: &Query, node_meta: &[(Str, Str)]) -> (QueryResult, u64) {
        let (mut result, index) = self.answer(query, node_meta);
        let Some(tenancy) = topics::merge_tenancy(query) else { return (result, index) };
        self.entries.merge_into(tenancy, &mut result);
        let changed = topics::MERGED_KINDS.map(|kind| self.entries.kind_index(kind));
        (result, changed.into_iter().fold(index, u64::max))
    }
}
