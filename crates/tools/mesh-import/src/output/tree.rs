//! A tree of the fields that are set in a config entry, in declaration order.

use serde_json::Value as Json;
use types::{
    Opaque,
    entry::{EntryBody, Sink, Value},
};

/// Map fields with user-defined keys.
const MAPS: [&str; 7] = ["Subsets", "Failover", "Add", "Set", "Meta", "Tags", "To"];
/// Durations that the API shows as nanoseconds.
const NANOSECONDS: [&str; 9] = [
    "RequestTimeout",
    "IdleTimeout",
    "Interval",
    "BaseEjectionTime",
    "TTL",
    "CacheDuration",
    "ConnectTimeout",
    "BaseInterval",
    "MaxInterval",
];
/// Fields that the API prints even when they are unset.
/// In any other field, 0, `false` or `{}` was set on purpose, as in `MutualTLS = false`.
const ALWAYS_SHOWN: [&str; 17] = [
    "AccessLogs",
    "Expose",
    "Filters",
    "IdleTimeout",
    "MeshGateway",
    "NumRetries",
    "PadForwardPayloadHeader",
    "Path",
    "Precedence",
    "RequestTimeout",
    "Required",
    "ResponseFilters",
    "RetryOnConnectFailure",
    "Status",
    "TLS",
    "TransparentProxy",
    "Weight",
];

pub(crate) type Members = Vec<(String, Tree)>;

pub(crate) enum Tree {
    Scalar(Json),
    List(Vec<Self>),
    Record(Members),
    Map(Members),
}

impl From<&str> for Tree {
    fn from(text: &str) -> Self {
        Self::Scalar(text.into())
    }
}

impl From<Json> for Tree {
    fn from(value: Json) -> Self {
        match value {
            Json::Array(items) => Self::List(items.into_iter().map(Self::from).collect()),
            Json::Object(members) => {
                Self::Map(members.into_iter().map(|(key, value)| (key, value.into())).collect())
            }
            scalar => Self::Scalar(scalar),
        }
    }
}

impl Tree {
    pub fn of(value: &impl Value) -> Self {
        Builder::build(|builder| value.show(builder))
    }

    /// Converts to JSON, applying `rename` to field names.
    pub fn to_json(&self, rename: fn(&str) -> String) -> Json {
        match self {
            Self::Scalar(value) => value.clone(),
            Self::List(items) => items.iter().map(|item| item.to_json(rename)).collect(),
            Self::Record(members) => {
                members.iter().map(|(key, value)| (rename(key), value.to_json(rename))).collect()
            }
            Self::Map(members) => members.iter().map(|(key, value)| (key, value.to_json(rename))).collect(),
        }
    }

    fn is_unset(&self, field: &str) -> bool {
        match self {
            Self::Scalar(value) if value.is_null() || *value == "" => true,
            Self::Scalar(value) => (*value == 0 || *value == false) && ALWAYS_SHOWN.contains(&field),
            Self::Record(members) => members.is_empty() && ALWAYS_SHOWN.contains(&field),
            Self::List(_) | Self::Map(_) => false,
        }
    }
}

pub(crate) fn fields(body: &EntryBody) -> Members {
    let tree = Builder::build(|builder| {
        builder.begin_object();
        body.show_fields(builder);
        builder.end_object();
    });
    let Tree::Record(mut members) = tree else { return Vec::new() };
    if matches!(body, EntryBody::Mesh(mesh) if !mesh.transparent_proxy.mesh_destinations_only) {
        members.retain(|(key, _)| key != "TransparentProxy");
    }
    members
}

/// Builds a `Tree`. `open` is the stack of unfinished containers with their keys; `key` is the key of the next value.
struct Builder {
    open: Vec<(String, Tree)>,
    key: String,
}

impl Builder {
    fn build(show: impl FnOnce(&mut Self)) -> Tree {
        let mut builder = Self { open: vec![(String::new(), Tree::List(Vec::new()))], key: String::new() };
        show(&mut builder);
        let Some((_, Tree::List(mut items))) = builder.open.pop() else { return Tree::Scalar(Json::Null) };
        items.pop().unwrap_or(Tree::Scalar(Json::Null))
    }

    fn is_field(&self, names: &[&str]) -> bool {
        matches!(self.open.last(), Some((_, Tree::Record(_)))) && names.contains(&self.key.as_str())
    }

    fn begin(&mut self, container: Tree) {
        self.open.push((std::mem::take(&mut self.key), container));
    }

    fn add(&mut self, value: impl Into<Tree>) {
        let (key, value) = (std::mem::take(&mut self.key), value.into());
        match self.open.last_mut() {
            Some((_, Tree::List(items))) => items.push(value),
            Some((_, Tree::Record(_))) if value.is_unset(&key) => {}
            Some((_, Tree::Record(members) | Tree::Map(members))) => members.push((key, value)),
            Some((_, Tree::Scalar(_))) | None => {}
        }
    }
}

impl Sink for Builder {
    fn begin_object(&mut self) {
        self.begin(if self.is_field(&MAPS) { Tree::Map(Vec::new()) } else { Tree::Record(Vec::new()) });
    }
    fn key(&mut self, key: &str) {
        key.clone_into(&mut self.key);
    }
    fn end_object(&mut self) {
        if let Some((key, value)) = self.open.pop() {
            self.key = key;
            self.add(value);
        }
    }
    fn begin_list(&mut self) {
        self.begin(Tree::List(Vec::new()));
    }
    fn end_list(&mut self) {
        self.end_object();
    }
    fn null(&mut self) {
        self.add(Json::Null);
    }
    fn bool(&mut self, v: bool) {
        self.add(Json::from(v));
    }
    fn i64(&mut self, v: i64) {
        let is_unset = v == 0 && self.is_field(&ALWAYS_SHOWN);
        if self.is_field(&NANOSECONDS) && !is_unset { self.span(v) } else { self.add(Json::from(v)) }
    }
    fn u64(&mut self, v: u64) {
        self.add(Json::from(v));
    }
    fn decimal(&mut self, v: i64, digits: u32) {
        let scale = 10_i64.pow(digits);
        self.add(if v % scale == 0 { Json::from(v / scale) } else { Json::from(v as f64 / scale as f64) });
    }
    fn str(&mut self, v: &str) {
        self.add(v);
    }
    fn span(&mut self, ns: i64) {
        self.str(&api::duration::GoDuration(ns).to_string());
    }
    fn opaque(&mut self, v: &Opaque) {
        self.add(v.to_json());
    }
}
