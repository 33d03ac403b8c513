//! Config entries: their JSON form, and validation of their parts.

use super::{
    decode::{DecodeError, decode, duration, without_nulls},
    release::OWNER_META,
};
use entries::Refusal;
use serde::{Deserialize, de::Error as _};
use serde_json::Value;
use types::{
    Str, Tenancy,
    entry::{
        ApiGateway, ApiGatewayListener, Condition, ConfigEntry, EntryBody, EntryKind, HttpRoute, HttpRule,
        Reading, ResourceReference,
    },
    record::Map,
};

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Envelope {
    kind: String,
    name: Str,
    namespace: Str,
    partition: Str,
    meta: Map,
    hash: u64,
    modify_index: u64,
}

/// Decodes an entry from a server response, with its hash and index. Unknown fields from newer servers are ignored.
///
/// # Errors
/// The kind is unknown, or a controller-owned entry has a field of the wrong type. Other entries are never rewritten, so their mistyped
/// fields are dropped instead.
pub fn decode_entry(json: &Value) -> Result<ConfigEntry, DecodeError> {
    let envelope: Envelope = decode(json)?;
    let kind = EntryKind::parse(&envelope.kind).ok_or_else(|| DecodeError::custom("Kind is unknown"))?;
    let mut entry = ConfigEntry::new(kind, envelope.name);
    entry.tenancy = Tenancy::new(&envelope.partition, &envelope.namespace);
    entry.meta = envelope.meta;
    entry.meta.remove(api::entry::older_clients::FIELDS_KEY);
    entry.hash = envelope.hash;
    entry.index.modify = envelope.modify_index;
    let mut reading = Reading::new(&duration);
    for (key, value) in json.as_object().into_iter().flatten() {
        entry.body.read_field(key, value, &mut reading);
    }
    match reading.wrong.first().filter(|_| entry.meta.contains_key(OWNER_META)) {
        Some(message) => Err(DecodeError::custom(format_args!("{}: {message}", entry.name))),
        None => Ok(entry),
    }
}

/// The body of a request that writes an entry.
pub fn encode_entry(entry: &ConfigEntry) -> Value {
    let mut bytes = Vec::new();
    api::entry::encode(&mut bytes, entry);
    without_nulls(serde_json::from_slice(&bytes).expect("an encoded entry is JSON"))
}

pub(super) fn new(namespace: &str, name: &str, body: EntryBody) -> ConfigEntry {
    let empty = ConfigEntry::new(body.kind(), name);
    ConfigEntry { tenancy: Tenancy::new("", namespace), body, ..empty }
}

pub(super) fn reference(kind: EntryKind, name: &str) -> ResourceReference {
    ResourceReference { kind: kind.as_str().into(), name: name.into(), ..ResourceReference::default() }
}

/// Normalizes and validates an entry as the servers would.
pub(super) fn prepared(mut entry: ConfigEntry) -> Result<ConfigEntry, Refusal> {
    entries::prepare(&mut entry).map(|()| entry)
}

pub(super) fn check(body: EntryBody) -> Result<(), Refusal> {
    prepared(new("", "checked", body)).map(drop)
}

/// Checks the settings of a listener, apart from its name and port.
pub(super) fn check_listener(protocol: &str, settings: ApiGatewayListener) -> Result<(), Refusal> {
    let listener =
        ApiGatewayListener { name: "checked".into(), port: 443, protocol: protocol.into(), ..settings };
    check(EntryBody::ApiGateway(Box::new(ApiGateway { listeners: vec![listener], ..ApiGateway::default() })))
}

/// Normalizes and validates rules as the servers would in `namespace`.
pub(super) fn prepared_rules(namespace: &str, rules: Vec<HttpRule>) -> Result<Vec<HttpRule>, Refusal> {
    let body = EntryBody::HttpRoute(Box::new(HttpRoute { rules, ..HttpRoute::default() }));
    match prepared(new(namespace, "checked", body))?.body {
        EntryBody::HttpRoute(route) => Ok(route.rules),
        _ => unreachable!("an entry keeps its kind"),
    }
}

/// Returns the status conditions that the servers have set on an entry.
pub(super) fn conditions(entry: &ConfigEntry) -> &[Condition] {
    match &entry.body {
        EntryBody::ApiGateway(gateway) => &gateway.status.conditions,
        EntryBody::HttpRoute(route) => &route.status.conditions,
        EntryBody::TcpRoute(route) => &route.status.conditions,
        _ => &[],
    }
}

pub(super) fn listeners(entry: &ConfigEntry) -> &[ApiGatewayListener] {
    match &entry.body {
        EntryBody::ApiGateway(gateway) => &gateway.listeners,
        _ => &[],
    }
}

pub(super) fn rules(entry: &ConfigEntry) -> &[HttpRule] {
    match &entry.body {
        EntryBody::HttpRoute(route) => &route.rules,
        _ => &[],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_an_entry_of_a_controller_has_to_decode_in_full() {
        let mut entry = json!({ "Kind": "http-route", "Name": "shop", "Rules": [7] });
        assert_eq!(decode_entry(&entry).unwrap().name, "shop");
        entry["Meta"] = json!({ OWNER_META: "cluster/consul/consul" });
        assert!(decode_entry(&entry).unwrap_err().to_string().starts_with("shop: "));
    }
}
