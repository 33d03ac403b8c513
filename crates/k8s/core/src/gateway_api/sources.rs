//! The objects that a config entry was derived from, as its metadata records them.
//!
//! Gateway API objects have no finalizer, so a deleted object is just missing from the snapshot. The record tells, also after
//! a restart, whether it was deleted by itself or with its CRD.

use super::snapshot::{EntryKey, Key, Kind, Snapshot, is_terminating, items, text};
use serde_json::Value;
use std::collections::BTreeSet;

/// The kinds without which an entry would not be written.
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

fn meta_key(kind: Kind) -> String {
    format!("k8s-source-{}", kind.to_string().to_lowercase())
}

/// Records `NAMESPACE/NAME@CREATED` of an object in an entry's metadata, which has room for one of each kind.
pub(super) fn record(meta: &mut Value, snapshot: &Snapshot, key: &Key) {
    if let Some(object) = snapshot.objects.get(key) {
        let created = text(&object["metadata"]["creationTimestamp"]);
        meta[meta_key(key.kind)] = format!("{}/{}@{created}", key.namespace, key.name).into();
    }
}

/// The recorded object of a kind and its creation time.
fn recorded(entry: &Value, kind: Kind) -> Option<(Key, &str)> {
    let (path, created) = entry["Meta"][meta_key(kind)].as_str()?.rsplit_once('@')?;
    let (namespace, name) = path.split_once('/')?;
    Some((Key::new(kind, namespace, name), created))
}

/// Decides whether stored entries must stay as they are. While a CRD is unknown, they must.
pub(super) struct Sources<'a> {
    snapshot: &'a Snapshot,
    /// The kinds whose CRD was needed and is not in the snapshot.
    pub(super) unread: BTreeSet<Kind>,
}

impl<'a> Sources<'a> {
    pub(super) fn new(snapshot: &'a Snapshot) -> Self {
        Self { snapshot, unread: BTreeSet::new() }
    }

    /// Whether the CRD of a kind may have been deleted since an object was `created`. Without a time, whether it is deleted now.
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
        self.snapshot.objects.get(key).is_none_or(is_terminating)
    }

    /// Whether the entry's recorded object of a kind was deleted with its CRD.
    pub(super) fn has_lost(&mut self, entry: &Value, kind: Kind) -> bool {
        recorded(entry, kind)
            .is_some_and(|(key, created)| self.is_missing(&key) && self.is_lost(kind, Some(created)))
    }

    /// Whether an entry that is no longer wanted stays: one of its objects was deleted with its CRD, and none by itself.
    pub(super) fn keeps(&mut self, key: &EntryKey, entry: &Value) -> bool {
        let mut missing: Vec<_> = REQUIRED.into_iter().filter_map(|kind| recorded(entry, kind)).collect();
        if missing.is_empty() {
            // Earlier versions recorded nothing.
            let route = match key.kind.as_str() {
                "http-route" => Some(Kind::HTTPRoute),
                "tcp-route" if !items(&entry["ServerNames"]).is_empty() => Some(Kind::TLSRoute),
                "tcp-route" => Some(Kind::TCPRoute),
                _ => None,
            };
            return [Kind::Gateway, Kind::GatewayClass]
                .into_iter()
                .chain(route)
                .any(|kind| self.is_lost(kind, None));
        }
        missing.retain(|(key, _)| self.is_missing(key));
        if missing.is_empty() {
            // The entry is the only record that its listeners require a JWT.
            return self.drops_jwt(entry, &Value::Null);
        }
        missing.iter().all(|(key, created)| self.is_lost(key.kind, Some(created)))
    }

    /// Gives the external services of a `new` route the TLS that they have lost because the BackendTLSPolicy CRD was deleted.
    pub(super) fn keep_tls(&mut self, new: &mut Value) {
        let kind = Kind::BackendTLSPolicy;
        let Some(stored) = self.snapshot.entries.get(&EntryKey::of(new)) else { return };
        let Some((_, created)) = recorded(stored, kind) else { return };
        let mut is_kept = false;
        for service in new["ExternalServices"].as_array_mut().into_iter().flatten() {
            let old = items(&stored["ExternalServices"]).iter().find(|old| old["Name"] == service["Name"]);
            let Some(old) = old.filter(|old| !is_plaintext(old) && is_plaintext(service)) else { continue };
            if self.is_lost(kind, Some(created)) {
                match &old["TLS"] {
                    Value::Null => *service = old.clone(),
                    tls => service["TLS"] = tls.clone(),
                }
                is_kept = true;
            }
        }
        if is_kept {
            new["Meta"][meta_key(kind)] = stored["Meta"][meta_key(kind)].clone();
        }
    }

    /// Whether `new` lacks a JWT requirement or the access rules of the `stored` gateway entry because the GatewayPolicy CRD was deleted.
    pub(super) fn drops_jwt(&mut self, stored: &Value, new: &Value) -> bool {
        let is_dropped = |old: &Value| {
            let new = items(&new["Listeners"]).iter().find(|new| new["Name"] == old["Name"]);
            let new = new.unwrap_or(&Value::Null);
            ["Default", "Override"]
                .into_iter()
                .any(|part| requires_jwt(old, part) && !requires_jwt(new, part))
                || (!items(&old["Access"]).is_empty() && items(&new["Access"]).is_empty())
        };
        items(&stored["Listeners"]).iter().any(is_dropped)
            && self.is_lost(
                Kind::GatewayPolicy,
                recorded(stored, Kind::GatewayPolicy).map(|(_, created)| created),
            )
    }
}

fn is_plaintext(external: &Value) -> bool {
    external["TLS"].is_null() && external["Unresolved"] != true
}

/// The servers capitalize the keys that a policy has in lower case.
fn requires_jwt(listener: &Value, part: &str) -> bool {
    let jwt = [&listener[part]["JWT"]["Providers"], &listener[part.to_lowercase()]["jwt"]["providers"]];
    jwt.into_iter().any(|providers| !items(providers).is_empty())
}
