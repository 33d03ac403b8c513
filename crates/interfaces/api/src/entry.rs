//! JSON encoding and decoding of config entries.
//!
//! Decoding is more lenient than for other bodies: it accepts alternative key spellings, numbers as strings, and a single value in
//! place of a list. An unknown key is an error unless its value is unset. Values are validated elsewhere.

pub mod older_clients;

use crate::{duration, encode};
use serde_json::{Map, Value as Json};
use std::borrow::Cow;
use types::{
    Opaque, Str, Tenancy,
    entry::{ConfigEntry, EntryBody, EntryKind, Origin, Reading, ServiceRef, Sink, Value, json_type},
    validate::error_list,
};

/// An error in decoding a config entry. `Display` gives the text after `Request decoding failed: `.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum EntryError {
    /// The config entry is not a JSON object.
    #[error("'' expected a map, got '{0}'")]
    NotAnObject(&'static str),
    /// The `Kind` key is missing.
    #[error("Payload does not contain a kind/Kind key at the top level")]
    NoKind,
    /// `Kind` is not a string.
    #[error("Kind value in payload is not a string")]
    KindType,
    /// There is no such kind.
    #[error("invalid config entry kind: {0}")]
    UnknownKind(String),
    /// One message per field whose value has the wrong type.
    #[error("{} error(s) decoding:\n\n* {}", .0.len(), .0.join("\n* "))]
    Types(Vec<String>),
    /// One message per unknown key.
    #[error("{}", error_list(.0.iter()))]
    Keys(Vec<String>),
}

/// Decodes an entry.
///
/// # Errors
/// [`EntryError`]
pub fn decode(value: &Json) -> Result<ConfigEntry, EntryError> {
    decode_for(value, &Tenancy::default())
}

/// Decodes an entry whose partition and namespace default to the request's.
///
/// # Errors
/// As [`decode`].
pub fn decode_for(value: &Json, request: &Tenancy) -> Result<ConfigEntry, EntryError> {
    let fields = match value {
        Json::Object(fields) => fields,
        Json::Null => return Err(EntryError::NoKind),
        // Consul's error calls an array a "slice".
        Json::Array(_) => return Err(EntryError::NotAnObject("slice")),
        other => return Err(EntryError::NotAnObject(json_type(other))),
    };
    let kind = kind(fields)?;
    let read_duration = |text: &str| duration::parse_ns(text).map_err(|e| e.explain());
    let mut cx = Reading::new(&read_duration);
    let mut entry = ConfigEntry::new(kind, "");
    let mut owner = ServiceRef::default();
    for (key, v) in fields {
        if !common_field(&mut entry, key, v, &mut cx)
            && !tenancy_field(&mut owner, key, v, &mut cx)
            && !entry.body.read_field(key, v, &mut cx)
        {
            cx.unknown_key(key, v);
        }
    }
    if !cx.wrong.is_empty() {
        cx.wrong.sort();
        return Err(EntryError::Types(cx.wrong));
    }
    // A submitted `Status` is discarded, so ignore unknown keys inside it.
    cx.unknown.retain(|key| !key.starts_with("Status."));
    entry.tenancy = owner.owner(request);
    if !cx.unknown.is_empty() {
        return Err(EntryError::Keys(cx.unknown.iter().map(|k| unknown_key(k)).collect()));
    }
    Ok(entry)
}

/// Parses the entry's kind. Only the keys `Kind` and `kind` are recognised.
fn kind(fields: &Map<String, Json>) -> Result<EntryKind, EntryError> {
    let name = fields.get("Kind").or_else(|| fields.get("kind")).ok_or(EntryError::NoKind)?;
    let name = name.as_str().ok_or(EntryError::KindType)?;
    EntryKind::parse(name).ok_or_else(|| EntryError::UnknownKind(name.to_owned()))
}

fn common_field(entry: &mut ConfigEntry, key: &str, v: &Json, cx: &mut Reading<'_>) -> bool {
    let is = |name: &str| key.eq_ignore_ascii_case(name);
    if is("Kind")
        || is("CreateIndex")
        || is("ModifyIndex")
        || is("Hash")
        || is("create_index")
        || is("modify_index")
    {
        // Ignore read-only fields, so that a client can write back an entry that it read.
        return true;
    }
    if is("Name") && entry.kind().is_named() {
        if !v.is_null() {
            cx.within("Name".to_owned(), |cx| entry.name.read(v, cx));
        }
        return true;
    }
    if is("Meta") {
        if !v.is_null() {
            cx.within("Meta".to_owned(), |cx| entry.meta.read(v, cx));
        }
        return true;
    }
    false
}

/// Decodes `Namespace` or `Partition`. Returns `false` for any other key.
fn tenancy_field(owner: &mut ServiceRef, key: &str, v: &Json, cx: &mut Reading<'_>) -> bool {
    let (name, field) = match key {
        _ if key.eq_ignore_ascii_case("Namespace") => ("Namespace", &mut owner.namespace),
        _ if key.eq_ignore_ascii_case("Partition") => ("Partition", &mut owner.partition),
        _ => return false,
    };
    if !v.is_null() {
        cx.within(name.to_owned(), |cx| field.read(v, cx));
    }
    true
}

fn unknown_key(key: &str) -> String {
    format!("invalid config key {}", crate::decode::quote(key))
}

/// Appends an entry as the HTTP API returns it: `Meta` also lists the Praetor-only fields that the entry uses.
pub fn encode_response(out: &mut Vec<u8>, entry: &ConfigEntry) {
    let mut shown = as_written(entry);
    let fields = Vec::from_iter(shown.body.praetor_fields());
    if !fields.is_empty() {
        shown.to_mut().meta.insert(Str::new_static(older_clients::FIELDS_KEY), fields.join(",").into());
    }
    encode(out, &shown);
}

/// Appends the JSON encoding of a config entry to `out`.
pub fn encode(out: &mut Vec<u8>, entry: &ConfigEntry) {
    let mut json = JsonSink::new(out);
    json.begin_object();
    content(&mut json, &as_written(entry));
    if entry.hash != 0 {
        json.key("Hash");
        json.u64(entry.hash);
    }
    json.key("CreateIndex");
    json.u64(entry.index.create);
    json.key("ModifyIndex");
    json.u64(entry.index.modify);
    json.end_object();
}

/// Returns a config entry as the client wrote it. This undoes two changes made on storage: the added copy of the `protocol` key, and the
/// move of dry-run sources to a separate list.
fn as_written(entry: &ConfigEntry) -> Cow<'_, ConfigEntry> {
    let body = if let EntryBody::ProxyDefaults(body) = &entry.body
        && let Some(config) = body.config.as_ref().and_then(service_config::settings::without_protocol_alias)
    {
        let mut body = body.clone();
        body.config = Some(config);
        EntryBody::ProxyDefaults(body)
    } else if let EntryBody::ServiceIntentions(body) = &entry.body
        && body.dry_run
        && body.sources.is_empty()
    {
        let mut body = body.clone();
        body.sources = std::mem::take(&mut body.dry_run_sources);
        EntryBody::ServiceIntentions(body)
    } else {
        return Cow::Borrowed(entry);
    };
    Cow::Owned(ConfigEntry { body, ..entry.clone() })
}

/// Appends a list of entries, each as [`encode_response`] does.
pub fn encode_list<'a>(out: &mut Vec<u8>, entries: impl IntoIterator<Item = &'a ConfigEntry>) {
    let mut list = encode::Array::open(out);
    for entry in entries {
        encode_response(list.item(), entry);
    }
    list.close();
}

fn content(json: &mut JsonSink<'_>, entry: &ConfigEntry) {
    json.text("Kind", entry.kind().as_str());
    if entry.kind().is_named() {
        json.text("Name", &entry.name);
    }
    for (key, name) in [("Partition", entry.tenancy.partition()), ("Namespace", entry.tenancy.namespace())] {
        if name != "default" {
            json.text(key, name);
        }
    }
    entry.body.show_fields(json);
    json.unless_zero("Meta", &entry.meta);
}

/// Returns the FNV-1a hash of an entry's JSON, or 0 for a server-generated entry.
pub fn content_hash(entry: &ConfigEntry) -> u64 {
    if matches!(entry.body, EntryBody::BoundApiGateway(_)) {
        return 0;
    }
    let mut text = Vec::with_capacity(256);
    let mut json = JsonSink::new(&mut text);
    json.begin_object();
    content(&mut json, entry);
    json.end_object();
    types::hash::fnv1a(&text)
}

pub(crate) struct JsonSink<'a> {
    out: &'a mut Vec<u8>,
    /// Whether the next token needs no leading comma.
    first: bool,
    /// Whether to write the fields that Consul lacks.
    praetor_fields: bool,
}

impl<'a> JsonSink<'a> {
    pub(crate) fn new(out: &'a mut Vec<u8>) -> Self {
        Self { out, first: true, praetor_fields: true }
    }
    pub(crate) fn text(&mut self, key: &str, value: &str) {
        self.key(key);
        self.str(value);
    }

    pub(crate) fn field(&mut self, key: &str, value: &impl Value) {
        self.key(key);
        value.show(self);
    }

    /// Writes a field with Go's `omitempty`.
    pub(crate) fn unless_zero(&mut self, key: &str, value: &impl Value) {
        if !value.is_zero() {
            self.field(key, value);
        }
    }

    fn comma(&mut self) {
        if !std::mem::replace(&mut self.first, false) {
            self.out.push(b',');
        }
    }
    fn open(&mut self, bracket: u8) {
        self.comma();
        self.out.push(bracket);
        self.first = true;
    }
    fn close(&mut self, bracket: u8) {
        self.out.push(bracket);
        self.first = false;
    }
}

impl Sink for JsonSink<'_> {
    fn added(&mut self, _name: &'static str, origin: Origin) -> bool {
        self.praetor_fields || origin == Origin::Consul
    }
    fn begin_object(&mut self) {
        self.open(b'{');
    }
    fn key(&mut self, key: &str) {
        self.comma();
        encode::string(self.out, key);
        self.out.push(b':');
        self.first = true;
    }
    fn end_object(&mut self) {
        self.close(b'}');
    }
    fn begin_list(&mut self) {
        self.open(b'[');
    }
    fn end_list(&mut self) {
        self.close(b']');
    }
    fn null(&mut self) {
        self.comma();
        self.out.extend_from_slice(b"null");
    }
    fn bool(&mut self, v: bool) {
        self.comma();
        encode::bool(self.out, v);
    }
    fn i64(&mut self, v: i64) {
        self.comma();
        encode::i64(self.out, v);
    }
    fn u64(&mut self, v: u64) {
        self.comma();
        encode::u64(self.out, v);
    }
    fn decimal(&mut self, v: i64, digits: u32) {
        self.comma();
        // Trim trailing zeros: 90, not 90.00.
        let sign = if v < 0 { "-" } else { "" };
        let (scale, width) = (10_u64.pow(digits), digits as usize);
        let text = format!("{sign}{}.{:0width$}", v.unsigned_abs() / scale, v.unsigned_abs() % scale);
        self.out.extend_from_slice(text.trim_end_matches('0').trim_end_matches('.').as_bytes());
    }
    fn str(&mut self, v: &str) {
        self.comma();
        encode::string(self.out, v);
    }
    fn span(&mut self, ns: i64) {
        self.str(&duration::GoDuration(ns).to_string());
    }
    fn opaque(&mut self, v: &Opaque) {
        self.comma();
        self.out.extend_from_slice(v.as_json_text().as_bytes());
    }
}

/// Returns the name under which clients see a config entry. A kind that has only one instance has a fixed name.
pub fn shown_name(entry: &ConfigEntry) -> Str {
    use types::entry::{MESH_NAME, PROXY_DEFAULTS_NAME};
    match entry.kind() {
        EntryKind::Mesh => Str::new_static(MESH_NAME),
        // A `proxy-defaults` entry is always shown as `global`, as in Consul's clients, whatever name was submitted.
        EntryKind::ProxyDefaults => Str::new_static(PROXY_DEFAULTS_NAME),
        _ => entry.name.clone(),
    }
}

#[cfg(test)]
mod tests;
