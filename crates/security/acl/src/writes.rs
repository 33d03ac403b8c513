//! Authorizes writes that involve several objects. The leader checks each write against the state that it will be applied to. An existing
//! object is authorized by its stored name, not the name in the request.

use crate::{
    caller::{Caller, denied},
    exports::Exports,
    permission::{Level, Permission, Resource},
    reads::references,
    registrations, scope,
};
use catalog::Store;
use std::{borrow::Cow, collections::BTreeSet};
use types::{
    RequestError, Str, Tenancy,
    acl::{AclCommand, TokenPurpose},
    command::{Command, CommandResponse, KvOp},
    entry::{ConfigEntry, EntryKind, LinkField},
    error::text::{CONTROLLER_ONLY, NO_TOKEN_TO_DELETE},
    prepared::PreparedQuery,
    txn::{KvVerb, RowVerb, TxnAnswer, TxnOp},
};

/// Why a write is rejected before it is proposed to Raft.
#[derive(Clone, PartialEq, Debug)]
pub enum Refused {
    /// The write fails with this error.
    Error(RequestError),
    /// The write returns this response without changing anything.
    Answer(CommandResponse),
}

impl From<RequestError> for Refused {
    fn from(e: RequestError) -> Self {
        Self::Error(e)
    }
}

impl From<TxnAnswer> for Refused {
    fn from(denials: TxnAnswer) -> Self {
        Self::Answer(CommandResponse::Txn(Box::new(denials)))
    }
}

pub(crate) type Checked = Result<(), RequestError>;

pub(crate) fn acl(store: &Store, caller: &Caller, command: &AclCommand) -> Checked {
    let write = |tenancy: &Tenancy| caller.require(&scope::permission(Level::Write, tenancy));
    // Authorize against the namespace where the object is stored. If the object does not exist, `acl:write` in any namespace suffices.
    let stored = |tenancy: Option<Tenancy>| match tenancy {
        Some(tenancy) => write(&tenancy),
        None if caller.rights.allows_anywhere(Resource::Acl, Level::Write) => Ok(()),
        None => write(&Tenancy::default()),
    };
    let token = |accessor: &Str| store.acl_token(accessor).map(|t| t.tenancy.clone());
    let policy = |id: &Str| store.acl_policy(id).map(|p| p.tenancy.clone());
    let role = |id: &Str| store.acl_role(id).map(|r| r.tenancy.clone());
    let rule = |id: &Str| store.binding_rule(id).map(|r| r.tenancy.clone());
    match command {
        AclCommand::Bootstrap { .. } => Ok(()),
        AclCommand::Logout { accessor } if *accessor == caller.accessor => {
            if store.acl_token(accessor).is_some_and(|t| !t.auth_method.is_empty()) {
                return Ok(());
            }
            let text = "Permission denied: token wasn't created via login";
            Err(RequestError::PermissionDenied(Str::new_static(text)))
        }
        AclCommand::TokenSet(set) => {
            let found = token(&set.token.accessor);
            let missing = found.is_none();
            stored(found)?;
            // Reject an update of a missing token before proposing it. Otherwise a token with this accessor ID could be created meanwhile
            // in a namespace that the caller may not write, and be overwritten.
            if missing && set.purpose == TokenPurpose::Update {
                let text = format!("Cannot find token {:?}", set.token.accessor.as_str());
                return Err(RequestError::Refused(Str::from(text)));
            }
            write(&set.token.tenancy)
        }
        AclCommand::TokenDelete { accessor } => {
            let found = token(accessor);
            let missing = found.is_none();
            stored(found)?;
            if missing {
                return Err(RequestError::Refused(Str::new_static(NO_TOKEN_TO_DELETE)));
            }
            if *accessor == caller.accessor {
                let text = "Deletion of the request's authorization token is not permitted";
                return Err(RequestError::Refused(Str::new_static(text)));
            }
            Ok(())
        }
        AclCommand::PolicySet { policy: set, .. } => {
            stored(policy(&set.id))?;
            write(&set.tenancy)
        }
        AclCommand::PolicyDelete { id } => stored(policy(id)),
        AclCommand::RoleSet { role: set, .. } => {
            stored(role(&set.id))?;
            write(&set.tenancy)
        }
        AclCommand::RoleDelete { id } => stored(role(id)),
        AclCommand::AuthMethodSet { method } => write(&method.tenancy),
        AclCommand::AuthMethodDelete { tenancy, .. } => write(tenancy),
        AclCommand::BindingRuleSet { rule: set, .. } => {
            stored(rule(&set.id))?;
            write(&set.tenancy)
        }
        AclCommand::BindingRuleDelete { id } => stored(rule(id)),
        AclCommand::Logout { .. }
        | AclCommand::EnsureManagement { .. }
        | AclCommand::ServerSecret(_)
        | AclCommand::TokensExpire { .. }
        | AclCommand::Replicate(_) => Err(denied()),
    }
}

pub(crate) fn namespace(caller: &Caller, tenancy: &Tenancy) -> Checked {
    if caller.may(Resource::Namespace, Level::Write, tenancy, tenancy.namespace()) && !caller.rights.is_open()
    {
        return Ok(());
    }
    caller
        .require(&Permission { tenancy: tenancy.clone(), ..Permission::of(Resource::Operator, Level::Write) })
}

pub(crate) fn kv(caller: &Caller, tenancy: &Tenancy, op: &KvOp) -> Checked {
    let key = match op {
        KvOp::Set { key, .. }
        | KvOp::Cas { key, .. }
        | KvOp::Delete { key }
        | KvOp::DeleteCas { key, .. }
        | KvOp::Lock { key, .. }
        | KvOp::Unlock { key, .. } => key,
        KvOp::WithTtl { write, .. } => return kv(caller, tenancy, write),
        KvOp::DeleteTree { prefix } => return write_tree(caller, tenancy, prefix),
    };
    caller.require(&Permission::named(Resource::Key, Level::Write, tenancy, key))
}

pub(crate) fn write_tree(caller: &Caller, tenancy: &Tenancy, prefix: &str) -> Checked {
    if caller.rights.allows_prefix(Resource::Key, Level::Write, tenancy, prefix) {
        return Ok(());
    }
    Err(caller.denied(&Permission::named(Resource::Key, Level::Write, tenancy, prefix)))
}

pub(crate) fn entry_write(
    kind: EntryKind,
    tenancy: &Tenancy,
    name: &str,
) -> Result<Permission, RequestError> {
    let named = |resource| Permission::named(resource, Level::Write, tenancy, name);
    Ok(match kind {
        EntryKind::ServiceDefaults
        | EntryKind::ServiceRouter
        | EntryKind::ServiceSplitter
        | EntryKind::ServiceResolver => named(Resource::Service),
        EntryKind::ServiceIntentions => named(Resource::Intention),
        EntryKind::RequestLimit | EntryKind::RateLimit | EntryKind::ProductUsage => {
            Permission::of(Resource::Operator, Level::Write)
        }
        EntryKind::BoundApiGateway => {
            return Err(RequestError::PermissionDenied(Str::new_static(CONTROLLER_ONLY)));
        }
        EntryKind::ProxyDefaults
        | EntryKind::Mesh
        | EntryKind::SamenessGroup
        | EntryKind::IngressGateway
        | EntryKind::TerminatingGateway
        | EntryKind::ApiGateway
        | EntryKind::HttpRoute
        | EntryKind::TcpRoute
        | EntryKind::InlineCertificate
        | EntryKind::FileSystemCertificate
        | EntryKind::ExportedServices
        | EntryKind::JwtProvider => {
            Permission { tenancy: tenancy.clone(), ..Permission::of(Resource::Mesh, Level::Write) }
        }
    })
}

/// Returns the partitions of the services that a gateway links or exposes, excluding the gateway's own partition.
fn other_partitions(entry: &ConfigEntry) -> BTreeSet<Tenancy> {
    let own = entry.tenancy.node_scope();
    let mut out: BTreeSet<Tenancy> = (entry.service_links().into_iter())
        .filter(|to| matches!(to.field, LinkField::ListenerService { .. } | LinkField::LinkedService { .. }))
        .map(|to| entry.tenancy.named(to.partition, to.namespace).node_scope())
        .collect();
    out.remove(&own);
    out
}

/// Authorizes writing or deleting an entry. Wildcard intentions need the permission for every service that they cover.
///
/// # Errors
/// The permission is missing.
pub fn change_entry(caller: &Caller, kind: EntryKind, tenancy: &Tenancy, name: &str) -> Checked {
    let permission = entry_write(kind, tenancy, name)?;
    if kind != EntryKind::ServiceIntentions || name != "*" {
        return caller.require(&permission);
    }
    let all = match tenancy.namespace() {
        "*" => caller.rights.allows_in_all_namespaces(Resource::Intention, Level::Write, tenancy.partition()),
        _ => caller.rights.allows_prefix(Resource::Intention, Level::Write, tenancy, ""),
    };
    if all { Ok(()) } else { Err(caller.denied(&permission)) }
}

pub(crate) fn set_entry(store: &Store, caller: &Caller, entry: &ConfigEntry) -> Checked {
    change_entry(caller, entry.kind(), &entry.tenancy, &entry.name)?;
    // A gateway receives traffic for its linked services, so it needs `mesh:write` in their partitions too.
    for partition in other_partitions(entry) {
        caller.require(&Permission { tenancy: partition, ..Permission::of(Resource::Mesh, Level::Write) })?;
    }
    let read = |(owner, name): &(Tenancy, Str)| {
        if Exports::of(store, caller).is_some_and(|exports| exports.service(owner, name)) {
            return Ok(());
        }
        caller.require(&Permission::named(Resource::Service, Level::Read, owner, name))
    };
    references(entry).iter().try_for_each(read)
}

/// Authorizes writing a prepared query. For an unnamed query, knowing its ID suffices.
pub(crate) fn prepared(caller: &Caller, query: &PreparedQuery) -> Checked {
    if query.name.is_empty() && !query.is_template() {
        return Ok(());
    }
    caller.require(&Permission::named(Resource::Query, Level::Write, &Tenancy::default(), &query.name))
}

/// Authorizes each operation against the state that results from the preceding ones. Reports all denials with their positions.
pub(crate) fn txn(store: &Store, caller: &Caller, ops: &[TxnOp]) -> Result<(), TxnAnswer> {
    let (mut errors, mut store) = (Vec::new(), Cow::Borrowed(store));
    for (at, op) in (0u32..).zip(ops) {
        if let Err(e) = operation(&store, caller, op) {
            errors.push((at, Str::from(e.to_string())));
        } else if at as usize + 1 < ops.len()
            && let Some(write) = unconditional(op)
        {
            store.to_mut().simulate(&write);
        }
    }
    if errors.is_empty() {
        return Ok(());
    }
    Err(TxnAnswer { results: Vec::new(), errors })
}

/// Returns the write that a transaction operation would make if its check-and-set succeeded. Later operations are authorized against the
/// result of that write.
fn unconditional(op: &TxnOp) -> Option<Command> {
    if matches!(op, TxnOp::Kv { .. }) {
        return None;
    }
    let mut op = op.clone();
    if let TxnOp::Node { verb, .. } | TxnOp::Service { verb, .. } | TxnOp::Check { verb, .. } = &mut op {
        *verb = match verb {
            RowVerb::Set | RowVerb::Cas => RowVerb::Set,
            RowVerb::Delete | RowVerb::DeleteCas => RowVerb::Delete,
            RowVerb::Get | RowVerb::Unknown(_) => return None,
        };
    }
    Some(Command::Txn { datacenter: Default::default(), ops: vec![op] })
}

fn operation(store: &Store, caller: &Caller, op: &TxnOp) -> Checked {
    match op {
        TxnOp::Kv { verb, tenancy, key, .. } => match verb {
            KvVerb::Set
            | KvVerb::Cas
            | KvVerb::Lock
            | KvVerb::Unlock
            | KvVerb::Delete
            | KvVerb::DeleteCas => {
                caller.require(&Permission::named(Resource::Key, Level::Write, tenancy, key))
            }
            KvVerb::DeleteTree => write_tree(caller, tenancy, key),
            KvVerb::CheckIndex | KvVerb::CheckSession | KvVerb::CheckNotExists => {
                caller.require(&Permission::named(Resource::Key, Level::Read, tenancy, key))
            }
            // Reads need no permission here, because their results are filtered.
            KvVerb::Get | KvVerb::GetOrEmpty | KvVerb::GetTree | KvVerb::Unknown(_) => Ok(()),
        },
        TxnOp::Node { verb: RowVerb::Get, .. }
        | TxnOp::Service { verb: RowVerb::Get, .. }
        | TxnOp::Check { verb: RowVerb::Get, .. } => Ok(()),
        TxnOp::Node { verb, node } => registrations::txn_node(store, caller, verb, node),
        TxnOp::Service { node, service, .. } => registrations::txn_service(store, caller, node, service),
        TxnOp::Check { verb, check } => registrations::txn_check(store, caller, verb, check),
    }
}
