//! Prints entries as Kubernetes objects: custom resources, and Gateway API objects for API gateways and their routes.

mod gateways;
mod routes;

use crate::{
    Import, Level, Note, Source,
    names::Name,
    output::{
        fingerprint,
        tree::{self, Tree},
    },
};
use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use types::{
    entry::{ApiGateway, ConfigEntry, EntryBody, Value},
    names::{ANY, DEFAULT},
};

const CONSUL: &str = "consul.hashicorp.com";
const GATEWAY_API: &str = "gateway.networking.k8s.io";
/// The label by which `kubectl apply --prune` finds the objects of an earlier import. Its value is the subcommand.
const IMPORTED_FROM: &str = "consul.hashicorp.com/imported-from";

/// Returns the YAML for each entry, empty if it has no Kubernetes form, and notes on settings that the objects cannot express.
pub(crate) fn render(import: &Import) -> (Vec<String>, Vec<Note>) {
    let entries = || import.entries.iter().map(|imported| &imported.entry);
    let index = Index::new(import);
    let (mut notes, mut written) = (Vec::new(), BTreeSet::new());
    let mut yaml = |entry| {
        let mut writer = Writer { entry, index: &index, objects: Vec::new(), notes: &mut notes };
        writer.write();
        // Write each object once, because routes share backends and grants.
        let is_new = |o: &&Json| written.insert((o["kind"].to_string(), o["metadata"].to_string()));
        let documents = writer
            .objects
            .iter()
            .filter(is_new)
            .map(|o| serde_saphyr::to_string(o).unwrap_or_else(|_| format!("{o}\n")));
        documents.collect::<Vec<_>>().join("---\n")
    };
    let texts = entries().map(&mut yaml).collect();
    if entries().any(|entry| !entry.tenancy.is_default()) {
        let text = "the resources keep their namespaces only with the chart values global.enableConsulNamespaces and \
                    connectInject.consulNamespaces.mirroringK8S";
        notes.push(Note::general(Level::Note, text));
    }
    (texts, notes)
}

/// Lookups over all config entries, which rendering any single entry needs.
struct Index<'a> {
    source: Source,
    service_ports: &'a BTreeMap<Name, u32>,
    /// For each gateway, the namespaces of its routes.
    route_namespaces: BTreeMap<Name, BTreeSet<&'a str>>,
    gateways: BTreeMap<Name, &'a ApiGateway>,
    /// The gateways that have a route whose policy rejects requests.
    blocking_gateways: BTreeSet<Name>,
    /// Path prefixes that have to be written as regular expressions.
    text_prefixes: BTreeSet<&'a str>,
}

impl<'a> Index<'a> {
    #[expect(clippy::wildcard_enum_match_arm, reason = "only gateways and routes refer to each other")]
    fn new(import: &'a Import) -> Self {
        let (route_namespaces, gateways, text_prefixes) = Default::default();
        let mut index = Self {
            source: import.source,
            service_ports: &import.service_ports,
            route_namespaces,
            gateways,
            blocking_gateways: BTreeSet::new(),
            text_prefixes,
        };
        for entry in import.entries.iter().map(|imported| &imported.entry) {
            let namespace = entry.tenancy.namespace();
            let mut blocks = false;
            let parents = match &entry.body {
                EntryBody::HttpRoute(route) => {
                    blocks = route.rules.iter().any(|rule| crate::validate::blocks(&rule.filters.policy));
                    index.text_prefixes.extend(route.rules.iter().flat_map(routes::text_prefixes));
                    &route.parents
                }
                EntryBody::TcpRoute(route) => &route.parents,
                EntryBody::ApiGateway(gateway) => {
                    index.gateways.insert(Name::new(namespace, &entry.name), gateway);
                    continue;
                }
                _ => continue,
            };
            for parent in parents {
                let gateway = Name::new(parent.owner(&entry.tenancy).namespace(), &parent.name);
                index.blocking_gateways.extend(blocks.then(|| gateway.clone()));
                index.route_namespaces.entry(gateway).or_default().insert(namespace);
            }
        }
        index
    }
}

/// Generates the Kubernetes objects for one config entry.
struct Writer<'a> {
    entry: &'a ConfigEntry,
    index: &'a Index<'a>,
    objects: Vec<Json>,
    notes: &'a mut Vec<Note>,
}

/// Lowercases the first word or initialism: `TLSMinVersion` becomes `tlsMinVersion`.
fn camel_case(name: &str) -> String {
    let capitals = name.bytes().take_while(u8::is_ascii_uppercase).count();
    let first_word =
        if capitals > 1 && capitals < name.len() && name != "IPs" { capitals - 1 } else { capitals };
    name[..first_word].to_ascii_lowercase() + &name[first_word..]
}

/// Converts a part of an entry to its form in a custom resource's `spec`.
fn spec(value: &impl Value) -> Json {
    Tree::of(value).to_json(camel_case)
}

/// Returns `name` if it is a valid Kubernetes name, or else a unique valid replacement.
fn object_name(name: &str) -> String {
    let is_label = |label: &str| {
        !label.is_empty()
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
    };
    let lower = name.to_ascii_lowercase();
    if lower.len() <= 253 && lower.split('.').all(is_label) {
        return lower;
    }
    let words = lower.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let stem: String = if name == ANY {
        "all-".to_owned()
    } else {
        words.flat_map(|word| word.chars().chain(['-'])).take(200).collect()
    };
    format!("{stem}{:08x}", fingerprint(name) >> 32)
}

/// Removes the members that are `null`, `[]` or `{}`.
fn compact(mut value: Json) -> Json {
    if let Json::Object(members) = &mut value {
        members.retain(|_, member| !(member.is_null() || *member == json!([]) || *member == json!({})));
    }
    value
}

impl Writer<'_> {
    fn namespace(&self) -> &str {
        self.entry.tenancy.namespace()
    }

    fn note(&mut self, level: Level, field: String, text: &str) {
        self.notes.push(Note {
            object: entries::lint::label(self.entry),
            field,
            ..Note::general(level, text)
        });
    }

    fn add_object(&mut self, api_version: &str, kind: &str, name: &Name, mut content: Json) {
        (content["apiVersion"], content["kind"]) = (api_version.into(), kind.into());
        let namespace = (name.namespace != DEFAULT).then_some(name.namespace.as_str());
        let labels = json!({ IMPORTED_FROM: self.index.source.subcommand() });
        content["metadata"] =
            compact(json!({ "name": object_name(&name.name), "namespace": namespace, "labels": labels }));
        self.objects.push(content);
    }

    /// Adds an object whose content is a `spec`.
    fn add_spec(&mut self, group: &str, version: &str, kind: &str, name: &Name, spec: Json) {
        self.add_object(&format!("{group}/{version}"), kind, name, json!({ "spec": spec }));
    }

    /// Adds a Praetor custom resource in the config entry's namespace.
    fn add_resource(&mut self, kind: &str, name: &str, spec: Json) {
        self.add_spec(CONSUL, "v1alpha1", kind, &Name::new(self.namespace(), name), spec);
    }

    /// Adds a ReferenceGrant that lets objects of kind `from` in the entry's namespace refer to `to`.
    fn grant(&mut self, from: &str, (group, kind): (&str, &str), to: &Name) {
        if to.namespace != self.namespace() {
            let name = format!("{}.{from}.{kind}.{}", self.namespace(), to.name);
            let from = json!({ "group": GATEWAY_API, "kind": from, "namespace": self.namespace() });
            let spec = json!({ "from": [from], "to": [{ "group": group, "kind": kind, "name": object_name(&to.name) }] });
            self.add_spec(GATEWAY_API, "v1beta1", "ReferenceGrant", &Name::new(&to.namespace, &name), spec);
        }
    }

    fn write(&mut self) {
        let entry = self.entry;
        let kind = match &entry.body {
            EntryBody::ApiGateway(gateway) => return self.gateway(gateway),
            EntryBody::HttpRoute(route) => return self.http_route(route),
            EntryBody::TcpRoute(route) => return self.tcp_route(route),
            EntryBody::InlineCertificate(pair) => {
                let data = json!({ "tls.crt": STANDARD.encode(&pair.certificate), "tls.key": STANDARD.encode(&pair.private_key) });
                let content = json!({ "type": "kubernetes.io/tls", "data": data });
                return self.add_object("v1", "Secret", &Name::new(self.namespace(), &entry.name), content);
            }
            EntryBody::FileSystemCertificate(_) | EntryBody::BoundApiGateway(_) => {
                let text = format!(
                    "put the certificate in a Secret of type kubernetes.io/tls named {}",
                    object_name(&entry.name)
                );
                return self.note(Level::Todo, String::new(), &text);
            }
            EntryBody::ProxyDefaults(_) => "ProxyDefaults",
            EntryBody::Mesh(_) => "Mesh",
            EntryBody::ServiceDefaults(_) => "ServiceDefaults",
            EntryBody::JwtProvider(_) => "JWTProvider",
            EntryBody::ServiceResolver(_) => "ServiceResolver",
            EntryBody::ServiceSplitter(_) => "ServiceSplitter",
            EntryBody::ServiceRouter(_) => "ServiceRouter",
            EntryBody::ServiceIntentions(_) => "ServiceIntentions",
            EntryBody::IngressGateway(_) => "IngressGateway",
            EntryBody::TerminatingGateway(_) => "TerminatingGateway",
            EntryBody::ExportedServices(_) => "ExportedServices",
            EntryBody::SamenessGroup(_) => "SamenessGroup",
            EntryBody::RequestLimit(_) => "ControlPlaneRequestLimit",
            // No import produces these kinds, and they have no custom resource.
            EntryBody::RateLimit(_) | EntryBody::ProductUsage(_) => return,
        };
        let mut spec = Tree::Record(tree::fields(&entry.body)).to_json(camel_case);
        if kind == "ServiceIntentions" {
            spec["destination"] = json!({ "name": entry.name });
        } else if !object_name(&entry.name).eq_ignore_ascii_case(&entry.name) {
            return self.note(Level::Lost, String::new(), "no Kubernetes resource can have this name");
        }
        self.add_resource(kind, &entry.name, spec);
    }
}
