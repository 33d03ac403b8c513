//! Tracks the source objects of a config entry in its metadata.
//!
//! Gateway API objects have no finalizer, so a deleted object is simply missing from the snapshot. The metadata shows, even after a
//! restart, whether the object was deleted individually or together with its CRD.

use super::{
    entry,
    keys::{EntryKey, Key, Kind},
    snapshot::Snapshot,
};
use service_config::api_gateway::{default_jwt, override_jwt};
use std::collections::{BTreeMap, BTreeSet};
use types::{
    Str,
    entry::{ApiGatewayListener, ConfigEntry, EntryBody, ExternalService},
    record::Map,
};

/// The kinds of Kubernetes objects without which a config entry that was translated from them must not exist.
const REQUIRED: [Kind; 8] = [
    Kind::Service,
    Kind::GatewayClassConfig,
    Kind::GatewayClass,
    Kind::Gateway,
    Kind::HTTPRoute,
    Kind::GRPCRoute,
    Kind::TCPRoute,
    Kind::TLSRoute,
];

fn meta_key(kind: Kind) -> Str {
    format!("k8s-source-{}", kind.to_string().to_lowercase()).into()
}

/// Records a source object as `NAMESPACE/NAME@CREATED` in an entry's metadata, which holds one object per kind.
pub(super) fn record(meta: &mut Map, snapshot: &Snapshot, key: &Key) {
    if let Some(object) = snapshot.objects.get(key) {
        let created = &object.metadata.creation_timestamp;
        meta.insert(meta_key(key.kind), format!("{}/{}@{created}", key.namespace, key.name).into());
    }
}

/// Returns the key and creation time of the source object of `kind` in the entry's metadata.
fn recorded(entry: &ConfigEntry, kind: Kind) -> Option<(Key, &str)> {
    let (path, created) = entry.meta.get(&meta_key(kind))?.rsplit_once('@')?;
    let (namespace, name) = path.split_once('/')?;
    Some((Key::new(kind, namespace, name), created))
}

/// How to treat a config entry whose source object is malformed. Such an entry is not deleted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Hold {
    /// The entries are left unchanged.
    Frozen,
    /// The entries are rewritten to deny all requests.
    Closed,
}

/// Decides whether a stored config entry must be kept although the Kubernetes objects that it came from are missing or malformed. An entry
/// is always kept while the state of a relevant CRD is unknown.
pub(super) struct Sources<'a> {
    snapshot: &'a Snapshot,
    /// The kinds whose CustomResourceDefinition the planner needed to inspect, but which the snapshot does not include.
    pub(super) unread: BTreeSet<Kind>,
    holds: BTreeMap<Key, Hold>,
}

impl<'a> Sources<'a> {
    pub(super) fn new(snapshot: &'a Snapshot) -> Self {
        Self { snapshot, unread: BTreeSet::new(), holds: BTreeMap::new() }
    }

    pub(super) fn hold(&mut self, key: &Key, hold: Hold) {
        self.holds.insert(key.clone(), hold);
    }

    pub(super) fn is_held(&self, key: &Key) -> bool {
        self.holds.contains_key(key)
    }

    /// Returns how to preserve an entry that was translated from malformed objects: the strictest `Hold` among those objects. `None` if
    /// none is malformed, or if one of the entry's source objects was deleted.
    pub(super) fn hold_on(&self, entry: &ConfigEntry) -> Option<Hold> {
        let keys = || REQUIRED.into_iter().filter_map(|kind| Some(recorded(entry, kind)?.0));
        let hold = keys().filter_map(|key| self.holds.get(&key).copied()).max();
        hold.filter(|_| !keys().any(|key| self.is_missing(&key)))
    }

    /// Whether the CRD of `kind` may have been deleted since the time `created`. If `created` is `None`, returns whether the CRD may be
    /// missing now.
    fn is_lost(&mut self, kind: Kind, created: Option<&str>) -> bool {
        if !self.snapshot.served.contains(&kind) {
            return true;
        }
        if kind == Kind::Service {
            return false;
        }
        let Some(crd) = self.snapshot.crds.get(&kind) else {
            self.unread.insert(kind);
            return true;
        };
        created.map_or(!crd.is_installed(), |created| crd.outlived(created) != Some(true))
    }

    fn is_missing(&self, key: &Key) -> bool {
        self.snapshot.objects.get(key).is_none_or(|object| object.metadata.is_terminating())
    }

    /// Whether the entry's source object of this kind was deleted together with its CRD.
    pub(super) fn has_lost(&mut self, entry: &ConfigEntry, kind: Kind) -> bool {
        recorded(entry, kind)
            .is_some_and(|(key, created)| self.is_missing(&key) && self.is_lost(kind, Some(created)))
    }

    /// Whether to keep a stale entry. True if its missing source objects were all deleted together with their CRDs, not individually.
    pub(super) fn keeps(&mut self, entry: &ConfigEntry) -> bool {
        let mut missing: Vec<_> = REQUIRED.into_iter().filter_map(|kind| recorded(entry, kind)).collect();
        if missing.is_empty() {
            // Entries written by earlier releases have no source metadata.
            let route = match &entry.body {
                EntryBody::HttpRoute(_) => Some(Kind::HTTPRoute),
                EntryBody::TcpRoute(route) if !route.server_names.is_empty() => Some(Kind::TLSRoute),
                EntryBody::TcpRoute(_) => Some(Kind::TCPRoute),
                _ => None,
            };
            return [Kind::Gateway, Kind::GatewayClass]
                .into_iter()
                .chain(route)
                .any(|kind| self.is_lost(kind, None));
        }
        missing.retain(|(key, _)| self.is_missing(key));
        if missing.is_empty() {
            // Keep the entry if the GatewayPolicy CRD was deleted, because it is then the only record that its listeners require a JWT.
            return self.drops_jwt(entry, &[]);
        }
        missing.iter().all(|(key, created)| self.is_lost(key.kind, Some(created)))
    }

    /// If the BackendTLSPolicy CRD was deleted, copies the stored TLS settings to the external services of the route entry `new`.
    pub(super) fn keep_tls(&mut self, new: &mut ConfigEntry) {
        let kind = Kind::BackendTLSPolicy;
        let Some(stored) = self.snapshot.entries.get(&EntryKey::of(new)) else { return };
        let Some((_, created)) = recorded(stored, kind) else { return };
        let services = match &mut new.body {
            EntryBody::HttpRoute(route) => &mut route.external_services,
            EntryBody::TcpRoute(route) => &mut route.external_services,
            _ => return,
        };
        for service in services {
            let old = stored.body.external_services().iter().find(|old| old.name == service.name);
            let Some(old) = old.filter(|old| !is_plaintext(old) && is_plaintext(service)) else { continue };
            if self.is_lost(kind, Some(created)) {
                match old.tls {
                    None => service.clone_from(old),
                    Some(_) => service.tls.clone_from(&old.tls),
                }
                new.meta
                    .extend(stored.meta.get(&meta_key(kind)).map(|record| (meta_key(kind), record.clone())));
            }
        }
    }

    /// Whether the `new` listeners lack a JWT requirement or access rule that `stored` has, and the cause is a deleted GatewayPolicy CRD.
    pub(super) fn drops_jwt(&mut self, stored: &ConfigEntry, new: &[ApiGatewayListener]) -> bool {
        let is_dropped = |old: &ApiGatewayListener| {
            let remaining = new.iter().find(|new| new.name == old.name).map(guards).unwrap_or_default();
            guards(old).into_iter().zip(remaining).any(|(had, has)| had && !has)
        };
        entry::listeners(stored).iter().any(is_dropped)
            && self.is_lost(
                Kind::GatewayPolicy,
                recorded(stored, Kind::GatewayPolicy).map(|(_, created)| created),
            )
    }
}

fn is_plaintext(external: &ExternalService) -> bool {
    external.tls.is_none() && !external.unresolved
}

/// Returns, for each access restriction that a GatewayPolicy can set, whether the listener has it.
pub(super) fn guards(listener: &ApiGatewayListener) -> [bool; 3] {
    [default_jwt(listener).is_some(), override_jwt(listener).is_some(), !listener.access.is_empty()]
}
