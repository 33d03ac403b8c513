//! Looks up the index at which a topic last changed.

use crate::{
    query::services,
    store::Store,
    topic::{TableTopic, Topic},
};

/// Whether a topic's index is stored in a table of imported rows. Such a table is dropped when it becomes empty.
fn covers_imports(topic: &Topic) -> bool {
    let (Topic::Nodes(scope)
    | Topic::NodeServices(scope, _)
    | Topic::NodeChecks(scope, _)
    | Topic::ServiceNames(scope)
    | Topic::ServiceRows(scope)
    | Topic::Service(scope, _)
    | Topic::Connect(scope, _)
    | Topic::Checks(scope)
    | Topic::CheckState(scope, _)) = topic
    else {
        return *topic == TableTopic::Checks.into();
    };
    !scope.peer.is_local()
}

impl Store {
    /// The Raft index at which a topic last changed. Only a snapshot restore can lower it.
    ///
    /// It may advance without a change: the topic of a missing object advances whenever any object of that kind is deleted.
    pub fn topic_index(&self, topic: &Topic) -> u64 {
        let index = self.stored_index(topic).max(self.lineage.floor);
        if covers_imports(topic) { index.max(self.peerings.index.dropped) } else { index }
    }

    pub(crate) fn newest(&self, topics: &[Topic]) -> u64 {
        topics.iter().map(|topic| self.topic_index(topic)).max().unwrap_or(0)
    }

    fn stored_index(&self, topic: &Topic) -> u64 {
        let (nodes, tables) = (&self.catalog.nodes, &self.catalog.services);
        match topic {
            Topic::Nodes(s) => nodes.get(s).map_or(0, |t| t.index),
            Topic::NodeServices(s, name) => nodes.get(s).map_or(0, |t| t.services_index(name)),
            Topic::NodeChecks(s, name) => nodes.get(s).map_or(0, |t| t.checks_index(name)),
            Topic::ServiceNames(s) => tables.get(s).map_or(0, |t| t.names_index),
            Topic::ServiceRows(s) => tables.get(s).map_or(0, |t| t.rows_index),
            Topic::Service(s, name) => tables.get(s).map_or(0, |t| t.group_index(name)),
            Topic::VirtualIp(s, name) => self.vips.index(s, name),
            Topic::Connect(s, name) => {
                let own = tables.get(s).map_or(0, |t| t.connect_index(name));
                own.max(services::gateways_index(self, s, name))
            }
            Topic::Checks(s) => tables.get(s).map_or(0, |t| t.checks_index),
            Topic::CheckState(s, state) => tables.get(s).map_or(0, |t| t.state_index(*state)),
            Topic::Addresses => self.catalog.rows_index,
            Topic::Kv(tenancy, key) => self.kv_table(tenancy).map_or(0, |t| t.key_index(key)),
            Topic::KvPrefix(tenancy, prefix) => self.kv_table(tenancy).map_or(0, |t| t.prefix_index(prefix)),
            Topic::ConfigEntry(tenancy, key) => self.entry_table(tenancy).map_or(0, |t| t.entry_index(key)),
            Topic::ConfigKind(tenancy, kind) => self.entry_table(tenancy).map_or(0, |t| t.kind_index(*kind)),
            Topic::ConfigEntries(tenancy) => self.entry_table(tenancy).map_or(0, |t| t.index()),
            Topic::Namespace(_) => self.tenancies.index,
            Topic::Acl(topic) => self.acl.index(topic),
            Topic::Session(tenancy, id) => self.session_table(tenancy).map_or(0, |t| t.session_index(id)),
            Topic::Sessions(tenancy) => self.session_table(tenancy).map_or(0, |t| t.index),
            Topic::NodeSessions(tenancy, node) => {
                self.session_table(tenancy).map_or(0, |t| t.node_index(node))
            }
            Topic::Coordinates(_) => self.coordinates.index,
            Topic::Coordinate(s, node) => self.coordinates.node_index(s, node),
            Topic::EveryConfigKind(kind) => self.entries.kind_index(*kind),
            Topic::TableTopic(table) => self.table_index(*table),
        }
    }

    fn table_index(&self, table: TableTopic) -> u64 {
        match table {
            TableTopic::CaRoots => self.authority.roots_index(),
            TableTopic::CaConfig => self.authority.config_index(),
            TableTopic::Autopilot => self.autopilot.index.modify,
            TableTopic::FederationStates => self.federation.index,
            TableTopic::ConfigEntries => self.entries.iter().map(|(_, t)| t.index()).max().unwrap_or(0),
            TableTopic::Tenancies => self.tenancies.index,
            TableTopic::Checks => {
                self.catalog.services.iter().map(|(_, t)| t.checks_index).max().unwrap_or(0)
            }
            TableTopic::ServiceKinds => {
                let local = self.catalog.services.iter().filter(|(scope, _)| scope.peer.is_local());
                local.map(|(_, t)| t.rows_index).max().unwrap_or(0)
            }
            TableTopic::Peerings => self.peerings.index.rows,
            TableTopic::TrustBundles => self.peerings.index.bundles,
            TableTopic::Imports => self.peerings.index.imports,
            TableTopic::PreparedQueries => self.queries.index,
            TableTopic::Deadlines => {
                let sessions = self.sessions.iter().map(|(_, t)| t.index);
                sessions.chain(self.kv.iter().map(|(_, t)| t.expiries_index())).max().unwrap_or(0)
            }
        }
    }
}
