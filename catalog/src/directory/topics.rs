//! Maps each query to the topics that its result depends on.

use crate::{
    query::{all_namespaces::with_tenancy, sameness},
    scope::Scope,
    store::{
        Store,
        entries::{has_derived_status, intention_keys},
        nodes::read::may_be_node_id,
    },
    topic::{AclTopic, CheckState, TableTopic, Topic},
};
use service_config::api_gateway::STATUS_INPUTS;
use smallvec::SmallVec;
use types::{
    Tenancy,
    entry::{EntryKey, EntryKind},
    names::fold,
    query::{IntentionsAbout, Query, ServiceLookup},
};

const CHAIN_KINDS: [EntryKind; 7] = [
    EntryKind::ServiceRouter,
    EntryKind::ServiceSplitter,
    EntryKind::ServiceResolver,
    EntryKind::ServiceDefaults,
    EntryKind::ProxyDefaults,
    EntryKind::ExportedServices,
    EntryKind::SamenessGroup,
];
/// Kinds of config entries that are merged into proxy and gateway registrations.
pub(crate) const MERGED_KINDS: [EntryKind; 2] = [EntryKind::ServiceDefaults, EntryKind::ProxyDefaults];

/// Returns the query's tenancy if the query supports merging central configuration into its service instances.
pub(crate) fn merge_tenancy(query: &Query) -> Option<&Tenancy> {
    let (Query::ServiceNodes { tenancy, .. }
    | Query::ServiceHealth { tenancy, .. }
    | Query::NodeServices { tenancy, .. }) = query
    else {
        return None;
    };
    Some(tenancy)
}

fn groups_of(tenancy: &Tenancy) -> Topic {
    Topic::ConfigKind(tenancy.node_scope(), EntryKind::SamenessGroup)
}

fn wildcard_intentions(tenancy: &Tenancy) -> Topic {
    Topic::ConfigKind(tenancy.all_namespaces(), EntryKind::ServiceIntentions)
}

/// Returns the topics to watch for a result that may include an instance of any service in `scope`.
pub(crate) fn any_instance(scope: Scope) -> [Topic; 3] {
    [Topic::Checks(scope.of_nodes()), Topic::Checks(scope.clone()), Topic::ServiceRows(scope)]
}

/// Returns the topics to watch for a gateway's linked services, which may be in any namespace.
pub(crate) fn gateway_services(tenancy: &Tenancy) -> Vec<Topic> {
    let own = [EntryKind::IngressGateway, EntryKind::TerminatingGateway];
    let own = own.into_iter().map(|kind| Topic::ConfigKind(tenancy.clone(), kind));
    // The inputs of bindings include `service-defaults`, which also define the destinations of a terminating gateway.
    own.chain(STATUS_INPUTS.map(Topic::EveryConfigKind)).chain([Topic::Addresses]).collect()
}

/// Returns the topics to watch for the API gateways, in any namespace, that route to a service.
pub(crate) fn api_gateways() -> Vec<Topic> {
    let bindings = STATUS_INPUTS.into_iter().map(Topic::EveryConfigKind);
    bindings.chain([Topic::Addresses, TableTopic::Checks.into()]).collect()
}

/// Returns the topics to watch for the ingress gateways, in any namespace, that expose a service.
pub(crate) fn ingress_gateways() -> [Topic; 3] {
    [Topic::Addresses, TableTopic::Checks.into(), Topic::EveryConfigKind(EntryKind::IngressGateway)]
}

/// Widens `topic` to every namespace, including namespaces that do not exist yet.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other topics of a listing do not depend on its namespace"
)]
fn in_any_namespace(topic: Topic) -> SmallVec<Topic, 2> {
    match topic {
        Topic::ServiceNames(_) | Topic::ServiceRows(_) => SmallVec::from([Topic::Addresses]),
        Topic::Service(..) => SmallVec::from([Topic::Addresses, TableTopic::Checks.into()]),
        Topic::Checks(_) | Topic::CheckState(..) => SmallVec::from([TableTopic::Checks.into()]),
        Topic::ConfigKind(_, kind) => SmallVec::from([Topic::EveryConfigKind(kind)]),
        Topic::ConfigEntries(_) => SmallVec::from([TableTopic::ConfigEntries.into()]),
        other => SmallVec::from([other]),
    }
}

/// The topics that a blocking query subscribes to. The next change to the query's result in `store` notifies at least one of them.
///
/// For proxy queries these are narrower than [`topics_of`], so that a write wakes only the affected proxies.
#[expect(clippy::wildcard_enum_match_arm, reason = "`topics_of` is exhaustive and always sufficient")]
pub fn wake_topics(store: &Store, query: &Query, narrowed: bool) -> SmallVec<Topic, 2> {
    match query {
        Query::Chain { tenancy, service } => {
            let keys = store.entries.chain_keys(tenancy, service);
            let others =
                [TableTopic::CaRoots.into(), Topic::VirtualIp(Scope::local(tenancy), service.folded())];
            keys.into_iter().map(|(owner, key)| Topic::ConfigEntry(owner, key)).chain(others).collect()
        }
        Query::Intentions { tenancy, about: IntentionsAbout::Destination, names } => intention_keys(names)
            .into_iter()
            .map(|key| Topic::ConfigEntry(tenancy.clone(), key))
            .chain([groups_of(tenancy), wildcard_intentions(tenancy)])
            .collect(),
        Query::Peering(query) => store.peering_topics(query),
        Query::GroupHealth(lookup) => store.group_topics(lookup),
        _ => topics_of(query, narrowed),
    }
}

/// Returns the topics that a blocking `query` must watch. Whenever its result changes, the highest [`Store::topic_index`] among them
/// advances. `narrowed` is true if rows are filtered by node metadata or a filter expression.
pub fn topics_of(query: &Query, narrowed: bool) -> SmallVec<Topic, 2> {
    match query {
        Query::Nodes { tenancy, peer } => {
            SmallVec::from([Topic::Nodes(Scope::new(tenancy, peer).of_nodes())])
        }
        // A filtered listing watches all service rows, because the filter can match any field of an instance or its node.
        Query::Services { tenancy, peer } if narrowed => {
            SmallVec::from([Topic::ServiceRows(Scope::new(tenancy, peer))])
        }
        Query::Services { tenancy, peer } => SmallVec::from([Topic::ServiceNames(Scope::new(tenancy, peer))]),
        Query::ServiceNames { tenancy } => {
            SmallVec::from([Topic::ServiceNames(Scope::local(tenancy)), groups_of(tenancy)])
        }
        Query::ServiceNodes { tenancy, peer, service, lookup, .. }
        | Query::ServiceHealth { tenancy, peer, service, lookup, .. } => {
            let scope = Scope::new(tenancy, peer);
            match lookup {
                ServiceLookup::Plain => SmallVec::from([Topic::Service(scope, service.folded())]),
                // A Connect lookup also returns terminating gateways, so watch their config entries too.
                ServiceLookup::Connect => SmallVec::from([
                    Topic::Connect(scope, service.folded()),
                    Topic::EveryConfigKind(EntryKind::TerminatingGateway),
                ]),
                ServiceLookup::Ingress => SmallVec::from_vec(ingress_gateways().to_vec()),
                ServiceLookup::ApiGateway => SmallVec::from_vec(api_gateways()),
            }
        }
        Query::ServiceChecks { tenancy, peer, service } => {
            SmallVec::from([Topic::Service(Scope::new(tenancy, peer), service.folded())])
        }
        Query::NodeServices { tenancy, peer, node } => {
            let scope = Scope::new(tenancy, peer);
            let nodes = scope.of_nodes();
            let mut topics = SmallVec::from([Topic::NodeServices(nodes.clone(), node.folded())]);
            if may_be_node_id(node) {
                topics.push(Topic::Nodes(nodes));
                topics.push(Topic::ServiceRows(scope));
            }
            topics
        }
        Query::NodeChecks { tenancy, peer, node } => {
            SmallVec::from([Topic::NodeChecks(Scope::new(tenancy, peer).of_nodes(), node.folded())])
        }
        Query::NodeState { tenancy, node } => {
            let scope = Scope::local(&tenancy.node_scope());
            SmallVec::from([
                Topic::NodeServices(scope.clone(), node.folded()),
                Topic::NodeChecks(scope, node.folded()),
            ])
        }
        Query::ChecksInState { tenancy, peer, state } => {
            let scope = Scope::new(tenancy, peer);
            let mut topics = SmallVec::new();
            if narrowed {
                topics.push(Topic::Nodes(scope.of_nodes()));
            }
            topics.push(match state.as_str() {
                "any" => Topic::Checks(scope),
                state => Topic::CheckState(scope, CheckState::of(state)),
            });
            topics
        }
        Query::KvGet { tenancy, key } => SmallVec::from([Topic::Kv(tenancy.clone(), key.clone())]),
        Query::KvList { tenancy, prefix } | Query::KvKeys { tenancy, prefix, .. } => {
            SmallVec::from([Topic::KvPrefix(tenancy.clone(), prefix.clone())])
        }
        Query::ConfigEntry { tenancy, kind, .. } | Query::ConfigEntries { tenancy, kind: Some(kind) }
            if has_derived_status(*kind) =>
        {
            STATUS_INPUTS.iter().map(|kind| Topic::EveryConfigKind(*kind)).collect()
        }
        Query::ExportResources { partition } => {
            let owner = Tenancy::new(partition, "");
            let key = crate::export_resources::key_of(&owner);
            SmallVec::from([Topic::ConfigEntry(owner, key)])
        }
        Query::ConfigEntry { tenancy, kind, name } => {
            SmallVec::from([Topic::ConfigEntry(tenancy.clone(), EntryKey::new(*kind, name))])
        }
        Query::ConfigEntries { tenancy, kind } => match kind {
            Some(kind) => SmallVec::from([Topic::ConfigKind(tenancy.clone(), *kind)]),
            None => SmallVec::from([Topic::ConfigEntries(tenancy.clone())]),
        },
        Query::Intentions { about: IntentionsAbout::Source, .. } => SmallVec::from([
            Topic::EveryConfigKind(EntryKind::ServiceIntentions),
            Topic::EveryConfigKind(EntryKind::SamenessGroup),
        ]),
        Query::Intentions { tenancy, about: IntentionsAbout::Any, .. } => SmallVec::from([
            Topic::ConfigKind(tenancy.clone(), EntryKind::ServiceIntentions),
            wildcard_intentions(tenancy),
        ]),
        Query::Intentions { tenancy, .. } => SmallVec::from([
            Topic::ConfigKind(tenancy.clone(), EntryKind::ServiceIntentions),
            groups_of(tenancy),
            wildcard_intentions(tenancy),
        ]),
        Query::Chain { tenancy, service } => {
            let mut topics = SmallVec::from_vec(vec![
                TableTopic::CaRoots.into(),
                Topic::VirtualIp(Scope::local(tenancy), service.folded()),
            ]);
            topics.extend(CHAIN_KINDS.map(Topic::EveryConfigKind));
            topics
        }
        Query::Changes(query) => topics_of(&query.listing, narrowed),
        Query::Merged(query) => {
            let mut topics = topics_of(query, narrowed);
            if merge_tenancy(query).is_some() {
                topics.extend(MERGED_KINDS.map(Topic::EveryConfigKind));
            }
            topics
        }
        Query::AllNamespaces { partition, query } => {
            match with_tenancy(query, &Tenancy::new(partition, "")) {
                Some(query) => topics_of(&query, narrowed).into_iter().flat_map(in_any_namespace).collect(),
                None => topics_of(query, narrowed),
            }
        }
        Query::GatewayServices { tenancy, .. } => SmallVec::from_vec(gateway_services(tenancy)),
        Query::Failing { tenancy } => CheckState::FAILING
            .map(|state| Topic::CheckState(Scope::local(tenancy), state))
            .into_iter()
            .collect(),
        Query::KindHealth { tenancy, .. } | Query::Instances { tenancy } => {
            let scope = Scope { tenancy: tenancy.clone(), peer: Default::default() };
            SmallVec::from_vec(any_instance(scope).to_vec())
        }
        Query::Coordinates { tenancy, node, .. } => {
            let nodes = Scope::local(&tenancy.node_scope());
            match node {
                Some(node) => SmallVec::from([Topic::Coordinate(nodes, node.folded())]),
                None => SmallVec::from([Topic::Coordinates(nodes)]),
            }
        }
        Query::Session { tenancy, id } => SmallVec::from([Topic::Session(tenancy.clone(), id.clone())]),
        Query::Sessions { tenancy } => SmallVec::from([Topic::Sessions(tenancy.clone())]),
        Query::NodeSessions { tenancy, node } => {
            SmallVec::from([Topic::NodeSessions(tenancy.clone(), node.folded())])
        }
        Query::Acl(query) => AclTopic::of(query).into_iter().map(Topic::Acl).collect(),
        Query::ByAddress { .. } | Query::Usage => SmallVec::from([Topic::Addresses]),
        Query::Overview { .. } | Query::PeerInstances { peer: None, .. } => {
            SmallVec::from([Topic::Addresses, TableTopic::Checks.into()])
        }
        Query::PeerInstances { tenancy, peer: Some(peer) } => {
            SmallVec::from_vec(any_instance(Scope::new(tenancy, peer)).to_vec())
        }
        Query::GroupHealth(_) => sameness::topics(),
        Query::VirtualIp { tenancy, peer, service } => {
            SmallVec::from([Topic::VirtualIp(Scope::new(tenancy, peer), fold(service))])
        }
        Query::CaRoots => SmallVec::from([TableTopic::CaRoots.into()]),
        Query::CaConfig => SmallVec::from([TableTopic::CaConfig.into(), TableTopic::CaRoots.into()]),
        Query::Autopilot => SmallVec::from([TableTopic::Autopilot.into()]),
        Query::FederationStates | Query::MeshGateways | Query::FederationState { .. } => {
            SmallVec::from([TableTopic::FederationStates.into()])
        }
        Query::AllConfigEntries => SmallVec::from([TableTopic::ConfigEntries.into()]),
        Query::Partitions { .. }
        | Query::PartitionDetails { .. }
        | Query::Namespaces { .. }
        | Query::Tenancies => SmallVec::from([TableTopic::Tenancies.into()]),
        Query::PreparedQueries { .. } => SmallVec::from([TableTopic::PreparedQueries.into()]),
        Query::Deadlines { .. } => SmallVec::from([TableTopic::Deadlines.into()]),
        Query::Peering(query) => crate::peering::topics(query),
        // These queries never block.
        Query::Txn(_)
        | Query::Execute(_)
        | Query::KvHistory(_)
        | Query::KvReplicas(_)
        | Query::BelowMinimum(_)
        | Query::External(_) => SmallVec::new(),
    }
}
