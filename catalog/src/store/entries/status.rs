//! Computes the status of API gateways and routes when they are read, and the `ModifyIndex` that clients see.
//!
//! That index also advances whenever the status may have changed, because Kubernetes controllers ignore an entry with an unchanged index.
//! The stored index advances only on a write, so the leader translates a client's check-and-set index before proposing.

use super::EntryTable;
use crate::scope::Scoped;
use service_config::{
    Entries, View,
    api_gateway::{Bindings, Exposed, WITH_STATUS},
};
use std::{cell::Cell, sync::Arc};
use types::{
    Tenancy,
    entry::{ApiGateway, ConfigEntry, EntryBody, EntryKey, EntryKind},
};

const ROUTE_KINDS: [EntryKind; 2] = [EntryKind::HttpRoute, EntryKind::TcpRoute];

/// Looks up entries and tracks the highest index seen. A missing entry contributes its deletion index.
pub(super) struct IndexTracker<'a> {
    tables: &'a Scoped<EntryTable>,
    highest: Cell<u64>,
}

impl<'a> IndexTracker<'a> {
    pub fn new(tables: &'a Scoped<EntryTable>) -> Self {
        Self { tables, highest: Cell::new(0) }
    }

    fn record(&self, index: u64) {
        self.highest.set(self.highest.get().max(index));
    }
}

impl Entries for IndexTracker<'_> {
    fn entry(&self, owner: &Tenancy, kind: EntryKind, name: &str) -> Option<&ConfigEntry> {
        let (table, key) = (self.tables.of(owner)?, EntryKey::new(kind, name));
        self.record(table.entry_index(&key));
        table.get(&key).map(Arc::as_ref)
    }

    fn default_group(&self, partition: &Tenancy) -> Option<&ConfigEntry> {
        let table = self.tables.of(partition)?;
        self.record(table.kind_index(EntryKind::SamenessGroup));
        table.default_group(partition)
    }
}

/// Reads the API gateways and routes of one namespace, and derives their status.
pub(super) struct StatusReader<'a> {
    tracker: &'a IndexTracker<'a>,
    /// The config entry tables of the whole partition, because a route and its gateway may be in different namespaces.
    tables: Vec<&'a EntryTable>,
    bindings: Bindings<'a>,
    /// The Raft index of the `proxy-defaults` entry, which is looked up once for all gateways and routes.
    defaults_index: u64,
}

impl<'a> StatusReader<'a> {
    pub fn new(tracker: &'a IndexTracker<'a>, owner: &Tenancy) -> Self {
        let tables =
            tracker.tables.iter().filter(|(scope, _)| scope.tenancy.partition() == owner.partition());
        let tables: Vec<&'a EntryTable> = tables.map(|(_, table)| table).collect();
        let of_kind = |kind| tables.iter().flat_map(move |&table| table.list(Some(kind)));
        let routes = ROUTE_KINDS.into_iter().flat_map(of_kind);
        let bindings = Bindings::new(tracker, View::new(tracker, owner), routes.map(Arc::as_ref));
        Self { tracker, tables, bindings, defaults_index: tracker.highest.get() }
    }

    /// Returns `entry` with its computed status. If `kind` is `bound-api-gateway`, returns the gateway's route bindings instead.
    pub fn read(&self, entry: &ConfigEntry, kind: EntryKind) -> Option<Arc<ConfigEntry>> {
        self.tracker.highest.set(self.defaults_index.max(entry.index.modify));
        let depend_on_all =
            |kind| self.tables.iter().for_each(|table| self.tracker.record(table.kind_index(kind)));
        let mut out = entry.clone();
        match &mut out.body {
            EntryBody::ApiGateway(body) if kind == EntryKind::BoundApiGateway => {
                ROUTE_KINDS.into_iter().for_each(depend_on_all);
                let bound = self.bindings.bound(&entry.name, body);
                (out.body, out.hash) = (EntryBody::BoundApiGateway(Box::new(bound)), 0);
                out.meta.clear();
            }
            EntryBody::ApiGateway(body) => {
                // Routes affect a gateway's status only by conflicting on a TCP listener.
                if body.listeners.iter().any(|listener| listener.protocol == "tcp") {
                    depend_on_all(EntryKind::TcpRoute);
                }
                body.status = self.bindings.status(entry);
            }
            EntryBody::HttpRoute(body) => body.status = self.bindings.status(entry),
            EntryBody::TcpRoute(body) => body.status = self.bindings.status(entry),
            EntryBody::ServiceDefaults(_)
            | EntryBody::ProxyDefaults(_)
            | EntryBody::Mesh(_)
            | EntryBody::ServiceResolver(_)
            | EntryBody::ServiceSplitter(_)
            | EntryBody::ServiceRouter(_)
            | EntryBody::ServiceIntentions(_)
            | EntryBody::IngressGateway(_)
            | EntryBody::TerminatingGateway(_)
            | EntryBody::ExportedServices(_)
            | EntryBody::SamenessGroup(_)
            | EntryBody::JwtProvider(_)
            | EntryBody::BoundApiGateway(_)
            | EntryBody::InlineCertificate(_)
            | EntryBody::RequestLimit(_)
            | EntryBody::RateLimit(_)
            | EntryBody::ProductUsage(_)
            | EntryBody::FileSystemCertificate(_) => return None,
        }
        out.index.modify = self.tracker.highest.get();
        Some(Arc::new(out))
    }
}

impl Scoped<EntryTable> {
    /// Returns the services that the bound routes of an API gateway lead to. `body` is that of `gateway`.
    pub fn exposed<'g>(&self, gateway: &ConfigEntry, body: &'g ApiGateway) -> Vec<Exposed<'g>> {
        let tables =
            self.iter().filter(|(scope, _)| scope.tenancy.partition() == gateway.tenancy.partition());
        let routes =
            tables.flat_map(|(_, table)| ROUTE_KINDS.into_iter().flat_map(|kind| table.list(Some(kind))));
        // Examining a route allocates, so skip those of other gateways first.
        let attached =
            routes.filter(|route| route.references().any(|to| to.name.eq_ignore_ascii_case(&gateway.name)));
        let tracker = IndexTracker::new(self);
        let bindings =
            Bindings::new(&tracker, View::new(&tracker, &gateway.tenancy), attached.map(Arc::as_ref));
        bindings.exposed(&gateway.name, body)
    }

    /// Translates the `ModifyIndex` that clients see for a gateway or route into its stored index. Returns `None` if `visible` is outdated.
    pub fn stored_index(&self, owner: &Tenancy, key: &EntryKey, visible: u64) -> Option<u64> {
        if !WITH_STATUS.contains(&key.kind) || self.with_status(owner, key)?.index.modify != visible {
            return None;
        }
        Some(self.of(owner)?.entry_index(key))
    }
}
