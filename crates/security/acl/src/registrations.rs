//! Permissions for writes to nodes, services and checks.
//!
//! A write needs permission for each row that it names, and for each stored row that it replaces, renames or removes.

use crate::{
    caller::{Caller, denied},
    permission::{Level, Permission, Resource},
    writes::Checked,
};
use catalog::{Store, check_tenancy, row_tenancy};
use types::{
    PeerName, RequestError, Str, Tenancy,
    command::{Command, Deregister, Register},
    names::fold,
    record::{HealthCheck, Node, NodeService},
    txn::RowVerb,
};

const LOCAL: &PeerName = &PeerName(None);

/// Sets `skip_node_update` on a catalog registration if the caller may not write its node and it only repeats the node's stored values.
/// Without the flag, it could still erase omitted fields or undo a concurrent update.
pub fn preserve_nodes(store: &Store, caller: &Caller, command: &mut Command) {
    if let Command::Batch(commands) = command {
        commands.iter_mut().for_each(|command| preserve_nodes(store, caller, command));
    } else if let Command::Register(request) = command
        && let Some(stored) = store.node(&request.tenancy, &request.peer, &request.node)
        && !caller.may(Resource::Node, Level::Write, &stored.tenancy, &stored.name)
        && repeats(stored, request)
    {
        request.skip_node_update = true;
    }
}

/// Whether a registration's node fields all equal those of the stored node.
fn repeats(stored: &Node, request: &Register) -> bool {
    request.node == stored.name
        && request.address == stored.address
        && (request.id.is_empty() || request.id.eq_ignore_ascii_case(&stored.id))
        && (request.tagged_addresses.is_none() || request.tagged_addresses == stored.tagged_addresses)
        && (request.node_meta.is_none() || request.node_meta == stored.meta)
        && (request.locality.is_none() || request.locality == stored.locality)
}

fn write_node(caller: &Caller, tenancy: &Tenancy, node: &str) -> Checked {
    caller.require(&Permission::named(Resource::Node, Level::Write, &tenancy.node_scope(), node))
}

fn write_service(caller: &Caller, tenancy: &Tenancy, service: &str) -> Checked {
    caller.require(&Permission::named(Resource::Service, Level::Write, tenancy, service))
}

/// Authorizes a write to rows imported from a peer. Permission on a local service of the same name does not cover them.
fn write_imports(caller: &Caller, tenancy: &Tenancy, peer: &PeerName) -> Checked {
    if peer.is_local() {
        return Ok(());
    }
    let tenancy = tenancy.node_scope();
    caller.require(&Permission { tenancy, ..Permission::of(Resource::Peering, Level::Write) })
}

/// Authorizes a write to a node. The write may rename or remove a stored node that has the same `id`, so it also needs permission for that
/// node. Returns that node, if any.
fn replace_node<'s>(
    store: &'s Store,
    caller: &Caller,
    tenancy: &Tenancy,
    peer: &PeerName,
    name: &str,
    id: &str,
) -> Result<Option<&'s Node>, RequestError> {
    if let Some(stored) = store.node(tenancy, peer, name) {
        write_node(caller, tenancy, &stored.name)?;
    }
    write_node(caller, tenancy, name)?;
    let Some(owner) = store.node_by_id(tenancy, peer, id) else { return Ok(None) };
    // Use the generic denial, because the caller may not be allowed to learn the other node's name.
    write_node(caller, tenancy, &owner.name).map_err(|_named| denied())?;
    Ok(Some(owner))
}

fn service_id(service: &NodeService) -> &str {
    if service.id.is_empty() { &service.service } else { &service.id }
}

fn check_id(check: &HealthCheck) -> &str {
    if check.check_id.is_empty() { &check.name } else { &check.check_id }
}

pub(crate) fn register(store: &Store, caller: &Caller, request: &Register) -> Checked {
    let (tenancy, peer) = (&request.tenancy, &request.peer);
    write_imports(caller, tenancy, peer)?;
    let exists = store.node(tenancy, peer, &request.node).is_some();
    let mut node = request.node.as_str();
    if !(exists && request.skip_node_update)
        && let Some(renamed) = replace_node(store, caller, tenancy, peer, node, &request.id)?
        && !exists
    {
        // A renamed node keeps its services and checks, so look them up under the old name.
        node = &renamed.name;
    }
    let service = request.service.as_deref().map(|s| (row_tenancy(request, &s.tenancy), s));
    if let Some((tenancy, service)) = &service {
        write_instance(store, caller, tenancy, peer, node, service)?;
    }
    for check in &request.checks {
        let tenancy = check_tenancy(request, check);
        let own = service
            .as_ref()
            .filter(|(owner, s)| *owner == tenancy && fold(service_id(s)) == fold(&check.service_id));
        write_check(store, caller, &tenancy, peer, node, check, own.map(|(_, s)| *s))?;
    }
    Ok(())
}

pub(crate) fn txn_node(store: &Store, caller: &Caller, verb: &RowVerb, node: &Node) -> Checked {
    let id = if deletes(verb) { "" } else { node.id.as_str() };
    replace_node(store, caller, &node.tenancy, LOCAL, &node.name, id).map(drop)
}

pub(crate) fn txn_service(store: &Store, caller: &Caller, node: &str, service: &NodeService) -> Checked {
    if let Some(stored) = store.service_on(&service.tenancy, LOCAL, node, service_id(service)) {
        write_service(caller, &service.tenancy, &stored.service)?;
    }
    write_instance(store, caller, &service.tenancy, LOCAL, node, service)
}

pub(crate) fn txn_check(store: &Store, caller: &Caller, verb: &RowVerb, check: &HealthCheck) -> Checked {
    // Reject a check deletion without an ID, because applying it would remove the whole node.
    if deletes(verb) && check_id(check).is_empty() {
        return Err(RequestError::Refused(Str::new_static("Must provide check ID or name")));
    }
    write_check(store, caller, &check.tenancy, LOCAL, &check.node, check, None)
}

fn deletes(verb: &RowVerb) -> bool {
    matches!(verb, RowVerb::Delete | RowVerb::DeleteCas)
}

/// Authorizes writing an instance. This needs `service:write` on the new service name, on the service currently stored under the same ID,
/// and on a proxy's destination service.
fn write_instance(
    store: &Store,
    caller: &Caller,
    tenancy: &Tenancy,
    peer: &PeerName,
    node: &str,
    service: &NodeService,
) -> Checked {
    write_service(caller, tenancy, &service.service)?;
    if let Some(stored) = store.service_on(tenancy, peer, node, service_id(service))
        && stored.service != service.service
    {
        write_service(caller, tenancy, &stored.service).map_err(|_named| denied())?;
    }
    match &service.proxy {
        Some(proxy) if !proxy.destination_service_name.is_empty() => {
            write_service(caller, tenancy, &proxy.destination_service_name)
        }
        _ => Ok(()),
    }
}

fn write_check(
    store: &Store,
    caller: &Caller,
    tenancy: &Tenancy,
    peer: &PeerName,
    node: &str,
    check: &HealthCheck,
    registered: Option<&NodeService>,
) -> Checked {
    let node = store.node_name(tenancy, peer, node);
    // Overwriting a check also needs write access to the service that currently owns it.
    if let Some(stored) = store.check_on(tenancy, peer, node, check_id(check))
        && stored.service_id != check.service_id
    {
        remove_check(caller, stored)?;
    }
    if check.service_id.is_empty() {
        return write_node(caller, tenancy, node);
    }
    let stored = store.service_on(tenancy, peer, node, &check.service_id);
    match registered.or(stored.map(|s| &**s)) {
        Some(service) => write_service(caller, tenancy, &service.service),
        // The check's service does not exist, so the write will fail anyway.
        // Require `node:write`, because the request's service name cannot be trusted.
        None => write_node(caller, tenancy, node),
    }
}

fn remove_check(caller: &Caller, check: &HealthCheck) -> Checked {
    if check.service_id.is_empty() {
        write_node(caller, &check.tenancy, &check.node)
    } else {
        write_service(caller, &check.tenancy, &check.service_name)
    }
}

pub(crate) fn deregister(store: &Store, caller: &Caller, request: &Deregister) -> Checked {
    let Deregister { node, service_id, check_id, tenancy, peer } = request;
    write_imports(caller, tenancy, peer)?;
    let stored_name = store.node_name(tenancy, peer, node);
    // `node:write` also allows removing the node's services and checks.
    let node_write = write_node(caller, tenancy, stored_name);
    if node_write.is_ok() || (service_id.is_empty() && check_id.is_empty()) {
        return node_write;
    }
    if !service_id.is_empty() {
        return match store.service_on(tenancy, peer, node, service_id) {
            Some(service) => write_service(caller, tenancy, &service.service),
            None => Err(RequestError::Refused(Str::from(format!("Unknown service ID '{service_id}'")))),
        };
    }
    match store.check_on(tenancy, peer, node, check_id) {
        Some(check) if check.service_id.is_empty() => node_write,
        Some(check) => remove_check(caller, check),
        None => Err(RequestError::Refused(Str::from(format!("Unknown check ID '{check_id}'")))),
    }
}
