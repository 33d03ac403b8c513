//! Normalizes API responses into comparable objects, by removing the fields that the cluster assigns.
//!
//! Unknown fields are kept, so that a destination that cannot store them reports an error.

use crate::object::{Hold, Id, Kind, Object, Scope, items, short_hash, text};
use serde::Deserialize;
use serde_json::{Value, json};
use types::acl::{ANONYMOUS, GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY, HIDDEN};
pub(crate) use types::migration::{MIRROR_KEY, MIRRORED_HEALTH, Origin};

/// The reason for skipping a node that runs an agent.
const AGENT: &str = "an agent runs on this node";
/// Fields with user-defined keys and values.
const OPAQUE: [&str; 9] =
    ["Meta", "NodeMeta", "ServiceMeta", "Config", "Arguments", "Add", "Set", "Header", "TaggedAddresses"];
/// Fields that name a partition or namespace.
pub(crate) const TENANCY: [&str; 4] =
    ["Namespace", "Partition", "DestinationNamespace", "DestinationPartition"];
/// The lists of a token or role that grant permissions.
pub(crate) const GRANTS: [&str; 5] =
    ["Policies", "Roles", "ServiceIdentities", "NodeIdentities", "TemplatedPolicies"];

pub(crate) fn is_opaque(key: &str, value: &Value) -> bool {
    value.is_object() && OPAQUE.contains(&key)
}

pub(crate) fn remove(row: &mut Value, keys: &[&str]) {
    if let Some(fields) = row.as_object_mut() {
        fields.retain(|key, _| !keys.contains(&key.as_str()));
    }
}

fn each(row: &mut Value, key: &str, change: impl FnMut(&mut Value)) {
    row.get_mut(key).and_then(Value::as_array_mut).into_iter().flatten().for_each(change);
}

/// How to order the list fields of an ACL object or namespace.
#[derive(Clone, Copy, PartialEq)]
enum Order {
    /// Sorted for comparison, because some Consul and Praetor versions reorder these lists.
    Sorted,
    /// The order in which the source cluster lists the items. Writes keep it, because tools such as Ansible report a reordering as a
    /// change.
    AsListed,
}

impl Order {
    fn apply(self, row: &mut Value, key: &str) {
        if self == Self::Sorted
            && let Some(list) = row.get_mut(key).and_then(Value::as_array_mut)
        {
            list.sort_by_cached_key(Value::to_string);
        }
    }
}

/// Removes the values that mean "not set". Keeps `false`, `0` and `{}`, because in an optional block they override a default.
fn prune(value: &mut Value, scope: &Scope) {
    match value {
        Value::Array(list) => list.iter_mut().for_each(|item| prune(item, scope)),
        Value::Object(fields) => fields.retain(|key, field| {
            if is_opaque(key, field) {
                return field.as_object().is_some_and(|map| !map.is_empty());
            }
            prune(field, scope);
            match field {
                Value::Null => false,
                Value::Array(list) => !list.is_empty(),
                Value::String(s) if s == "default" => {
                    !(scope.is_default() && TENANCY.contains(&key.as_str()))
                }
                Value::String(s) => !s.is_empty(),
                _ => true,
            }
        }),
        _ => {}
    }
}

/// Builds an object from a listing row, removing unset values and the fields that every cluster assigns. `assigned` names more fields to
/// remove.
fn finish(scope: &Scope, mut row: Value, assigned: &[&str], needs: Vec<Id>) -> Object {
    let index = row["ModifyIndex"].as_u64().unwrap_or(0);
    let handles = row["ID"].as_str().map(str::to_owned).into_iter().collect();
    remove(&mut row, &["CreateIndex", "ModifyIndex", "Hash", "Namespace", "Partition"]);
    remove(&mut row, assigned);
    prune(&mut row, scope);
    Object { handles, index, needs, ..Object::new(row) }
}

fn is_builtin_policy(row: &Value) -> bool {
    [GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY].contains(&text(row, "ID"))
}

/// Rewrites links to use names. Built-in policies can be renamed, so they are linked by their fixed IDs.
fn links(row: &mut Value, key: &str, kind: Kind, scope: &Scope, order: Order) -> Vec<Id> {
    let mut needs = Vec::new();
    each(row, key, |link| {
        *link = if kind == Kind::Policy && is_builtin_policy(link) {
            json!({ "ID": link["ID"] })
        } else {
            needs.push(Id::new(kind, scope, text(link, "Name")));
            json!({ "Name": link["Name"] })
        };
    });
    order.apply(row, key);
    needs
}

fn grants(row: &mut Value, scope: &Scope, order: Order) -> Vec<Id> {
    let mut needs = links(row, "Policies", Kind::Policy, scope, order);
    needs.extend(links(row, "Roles", Kind::Role, scope, order));
    for key in GRANTS {
        each(row, key, |grant| {
            remove(grant, &["TemplateID"]);
            order.apply(grant, "Datacenters");
        });
        order.apply(row, key);
    }
    needs
}

/// Converts a listing row to an object. Returns `None` for built-in objects that every cluster creates.
pub(crate) fn object(kind: Kind, scope: &Scope, row: Value) -> Option<(Id, Object)> {
    if !matches!(kind, Kind::Namespace | Kind::Policy | Kind::Role | Kind::Token) {
        return in_order(kind, scope, row, Order::AsListed);
    }
    let (_, listed) = in_order(kind, scope, row.clone(), Order::AsListed)?;
    let (id, mut object) = in_order(kind, scope, row, Order::Sorted)?;
    object.unsorted = (listed.body != object.body).then(|| Box::new(listed.body));
    Some((id, object))
}

fn in_order(kind: Kind, scope: &Scope, mut row: Value, order: Order) -> Option<(Id, Object)> {
    let mut name = text(&row, "Name").to_owned();
    let object = match kind {
        Kind::Partition if name == "default" => return None,
        Kind::Partition => finish(scope, row, &["DeletedAt"], Vec::new()),
        Kind::Namespace => namespace(scope, row, order)?,
        Kind::Policy if is_builtin_policy(&row) => return None,
        Kind::Policy => {
            order.apply(&mut row, "Datacenters");
            finish(scope, row, &["ID"], Vec::new())
        }
        Kind::Role => {
            let needs = grants(&mut row, scope, order);
            finish(scope, row, &["ID"], needs)
        }
        Kind::AuthMethod => finish(scope, row, &[], Vec::new()),
        // A binding rule has no name, so it is identified by its content.
        Kind::BindingRule => {
            let method = Id::new(Kind::AuthMethod, scope, text(&row, "AuthMethod"));
            let rule = finish(scope, row, &["ID"], vec![method]);
            name = format!("{}/{}", rule.text("AuthMethod"), short_hash(&rule.body));
            rule
        }
        Kind::Token => return token(scope, row, order),
        Kind::Config if text(&row, "Kind") == "bound-api-gateway" => return None,
        Kind::Config => {
            let entry_kind = text(&row, "Kind");
            name = format!("{entry_kind}/{}", if name.is_empty() { entry_kind } else { &name });
            each(&mut row, "Sources", |source| {
                remove(
                    source,
                    &["Precedence", "LegacyID", "LegacyMeta", "LegacyCreateTime", "LegacyUpdateTime"],
                );
            });
            finish(scope, row, &["Status"], Vec::new())
        }
        Kind::Query => return Some(query(scope, row)),
        Kind::Node | Kind::Service | Kind::Kv => return None,
    };
    Some((Id::new(kind, scope, &name), object))
}

/// Converts a namespace for copying. For the `default` namespace, only its default policies and roles are copied, so the result is `None`
/// if it has none.
fn namespace(scope: &Scope, mut row: Value, order: Order) -> Option<Object> {
    let mut acls = row["ACLs"].clone();
    let mut needs = links(&mut acls, "PolicyDefaults", Kind::Policy, scope, order);
    needs.extend(links(&mut acls, "RoleDefaults", Kind::Role, scope, order));
    let has_defaults = ["PolicyDefaults", "RoleDefaults"].iter().any(|key| !items(&acls[key]).is_empty());
    if text(&row, "Name") == "default" {
        row = has_defaults.then(|| json!({ "Name": "default" }))?;
    }
    row.as_object_mut()?.insert("ACLs".into(), if has_defaults { acls } else { Value::Null });
    Some(finish(scope, row, &["DeletedAt"], needs))
}

fn token(scope: &Scope, mut row: Value, order: Order) -> Option<(Id, Object)> {
    let method = text(&row, "AuthMethod");
    if !method.is_empty() {
        // Report all tokens issued by one auth method as a single skipped object, because there can be very many.
        let hold =
            Some(Hold::Skip("login tokens cannot be created through the API; their holders log in again"));
        let id = Id::new(Kind::Token, scope, &format!("login/{method}"));
        return Some((id, Object { hold, ..Object::new(Value::Null) }));
    }
    let id = Id::new(Kind::Token, scope, text(&row, "AccessorID"));
    let mut needs = grants(&mut row, scope, order);
    let namespace = if scope.namespace.is_empty() { "default" } else { &scope.namespace };
    needs.push(Id::new(Kind::Namespace, &scope.top(), namespace));
    let hidden = text(&row, "SecretID") == HIDDEN;
    // Treat the anonymous token as absent unless it has been granted permissions.
    if id.name == ANONYMOUS {
        if GRANTS.iter().all(|key| items(&row[key]).is_empty()) {
            return None;
        }
        remove(&mut row, &["Description"]);
    }
    // Normalize the time: Consul reports nanoseconds and a time zone, and Praetor milliseconds.
    if let Some(at) = api::time::parse_rfc3339(text(&row, "ExpirationTime")) {
        row["ExpirationTime"] = api::time::rfc3339(at).into();
    }
    let mut token = finish(scope, row, &["CreateTime", "ExpirationTTL"], needs);
    token.hold = hidden.then(hidden_secret);
    Some((id, token))
}

fn hidden_secret() -> Hold {
    Hold::Refuse("its secret is hidden; reading secrets needs acl:write".into())
}

fn query(scope: &Scope, row: Value) -> (Id, Object) {
    let name = match (text(&row, "Name"), text(&row, "Session")) {
        ("", "") => "(catch-all)",
        ("", _) => text(&row, "ID"),
        (name, _) => name,
    };
    let id = Id::new(Kind::Query, scope, name);
    let mut query = finish(scope, row, &["ID"], Vec::new());
    if !query.text("Session").is_empty() {
        query.hold = Some(Hold::Skip("it is bound to a session"));
    } else if query.text("Token") == HIDDEN {
        query.hold = Some(hidden_secret());
    }
    (id, query)
}

/// Whether `migrate bridge` has written `node` as a mirror.
pub(crate) fn is_mirrored(node: &Value, from: Origin) -> bool {
    node["Meta"][MIRROR_KEY].as_str().is_some_and(|mark| mark == from.mark(text(node, "Node")))
}

/// Whether an agent runs on `node`, a row of `/v1/internal/ui/nodes`. The node metadata is checked too, because an agent can register it
/// before its `serfHealth` check exists.
pub(crate) fn has_agent(node: &Value) -> bool {
    items(&node["Checks"]).iter().any(|check| text(check, "CheckID") == "serfHealth")
        || node["Meta"].get("consul-network-segment").is_some()
        || [Origin::Consul, Origin::Praetor].into_iter().any(|from| is_mirrored(node, from))
}

/// Builds a placeholder that makes the copy skip a node, because an agent runs on that node.
pub(crate) fn agent_node(scope: &Scope, name: &str) -> (Id, Object) {
    let hold = Some(Hold::Skip(AGENT));
    (Id::new(Kind::Node, &scope.top(), name), Object { hold, ..Object::new(Value::Null) })
}

pub(crate) fn is_agent(object: &Object) -> bool {
    object.hold == Some(Hold::Skip(AGENT))
}

/// A service instance as another cluster is to store it.
pub(crate) fn instance(scope: &Scope, mut service: Value) -> Value {
    // Drop virtual IPs, because each cluster assigns its own.
    if let Some(addresses) = service.get_mut("TaggedAddresses").and_then(Value::as_object_mut) {
        addresses.retain(|tag, _| !tag.starts_with("consul-virtual"));
    }
    finish(scope, service, &[], Vec::new()).body
}

/// Converts an external node and its services in one namespace to `/v1/catalog/register` bodies. Each body includes the checks, so that
/// nothing appears healthy merely because its checks are still missing.
pub(crate) fn external_node(scope: &Scope, row: &Value, locality: &Value) -> Vec<(Id, Object)> {
    let name = text(row, "Node");
    let node = Id::new(Kind::Node, &scope.top(), name);
    if text(&row["Meta"], "synthetic-node") == "true" {
        let hold = Some(Hold::Skip("a Kubernetes controller registers its pods"));
        return vec![(node, Object { hold, ..Object::new(Value::Null) })];
    }
    let checks = |service: &str| {
        let is_own = |check: &&Value| text(check, "ServiceID").to_lowercase() == service.to_lowercase();
        let mut own: Vec<_> = items(&row["Checks"]).iter().filter(is_own).collect();
        own.sort_by_key(|check| text(check, "CheckID"));
        let shaped = |check: &Value| {
            let mut check = check.clone();
            // Normalize the letter case of a check's node and service, which Consul stores as given.
            for (field, spelling) in [("Node", name), ("ServiceID", service)] {
                if let Some(value) = check.get_mut(field) {
                    *value = spelling.into();
                }
            }
            finish(scope, check, &["ServiceName", "ServiceTags"], Vec::new()).body
        };
        own.into_iter().map(shaped).collect::<Value>()
    };
    let mut out = Vec::new();
    for service in items(&row["Services"]) {
        let (id, service) = (text(service, "ID"), instance(scope, service.clone()));
        let body = json!({ "Node": name, "SkipNodeUpdate": true, "Service": service, "Checks": checks(id) });
        let id = Id::new(Kind::Service, scope, &format!("{}/{id}", name.replace('/', "%2F")));
        out.push((id, finish(scope, body, &[], vec![node.clone()])));
    }
    if scope.namespace.is_empty() {
        let body = json!({
            "ID": row["ID"], "Node": name, "Address": row["Address"], "Checks": checks(""),
            "TaggedAddresses": row["TaggedAddresses"], "NodeMeta": row["Meta"], "Locality": locality,
        });
        out.push((node, finish(scope, body, &[], Vec::new())));
    }
    out
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct KvRow {
    key: String,
    flags: u64,
    value: Option<String>,
    session: Option<String>,
    /// The key's `ModifyIndex`; 0 if the key does not exist.
    pub(crate) modify_index: u64,
}

pub(crate) fn key(scope: &Scope, row: KvRow) -> (Id, Object) {
    let hold = if row.session.is_some_and(|session| !session.is_empty()) {
        Some(Hold::Skip("it is locked by a session"))
    } else {
        // Consul allows any bytes in a key, and lists invalid UTF-8 as U+FFFD.
        row.key.contains('\u{fffd}').then(|| Hold::Refuse("the key is not valid UTF-8".into()))
    };
    let body = Value::Array(vec![row.flags.into(), row.value.unwrap_or_default().into()]);
    let id = Id { kind: Kind::Kv, scope: scope.clone(), name: row.key };
    (id, Object { index: row.modify_index, hold, ..Object::new(body) })
}

#[cfg(test)]
mod tests;
