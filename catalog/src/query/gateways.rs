//! Resolves the services linked to ingress and terminating gateways.

use crate::{
    directory::topics,
    scope::Scope,
    store::{Store, entries::EntryTable, nodes::ServiceTable},
};
use std::{
    collections::{BTreeMap, BTreeSet},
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
        for kind in [EntryKind::IngressGateway, EntryKind::TerminatingGateway] {
            if let Some(entry) = table.get(&EntryKey::new(kind, gateway)) {
                add(store, entry, &mut rows);
            }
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

/// Returns the ingress gateways that expose a service, each as its scope and case-folded name.
pub(crate) fn exposing_gateways(store: &Store, scope: &Scope, service: &str) -> Vec<(Scope, Str)> {
    let wanted = (scope.tenancy.clone(), fold(service));
    let exposes = |entry: &ConfigEntry| {
        let mut rows = BTreeMap::new();
        add(store, entry, &mut rows);
        rows.into_keys().any(|(service, _)| service == wanted)
    };
    let gateways = gateways(store, &scope.peer, EntryKind::IngressGateway);
    gateways.filter(|(_, entry)| exposes(entry)).map(|(scope, entry)| (scope, fold(&entry.name))).collect()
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
        | EntryBody::ApiGateway(_)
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
