//! JSON encoding and decoding of individual intentions, for `/v1/connect/intentions`.

use crate::entry::{self, EntryError, JsonSink};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Map as Object, Value as Json, json};
use types::{
    Str,
    entry::{ConfigEntry, EntryBody, IntentionJwt, IntentionSource, Sink, Value},
    record::Map,
};

/// An intention in a request body.
#[derive(Clone, Default, PartialEq, Debug)]
pub struct IntentionBody {
    /// The ID in the legacy API.
    pub id: Str,
    /// Partition and namespace of the source; each is empty if unspecified.
    pub from: (Str, Str),
    /// Name of the source.
    pub source: Str,
    /// Peer of the source.
    pub peer: Str,
    /// Partition and namespace of the destination; each is empty if unspecified.
    pub to: (Str, Str),
    /// Name of the destination.
    pub destination: Str,
    /// Metadata.
    pub meta: Map,
    /// The JWT requirement, which is stored on the destination's `service-intentions` entry.
    pub jwt: Option<IntentionJwt>,
    /// The remaining fields, such as the action and L7 permissions.
    pub details: IntentionSource,
}

const TEXT_FIELDS: [&str; 9] = [
    "ID",
    "SourcePartition",
    "SourceNS",
    "SourceName",
    "SourcePeer",
    "SourceSamenessGroup",
    "DestinationPartition",
    "DestinationNS",
    "DestinationName",
];
/// The accepted intention fields other than the source and destination. They include read-only and obsolete fields, which clients send
/// back.
const OTHER_FIELDS: [&str; 14] = [
    "Action",
    "Permissions",
    "Description",
    "SourceType",
    "Meta",
    "JWT",
    "Precedence",
    "CreatedAt",
    "UpdatedAt",
    "Hash",
    "CreateIndex",
    "ModifyIndex",
    "DefaultAddr",
    "DefaultPort",
];

/// Rejects unknown fields. If ignored, a misspelled `SourceNS` would allow the wrong service.
fn check_fields(fields: &Object<String, Json>) -> Result<(), EntryError> {
    for (key, value) in fields {
        let is = |name: &&str| name.eq_ignore_ascii_case(key);
        if TEXT_FIELDS.iter().any(is) {
            if !value.is_string() && !value.is_null() {
                return Err(EntryError::Types(vec![format!("'{key}' expected type 'string'")]));
            }
        } else if !OTHER_FIELDS.iter().any(is) && !types::unknown_fields::is_ignored(value) {
            return Err(EntryError::Keys(vec![format!("unknown field \"{key:.100}\"")]));
        }
    }
    Ok(())
}

/// Decodes an intention. Any intention that the API returns is valid input.
///
/// # Errors
/// A field is unknown or has the wrong type.
pub fn decode(value: &Json) -> Result<IntentionBody, EntryError> {
    let Json::Object(fields) = value else { return Err(EntryError::NotAnObject("slice")) };
    check_fields(fields)?;
    let field = |name: &str| {
        let found = fields.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value);
        found.filter(|value| !value.is_null())
    };
    let text = |name: &str| Str::new(field(name).and_then(Json::as_str).unwrap_or_default());
    let mut source = Object::from_iter([("Name".to_owned(), json!("*"))]);
    for (from, to) in [
        ("Action", "Action"),
        ("Permissions", "Permissions"),
        ("Description", "Description"),
        ("SourceType", "Type"),
        ("SourceSamenessGroup", "SamenessGroup"),
    ] {
        if let Some(value) = field(from) {
            source.insert(to.to_owned(), value.clone());
        }
    }
    let meta = field("Meta").cloned().unwrap_or_else(|| json!({}));
    let read = entry::decode(
        &json!({ "Kind": "service-intentions", "Name": "*", "Sources": [source], "Meta": meta, "JWT": field("JWT") }),
    )?;
    let EntryBody::ServiceIntentions(body) = read.body else { return Err(EntryError::NoKind) };
    Ok(IntentionBody {
        id: text("ID"),
        from: (text("SourcePartition"), text("SourceNS")),
        to: (text("DestinationPartition"), text("DestinationNS")),
        source: text("SourceName"),
        peer: text("SourcePeer"),
        destination: text("DestinationName"),
        meta: read.meta,
        jwt: body.jwt.filter(|jwt| !jwt.providers.is_empty()),
        details: body.sources.into_iter().next().unwrap_or_default(),
    })
}

/// Encodes one source of a `service-intentions` entry as an intention in JSON.
pub fn encode(out: &mut Vec<u8>, entry: &ConfigEntry, source: &IntentionSource) {
    let legacy = !source.legacy_id.is_empty();
    let from = source.owner(&entry.tenancy);
    let mut json = JsonSink::new(out);
    json.begin_object();
    json.unless_zero("ID", &source.legacy_id);
    json.unless_zero("Description", &source.description);
    json.text("SourceNS", from.namespace());
    json.text("SourceName", &source.name);
    json.text("DestinationNS", entry.tenancy.namespace());
    json.text("DestinationName", &entry.name);
    if entry.tenancy.partition() != "default" || from.partition() != "default" {
        json.text("SourcePartition", from.partition());
        json.text("DestinationPartition", entry.tenancy.partition());
    }
    json.unless_zero("SourcePeer", &source.peer);
    json.unless_zero("SourceSamenessGroup", &source.sameness_group);
    json.text("SourceType", &source.source_type);
    json.unless_zero("Action", &source.action);
    json.unless_zero("Permissions", &source.permissions);
    if let EntryBody::ServiceIntentions(body) = &entry.body {
        json.unless_zero("JWT", &body.jwt);
    }
    json.unless_zero("Meta", if legacy { &source.legacy_meta } else { &entry.meta });
    json.field("Precedence", &source.precedence);
    if legacy {
        json.text("CreatedAt", &source.legacy_create_time);
        json.text("UpdatedAt", &source.legacy_update_time);
        json.text("Hash", &hash(entry, source));
    }
    json.key("CreateIndex");
    json.u64(entry.index.create);
    json.key("ModifyIndex");
    json.u64(entry.index.modify);
    json.end_object();
}

/// Returns a base64-encoded 32-byte hash of an intention's content.
fn hash(entry: &ConfigEntry, source: &IntentionSource) -> String {
    let mut text = entry.name.as_bytes().to_vec();
    source.show(&mut JsonSink::new(&mut text));
    let part = |seed: u64| {
        let begin = 0xcbf2_9ce4_8422_2325 ^ seed;
        text.iter().fold(begin, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
    };
    STANDARD.encode([part(0), part(1), part(2), part(3)].map(u64::to_be_bytes).concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoded_intentions_round_trip() {
        let sent = json!({
            "SourceName": "web", "DestinationName": "db", "SourceType": "consul", "Description": "d", "Precedence": 9,
            "Permissions": [{"Action": "allow", "HTTP": {"PathPrefix": "/a"}}], "Meta": {"k": "v"},
        });
        let body = decode(&sent).unwrap();
        assert_eq!((body.source.as_str(), body.destination.as_str()), ("web", "db"));
        let mut entry = ConfigEntry::new(types::entry::EntryKind::ServiceIntentions, &body.destination);
        entry.meta = body.meta.clone();
        let source = IntentionSource { name: body.source.clone(), precedence: 9, ..body.details.clone() };
        let mut out = Vec::new();
        encode(&mut out, &entry, &source);
        let shown: Json = serde_json::from_slice(&out).unwrap();
        for (key, value) in sent.as_object().unwrap() {
            assert_eq!(shown[key], *value, "{key}");
        }
        let owner = (Str::default(), Str::new("default"));
        assert_eq!(decode(&shown), Ok(IntentionBody { from: owner.clone(), to: owner, ..body }));
        let wrong = decode(&json!({"Permissions": [{"Bogus": 1}]})).unwrap_err().to_string();
        assert!(wrong.contains("Bogus"), "{wrong}");
    }
}
