//! The binary form of a config entry.
//!
//! Released agents decode entries by position, so the fields in the `added` section of a record have no place in that form. An entry
//! that uses one is stored twice: as a fallback that a released agent can serve safely, and in full, as JSON under [`FULL_BODY_KEY`].

use super::{ApiGatewayListener, ConfigEntry, EntryBody, IntentionSource, Origin, Reading, Sink, Value};
use crate::{
    names::{Opaque, Str, Tenancy},
    record::{Map, RaftIndex},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value as Json;
use std::{borrow::Cow, collections::BTreeSet};

/// The `Meta` key of the full body, which only an older agent shows. It exceeds the limit on keys, so no client has ever stored it, and
/// such an agent refuses to write the fallback back.
const FULL_BODY_KEY: &str = "praetor: this entry has fields that this agent does not understand. Upgrade the agent, or \
    send the request to an upgraded one, to read or change the entry";

#[derive(Serialize, Deserialize)]
#[serde(rename = "ConfigEntry")]
struct Stored<'a> {
    name: Cow<'a, Str>,
    tenancy: Cow<'a, Tenancy>,
    meta: Cow<'a, Map>,
    body: Cow<'a, EntryBody>,
    hash: u64,
    index: RaftIndex,
}

impl Serialize for ConfigEntry {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let (mut meta, mut body) = (Cow::Borrowed(&self.meta), Cow::Borrowed(&self.body));
        if self.body.has_added_fields() {
            meta.to_mut().insert(Str::new_static(FULL_BODY_KEY), to_json(&self.body).to_string().into());
            body.to_mut().restrict_to_released_fields();
        }
        let (name, tenancy) = (Cow::Borrowed(&self.name), Cow::Borrowed(&self.tenancy));
        Stored { name, tenancy, meta, body, hash: self.hash, index: self.index }.serialize(to)
    }
}

impl<'de> Deserialize<'de> for ConfigEntry {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let Stored { name, tenancy, meta, body, hash, index } = Stored::deserialize(from)?;
        let (mut meta, mut body) = (meta.into_owned(), body.into_owned());
        // With fields of a later release, this agent keeps the fallback and passes the full body on.
        if let Some(full) = meta.get(FULL_BODY_KEY).and_then(|text| from_json(&body, text)) {
            meta.remove(FULL_BODY_KEY);
            body = full;
        }
        Ok(Self { name: name.into_owned(), tenancy: tenancy.into_owned(), meta, body, hash, index })
    }
}

impl ConfigEntry {
    /// Whether its full body could not be read, so that `body` is the restricted fallback.
    pub fn is_restricted(&self) -> bool {
        self.meta.contains_key(FULL_BODY_KEY)
    }
}

impl EntryBody {
    /// Closes whatever an agent that ignores the added fields would leave more open than the entry does.
    pub fn restrict_to_released_fields(&mut self) {
        match self {
            Self::ServiceIntentions(b) => {
                let everywhere = b.jwt.as_ref().is_some_and(is_extended);
                for source in b.sources.iter_mut().filter(|s| everywhere || is_extended::<IntentionSource>(s))
                {
                    source.action = Str::new_static("deny");
                    source.permissions.clear();
                }
                if b.sources.is_empty() {
                    b.jwt = None;
                }
            }
            Self::ServiceDefaults(b) if !b.ports.is_empty() || b.plaintext_intentions => {
                b.mutual_tls_mode = Str::new_static("strict");
            }
            Self::ServiceRouter(b) => b.routes.retain(|r| !r.matches.as_ref().is_some_and(is_extended)),
            Self::ApiGateway(b) => b.listeners.retain(|l| !is_extended::<ApiGatewayListener>(l)),
            Self::HttpRoute(b) => {
                let restricts = |rule: &super::HttpRule| {
                    let mut filters = rule.services.iter().map(|s| &s.filters).chain([&rule.filters]);
                    let policy = &rule.filters.policy;
                    filters.any(|f| f.jwt.as_ref().is_some_and(is_extended))
                        || is_extended(&rule.matches)
                        || policy.direct_response.is_some()
                        || policy.redirect.is_some()
                };
                // All of them, or a wider rule would take the requests of a restricted one.
                if b.rules.iter().any(restricts) {
                    b.rules.clear();
                }
            }
            Self::TcpRoute(b) => b.services.clear(),
            // Their added fields, if any, do not decide who is admitted.
            Self::ServiceDefaults(_)
            | Self::ProxyDefaults(_)
            | Self::Mesh(_)
            | Self::ServiceResolver(_)
            | Self::ServiceSplitter(_)
            | Self::IngressGateway(_)
            | Self::TerminatingGateway(_)
            | Self::ExportedServices(_)
            | Self::SamenessGroup(_)
            | Self::JwtProvider(_)
            | Self::BoundApiGateway(_)
            | Self::InlineCertificate(_)
            | Self::FileSystemCertificate(_)
            | Self::RequestLimit(_) => {}
        }
    }

    /// Whether it uses a field that the released binary form lacks.
    pub fn has_added_fields(&self) -> bool {
        let mut added = AddedFields::default();
        self.show_fields(&mut added);
        added.any
    }

    /// The names of the fields in use that Consul does not have.
    pub fn praetor_fields(&self) -> BTreeSet<&'static str> {
        let mut added = AddedFields::default();
        self.show_fields(&mut added);
        added.praetor
    }
}

fn is_extended<T: Value>(value: &T) -> bool {
    let mut added = AddedFields::default();
    value.show(&mut added);
    added.any
}

/// Notes the added fields that are set, and discards all values.
#[derive(Default)]
struct AddedFields {
    any: bool,
    praetor: BTreeSet<&'static str>,
}

impl Sink for AddedFields {
    fn added(&mut self, name: &'static str, origin: Origin) -> bool {
        self.any = true;
        if origin == Origin::Praetor {
            self.praetor.insert(name);
        }
        origin == Origin::Consul
    }
    fn begin_object(&mut self) {}
    fn key(&mut self, _: &str) {}
    fn end_object(&mut self) {}
    fn begin_list(&mut self) {}
    fn end_list(&mut self) {}
    fn null(&mut self) {}
    fn bool(&mut self, _: bool) {}
    fn i64(&mut self, _: i64) {}
    fn u64(&mut self, _: u64) {}
    fn decimal(&mut self, _: i64, _: u32) {}
    fn str(&mut self, _: &str) {}
    fn span(&mut self, _: i64) {}
    fn opaque(&mut self, _: &Opaque) {}
}

fn to_json(body: &EntryBody) -> Json {
    let mut tree = Tree::default();
    tree.begin_object();
    body.show_fields(&mut tree);
    tree.open.pop().map(|(_, fields)| fields).unwrap_or_default()
}

/// A body of the same kind as `fallback`; `None` unless every field is understood.
fn from_json(fallback: &EntryBody, text: &str) -> Option<EntryBody> {
    let fields: serde_json::Map<String, Json> = serde_json::from_str(text).ok()?;
    let mut cx = Reading::new(&|_| Err("durations are stored as numbers".to_owned()));
    let mut body = fallback.kind().empty();
    let known = fields.iter().all(|(key, value)| body.read_field(key, value, &mut cx));
    (known && cx.wrong.is_empty() && cx.unknown.is_empty()).then_some(body)
}

/// Builds a JSON value, with durations as nanoseconds.
#[derive(Default)]
struct Tree {
    /// The unfinished objects and lists, each with its key in the one before.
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

    /// What a released agent decodes.
    fn released(entry: &ConfigEntry) -> Stored<'static> {
        codec::decode(&codec::encode(entry).unwrap()).unwrap()
    }

    #[test]
    fn every_field_of_every_kind_is_stored() {
        for kind in EntryKind::ALL {
            let entry = ConfigEntry { body: kind.sample(), ..ConfigEntry::new(*kind, "web") };
            assert_eq!(codec::decode::<ConfigEntry>(&codec::encode(&entry).unwrap()).unwrap(), entry);
        }
    }

    #[test]
    fn only_added_fields_need_format_3() {
        let plain =
            entry(EntryKind::ServiceRouter, &json!({ "Routes": [{ "Destination": { "NumRetries": 2 } }] }));
        assert_eq!((plain.format(), released(&plain).meta.len()), (1, 0));
        let routes = json!({ "Routes": [{ "Destination": { "NumRetries": 2, "PerTryTimeout": 5 } }] });
        let extended = entry(EntryKind::ServiceRouter, &routes);
        assert_eq!((extended.format(), released(&extended).body.into_owned()), (3, plain.body));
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
            assert_eq!(*released(&entry(kind, &full)).body, entry(kind, &fallback).body, "{full}");
        }
    }

    #[test]
    fn fields_of_a_later_release_are_passed_on() {
        let mut later = ConfigEntry::new(EntryKind::ServiceRouter, "web");
        later.meta.insert(FULL_BODY_KEY.into(), r#"{"Unmatched":404,"Later":1}"#.into());
        assert_eq!(codec::decode::<ConfigEntry>(&codec::encode(&later).unwrap()).unwrap(), later);
        assert!(later.is_restricted() && !ConfigEntry::new(EntryKind::ServiceRouter, "web").is_restricted());
        assert!(FULL_BODY_KEY.len() > 128, "clients must not be able to write it");
    }
}
