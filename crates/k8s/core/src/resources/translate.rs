//! Translates a resource into a config entry.

use super::{
    Kind, Target,
    shape::{ENVELOPE, Shape},
    text,
};
use crate::install::{Install, NamespaceMapping};
use serde_json::{Value, json};
use types::{
    entry::{ConfigEntry, EntryKind, MESH_NAME, PROXY_DEFAULTS_NAME},
    names::{ANY, DEFAULT, fold},
};

/// The entry that an object in this Kubernetes namespace stands for, validated and normalised as the servers do it.
pub(super) fn entry(
    kind: &Kind,
    namespace: &str,
    object: &Value,
    install: &Install,
) -> (Target, Result<Value, String>) {
    let entry = EntryKind::parse(kind.entry);
    let intentions = entry == Some(EntryKind::ServiceIntentions);
    let destination = if intentions { &object["spec"]["destination"] } else { &Value::Null };
    let name = text(if intentions { &destination["name"] } else { &object["metadata"]["name"] });
    let namespace = match text(&destination["namespace"]) {
        _ if kind.global => DEFAULT.to_owned(),
        "" => install.namespaces.of(namespace),
        given => given.to_owned(),
    };
    let content = || {
        validate(kind, object, install)?;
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
        // The decoder of entries ignores the case of keys, so it reads a spec as it is.
        let mut fields = object["spec"].as_object().cloned().unwrap_or_default();
        if intentions {
            fields.remove("destination");
        }
        let mut fields = Value::Object(fields);
        fields["Kind"] = json!(kind.entry);
        fields["Namespace"] = json!(namespace);
        fields["Partition"] = json!(install.partition);
        if entry.is_none_or(EntryKind::is_named) {
            fields["Name"] = json!(name);
        }
        entries::read(&fields).map(|entry| to_json(&entry)).map_err(|e| e.to_string().trim().to_owned())
    };
    (Target { namespace: fold(&namespace).to_string(), name: fold(name).to_string() }, content())
}

/// Refuses unknown fields, wrong types, and namespaces in which no pod can be.
pub(super) fn validate(kind: &Kind, object: &Value, install: &Install) -> Result<(), String> {
    let known =
        |key: &&String| matches!(key.as_str(), "apiVersion" | "kind" | "metadata" | "spec" | "status");
    if let Some(key) = object.as_object().and_then(|fields| fields.keys().find(|key| !known(key))) {
        return Err(format!("{key}: unknown field outside spec"));
    }
    Shape::of(kind).check("spec", &object["spec"], &|path, record| check_namespace(path, record, install))
}

/// Without Consul namespaces, a Kubernetes namespace is not part of a service's identity. Keeping such a name would make
/// a `deny` match nothing, and dropping it would extend an `allow` to every namespace.
fn check_namespace(path: &str, record: &Value, install: &Install) -> Result<(), String> {
    let other = |key: &str, own: &str| !text(&record[key]).is_empty() && record[key] != own;
    let remote = other("peer", "")
        || other("partition", &install.partition)
        || other("datacenter", &install.datacenter)
        || super::items(&record["datacenters"]).next().is_some();
    match text(&record["namespace"]) {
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
    let mut fields: serde_json::Map<_, _> = serde_json::from_slice(&bytes).unwrap_or_default();
    fields.retain(|key, _| !matches!(key.as_str(), "Meta" | "Hash" | "CreateIndex" | "ModifyIndex"));
    Value::Object(fields)
}

/// The fields of an entry that a `spec` determines.
pub(super) fn settings(entry: &Value) -> impl Iterator<Item = (&String, &Value)> {
    entry.as_object().into_iter().flatten().filter(|(key, _)| !ENVELOPE.contains(&key.as_str()))
}

/// Whether two entries have the same effect. The order of intentions and their legacy IDs have none.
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
