//! A config entry in which every field is set, so that its JSON shows every field of the kind.

use serde_json::Value;
use types::entry::{
    ConfigEntry, EntryBody, EntryKind, HttpRoute, HttpRule, IntentionPermission, RoutePolicy, Value as _,
};

/// Every string and map key.
pub(super) const TEXT: &str = "x";
/// A duration that entries show as a number of nanoseconds. Every other integer is 1.
pub(super) const DURATION: i64 = 2;

/// The entry as the API shows it. Lists and maps have one item, and free-form objects are empty.
pub(super) fn of(kind: EntryKind) -> Option<Value> {
    let mut body = kind.sample();
    let EntryBody::ServiceIntentions(intentions) = &mut body else { return shown(body) };
    // With `DryRun`, the API shows only one of the two lists of sources.
    intentions.dry_run = false;
    let mut entry = shown(body)?;
    entry["DryRun"] = true.into();
    Some(entry)
}

/// The filters of an `http-route` rule that has only `Access` and the fields of [`RoutePolicy`].
pub(super) fn route_policy() -> Option<Value> {
    let mut rule = HttpRule::default();
    *rule.filters.policy = RoutePolicy::sample();
    rule.filters.access = vec![IntentionPermission::sample()];
    let mut route =
        shown(EntryBody::HttpRoute(Box::new(HttpRoute { rules: vec![rule], ..HttpRoute::default() })))?;
    let mut filters = route.pointer_mut("/Rules/0/Filters")?.take();
    filters.as_object_mut()?.retain(|_, value| !value.is_null());
    Some(filters)
}

fn shown(body: EntryBody) -> Option<Value> {
    let empty = ConfigEntry::new(body.kind(), "");
    let mut encoded = Vec::new();
    api::entry::encode(&mut encoded, &ConfigEntry { body, ..empty });
    serde_json::from_slice(&encoded).ok()
}
