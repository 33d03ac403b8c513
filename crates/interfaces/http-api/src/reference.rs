//! Generates `docs/reference/openapi.json` and `docs/reference/http-routes.md` from the route table and the files in `openapi/`.
//!
//! `openapi/README.md` describes the format of those files.

mod document;
mod entry_fields;
mod operation;
mod page;
mod schema;
mod source;

use crate::handlers::TABLE;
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

#[test]
fn the_generated_files_are_current() {
    let sources = Sources::read();
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference");
    for (name, text) in [("openapi.json", document::text(&sources)), ("http-routes.md", page::text(&sources))]
    {
        let path = directory.join(name);
        let is_current = fs::read_to_string(&path).is_ok_and(|written| written == text);
        // Rewriting an unchanged file would rebuild the agent, which embeds it.
        if !is_current {
            assert!(
                std::env::var_os("PRAETOR_UPDATE").is_some(),
                "docs/reference/{name} is stale: run .ci/fix"
            );
            fs::write(&path, text).unwrap();
        }
    }
}
