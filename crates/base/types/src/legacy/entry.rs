//! Formats 1 to 3 store the body of a config entry twice if it uses a field that was added later. The entry's own fields hold a fallback
//! that agents of formats 1 and 2 can serve safely. Its `Meta` holds the full body as JSON.

use crate::{
    codec::{CodecError, Packed},
    entry::{ConfigEntry, EntryBody, Reading, Sink},
    names::{Opaque, Str},
};
use serde_json::Value as Json;

/// The `Meta` key that holds the entry's full body as JSON. Only older agents show it to clients. It deliberately exceeds the key length
/// limit, so that no user key collides with it and older agents reject writes that include it.
const FULL_BODY_KEY: &str = "praetor: this entry has fields that this agent does not understand. Upgrade the agent, or \
    send the request to an upgraded one, to read or change the entry";

impl Packed for ConfigEntry {
    fn packed(&self) -> Option<Self> {
        self.body.has_added_fields().then(|| with_full_body(self))
    }

    fn unpack(&mut self) -> Result<(), CodecError> {
        let Some(text) = self.meta.remove(FULL_BODY_KEY) else { return Ok(()) };
        self.body = from_json(&self.body, &text).map_err(|why| {
            let (kind, name, tenancy) = (self.kind(), &self.name, &self.tenancy);
            CodecError::Decode(format!("the config entry {kind} {name:?} in {tenancy:?} is damaged: {why}"))
        })?;
        Ok(())
    }
}

/// Returns a copy of the entry that older agents can decode: newer fields are removed from its body, and the full body is stored as JSON in
/// `Meta`.
pub(super) fn with_full_body(entry: &ConfigEntry) -> ConfigEntry {
    let mut out = entry.clone();
    out.meta.insert(Str::new_static(FULL_BODY_KEY), to_json(&entry.body).to_string().into());
    out.body.restrict_to_released_fields();
    out
}

fn to_json(body: &EntryBody) -> Json {
    let mut tree = Tree::default();
    tree.begin_object();
    body.show_fields(&mut tree);
    tree.open.pop().map(|(_, fields)| fields).unwrap_or_default()
}

/// Parses a body of the same kind as `fallback`. Fails unless every field is understood.
fn from_json(fallback: &EntryBody, text: &str) -> Result<EntryBody, String> {
    let fields: serde_json::Map<String, Json> = serde_json::from_str(text).map_err(|e| e.to_string())?;
    let mut cx = Reading::new(&|_| Err("durations are stored as numbers".to_owned()));
    let mut body = fallback.kind().empty();
    let unknown = fields.iter().find(|(key, value)| !body.read_field(key, value, &mut cx));
    match unknown.map(|(key, _)| key).or(cx.unknown.first()) {
        Some(key) => Err(format!("unknown field {key:?}")),
        None => cx.wrong.into_iter().next().map_or(Ok(body), Err),
    }
}

/// Builds a JSON value, with durations as nanoseconds.
#[derive(Default)]
struct Tree {
    /// The stack of open objects and lists, each with its key in the parent.
    open: Vec<(String, Json)>,
    key: String,
}

impl Tree {
    fn put(&mut self, value: Json) {
        match self.open.last_mut() {
            Some((_, Json::Object(fields))) => drop(fields.insert(std::mem::take(&mut self.key), value)),
            Some((_, Json::Array(items))) => items.push(value),
            _ => {}
        }
    }
    fn begin(&mut self, empty: Json) {
        self.open.push((std::mem::take(&mut self.key), empty));
    }
    fn end(&mut self) {
        if let Some((key, value)) = self.open.pop() {
            self.key = key;
            self.put(value);
        }
    }
}

impl Sink for Tree {
    fn begin_object(&mut self) {
        self.begin(Json::Object(serde_json::Map::new()));
    }
    fn key(&mut self, key: &str) {
        key.clone_into(&mut self.key);
    }
    fn end_object(&mut self) {
        self.end();
    }
    fn begin_list(&mut self) {
        self.begin(Json::Array(Vec::new()));
    }
    fn end_list(&mut self) {
        self.end();
    }
    fn null(&mut self) {
        self.put(Json::Null);
    }
    fn bool(&mut self, v: bool) {
        self.put(v.into());
    }
    fn i64(&mut self, v: i64) {
        self.put(v.into());
    }
    fn u64(&mut self, v: u64) {
        self.put(v.into());
    }
    fn decimal(&mut self, v: i64, digits: u32) {
        self.put(format!("{v}e-{digits}").into());
    }
    fn str(&mut self, v: &str) {
        self.put(v.into());
    }
    fn span(&mut self, ns: i64) {
        self.put(ns.into());
    }
    fn opaque(&mut self, v: &Opaque) {
        self.put(v.to_json());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{codec, entry::EntryKind};
    use serde_json::json;

    fn entry(kind: EntryKind, fields: &Json) -> ConfigEntry {
        let body = from_json(&kind.empty(), &fields.to_string()).unwrap();
        ConfigEntry { body, ..ConfigEntry::new(kind, "web") }
    }

    /// Returns the entry as an older agent decodes it.
    fn released(entry: &ConfigEntry) -> ConfigEntry {
        let packed = entry.packed().unwrap_or_else(|| entry.clone());
        let frozen = codec::encode(&packed.body).unwrap();
        ConfigEntry { body: codec::decode(&frozen).unwrap(), ..packed }
    }

    #[test]
    fn every_field_of_every_kind_is_stored() {
        for kind in EntryKind::ALL {
            let entry = ConfigEntry { body: kind.sample(), ..ConfigEntry::new(*kind, "web") };
            assert_eq!(codec::decode::<ConfigEntry>(&codec::encode(&entry).unwrap()).unwrap(), entry);
        }
    }

    /// Removes fields from `value`, taking one boolean from `choices` per field: `true` keeps the field.
    fn prune(value: &mut Json, choices: &mut impl Iterator<Item = bool>) {
        if let Json::Object(fields) = value {
            fields.retain(|_, _| choices.next().unwrap_or(true));
            fields.values_mut().for_each(|field| prune(field, choices));
        } else if let Json::Array(items) = value {
            items.iter_mut().for_each(|item| prune(item, choices));
        }
    }

    proptest::proptest! {
        #[test]
        fn any_choice_of_fields_is_unchanged_by_each_format(
            kind in proptest::sample::select(EntryKind::ALL),
            choices in proptest::collection::vec(proptest::bool::weighted(0.8), 400),
        ) {
            let mut fields = to_json(&kind.sample());
            prune(&mut fields, &mut choices.into_iter());
            let entry = entry(kind, &fields);
            crate::legacy::tests::is_unchanged_from(entry.format().max(codec::needs(&entry).format), &entry);
        }
    }

    #[test]
    fn only_added_fields_need_format_3() {
        let plain =
            entry(EntryKind::ServiceRouter, &json!({ "Routes": [{ "Destination": { "NumRetries": 2 } }] }));
        assert_eq!((plain.format(), released(&plain).meta.len()), (1, 0));
        let routes = json!({ "Routes": [{ "Destination": { "NumRetries": 2, "PerTryTimeout": 5 } }] });
        let extended = entry(EntryKind::ServiceRouter, &routes);
        assert_eq!((extended.format(), released(&extended).body), (3, plain.body));
        assert_eq!(Vec::from_iter(extended.body.praetor_fields()), ["PerTryTimeout"]);
    }

    #[test]
    fn a_released_agent_allows_no_more_than_the_entry() {
        let jwt = json!({ "JWT": { "Providers": [{ "Name": "idp" }] } });
        let allow = |condition: Json| json!([{ "Name": "a", "Permissions": [condition] }, { "Name": "b", "Action": "allow" }]);
        let denied =
            json!({ "Sources": [{ "Name": "a", "Action": "deny" }, { "Name": "b", "Action": "allow" }] });
        let cases = [
            (
                EntryKind::ServiceIntentions,
                json!({ "Sources": allow(json!({ "Action": "allow", "IPs": ["10.0.0.0/8"] })) }),
                denied,
            ),
            (
                EntryKind::ServiceIntentions,
                json!({ "DryRunSources": [{ "Name": "a", "Action": "allow" }] }),
                json!({}),
            ),
            (
                EntryKind::ServiceDefaults,
                json!({ "MutualTLSMode": "permissive", "PlaintextIntentions": true }),
                json!({ "MutualTLSMode": "strict" }),
            ),
            (
                EntryKind::ApiGateway,
                json!({ "Listeners": [{ "Default": jwt }, { "TLS": { "ClientCA": "x" } }] }),
                json!({}),
            ),
            (EntryKind::HttpRoute, json!({ "Rules": [{ "Filters": jwt }, {}] }), json!({})),
            (EntryKind::TcpRoute, json!({ "ServerNames": ["a"], "Services": [{ "Name": "b" }] }), json!({})),
        ];
        for (kind, full, fallback) in cases {
            assert_eq!(released(&entry(kind, &full)).body, entry(kind, &fallback).body, "{full}");
        }
    }

    #[test]
    fn an_unreadable_full_body_is_an_error() {
        for (text, why) in [
            (r#"{"Unmatched":404,"Later":1}"#, "\"Later\""),
            (r#"{"Unmatched":[]}"#, "'Unmatched'"),
            ("{", "EOF"),
        ] {
            let mut damaged = ConfigEntry::new(EntryKind::ServiceRouter, "web");
            damaged.meta.insert(FULL_BODY_KEY.into(), text.into());
            let error =
                codec::decode::<ConfigEntry>(&codec::encode(&damaged).unwrap()).unwrap_err().to_string();
            assert!(
                error.contains("service-router \"web\" in default/default") && error.contains(why),
                "{error}"
            );
        }
        assert!(FULL_BODY_KEY.len() > 128, "clients must not be able to write it");
    }
}
