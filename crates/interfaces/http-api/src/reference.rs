//! Generates `openapi.json`, `http-routes.md` and `routes/` in `docs/reference` from the route table and the files in `openapi/`.
//!
//! `openapi/README.md` describes the format of those files.

mod document;
mod entry_fields;
mod operation;
mod page;
mod schema;
mod source;

use crate::handlers::TABLE;
use serde_json::{Value, json};
use source::Sources;
use std::{fs, path::Path};

#[test]
fn every_route_is_described() {
    let sources = Sources::read();
    let public = sources.areas.iter().flat_map(|area| area.operations.keys());
    let described: Vec<_> =
        public.chain(sources.common.internal.keys()).map(|key| operation::find(key)).collect();
    let mut missing = Vec::new();
    for route in TABLE {
        for (verb, ..) in route.on {
            if !described.iter().any(|row| row.route.pattern == route.pattern && row.verb == *verb) {
                missing.push(format!("{} {}", verb.as_str(), route.pattern));
            }
        }
    }
    assert!(missing.is_empty(), "describe these in crates/interfaces/http-api/openapi: {missing:#?}");
}

#[test]
#[should_panic(expected = "POST /v1/kv/{key} has no route")]
fn an_operation_needs_a_route() {
    operation::find("POST /v1/kv/{key}");
}

#[test]
fn config_entry_fields_have_the_manuals_descriptions() {
    let sources = Sources::read();
    let schemas = schema::used_by(&sources, &document::paths(&sources));
    let about = |record: &str, field: &str| &schemas[record]["properties"][field]["description"];
    assert_eq!(
        about("ServiceDefaultsEntry", "MutualTLSMode"),
        "`permissive` also accepts plaintext. Default: `strict`."
    );
    assert_eq!(about("ServiceDefaultsEntry", "MeshGateway"), "Whether calls pass through mesh gateways.");
    assert_eq!(
        about("EntryPassiveHealthCheck", "Interval"),
        "Time between evaluations. Default: `10s`. A duration. Responses have nanoseconds."
    );
}

/// Collects the JSON paths under `value` for which OpenAPI Generator emits a client that fails to compile or to decode.
fn generator_hazards(value: &Value, json_path: &str, found: &mut Vec<String>) {
    let has_type = |schema: &Value, kind: &str| {
        schema["type"] == kind || schema["type"].as_array().is_some_and(|kinds| kinds.contains(&kind.into()))
    };
    if has_type(value, "integer") && value["format"] != "int64" {
        found.push(format!("{json_path}: an integer without the format int64 gets 32 bits"));
    }
    let alternatives = ["anyOf", "oneOf"].into_iter().filter_map(|key| value[key].as_array()).flatten();
    let alternatives: Vec<_> = alternatives.filter(|schema| schema["type"] != "null").collect();
    if alternatives.len() > 1
        && alternatives.iter().any(|one| has_type(one, "object") || has_type(one, "array"))
    {
        found.push(format!("{json_path}: an alternative must be a scalar or a named object"));
    }
    let types = value["type"].as_array().into_iter().flatten().filter(|kind| *kind != "null");
    if types.count() > 1 || (alternatives.len() > 1 && value["anyOf"].is_array()) {
        found.push(format!("{json_path}: a choice must be a oneOf"));
    }
    for (key, inner) in value.as_object().into_iter().flatten() {
        generator_hazards(inner, &format!("{json_path} {key}"), found);
    }
    for inner in value.as_array().into_iter().flatten() {
        generator_hazards(inner, json_path, found);
    }
}

#[test]
fn the_document_avoids_what_breaks_generated_clients() {
    let hazards = |value: &Value| {
        let mut found = Vec::new();
        generator_hazards(value, "", &mut found);
        found
    };
    let unsigned = json!({ "type": ["integer", "null"], "format": "uint64" });
    assert_eq!(
        hazards(&json!([unsigned, schema::of("boolean or object"), schema::of("string or string[]")])).len(),
        3
    );
    let document = serde_json::from_str(&document::text(&Sources::read())).unwrap();
    assert_eq!(hazards(&document), [""; 0]);
}

#[test]
fn the_generated_files_are_current() {
    let sources = Sources::read();
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference");
    let mut files = page::files(&sources);
    files.push(("openapi.json".to_owned(), document::text(&sources)));
    for (name, text) in &files {
        let path = directory.join(name);
        let is_current = fs::read_to_string(&path).is_ok_and(|written| written == *text);
        // Write the file only if it has changed: the agent embeds it, so any write triggers a rebuild.
        if !is_current {
            assert!(
                std::env::var_os("PRAETOR_UPDATE").is_some(),
                "docs/reference/{name} is stale: run .ci/fix"
            );
            fs::write(&path, text).unwrap();
        }
    }
    for file in fs::read_dir(directory.join("routes")).unwrap() {
        let name = format!("routes/{}", file.unwrap().file_name().to_string_lossy());
        assert!(files.iter().any(|(own, _)| *own == name), "docs/reference/{name} has no area: delete it");
    }
}
