//! Generates `openapi.json`.

use super::{
    operation::Operation,
    schema,
    source::{Member, Sources},
};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

fn component(section: &str, name: &str) -> Value {
    json!({ "$ref": format!("#/components/{section}/{name}") })
}

fn parameter(member: Member<'_>, in_path: bool) -> Value {
    let Member { name, required, typed } = member;
    let mut out =
        json!({ "name": name, "in": "query", "description": typed.about, "schema": schema::of(&typed.kind) });
    if in_path {
        out["in"] = json!("path");
    }
    if in_path || required {
        out["required"] = json!(true);
    }
    out
}

/// Builds the OpenAPI `content` map from a body description such as `KVEntry[] + text/plain`.
fn content(kinds: &str) -> Map<String, Value> {
    let one = |kind: &str| {
        let (media, schema) = match kind {
            "application/octet-stream" | "application/x-gzip" => {
                (kind, json!({ "type": "string", "format": "binary" }))
            }
            _ if kind.contains('/') => (kind, schema::of("string")),
            _ => ("application/json", schema::of(kind)),
        };
        (media.to_owned(), json!({ "schema": schema }))
    };
    kinds.split(" + ").filter(|kind| *kind != "empty").map(one).collect()
}

fn responses(operation: &Operation<'_>) -> Map<String, Value> {
    let common =
        operation.errors().into_iter().map(|status| (status.to_owned(), component("responses", status)));
    let mut all: Map<_, _> = common.collect();
    for (status, typed) in &operation.described.responses.0 {
        let mut response = json!({ "description": typed.about });
        let mut content = content(&typed.kind);
        if status == "200" && operation.streams() {
            content.extend(self::content("text/event-stream"));
        }
        if !content.is_empty() {
            response["content"] = content.into();
        }
        if status.starts_with('2') || typed.kind != "text/plain" {
            for name in operation.headers() {
                response["headers"][name] = component("headers", name);
            }
        }
        all.insert(status.clone(), response);
    }
    all
}

fn describe(operation: &Operation<'_>, tag: &str) -> Value {
    let described = operation.described;
    let mut notes = Vec::from_iter(described.about.clone());
    notes.push(format!("ACL permission: {}.", operation.permission()));
    notes.extend(operation.body_limit().map(|limit| format!("Largest body: {limit}.")));
    notes.extend(operation.spans_namespaces().then(|| "`ns=*` reads all namespaces.".to_owned()));
    let own = operation.own_parameters().map(|(member, in_path)| parameter(member, in_path));
    let shared = operation.shared_parameters().into_iter().map(|name| component("parameters", name));
    let mut out = json!({
        "operationId": described.id,
        "tags": [tag],
        "summary": described.summary,
        "description": notes.join("\n\n"),
        "parameters": own.chain(shared).collect::<Value>(),
        "responses": responses(operation),
    });
    if let Some(body) = &described.body {
        out["requestBody"] =
            json!({ "required": !body.ends_with('?'), "content": content(body.trim_end_matches('?')) });
    }
    if operation.is_open() {
        out["security"] = json!([]);
    }
    out
}

/// Returns an operation's OpenAPI tag, which is the first word of its operation ID.
fn tag(id: &str) -> &str {
    id.split('_').next().unwrap_or(id)
}

pub(super) fn paths(sources: &Sources) -> Value {
    let (mut paths, mut ids) = (json!({}), BTreeSet::new());
    for entry in sources.areas.iter().flat_map(|area| &area.operations.0) {
        let operation = Operation::new(sources, entry);
        let id = &operation.described.id;
        assert!(ids.insert(id), "two operations have the ID {id}");
        paths[operation.path][operation.row.verb.as_str().to_lowercase()] = describe(&operation, tag(id));
    }
    paths
}

fn components(sources: &Sources, paths: &Value) -> Value {
    let common = &sources.common;
    let mut out = json!({
        "schemas": schema::used_by(sources, paths),
        "securitySchemes": {
            "bearer": { "type": "http", "scheme": "bearer", "description": "The secret of an ACL token." },
            "header": { "type": "apiKey", "in": "header", "name": "X-Consul-Token", "description": "The secret of an ACL token." },
        },
    });
    for member in common.parameters.members() {
        out["parameters"][member.name] = parameter(member, false);
        // Give the parameter another Go name if a schema has the same name,
        // because oapi-codegen generates a type for each and fails on duplicates.
        let mut schemas = out["schemas"].as_object().into_iter().flat_map(Map::keys);
        if let Some(name) = schemas.find(|name| name.eq_ignore_ascii_case(member.name)).cloned() {
            out["parameters"][member.name]["x-go-name"] = json!(format!("{name}Param"));
        }
    }
    for (name, typed) in &common.headers.0 {
        out["headers"][name] = json!({ "description": typed.about, "schema": schema::of(&typed.kind) });
    }
    for (status, about) in &common.errors.0 {
        out["responses"][status] = json!({ "description": about, "content": content("text/plain") });
    }
    out
}

/// Indents the outer levels only, so that a diff shows one line for each operation and schema.
fn write(out: &mut String, value: &Value, depth: usize) {
    let Some(members) = value.as_object().filter(|_| depth < 3) else {
        return out.push_str(&value.to_string());
    };
    for (i, (key, member)) in members.iter().enumerate() {
        out.push_str(&format!(
            "{}\n{}{}: ",
            if i == 0 { '{' } else { ',' },
            "  ".repeat(depth + 1),
            json!(key)
        ));
        write(out, member, depth + 1);
    }
    out.push_str(&format!("\n{}}}", "  ".repeat(depth)));
}

pub(super) fn text(sources: &Sources) -> String {
    let paths = paths(sources);
    let tags = sources
        .areas
        .iter()
        .map(|area| json!({ "name": tag(&area.operations.0[0].1.id), "description": area.title }));
    let document = json!({
        "openapi": "3.1.0",
        "info": { "title": "Praetor", "version": env!("CARGO_PKG_VERSION"), "description": sources.common.about },
        "servers": [{ "url": "/", "description": "The agent that served this file." }],
        "security": [{ "bearer": [] }, { "header": [] }, {}],
        "tags": tags.collect::<Value>(),
        "components": components(sources, &paths),
        "paths": paths,
    });
    let mut out = String::new();
    write(&mut out, &document, 0);
    out + "\n"
}
