//! Translates a resource into a config entry.

use super::{
    Content, Kind, Target,
    manifest::Manifest,
    shape::{ENVELOPE, Shape},
};
use crate::install::{Install, NamespaceMapping};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use types::{
    entry::{ConfigEntry, EntryKind, MESH_NAME, PROXY_DEFAULTS_NAME},
    names::{ANY, DEFAULT, fold},
};

/// The part of a `ServiceIntentions` spec that names the entry.
#[derive(Deserialize)]
struct IntentionsSpec<'a> {
    #[serde(borrow)]
    destination: Destination<'a>,
}

#[derive(Default, Deserialize)]
struct Destination<'a> {
    name: Option<&'a str>,
    namespace: Option<&'a str>,
}

/// The input for the config entry decoder. The decoder ignores key case, so the camel-case keys of a spec need no conversion.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct EntryInput<'a> {
    #[serde(flatten)]
    spec: Map<String, Value>,
    kind: &'a str,
    namespace: &'a str,
    partition: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<&'a str>,
}

/// The fields that locate a service in any record of a spec.
#[derive(Deserialize)]
struct Location<'a> {
    namespace: Option<&'a str>,
    peer: Option<&'a str>,
    partition: Option<&'a str>,
    datacenter: Option<&'a str>,
    datacenters: Option<Vec<Option<&'a str>>>,
}

/// Translates an object into its config entry, validated and normalised as on the servers.
pub(super) fn entry(
    kind: &Kind,
    namespace: &str,
    manifest: &Manifest<'_>,
    install: &Install,
) -> (Target, Result<Content, String>) {
    let entry = EntryKind::parse(kind.entry);
    let intentions = entry == Some(EntryKind::ServiceIntentions);
    let destination = if intentions {
        // Ignore a malformed destination here: validation reports it with its path.
        IntentionsSpec::deserialize(manifest.spec).map(|spec| spec.destination).unwrap_or_default()
    } else {
        Destination { name: Some(&manifest.metadata.name), namespace: None }
    };
    let name = destination.name.unwrap_or_default();
    let namespace = match destination.namespace.unwrap_or_default() {
        _ if kind.global => DEFAULT.to_owned(),
        "" => install.namespaces.of(namespace),
        given => given.to_owned(),
    };
    let content = || {
        validate(kind, manifest, install)?;
        let only = match entry {
            Some(EntryKind::ProxyDefaults) => PROXY_DEFAULTS_NAME,
            Some(EntryKind::Mesh) => MESH_NAME,
            Some(EntryKind::ExportedServices) if install.partition.is_empty() => DEFAULT,
            Some(EntryKind::ExportedServices) => &install.partition,
            _ => name,
        };
        if name != only {
            return Err(format!("metadata.name: must be {only:?}"));
        }
        if intentions && name.is_empty() {
            return Err("spec.destination.name: required".to_owned());
        }
        if !(intentions && namespace == ANY) {
            types::validate::owner_name("Consul namespace", &fold(&namespace)).map_err(|e| e.to_string())?;
        } else if name != ANY {
            return Err(r#"spec.destination.name: must be "*" if the namespace is "*""#.to_owned());
        }
        let mut spec = manifest.spec.as_object().cloned().unwrap_or_default();
        if intentions {
            spec.remove("destination");
        }
        let name = entry.is_none_or(EntryKind::is_named).then_some(name);
        let input =
            EntryInput { spec, kind: kind.entry, namespace: &namespace, partition: &install.partition, name };
        let entry = entries::read(&json!(input)).map_err(|e| e.to_string().trim().to_owned())?;
        Ok(Content::Entry(to_json(&entry)))
    };
    (Target { namespace: fold(&namespace).to_string(), name: fold(name).to_string() }, content())
}

/// Rejects unknown fields, wrong types, and Consul namespaces that no pod can be registered in.
pub(super) fn validate(kind: &Kind, manifest: &Manifest<'_>, install: &Install) -> Result<(), String> {
    if let Some(key) = manifest.unknown {
        return Err(format!("{key}: unknown field outside spec"));
    }
    Shape::of(kind).check("spec", manifest.spec, &|path, record| check_namespace(path, record, install))
}

/// Rejects a namespace field while Consul namespaces are off.
///
/// Service identities then have no namespace, so a `deny` intention with the field would match nothing. Ignoring the field is not safe
/// either, because an `allow` intention would then cover every Kubernetes namespace.
fn check_namespace(path: &str, record: &Value, install: &Install) -> Result<(), String> {
    let location = Location::deserialize(record).map_err(|e| format!("{path}: {e}"))?;
    let other = |given: Option<&str>, own: &str| given.is_some_and(|name| !name.is_empty() && name != own);
    let remote = other(location.peer, "")
        || other(location.partition, &install.partition)
        || other(location.datacenter, &install.datacenter)
        || location.datacenters.is_some_and(|all| !all.is_empty());
    match location.namespace.unwrap_or_default() {
        "" | DEFAULT | ANY => Ok(()),
        _ if remote || install.namespaces != NamespaceMapping::Off => Ok(()),
        name => Err(format!(
            "{path}.namespace: Consul namespaces are off, so the services of {name:?} are in \"default\" with all others; \
             remove the field, or set global.enableConsulNamespaces"
        )),
    }
}

/// The entry as the API shows it, without the metadata, the hash and the indexes.
pub(super) fn to_json(entry: &ConfigEntry) -> Value {
    let mut bytes = Vec::new();
    api::entry::encode(&mut bytes, entry);
    let mut fields: Map<_, _> = serde_json::from_slice(&bytes).unwrap_or_default();
    fields.retain(|key, _| !matches!(key.as_str(), "Meta" | "Hash" | "CreateIndex" | "ModifyIndex"));
    Value::Object(fields)
}

/// The fields of an entry that a `spec` determines.
pub(super) fn settings(entry: &Value) -> impl Iterator<Item = (&String, &Value)> {
    entry.as_object().into_iter().flatten().filter(|(key, _)| !ENVELOPE.contains(&key.as_str()))
}

/// Whether two entries have the same effect. Ignores the order of intentions and their legacy IDs.
pub(super) fn equivalent(a: &Value, b: &Value) -> bool {
    let normal = |entry: &Value| {
        let mut entry = to_json(&entries::read(entry).ok()?);
        for list in ["Sources", "DryRunSources"] {
            if let Some(Value::Array(sources)) = entry.get_mut(list) {
                sources.sort_by_cached_key(Value::to_string);
            }
        }
        Some(entry)
    };
    settings(a).eq(settings(b))
        || normal(a).zip(normal(b)).is_some_and(|(a, b)| settings(&a).eq(settings(&b)))
}
