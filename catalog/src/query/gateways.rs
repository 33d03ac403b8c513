//! Resolves the services linked to ingress, terminating and API gateways.

use crate::{
    directory::topics,
    scope::Scope,
    store::{Store, entries::EntryTable, nodes::ServiceTable},
};
use service_config::api_gateway::Exposed;
use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
};
use types::{
    PeerName, Str, Tenancy,
    entry::{ConfigEntry, EntryBody, EntryKey, EntryKind},
    names::{ANY, SERVER_SERVICE, fold},
    query::GatewayService,
    record::ServiceKind,
};

/// Returns a gateway's linked services, sorted by service and port, and their index.
pub(crate) fn gateway_services(
    store: &Store,
    tenancy: &Tenancy,
    gateway: &str,
) -> (Vec<GatewayService>, u64) {
    let scope = Scope::local(tenancy);
    let mut rows = BTreeMap::new();
    if let Some(table) = store.entries.get(&scope) {
        // A terminating gateway stands for every row under its name, so it must not get those of an API gateway with the same name.
        let is_terminating = || {
            let group = store.catalog.services.get(&scope).and_then(|t| t.groups.get(&fold(gateway)));
            group.is_some_and(|g| {
                g.instances.values().any(|i| i.service.kind == ServiceKind::TerminatingGateway)
            })
        };
        let entry = |kind| table.get(&EntryKey::new(kind, gateway));
        let others = [EntryKind::IngressGateway, EntryKind::TerminatingGateway].map(entry);
        let api =
            entry(EntryKind::ApiGateway).filter(|_| others.iter().all(Option::is_none) && !is_terminating());
        for entry in others.into_iter().chain([api]).flatten() {
            add(store, entry, &mut rows);
        }
    }
    (rows.into_values().collect(), store.newest(&topics::gateway_services(tenancy)))
}

/// All gateway entries of a kind in any tenancy, each with its scope.
fn gateways<'s>(
    store: &'s Store,
    peer: &'s PeerName,
    kind: EntryKind,
) -> impl Iterator<Item = (Scope, &'s Arc<ConfigEntry>)> {
    let tables =
        store.entries.iter().filter(move |(scope, table)| scope.peer == *peer && table.kind_index(kind) > 0);
    tables.flat_map(move |(scope, table)| table.list(Some(kind)).map(move |entry| (scope.clone(), entry)))
}

/// Returns the gateways of a kind that expose a service, each as its scope and case-folded name, with the ports of the listeners that do.
pub(crate) fn exposing_gateways(
    store: &Store,
    kind: EntryKind,
    scope: &Scope,
    service: &str,
) -> Vec<((Scope, Str), Vec<i64>)> {
    let wanted = (scope.tenancy.clone(), fold(service));
    let exposing = |(scope, entry): (Scope, &Arc<ConfigEntry>)| {
        let mut rows = BTreeMap::new();
        add(store, entry, &mut rows);
        let ports: Vec<_> =
            rows.into_keys().filter(|(service, _)| *service == wanted).map(|(_, port)| port).collect();
        (!ports.is_empty()).then(|| ((scope, fold(&entry.name)), ports))
    };
    gateways(store, &scope.peer, kind).filter_map(exposing).collect()
}

/// Returns the terminating gateways linked to a service, each as its scope and case-folded name.
pub(crate) fn standing_gateways(store: &Store, scope: &Scope, service: &str) -> Vec<(Scope, Str)> {
    if gateways(store, &scope.peer, EntryKind::TerminatingGateway).next().is_none() {
        return Vec::new();
    }
    let wanted = fold(service);
    let group = store.catalog.services.get(scope).and_then(|t| t.groups.get(&wanted));
    let entries = store.entries.get(scope);
    let defaults =
        entries.and_then(|t| t.get(&EntryKey { kind: EntryKind::ServiceDefaults, name: wanted.clone() }));
    let is_outside = wanted != SERVER_SERVICE
        && (defaults.is_some_and(|entry| is_destination(entry))
            || group.is_some_and(|g| g.instances.values().any(|i| is_plain(&i.service))));
    linking_gateways(store, scope, wanted, is_outside)
}

/// The terminating gateways that link the case-folded `name` or, with `by_wildcard`, its whole namespace.
pub(super) fn linking_gateways(
    store: &Store,
    scope: &Scope,
    name: Str,
    by_wildcard: bool,
) -> Vec<(Scope, Str)> {
    let names = [Some(name), by_wildcard.then_some(Str::new_static(ANY))];
    let mut out = Vec::new();
    for (owner, table) in store.entries.iter().filter(|(owner, _)| owner.peer == scope.peer) {
        let linking = |name| table.gateways_linking(&owner.tenancy, &scope.tenancy, name);
        let found: BTreeSet<Str> = names.iter().flatten().flat_map(linking).collect();
        out.extend(found.into_iter().map(|gateway| (owner.clone(), gateway)));
    }
    out
}

/// Returns the services linked to any of these terminating gateways. Both are given by scope and case-folded name.
pub(crate) fn stood_for(store: &Store, gateways: &BTreeSet<(Scope, Str)>) -> Vec<(Scope, Str)> {
    let (mut out, mut wildcards) = (Vec::new(), BTreeSet::new());
    for (scope, gateway) in gateways {
        let key = EntryKey { kind: EntryKind::TerminatingGateway, name: gateway.clone() };
        let entry = store.entries.get(scope).and_then(|table| table.get(&key));
        let Some(EntryBody::TerminatingGateway(b)) = entry.map(|e| &e.body) else { continue };
        for service in &b.services {
            let owner = Scope { tenancy: service.name.owner(&scope.tenancy), peer: scope.peer.clone() };
            if service.name == ANY {
                wildcards.insert(owner);
            } else {
                out.push((owner, fold(&service.name)));
            }
        }
    }
    for owner in wildcards {
        let services = store.catalog.services.get(&owner).into_iter().flat_map(outside_mesh);
        let destinations = store.entries.get(&owner).into_iter().flat_map(destinations);
        out.extend(services.chain(destinations).map(|name| (owner.clone(), fold(&name))));
    }
    out
}

/// Whether an instance is outside the mesh: neither a proxy or gateway, nor Connect-native.
fn is_plain(service: &types::record::NodeService) -> bool {
    service.kind == ServiceKind::Typical && !service.connect.native
}

/// Gateway links, keyed by the service's tenancy and case-folded name, and the port.
type Rows = BTreeMap<((Tenancy, Str), i64), GatewayService>;

fn add(store: &Store, entry: &ConfigEntry, rows: &mut Rows) {
    let mut put = |row: GatewayService| {
        let key = ((row.service.owner(&entry.tenancy), fold(&row.service)), row.port);
        // An explicit link takes precedence over a wildcard.
        if !row.from_wildcard || !rows.contains_key(&key) {
            rows.insert(key, row);
        }
    };
    let common = GatewayService { gateway: entry.name.clone(), index: entry.index, ..Default::default() };
    match &entry.body {
        EntryBody::IngressGateway(b) => {
            let common = GatewayService { gateway_kind: ServiceKind::IngressGateway, ..common };
            for l in &b.listeners {
                for s in &l.services {
                    let row = GatewayService {
                        service: s.name.clone(),
                        port: l.port,
                        protocol: l.protocol.clone(),
                        hosts: s.hosts.clone(),
                        ..common.clone()
                    };
                    if s.name != ANY {
                        put(row);
                        continue;
                    }
                    let services = store.catalog.services.get(&Scope::local(&s.name.owner(&entry.tenancy)));
                    for name in services.into_iter().flat_map(in_mesh) {
                        let service = s.name.named(name);
                        put(GatewayService { service, from_wildcard: true, ..row.clone() });
                    }
                }
            }
        }
        EntryBody::TerminatingGateway(b) => {
            let common = GatewayService { gateway_kind: ServiceKind::TerminatingGateway, ..common };
            for s in &b.services {
                let row = GatewayService {
                    service: s.name.clone(),
                    ca_file: s.ca_file.clone(),
                    cert_file: s.cert_file.clone(),
                    key_file: s.key_file.clone(),
                    sni: s.sni.clone(),
                    auto_host_rewrite: !s.disable_auto_host_rewrite,
                    ..common.clone()
                };
                let owner = Scope::local(&s.name.owner(&entry.tenancy));
                let entries = store.entries.get(&owner);
                if s.name != ANY {
                    let defaults =
                        entries.and_then(|t| t.get(&EntryKey::new(EntryKind::ServiceDefaults, &s.name)));
                    let is_destination = defaults.is_some_and(|entry| is_destination(entry));
                    let group = store.catalog.services.get(&owner).and_then(|t| t.groups.get(&fold(&s.name)));
                    let service_kind = Str::new_static(match group {
                        Some(group) if !group.instances.is_empty() => "service",
                        _ if is_destination => "destination",
                        _ => "",
                    });
                    put(GatewayService { service_kind, ..row });
                    continue;
                }
                let destinations = entries.map(destinations).unwrap_or_default();
                let outside = store.catalog.services.get(&owner).into_iter().flat_map(outside_mesh);
                for (name, word) in outside
                    .map(|name| (name, ""))
                    .chain(destinations.iter().map(|name| (name.clone(), "destination")))
                {
                    let (service, service_kind) = (s.name.named(name), Str::new_static(word));
                    put(GatewayService { service, service_kind, from_wildcard: true, ..row.clone() });
                }
            }
        }
        EntryBody::ApiGateway(b) => {
            add_routed(store.entries.exposed(entry, b), &entry.tenancy, &common, rows);
        }
        EntryBody::ServiceDefaults(_)
        | EntryBody::ProxyDefaults(_)
        | EntryBody::Mesh(_)
        | EntryBody::ServiceResolver(_)
        | EntryBody::ServiceSplitter(_)
        | EntryBody::ServiceRouter(_)
        | EntryBody::ServiceIntentions(_)
        | EntryBody::ExportedServices(_)
        | EntryBody::SamenessGroup(_)
        | EntryBody::JwtProvider(_)
        | EntryBody::BoundApiGateway(_)
        | EntryBody::HttpRoute(_)
        | EntryBody::TcpRoute(_)
        | EntryBody::InlineCertificate(_)
        | EntryBody::RequestLimit(_)
        | EntryBody::RateLimit(_)
        | EntryBody::ProductUsage(_)
        | EntryBody::FileSystemCertificate(_) => {}
    }
}

/// Adds the rows of an API gateway. The routes to one service on one port share a row, which has the hosts of all.
fn add_routed(exposed: Vec<Exposed<'_>>, gateway: &Tenancy, common: &GatewayService, rows: &mut Rows) {
    for Exposed { listener, service, hosts } in exposed {
        let hosts: Vec<Str> = hosts.into_iter().map(Str::from).collect();
        match rows.entry(((service.owner(gateway), fold(&service)), listener.port)) {
            Entry::Vacant(row) => {
                let (gateway_kind, port, protocol) =
                    (ServiceKind::ApiGateway, listener.port, listener.protocol.clone());
                row.insert(GatewayService { service, gateway_kind, port, protocol, hosts, ..common.clone() });
            }
            // No hosts means any host.
            Entry::Occupied(mut row) if hosts.is_empty() || row.get().hosts.is_empty() => {
                row.get_mut().hosts.clear();
            }
            Entry::Occupied(mut row) => row.get_mut().hosts.extend(hosts),
        }
    }
    for row in rows.values_mut() {
        row.hosts.sort_unstable();
        row.hosts.dedup();
    }
}

/// Names of the services that have a sidecar or a Connect-native instance.
fn in_mesh(services: &ServiceTable) -> Vec<Str> {
    services
        .connect
        .iter()
        .filter(|(folded, _)| folded.as_str() != SERVER_SERVICE)
        .filter_map(|(folded, group)| {
            let destination = group.instances.values().next().map(|i| {
                let proxied = i.service.proxy.as_ref().map(|p| p.destination_service_name.clone());
                proxied.filter(|n| !n.is_empty()).unwrap_or_else(|| i.service.service.0.clone())
            })?;
            Some(if fold(&destination) == *folded { destination } else { folded.clone() })
        })
        .collect()
}

/// Names of the services with an instance outside the mesh: neither a proxy or gateway, nor Connect-native.
fn outside_mesh(services: &ServiceTable) -> Vec<Str> {
    services
        .groups
        .iter()
        .filter(|(folded, _)| folded.as_str() != SERVER_SERVICE)
        .filter_map(|(_, group)| {
            group.instances.values().find(|i| is_plain(&i.service)).map(|i| i.service.service.0.clone())
        })
        .collect()
}

/// Names of the external services whose `service-defaults` define a destination.
fn destinations(table: &EntryTable) -> Vec<Str> {
    let all = table.list(Some(EntryKind::ServiceDefaults));
    all.filter(|e| is_destination(e)).map(|e| e.name.clone()).collect()
}

fn is_destination(entry: &ConfigEntry) -> bool {
    matches!(&entry.body, EntryBody::ServiceDefaults(b) if b.destination.is_some())
}
