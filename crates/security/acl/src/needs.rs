//! The permissions that each query and command requires.
//!
//! [`need`] authorizes a query as a whole, `keep` filters the rows of its result, and [`check`] authorizes a command. These functions have
//! no wildcard match arm, so a new query or command does not compile until its permissions are declared.

use crate::{
    caller::{Caller, denied},
    exports::{Exports, reduce_for_chain},
    kv_prefixes,
    permission::{Level, Permission, Resource},
    reads::{
        entry_permission, hide_intentions, hide_tokens, retain, sees_check, sees_entry, sees_instance,
        sees_namespace, sees_node, sees_partition, sees_query, sees_result, sees_service,
    },
    registrations::{deregister, register},
    scope,
    writes::{Refused, acl, change_entry, entry_write, kv, namespace, prepared, set_entry, txn},
};
use catalog::{Store, spans_namespaces};
use std::{borrow::Cow, sync::Arc};
use types::{
    PeerName, RequestError, Str, Tenancy,
    command::{Command, EntryChange},
    entry::EntryKind,
    external::{ExternalOp, ExternalQuery},
    peering::{PeeringQuery, PeeringRows},
    prepared::PreparedQuery,
    primary::PrimaryCommand,
    query::{ChainParts, IntentionsAbout, Query, QueryResult, ServiceLookup},
    record::{Node, NodeService},
};

/// The permissions that a query requires before it runs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Need {
    /// No up-front permission; the result rows are filtered instead.
    Rows,
    /// One permission. The error message names the missing permission.
    Named(Permission),
    /// The query needs one permission, which the denial message does not name.
    Silent(Permission),
    /// All of several permissions. The error message names the first missing permission.
    All(Vec<Permission>),
    /// Either of two permissions. The error message names the first permission.
    Either(Permission, Permission),
    /// A permission on an unlabelled resource, held in at least one namespace. The error message names the permission.
    Anywhere(Permission),
    /// The query needs either this permission or `service:write` on any service in the same partition. Every proxy has the latter. A denial
    /// names only this permission.
    OrProxy(Permission),
    /// The query needs read access to the services that the given partition imports.
    Imports(Str),
    /// The permissions to run this partition's external checks: `node:write` on every node, and `service:read` on every service.
    Checker(Str),
    /// The caller must be a server of this datacenter.
    Server,
}

/// Returns the permissions that `query` requires up front. For `lists_keys`, see [`crate::Defaults`].
pub fn need(query: &Query, lists_keys: bool) -> Need {
    use Level::{List, Read, Write};
    use Resource::{Acl, Key, Node, Operator, Service};
    let operator = |level| Need::Named(Permission::of(Operator, level));
    match query {
        Query::KvGet { tenancy, key } => Need::Named(Permission::named(Key, Read, tenancy, key)),
        Query::KvList { tenancy, prefix } | Query::KvKeys { tenancy, prefix, .. } if lists_keys => {
            Need::Named(Permission::named(Key, List, tenancy, prefix))
        }
        Query::ServiceHealth { tenancy, peer, lookup: ServiceLookup::Connect, .. } if !peer.is_local() => {
            Need::Imports(Str::new(tenancy.partition()))
        }
        Query::ServiceHealth {
            tenancy,
            service,
            lookup: ServiceLookup::Connect | ServiceLookup::Ingress | ServiceLookup::ApiGateway,
            ..
        } => Need::Silent(Permission::named(Service, Read, tenancy, service)),
        Query::GroupHealth(lookup) => {
            need(&lookup.at(lookup.tenancy.clone(), Default::default()), lists_keys)
        }
        Query::GatewayServices { tenancy, gateway } => {
            Need::Named(Permission::named(Service, Read, tenancy, gateway))
        }
        Query::Autopilot
        | Query::Usage
        | Query::Overview { .. }
        | Query::FederationStates
        | Query::FederationState { .. }
        | Query::AllConfigEntries => operator(Read),
        Query::External(ExternalQuery::Partitions { .. } | ExternalQuery::Unmarked { .. }) => operator(Read),
        Query::External(ExternalQuery::Assigned { partition, .. }) => Need::Checker(partition.clone()),
        Query::CaConfig => operator(Write),
        Query::ExportResources { partition } => need(&Query::exported_services(partition), lists_keys),
        Query::ConfigEntry { tenancy, kind, name } => match entry_permission(*kind, tenancy, name) {
            None => Need::Rows,
            Some(one) if *kind == EntryKind::JwtProvider && *tenancy == tenancy.node_scope() => {
                Need::OrProxy(one)
            }
            Some(one) if *kind == EntryKind::JwtProvider => {
                let any_service =
                    Permission { resource: Service, level: Write, name: None, tenancy: tenancy.clone() };
                Need::Either(one, any_service)
            }
            Some(one) => Need::Named(one),
        },
        Query::Intentions { tenancy, about, names } => {
            let all = |resource, names: &[Str]| {
                Need::All(names.iter().map(|name| Permission::named(resource, Read, tenancy, name)).collect())
            };
            match about {
                IntentionsAbout::Source | IntentionsAbout::Destination => all(Resource::Intention, names),
                IntentionsAbout::Decision => all(Service, &names[..names.len().min(1)]),
                IntentionsAbout::Any => Need::Rows,
            }
        }
        Query::Chain { tenancy, service } | Query::BelowMinimum(Some((tenancy, service))) => {
            Need::Named(Permission::named(Service, Read, tenancy, service))
        }
        Query::Merged(query) if has_instances(query) => need(query, lists_keys),
        Query::AllNamespaces { partition, query } if spans_namespaces(query) => {
            if let Query::Acl(_) = **query {
                Need::Named(scope::permission(Read, &Tenancy::new(partition, "")))
            } else {
                need(query, lists_keys)
            }
        }
        // Clients may wrap only the queries matched above. Wrapping any other query would bypass its ACL filtering, so only servers may.
        Query::Merged(_) | Query::AllNamespaces { .. } => Need::Server,
        // Clients run change queries only through `crate::changes`, which authorizes the underlying listing.
        Query::Changes(_) => Need::Server,
        Query::KvHistory(query) => {
            kv_prefixes::current_read(query).map_or(Need::Rows, |read| need(&read, lists_keys))
        }
        Query::Coordinates { tenancy, node: Some(node), .. } => {
            Need::Named(Permission::named(Node, Read, &tenancy.node_scope(), node))
        }
        Query::Deadlines { .. } => Need::Server,
        Query::Peering(query) => peering_need(query),
        Query::Tenancies => Need::Either(Permission::of(Operator, Read), Permission::of(Acl, Write)),
        Query::Acl(query) => scope::need(query),
        Query::ConfigEntries { .. }
        | Query::KvList { .. }
        | Query::KvKeys { .. }
        | Query::KvReplicas(_)
        | Query::BelowMinimum(None)
        | Query::ServiceHealth { .. }
        | Query::Nodes { .. }
        | Query::Services { .. }
        | Query::ServiceNames { .. }
        | Query::ServiceNodes { .. }
        | Query::NodeServices { .. }
        | Query::NodeChecks { .. }
        | Query::ServiceChecks { .. }
        | Query::ChecksInState { .. }
        | Query::Failing { .. }
        | Query::CaRoots
        | Query::MeshGateways
        | Query::ByAddress { .. }
        | Query::NodeState { .. }
        | Query::VirtualIp { .. }
        | Query::KindHealth { .. }
        | Query::Instances { .. }
        | Query::PeerInstances { .. }
        | Query::Session { .. }
        | Query::Sessions { .. }
        | Query::NodeSessions { .. }
        | Query::Txn(_)
        | Query::Partitions { .. }
        | Query::PartitionDetails { .. }
        | Query::Namespaces { .. }
        | Query::Coordinates { .. }
        | Query::PreparedQueries { .. }
        | Query::Execute(_) => Need::Rows,
    }
}

fn peering_need(query: &PeeringQuery) -> Need {
    let of = |resource, level| Permission { tenancy: query.tenancy(), ..Permission::of(resource, level) };
    match query {
        PeeringQuery::Peerings { .. } => Need::Named(of(Resource::Peering, Level::Read)),
        PeeringQuery::Exports { .. } => Need::Named(of(Resource::Mesh, Level::Read)),
        PeeringQuery::Imports { .. } => Need::Rows,
        // Authorize in the query's partition, ignoring any partition in the service reference.
        PeeringQuery::TrustBundles { partition, service: Some(service) } => {
            let tenancy = Tenancy::new(partition, &service.namespace);
            Need::Named(Permission::named(Resource::Service, Level::Write, &tenancy, &service.name))
        }
        // Proxies may read trust bundles too, because they need the CA roots of the peers that host their upstreams.
        PeeringQuery::TrustBundles { service: None, .. } => Need::OrProxy(of(Resource::Mesh, Level::Read)),
    }
}

/// Whether [`Query::Merged`] supports this query.
fn has_instances(query: &Query) -> bool {
    matches!(query, Query::ServiceNodes { .. } | Query::ServiceHealth { .. } | Query::NodeServices { .. })
}

impl Need {
    /// Checks that the caller meets this requirement.
    ///
    /// # Errors
    /// [`RequestError::PermissionDenied`].
    pub fn check(&self, caller: &Caller) -> Result<(), RequestError> {
        match self {
            Self::Rows => Ok(()),
            Self::Named(one) => caller.require(one),
            Self::All(all) => all.iter().try_for_each(|one| caller.require(one)),
            Self::Silent(one) => caller.require(one).map_err(|_named| denied()),
            Self::Either(one, other) => caller.require(other).or_else(|_| caller.require(one)),
            Self::Anywhere(one) if caller.rights.allows_anywhere(one.resource, one.level) => Ok(()),
            Self::OrProxy(one) if caller.rights.writes_a_service(one.tenancy.partition()) => Ok(()),
            Self::Anywhere(one) | Self::OrProxy(one) => caller.require(one),
            Self::Imports(partition) if caller.rights.reads_imports(Resource::Service, partition) => Ok(()),
            Self::Checker(partition) => {
                let home = Tenancy::new(partition, "");
                let lacks =
                    |resource, level| Err(caller.denied(&Permission::named(resource, level, &home, "")));
                if !caller.rights.allows_prefix(Resource::Node, Level::Write, &home, "") {
                    lacks(Resource::Node, Level::Write)
                } else if !caller.rights.allows_in_all_namespaces(
                    Resource::Service,
                    Level::Read,
                    home.partition(),
                ) {
                    lacks(Resource::Service, Level::Read)
                } else {
                    Ok(())
                }
            }
            Self::Server if caller.rights.allows_everything() => Ok(()),
            Self::Imports(_) | Self::Server => Err(denied()),
        }
    }
}

/// Removes the rows that the caller may not read, and returns whether there were any.
///
/// # Errors
/// [`RequestError::PermissionDenied`] if the query requests a single unreadable object by an opaque identifier.
pub(crate) fn keep(
    store: &Store,
    caller: &Caller,
    exports: Option<Exports<'_>>,
    query: &Query,
    result: &mut QueryResult,
) -> Result<bool, RequestError> {
    if let Query::Merged(query) | Query::AllNamespaces { query, .. } = query {
        return keep(store, caller, exports, query, result);
    }
    let partition = |name: &str| sees_partition(caller, name) || exports.is_some_and(|e| e.partition(name));
    let session =
        |s: &Arc<types::record::Session>| caller.may(Resource::Session, Level::Read, &s.tenancy, &s.node);
    Ok(match result {
        QueryResult::Nodes(rows) => retain(rows, |n| sees_node(caller, n)),
        QueryResult::ServiceNodes(rows) => {
            let sees = instance_filter(caller, exports, query);
            retain(rows, |r| sees(&r.node, &r.service))
        }
        QueryResult::ServiceHealth(rows) => {
            let sees = instance_filter(caller, exports, query);
            retain(rows, |r| sees(&r.node, &r.service))
        }
        QueryResult::NodeServices(found) => match found {
            Some((node, _)) if !sees_node(caller, node) => {
                *found = None;
                true
            }
            Some((_, services)) => retain(services, |s| sees_service(caller, s)),
            None => false,
        },
        QueryResult::Checks(rows) => {
            retain(rows, |c| sees_check(caller, c) || exports.is_some_and(|e| e.check(c)))
        }
        QueryResult::Failing(rows) => retain(rows, |f| sees_check(caller, &f.check)),
        QueryResult::KvList(rows) => {
            retain(rows, |e| caller.may(Resource::Key, Level::Read, &e.tenancy, &e.key))
        }
        QueryResult::ByAddress { nodes, services } => {
            let gone = retain(nodes, |n| sees_node(caller, n));
            retain(services, |r| sees_instance(caller, &r.node, &r.service)) || gone
        }
        QueryResult::NodeState(state) => {
            let node = state.node.take_if(|n| !sees_node(caller, n)).is_some();
            let services = retain(&mut state.services, |s| sees_service(caller, s));
            retain(&mut state.checks, |c| sees_check(caller, c)) || services || node
        }
        QueryResult::VirtualIp(address) => {
            if let Query::VirtualIp { tenancy, service, peer } = query {
                address.take_if(|_| !sees_name(caller, exports, tenancy, peer, service)).is_some()
            } else {
                false
            }
        }
        // Return an empty discovery chain instead of an error, so that one unreadable upstream does not break a proxy's other upstreams.
        QueryResult::Chain(parts) => {
            let hidden = matches!(query, Query::Chain { tenancy, service }
                if !sees_name(caller, exports, tenancy, &PeerName::default(), service));
            if hidden {
                **parts = ChainParts { trust_domain: parts.trust_domain.clone(), ..ChainParts::default() };
            }
            reduce_for_chain(caller, &mut parts.entries);
            hidden
        }
        QueryResult::ConfigEntries(rows)
            if matches!(query, Query::Intentions { about: IntentionsAbout::Any, .. }) =>
        {
            hide_intentions(caller, rows)
        }
        // Do not filter the result of an intention match query. A token that may read a service's intentions may also read the wildcard
        // intentions that apply to it.
        QueryResult::ConfigEntries(rows)
            if !matches!(query, Query::AllConfigEntries | Query::Intentions { .. }) =>
        {
            retain(rows, |e| sees_entry(caller, e))
        }
        QueryResult::GatewayServices(rows) => {
            if let Query::GatewayServices { tenancy, .. } = query {
                retain(rows, |r| {
                    caller.may(Resource::Service, Level::Read, &r.service.owner(tenancy), &r.service)
                })
            } else {
                false
            }
        }
        QueryResult::FederationStates(states)
            if !caller.rights.has(&Permission::of(Resource::Operator, Level::Read)) =>
        {
            let mut dropped = false;
            states.retain_mut(|state| {
                let gateways = &mut Arc::make_mut(state).mesh_gateways;
                dropped |= retain(gateways, |r| sees_instance(caller, &r.node, &r.service));
                !gateways.is_empty()
            });
            dropped
        }
        QueryResult::Sessions(rows) => retain(rows, session),
        QueryResult::Txn(answer) => retain(&mut answer.results, |r| sees_result(caller, r)),
        QueryResult::Partitions(rows) => retain(rows, |p| partition(&p.name)),
        QueryResult::PartitionDetails(rows) => retain(rows, |p| partition(&p.row.name)),
        QueryResult::Namespaces(rows) => {
            retain(rows, |n| sees_namespace(caller, &Tenancy::new(&n.partition, &n.name)))
        }
        QueryResult::Coordinates(rows) => {
            retain(rows, |c| caller.may(Resource::Node, Level::Read, &c.tenancy.node_scope(), &c.node))
        }
        QueryResult::PreparedQueries(rows) => {
            let by_id = matches!(query, Query::PreparedQueries { id: Some(_) });
            // Knowing the ID of an unnamed prepared query grants read access to it.
            let seen = |q: &Arc<PreparedQuery>| {
                (by_id && q.name.is_empty() && !q.is_template()) || sees_query(caller, q)
            };
            // A hidden unnamed prepared query does not mark the result as filtered by ACLs, because almost no token may list such queries.
            let dropped = rows.iter().any(|q| !seen(q) && (!q.name.is_empty() || q.is_template()));
            rows.retain(seen);
            if by_id && dropped {
                return Err(denied());
            }
            hide_tokens(caller, rows);
            dropped
        }
        QueryResult::Executed(found) => {
            if matches!(query, Query::Execute(execute) if execute.explain) {
                if found.query.as_ref().is_some_and(|q| !sees_query(caller, q)) {
                    return Err(denied());
                }
                hide_tokens(caller, found.query.as_mut_slice());
            }
            let sees = instance_filter(caller, exports, query);
            retain(&mut found.nodes, |r| sees(&r.node, &r.service))
        }
        QueryResult::Services(names) => {
            // Other listings of names are filtered while they are made.
            let Query::ServiceNames { tenancy } = query else { return Ok(false) };
            let before = names.len();
            names.retain(|name, _| caller.may(Resource::Service, Level::Read, tenancy, name));
            names.len() < before
        }
        QueryResult::BelowMinimum(rows) => {
            retain(rows, |row| caller.may(Resource::Service, Level::Read, &row.tenancy, &row.service))
        }
        QueryResult::KvReplicas(rows) => {
            retain(rows, |row| kv_prefixes::sees_prefix(caller, &row.tenancy, &row.prefix))
        }
        QueryResult::KvHistory(rows) => kv_prefixes::keep_history(caller, query, rows),
        QueryResult::Changes(_) => return Err(denied()),
        QueryResult::Acl(answer) => {
            let Query::Acl(query) = query else { return Err(denied()) };
            scope::keep(store, caller, query, answer)?
        }
        QueryResult::Peering(PeeringRows::Imports(rows)) => {
            let Query::Peering(query) = query else { return Err(denied()) };
            let home = query.tenancy();
            let all = caller.rights.reads_imports(Resource::Service, home.partition())
                || caller.rights.allows(Resource::Mesh, Level::Read, &home, None);
            retain(rows, |r| all || sees_name(caller, None, &r.tenancy, &r.peer, &r.service))
        }
        QueryResult::Peering(
            PeeringRows::Peerings(_) | PeeringRows::TrustBundles(_) | PeeringRows::Exports(_),
        )
        | QueryResult::Tenancies { .. }
        | QueryResult::ExportResources(_)
        | QueryResult::External(_)
        | QueryResult::Kv(_)
        | QueryResult::KvKeys(_)
        | QueryResult::CaRoots(_)
        | QueryResult::Autopilot(..)
        | QueryResult::CaConfig(_)
        | QueryResult::ConfigEntry(_)
        | QueryResult::ConfigEntries(_)
        | QueryResult::FederationStates(_)
        | QueryResult::FederationState(_)
        | QueryResult::Usage(_)
        | QueryResult::Overview(_)
        | QueryResult::Deadlines(_) => false,
    })
}

/// Whether the caller may read the service of this name.
fn sees_name(
    caller: &Caller,
    exports: Option<Exports<'_>>,
    tenancy: &Tenancy,
    peer: &PeerName,
    service: &str,
) -> bool {
    if !peer.is_local() {
        return caller.rights.reads_imports(Resource::Service, tenancy.partition());
    }
    caller.may(Resource::Service, Level::Read, tenancy, service)
        || exports.is_some_and(|e| e.service(tenancy, service))
}

/// Returns a predicate for the service instances in a query result that the caller may read.
fn instance_filter(
    caller: &Caller,
    exports: Option<Exports<'_>>,
    query: &Query,
) -> impl Fn(&Node, &NodeService) -> bool {
    let (mut readable, mut exported) = (true, None);
    // A mesh lookup returns proxies and gateways under their own names, so also check access to the requested service.
    if let Query::ServiceNodes { tenancy, peer, service, lookup: ServiceLookup::Connect, .. }
    | Query::ServiceHealth { tenancy, peer, service, lookup: ServiceLookup::Connect, .. } = query
    {
        readable = sees_name(caller, exports, tenancy, peer, service);
        exported = exports.filter(|e| e.service(tenancy, service));
    }
    move |node: &Node, service: &NodeService| {
        readable
            && (sees_instance(caller, node, service)
                || exported.is_some_and(|e| e.stand_in(node, service))
                || exports.is_some_and(|e| e.instance(node, service)))
    }
}

/// Authorizes a command.
///
/// # Errors
/// [`Refused`], with Consul-compatible messages.
pub fn check(store: &Store, caller: &Caller, command: &Command) -> Result<(), Refused> {
    if caller.rights.allows_everything() {
        return Ok(());
    }
    let need = |resource, level, tenancy: &Tenancy, name: &str| {
        caller.require(&Permission::named(resource, level, tenancy, name))
    };
    let single = |resource, tenancy: &Tenancy| {
        caller.require(&Permission { tenancy: tenancy.clone(), ..Permission::of(resource, Level::Write) })
    };
    let operator = || single(Resource::Operator, &Tenancy::default());
    match command {
        Command::Register(request) => register(store, caller, request)?,
        Command::Deregister(request) => deregister(store, caller, request)?,
        // This permission also allows removing the check, or its service.
        Command::CheckStatus(update) => {
            let node = store.node_name(&update.tenancy, &PeerName::default(), &update.node);
            need(Resource::Node, Level::Write, &update.tenancy.node_scope(), node)?;
        }
        Command::Kv { tenancy, op } => kv(caller, tenancy, op)?,
        Command::KvHistory(command) => kv_prefixes::change_history(caller, command)?,
        Command::External(command) => match command.op {
            ExternalOp::Report { .. } => Need::Checker(command.partition.clone()).check(caller)?,
            ExternalOp::Release => operator()?,
            ExternalOp::Expire { .. } | ExternalOp::FailUnchecked => return Err(denied().into()),
        },
        Command::KvReplica(command) => kv_prefixes::change_replica(caller, command)?,
        Command::AutopilotSet { .. } | Command::Primary(PrimaryCommand::Accept(_)) => operator()?,
        Command::Primary(PrimaryCommand::Keep) | Command::Migration(_) => return Err(denied().into()),
        Command::Batch(commands) => batch(store, caller, commands)?,
        Command::ConfigEntrySet { entry, .. } => set_entry(store, caller, entry)?,
        Command::ConfigEntryDelete { tenancy, kind, name, .. } => {
            change_entry(caller, *kind, tenancy, name)?;
        }
        // An empty write would need no permission, and still be logged.
        Command::EntryChanges(changes) if changes.is_empty() => return Err(denied().into()),
        Command::EntryChange(_) | Command::EntryChanges(_) => {
            for change in command.entry_changes() {
                match change {
                    EntryChange::Set { entry, .. } => set_entry(store, caller, entry)?,
                    EntryChange::Delete { tenancy, kind, name, .. } => {
                        change_entry(caller, *kind, tenancy, name)?;
                    }
                }
            }
        }
        Command::Export(command) => {
            let owner = command.tenancy();
            caller.require(&entry_write(EntryKind::ExportedServices, &owner, owner.partition())?)?;
        }
        // Each datacenter's leader reports its mesh gateways to the primary.
        Command::FederationStateSet { .. } | Command::FederationStateDelete { .. } => operator()?,
        Command::SessionCreate(session) => {
            let node = store.node_name(&session.tenancy, &PeerName::default(), &session.node);
            need(Resource::Session, Level::Write, &session.tenancy, node)?;
        }
        Command::SessionDestroy { tenancy, id } => {
            // Destroying a nonexistent session needs no permission and reveals nothing.
            if let Some(session) = store.session(tenancy, id) {
                need(Resource::Session, Level::Write, tenancy, &session.node)?;
            }
        }
        Command::Txn { ops, .. } => txn(store, caller, ops)?,
        Command::RestoreChunk { .. } | Command::RestoreCommit { .. } => {
            single(Resource::Acl, &Tenancy::default())?;
        }
        Command::PartitionSet(_)
        | Command::PartitionWithoutGossipSet(_)
        | Command::PartitionDelete { .. } => {
            operator()?;
        }
        Command::NamespaceSet(row) => {
            namespace(caller, &Tenancy::new(&row.partition, &row.name))?;
            // Namespace defaults grant permissions to tokens, so changing them needs `acl:write`.
            if store.changes_defaults(row) {
                single(Resource::Acl, &Tenancy::new(&row.partition, ""))?;
            }
        }
        Command::NamespaceDelete { partition, name } => namespace(caller, &Tenancy::new(partition, name))?,
        Command::PreparedQuerySet { query, .. } | Command::PreparedQueryRe2Set { query, .. } => {
            let stored = store.prepared_query(&query.id);
            for query in stored.map(|q| &**q).into_iter().chain([&**query]) {
                prepared(caller, query)?;
            }
        }
        Command::PreparedQueryDelete { id } => {
            if let Some(query) = store.prepared_query(id) {
                prepared(caller, query)?;
            }
        }
        Command::ManualVips { tenancy, .. } => single(Resource::Mesh, tenancy)?,
        Command::Acl(command) => acl(store, caller, command)?,
        Command::Noop
        | Command::CaSet { .. }
        | Command::CaSerial
        | Command::EnableGatewayVips
        | Command::Revised(_)
        | Command::Stamped { .. }
        | Command::Peering(_)
        | Command::ReplicateTenancies(_)
        | Command::ReapTombstones { .. }
        | Command::ReplicateConfigEntries { .. }
        | Command::ReplicateFederationStates { .. }
        | Command::ExpireKeys { .. }
        | Command::RestoreAbort
        | Command::CoordinateUpdates(_) => return Err(denied().into()),
    }
    Ok(())
}

/// Authorizes each command against the catalog state that results from the preceding commands.
fn batch(store: &Store, caller: &Caller, commands: &[Command]) -> Result<(), Refused> {
    let mut store = Cow::Borrowed(store);
    for (at, command) in commands.iter().enumerate() {
        // ACL and namespace writes inside a batch skip the leader's usual validation, so they require global `acl:write`.
        if matches!(command, Command::Acl(_) | Command::NamespaceSet(_)) {
            caller.require(&scope::permission(Level::Write, &Tenancy::default()))?;
        }
        check(&store, caller, command)?;
        if at + 1 == commands.len() {
            break;
        }
        // Deny a batch that continues after a transaction.
        // The transaction may fail, so the state against which to authorize the next command is unknown.
        if matches!(command, Command::Txn { .. }) {
            return Err(denied().into());
        }
        if matches!(command, Command::Register(_) | Command::Deregister(_)) {
            store.to_mut().simulate(command);
        }
    }
    Ok(())
}
