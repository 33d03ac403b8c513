//! `docs/reference/configuration.md` and `definitions.md` are generated from the schema and the descriptions in `manual/`.
//! `PRAETOR_UPDATE=1 cargo test -p config --test it manual` writes them.

#![expect(clippy::panic, reason = "a test, and its helpers fail by panicking too")]

use config::{
    Env, Sources, build,
    resolve::{NoDisk, SourceText},
    schema::{self, Field, Kind, NO_EFFECT_YET, Rule},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    fs,
    path::Path,
};

const HEAD: &str = include_str!("manual/head.md");
const KEYS: &str = include_str!("manual/keys.txt");
const DEFINITIONS: &str = include_str!("manual/definitions.txt");

/// The entries of `NO_EFFECT_YET` that Praetor does not need. The others are documented as not implemented.
const NOT_NEEDED: &[&str] = &[
    "acl.role_ttl",
    "enable_central_service_config",
    "experiments",
    "ports.proxy_max_port",
    "ports.proxy_min_port",
    "raft_logstore",
    "rpc",
    "segment_limit",
    "server_name",
    "telemetry.certificate.cache_duration",
    "telemetry.disable_per_tenancy_usage_metrics",
];

/// The documentation of one key.
struct Line {
    key: &'static str,
    /// The default value, in configuration syntax.
    default: Option<&'static str>,
    meaning: &'static str,
}

enum Part {
    Text(&'static str),
    Keys(Vec<Line>),
}

fn parts(source: &'static str) -> Vec<Part> {
    let mut parts = Vec::new();
    for line in source.lines().filter(|l| !l.is_empty()) {
        let Some((key, meaning)) = line.split_once(" | ") else {
            parts.push(Part::Text(line));
            continue;
        };
        let (key, default) = match key.split_once(" = ") {
            Some((key, default)) => (key, Some(default)),
            None => (key, None),
        };
        let line = Line { key, default, meaning };
        match parts.last_mut() {
            Some(Part::Keys(lines)) => lines.push(line),
            _ => parts.push(Part::Keys(vec![line])),
        }
    }
    parts
}

fn lines() -> Vec<Line> {
    let all = [KEYS, DEFINITIONS].into_iter().flat_map(parts);
    all.flat_map(|p| if let Part::Keys(lines) = p { lines } else { vec![] }).collect()
}

struct Found {
    kind: Kind,
    reloads: bool,
    status: &'static str,
}

/// Collects all user-settable keys by path. Service and check blocks are listed once, wherever they are nested.
fn walk(found: &mut BTreeMap<String, Found>, fields: &[Field], path: &str, reloads: bool) {
    for field in fields.iter().filter(|f| !matches!(f.rule, Rule::Fixed | Rule::Enterprise)) {
        let key = if path.is_empty() { field.name.to_owned() } else { format!("{path}.{}", field.name) };
        if schema::older_spellings().any(|(old, _)| old == key) {
            continue;
        }
        let reloads = reloads || field.rule == Rule::Reload;
        let inner = match field.kind {
            Kind::Stanza(f) | Kind::StanzaList(f) | Kind::MapOf(f) => Some(f),
            _ => None,
        };
        let repeated = |f: &[Field]| {
            std::ptr::eq(f, schema::SERVICE.as_slice()) || std::ptr::eq(f, schema::CHECK.as_slice())
        };
        let status = match NO_EFFECT_YET.iter().find(|k| key == **k || key.starts_with(&format!("{k}."))) {
            Some(ignored) if NOT_NEEDED.contains(ignored) => "*No effect.* ",
            Some(_) => "*Not implemented.* ",
            None => "",
        };
        match inner {
            // Skip `tls.https`, whose keys are documented with the other `tls` blocks.
            Some(_) if matches!(key.as_str(), "tls.https" | "cloud") => {}
            _ if key == "snapshot_agent" || key.starts_with("telemetry.circonus_") => {}
            Some(f) if !repeated(f) && key != "service.tagged_addresses" => walk(found, f, &key, reloads),
            _ => drop(found.insert(key, Found { kind: field.kind, reloads, status })),
        }
    }
}

fn schema_keys() -> BTreeMap<String, Found> {
    let mut found = BTreeMap::new();
    walk(&mut found, schema::TOP, "", false);
    walk(&mut found, &schema::SERVICE, "service", true);
    walk(&mut found, &schema::CHECK, "check", true);
    // Keys common to the `tls` stanzas are documented once.
    found.retain(|key, _| {
        let documented = |part: &str, own: &str| key.starts_with(part) && key != own;
        let is_documented = documented("tls.internal_rpc.", "tls.internal_rpc.verify_server_hostname")
            || documented("tls.grpc.", "tls.grpc.use_auto_cert")
            || matches!(key.as_str(), "tls.defaults.verify_server_hostname" | "tls.defaults.use_auto_cert");
        !is_documented
    });
    found
}

fn kind(kind: Kind) -> &'static str {
    match kind {
        Kind::Bool => "boolean",
        Kind::Int | Kind::Uint | Kind::Whole => "integer",
        Kind::Float => "number",
        Kind::Text => "string",
        Kind::Duration => "duration",
        Kind::TextList => "list of strings",
        Kind::TextMap => "map of strings",
        Kind::TextListMap => "map of string lists",
        Kind::Stanza(_) => "block",
        Kind::StanzaList(_) => "list of blocks",
        Kind::MapOf(_) => "map of blocks",
        Kind::AnyMap => "object",
        Kind::AnyMapList => "list of objects",
    }
}

fn sections(source: &'static str) -> String {
    let keys = schema_keys();
    let mut out = String::new();
    for part in parts(source) {
        match part {
            Part::Text(text) => {
                let _ = write!(out, "\n{text}\n");
            }
            Part::Keys(lines) => {
                out.push_str("\n| Key | Type | Default | Reload | Description |\n|---|---|---|---|---|\n");
                for Line { key, default, meaning } in lines {
                    let Some(found) = keys.get(key) else { panic!("there is no key {key}") };
                    let default = default.map(|d| format!("`{d}`")).unwrap_or_default();
                    let reloads = if found.reloads && found.status.is_empty() { "yes" } else { "" };
                    let status = found.status;
                    let kind = kind(found.kind);
                    let _ = writeln!(out, "| `{key}` | {kind} | {default} | {reloads} | {status}{meaning} |");
                }
            }
        }
    }
    out
}

fn configuration_page() -> String {
    let mut out = format!("{HEAD}{}", sections(KEYS));
    out.push_str(
        "\n## Deprecated keys\n\nThese keys still work, and each logs a warning.\n\n| Deprecated | Replacement |\n|---|---|\n",
    );
    for (old, new) in schema::older_spellings() {
        let _ = writeln!(out, "| `{old}` | `{new}` |");
    }
    out.push_str(
        "\n## Ignored keys\n\nThese Consul Enterprise keys are accepted so that existing files load, but have no effect: ",
    );
    let paid: Vec<_> = enterprise(schema::TOP, "").iter().map(|k| format!("`{k}`")).collect();
    let _ = writeln!(
        out,
        "{}. `cloud`, `snapshot_agent` and \
         `telemetry.circonus_*` are accepted but not implemented.",
        paid.join(", ")
    );
    out
}

fn enterprise(fields: &[Field], path: &str) -> Vec<String> {
    let mut all = Vec::new();
    for field in fields {
        let key = if path.is_empty() { field.name.to_owned() } else { format!("{path}.{}", field.name) };
        match field.kind {
            _ if field.rule == Rule::Enterprise => all.push(key),
            Kind::Stanza(f) if path.is_empty() && !matches!(field.name, "service" | "check") => {
                all.extend(enterprise(f, &key));
            }
            _ => {}
        }
    }
    all
}

#[test]
fn every_key_is_documented_once() {
    let keys = schema_keys();
    let mut documented = BTreeSet::new();
    for line in lines() {
        assert!(documented.insert(line.key), "{} is told twice", line.key);
        assert!(keys.contains_key(line.key), "there is no key {}", line.key);
    }
    let missing: Vec<_> = keys.keys().filter(|k| !documented.contains(k.as_str())).collect();
    assert!(missing.is_empty(), "manual/*.txt do not describe {missing:?}");
}

#[test]
fn the_pages_match_the_schema() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference");
    let definitions = sections(DEFINITIONS).trim_start().to_owned();
    for (name, text) in [("configuration.md", configuration_page()), ("definitions.md", definitions)] {
        let path = directory.join(name);
        if std::env::var_os("PRAETOR_UPDATE").is_some() {
            fs::write(&path, &text).unwrap();
        }
        let written = fs::read_to_string(&path).unwrap_or_default();
        assert!(written == text, "docs/reference/{name} is stale: run .ci/fix");
    }
}

/// The effective configuration, without the raw settings.
fn effective_config(text: &str) -> String {
    let file = SourceText { name: "a.hcl".into(), text: text.into(), format: config::text::Format::Hcl };
    let env = Env {
        host_name: "host".into(),
        interfaces: vec![],
        intro_token: None,
        open_files: None,
        disk: &NoDisk,
    };
    let sources = Sources { files: vec![file], ..Sources::default() };
    let mut config = build(&sources, &env).unwrap_or_else(|e| panic!("{text}\n{e}")).config;
    config.written = Default::default();
    // Ignore `suspicion_fixed`, because setting `suspicion_mult` turns it on even at the default value.
    (config.gossip.lan.suspicion_fixed, config.gossip.wan.suspicion_fixed) = (false, false);
    format!("{config:?}")
}

/// Setting a key to its documented default changes nothing.
#[test]
fn defaults_are_those_of_the_code() {
    let mut wrong = Vec::new();
    for server in [false, true] {
        let base = format!("server = {server}\ndata_dir = \"/d\"\nbind_addr = \"127.0.0.1\"\n");
        for Line { key, default, .. } in lines() {
            let (Some(default), false) = (default, key == "server") else { continue };
            let audit = "audit { enabled = true sink \"s\" { path = \"/x\"";
            let (base, path, close) = match key.split_once('.') {
                Some(("service", rest)) => (format!("{base}service {{ name = \"s\" port = 0"), rest, " }"),
                Some(("check", rest)) => (format!("{base}check {{ name = \"c\" ttl = \"10s\""), rest, " }"),
                _ => match key.strip_prefix("audit.sink.") {
                    Some(rest) => (format!("{base}{audit}"), rest, " } }"),
                    None => (base.clone(), key, ""),
                },
            };
            if matches!(key, "service.port") {
                continue;
            }
            let parts: Vec<_> = path.split('.').collect();
            let (name, blocks) = parts.split_last().unwrap();
            let open: String = blocks.iter().map(|b| format!("{b} {{ ")).collect();
            let written = format!("{base} {open}{name} = {default}{}{close}", " }".repeat(blocks.len()));
            let (with, without) = (effective_config(&written), effective_config(&format!("{base}{close}")));
            if let Some(at) = with.bytes().zip(without.bytes()).position(|(a, b)| a != b) {
                let around = |text: &str| text[at.saturating_sub(40)..(at + 40).min(text.len())].to_owned();
                wrong.push(format!(
                    "{key} = {default}, server {server}: {} is {}",
                    around(&with),
                    around(&without)
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
