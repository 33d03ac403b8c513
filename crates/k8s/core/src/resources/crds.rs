//! Generates the chart's `CustomResourceDefinition`s. `PRAETOR_UPDATE=1 cargo test -p k8s-core --lib crds` writes them.

use super::{GROUP, KINDS, Kind, PEERING_KINDS, REGISTRATION, VERSION, external::Instance, shape::Shape};
use serde_json::{Value, json};
use std::fmt::Write;

/// Makes the API server keep unknown fields, so that the controller can reject the resource. Otherwise they are silently pruned, even if
/// one was meant to restrict access.
const KEEP_UNKNOWN: &str = "x-kubernetes-preserve-unknown-fields";
const RULES: &str = "x-kubernetes-validations";

const HEADER: &str = r#"{{- /* Generated from the config entries' fields: PRAETOR_UPDATE=1 cargo test -p k8s-core --lib crds */}}
{{- $values := include "consul.values" . | fromJson }}
{{- if include "consul.meshCrds" . }}
{{- $partition := ternary $values.global.adminPartitions.name "default" $values.global.adminPartitions.enabled }}
"#;

fn schema(shape: &Shape) -> Value {
    let mut out = json!({ "type": shape.type_name() });
    match shape {
        Shape::List(item) => out["items"] = schema(item),
        Shape::Map(item) => out["additionalProperties"] = schema(item),
        Shape::Record(fields) => {
            out["properties"] = fields.iter().map(|(name, field)| (name.clone(), schema(field))).collect();
            out[KEEP_UNKNOWN] = json!(true);
        }
        Shape::Free => out[KEEP_UNKNOWN] = json!(true),
        Shape::Text | Shape::Boolean | Shape::Integer | Shape::Number => {}
    }
    out
}

fn status(kind: &Kind) -> Value {
    let (text, time) = (json!({ "type": "string" }), json!({ "type": "string", "format": "date-time" }));
    let record = |properties: Value| json!({ "type": "object", "properties": properties });
    let condition = record(json!({
        "type": text, "status": text, "reason": text, "message": text,
        "observedGeneration": { "type": "integer" }, "lastTransitionTime": time,
    }));
    let mut fields = json!({ "conditions": { "type": "array", "items": condition }, "lastSyncedTime": time });
    if kind == REGISTRATION {
        let instance = json!(Instance::default());
        let keys = instance.as_object().unwrap().keys();
        fields["registered"] = record(keys.map(|key| (key.clone(), text.clone())).collect());
    }
    if PEERING_KINDS.contains(&kind) {
        fields["secret"] = secret_reference();
        fields["latestPeeringVersion"] = json!({ "type": "integer" });
        (fields["state"], fields["tokenDigest"]) = (text.clone(), text);
    }
    record(fields)
}

fn secret_reference() -> Value {
    let text = json!({ "type": "string" });
    json!({ "type": "object", "properties": { "name": text, "key": text, "backend": text } })
}

fn spec(kind: &Kind) -> Value {
    if !PEERING_KINDS.contains(&kind) {
        return schema(Shape::of(kind));
    }
    let only =
        |key: &str, inner| json!({ "type": "object", "required": [key], "properties": { key: inner } });
    only("peer", only("secret", secret_reference()))
}

fn object(kind: &Kind) -> Value {
    let mut out = json!({
        "type": "object",
        "properties": { "spec": spec(kind), "status": status(kind) },
        KEEP_UNKNOWN: true,
    });
    let named = |name: &str| json!([{ "rule": format!("self.metadata.name == '{name}'"), "message": format!("the name must be {name}") }]);
    match kind.kind {
        "ProxyDefaults" => out[RULES] = named("global"),
        "Mesh" => out[RULES] = named("mesh"),
        "ExportedServices" => out[RULES] = named("{{ $partition }}"),
        "ServiceIntentions" => {
            out["required"] = json!(["spec"]);
            let spec = &mut out["properties"]["spec"];
            spec["required"] = json!(["destination"]);
            let destination = &mut spec["properties"]["destination"];
            destination["required"] = json!(["name"]);
            destination[RULES] =
                json!([{ "rule": "self == oldSelf", "message": "the destination is immutable" }]);
        }
        _ => {}
    }
    out
}

fn definition(kind: &Kind) -> Value {
    let mut names = json!({ "kind": kind.kind, "plural": kind.plural, "singular": kind.kind.to_lowercase() });
    if kind.entry.contains('-') {
        names["shortNames"] = json!([kind.entry]);
    }
    let column = |name, of, path: &str| json!({ "name": name, "type": of, "jsonPath": path });
    let synced = |field| format!(r#".status.conditions[?(@.type=="Synced")].{field}"#);
    let mut reason = column("Reason", "string", &synced("reason"));
    reason["priority"] = json!(1);
    let mut columns = vec![
        column("Synced", "string", &synced("status")),
        column("Last Synced", "date", ".status.lastSyncedTime"),
        column("Age", "date", ".metadata.creationTimestamp"),
        reason,
    ];
    if PEERING_KINDS.contains(&kind) {
        columns.insert(1, column("State", "string", ".status.state"));
    }
    json!({
        "group": GROUP,
        "names": names,
        "scope": if kind.namespaced() { "Namespaced" } else { "Cluster" },
        "versions": [{
            "name": VERSION,
            "served": true,
            "storage": true,
            "subresources": { "status": {} },
            "additionalPrinterColumns": columns,
            "schema": { "openAPIV3Schema": object(kind) },
        }],
    })
}

fn route_policy_filter() -> Value {
    let object = json!({
        "type": "object",
        "required": ["spec"],
        "properties": { "spec": schema(Shape::route_policy_filter()) },
    });
    json!({
        "group": GROUP,
        "names": { "kind": "RoutePolicyFilter", "plural": "routepolicyfilters", "singular": "routepolicyfilter" },
        "scope": "Namespaced",
        "versions": [{ "name": VERSION, "served": true, "storage": true, "schema": { "openAPIV3Schema": object } }],
    })
}

fn append(text: &mut String, definition: &Value) {
    let plural = definition["names"]["plural"].as_str().unwrap();
    text.push_str("---\napiVersion: apiextensions.k8s.io/v1\nkind: CustomResourceDefinition\n");
    writeln!(text, r#"{{{{ include "consul.crdMetadata" (dict "root" $ "plural" "{plural}") }}}}"#).unwrap();
    // YAML line folding could break a line inside a Helm template action.
    let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
    text.push_str(&serde_saphyr::to_string_with_options(&json!({ "spec": definition }), options).unwrap());
}

#[test]
fn the_chart_has_the_current_definitions() {
    let mut text = HEADER.to_owned();
    for kind in KINDS {
        append(&mut text, &definition(kind));
    }
    append(&mut text, &route_policy_filter());
    text.push_str("{{- if include \"consul.peeringCrds\" . }}\n");
    for kind in PEERING_KINDS {
        append(&mut text, &definition(kind));
    }
    text.push_str("{{- end }}\n{{- end }}\n");
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../packaging/chart/templates/crds.yaml");
    if std::env::var_os("PRAETOR_UPDATE").is_some() {
        std::fs::write(path, &text).unwrap();
    }
    assert!(
        std::fs::read_to_string(path).unwrap() == text,
        "crds.yaml is stale: PRAETOR_UPDATE=1 cargo test -p k8s-core --lib crds"
    );
}
