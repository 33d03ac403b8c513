//! Workspace rules that the compiler cannot enforce: allowed dependencies, the purity of core crates, and source conventions.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    process::Command,
};

/// Pure crates, which use no tokio, sockets, clock, OS randomness or environment. Each may depend on `poll` and the listed crates.
const PURE: &[(&str, &[&str])] = &[
    ("types", &[]),
    ("faults", &[]),
    ("pattern", &[]),
    ("jwks", &[]),
    ("proxy-core", &["jwks", "proxy-plan"]),
    ("filter", &["types", "pattern", "syntax"]),
    ("service-config", &["types"]),
    ("envoy", &[]),
    (
        "mesh",
        &["types", "service-config", "connect-ca", "entries", "envoy", "pattern", "proxy-core", "proxy-plan"],
    ),
    ("proxy-plan", &["types", "connect-ca", "pattern"]),
    ("api", &["types", "service-config"]),
    ("dns", &["types"]),
    ("connect-ca", &["types"]),
    ("catalog", &["pattern", "types", "service-config", "faults"]),
    ("gossip", &["types", "faults"]),
    ("local", &["types", "api", "filter"]),
    ("entries", &["service-config", "envoy", "pattern", "types", "api", "filter", "syntax"]),
    ("config-plan", &["types", "api", "catalog", "entries", "filter", "mesh", "service-config"]),
    ("config", &["pattern", "types", "api", "entries", "syntax", "platform"]),
    ("syntax", &[]),
    ("acl", &["types", "api", "syntax", "catalog"]),
    ("archive", &[]),
    ("watch", &["config", "types"]),
    ("poll", &[]),
    ("exposition", &[]),
    (
        "k8s-core",
        &["types", "api", "exposition", "connect-ca", "entries", "mesh", "proxy-plan", "service-config"],
    ),
    ("mesh-import", &["types", "api", "entries", "k8s-core", "mesh", "pattern", "service-config", "syntax"]),
    ("exemplar", &["types"]),
    ("diagnosis", &["types"]),
    ("peering", &["types", "catalog", "connect-ca", "service-config"]),
    ("consul-snapshot", &["types", "acl", "api", "catalog", "connect-ca", "entries"]),
];

/// Crates that may do I/O. Each may depend on `platform`, `poll` and the listed workspace crates.
const SHELLS: &[(&str, &[&str])] = &[
    ("platform", &[]),
    ("runtime", &[]),
    ("disk", &[]),
    ("http-heads", &[]),
    ("http2-server", &["http-heads"]),
    ("http-endpoint", &[]),
    ("telemetry", &["runtime"]),
    ("gossip-driver", &["disk", "gossip", "types", "runtime", "telemetry"]),
    ("raft", &["types", "catalog", "faults", "runtime", "telemetry"]),
    ("tls", &["types", "connect-ca", "overload", "runtime"]),
    ("cloud-credentials", &["types", "outbound", "runtime"]),
    ("google-credentials", &["types", "cloud-credentials", "tls"]),
    ("auth-methods", &["types", "api", "cloud-credentials", "filter", "jwks", "runtime"]),
    (
        "auto-join",
        &[
            "types",
            "cloud-credentials",
            "config",
            "google-credentials",
            "outbound",
            "pattern",
            "runtime",
            "telemetry",
            "tls",
        ],
    ),
    ("vault", &["types", "connect-ca", "runtime", "tls"]),
    (
        "backup",
        &[
            "api",
            "exposition",
            "http-endpoint",
            "api-client",
            "archive",
            "cloud-credentials",
            "google-credentials",
            "runtime",
            "syntax",
            "telemetry",
            "tls",
        ],
    ),
    (
        "migrate",
        &[
            "types",
            "acl",
            "api",
            "api-client",
            "auth-methods",
            "catalog",
            "config",
            "connect-ca",
            "entries",
            "runtime",
        ],
    ),
    ("demo", &["types", "api", "api-client", "connect-ca", "http-endpoint", "pattern", "runtime"]),
    ("overload", &["types"]),
    (
        "rpc",
        &[
            "types",
            "acl",
            "archive",
            "catalog",
            "faults",
            "filter",
            "overload",
            "runtime",
            "telemetry",
            "tls",
        ],
    ),
    (
        "http-api",
        &[
            "http-heads",
            "http2-server",
            "types",
            "acl",
            "api",
            "archive",
            "auth-methods",
            "service-config",
            "connect-ca",
            "config-plan",
            "diagnosis",
            "consul-snapshot",
            "entries",
            "filter",
            "local",
            "mesh",
            "overload",
            "rpc",
            "runtime",
            "telemetry",
            "tls",
        ],
    ),
    ("dns-server", &["types", "dns", "overload", "rpc", "runtime", "telemetry"]),
    ("outbound", &["types", "runtime", "tls"]),
    ("checks", &["types", "api", "disk", "local", "outbound", "rpc", "runtime", "telemetry", "tls"]),
    ("federation", &["types", "faults", "rpc", "runtime", "tls"]),
    ("migration", &["types", "api", "api-client", "catalog", "overload", "poll", "rpc", "runtime"]),
    ("leader", &["types", "connect-ca", "faults", "rpc", "runtime", "telemetry", "api"]),
    (
        "membership",
        &[
            "types",
            "diagnosis",
            "faults",
            "federation",
            "gossip-driver",
            "leader",
            "raft",
            "rpc",
            "runtime",
            "telemetry",
        ],
    ),
    (
        "authority",
        &["types", "acl", "catalog", "connect-ca", "faults", "overload", "rpc", "runtime", "tls", "vault"],
    ),
    ("passthrough", &[]),
    ("api-client", &["types", "runtime", "tls"]),
    (
        "gateway-process",
        &[
            "pattern",
            "api",
            "exposition",
            "api-client",
            "config",
            "proxy",
            "proxy-plan",
            "proxy-process",
            "runtime",
        ],
    ),
    (
        "proxy",
        &[
            "connect-ca",
            "passthrough",
            "http-heads",
            "http2-server",
            "proxy-core",
            "proxy-plan",
            "runtime",
            "tls",
        ],
    ),
    (
        "proxy-process",
        &[
            "types",
            "api",
            "exposition",
            "http-endpoint",
            "api-client",
            "connect-ca",
            "disk",
            "grpc",
            "pattern",
            "proxy",
            "proxy-plan",
            "runtime",
            "telemetry",
            "tls",
        ],
    ),
    (
        "cli",
        &[
            "types",
            "api",
            "http-endpoint",
            "api-client",
            "archive",
            "backup",
            "service-config",
            "entries",
            "config",
            "config-plan",
            "diagnosis",
            "syntax",
            "connect-ca",
            "demo",
            "exposition",
            "gateway-process",
            "mesh",
            "mesh-import",
            "migrate",
            "pattern",
            "proxy-plan",
            "proxy-process",
            "runtime",
            "telemetry",
            "tls",
            "watch",
        ],
    ),
    ("grpc", &["types", "overload", "http2-server", "runtime", "tls"]),
    ("grpc-api", &["types", "acl", "dns", "dns-server", "grpc", "mesh", "rpc", "runtime", "service-config"]),
    ("xds", &["types", "envoy", "grpc", "mesh", "overload", "proxy-plan", "rpc", "runtime"]),
    (
        "praetor-k8s",
        &[
            "types",
            "api",
            "http-endpoint",
            "api-client",
            "connect-ca",
            "k8s-core",
            "outbound",
            "runtime",
            "telemetry",
            "tls",
        ],
    ),
    ("peering-driver", &["types", "catalog", "grpc", "peering", "rpc", "runtime", "telemetry", "tls"]),
    ("xtask", &[]),
    ("harness", &[]),
    ("tests", &["harness"]),
    ("workspace-hack", &[]),
];

/// The main binary's crate and the test tools, which may depend on any crate.
const TOP: &[&str] = &["praetor", "white-box-tests", "praetor-fuzz", "bench", "jepsen-lite"];

/// The directory of the base crates, which may not depend on workspace crates outside it.
const BASE: &str = "crates/base";

/// Crates that are not part of the agent.
const OUTSIDE: &[&str] = &["bench", "jepsen-lite", "xtask", "workspace-hack"];

/// Third-party libraries, each with the only crates that may depend on it.
const WRAPPED: &[(&str, &[&str])] = &[
    ("openraft", &["raft"]),
    ("foca", &["gossip"]),
    ("bincode", &["types"]),
    ("regex", &["harness", "tests", "workspace-hack"]),
    ("regex-automata", &["pattern", "workspace-hack"]),
    ("google-cloud-auth", &["google-credentials", "workspace-hack"]),
    ("kube", &["praetor-k8s", "auto-join", "workspace-hack"]),
    ("k8s-openapi", &["k8s-core", "praetor-k8s", "auto-join", "workspace-hack"]),
];

/// Checks all rules and prints the violations.
///
/// # Errors
/// A rule is violated.
pub(crate) fn check(root: &Path) -> Result<()> {
    let (deps, base) = dependencies(root)?;
    let mut problems = direction(&deps);
    problems.extend(layers(&std::fs::read_to_string(root.join("ARCHITECTURE.md"))?, &deps));
    problems.extend(base_stands_alone(&deps, &base));
    problems.extend(log_names(root, &deps)?);
    problems.extend(tidy(root)?);
    for p in &problems {
        println!("{p}");
    }
    ensure!(problems.is_empty(), "{} problems", problems.len());
    println!("{} crates follow the rules", deps.len());
    Ok(())
}

/// Normal dependencies of each workspace crate.
type Dependencies = BTreeMap<String, BTreeSet<String>>;

/// Returns each workspace crate's dependencies, and the names of the crates in [`BASE`].
fn dependencies(root: &Path) -> Result<(Dependencies, BTreeSet<String>)> {
    let out = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
        .args(["metadata", "--format-version=1", "--no-deps", "--offline"])
        .current_dir(root)
        .output()?;
    ensure!(out.status.success(), "cargo metadata: {}", String::from_utf8_lossy(&out.stderr));
    let meta: Value = serde_json::from_slice(&out.stdout)?;
    let (mut all, mut base) = (BTreeMap::new(), BTreeSet::new());
    for package in meta["packages"].as_array().context("packages")? {
        let name = package["name"].as_str().context("name")?.to_owned();
        let deps = package["dependencies"].as_array().context("dependencies")?;
        let normal =
            deps.iter().filter(|d| d["kind"].is_null()).filter_map(|d| d["name"].as_str().map(str::to_owned));
        if Path::new(package["manifest_path"].as_str().context("manifest_path")?).starts_with(root.join(BASE))
        {
            base.insert(name.clone());
        }
        all.insert(name, normal.collect());
    }
    Ok((all, base))
}

fn base_stands_alone(deps: &Dependencies, base: &BTreeSet<String>) -> Vec<String> {
    let of_base = deps.iter().filter(|(name, _)| base.contains(*name));
    let edges = of_base.flat_map(|(name, has)| has.iter().map(move |d| (name, d)));
    let leaving = edges.filter(|(_, d)| deps.contains_key(*d) && !base.contains(*d));
    leaving.map(|(name, d)| format!("{name} is in {BASE} and must not depend on {d}, which is not")).collect()
}

/// Checks the workspace's dependencies against the layer diagram in `ARCHITECTURE.md`. No crate may depend on a higher layer.
fn layers(page: &str, deps: &Dependencies) -> Vec<String> {
    let mut depths = BTreeMap::new();
    for (depth, layer) in page.split('├').enumerate() {
        let cells = layer.lines().filter_map(|line| line.split('│').nth(2));
        depths.extend(cells.flat_map(str::split_whitespace).map(|name| (name, depth)));
    }
    let mut problems = Vec::new();
    for (name, depth) in &depths {
        let Some(used) = deps.get(*name) else {
            problems.push(format!("ARCHITECTURE.md: {name} is not a crate"));
            continue;
        };
        // `faults` is test support, and has no layer.
        for used in used.iter().filter(|used| deps.contains_key(*used) && *used != "faults") {
            if depths.get(used.as_str()).is_none_or(|other| other < depth) {
                problems
                    .push(format!("ARCHITECTURE.md: {name} uses {used}, which is not in its layer or below"));
            }
        }
    }
    if depths.is_empty() {
        problems.push("ARCHITECTURE.md has no diagram of layers".to_owned());
    }
    problems
}

fn direction(deps: &BTreeMap<String, BTreeSet<String>>) -> Vec<String> {
    let mut problems = Vec::new();
    for (list, pure) in [(PURE, true), (SHELLS, false)] {
        for (name, allowed) in list {
            let Some(has) = deps.get(*name) else {
                problems.push(format!("crate {name} is in the rules but not in the workspace"));
                continue;
            };
            for d in has {
                if deps.contains_key(d)
                    && !allowed.contains(&d.as_str())
                    && d != "poll"
                    && (pure || d != "platform")
                {
                    problems.push(format!("{name} must not depend on {d}"));
                }
                if pure && ["tokio", "hyper", "socket2", "runtime", "telemetry"].contains(&d.as_str()) {
                    problems.push(format!("pure crate {name} must not depend on {d}"));
                }
            }
        }
    }
    for name in deps.keys().filter(|name| !TOP.contains(&name.as_str())) {
        if !PURE.iter().chain(SHELLS).any(|(listed, _)| listed == name) {
            problems.push(format!(
                "crate {name} is in no rule: list it in {} with its allowed dependencies",
                file!()
            ));
        }
    }
    for (library, owners) in WRAPPED {
        for (name, has) in deps {
            if has.contains(*library) && !owners.contains(&name.as_str()) {
                problems.push(format!("only {owners:?} may depend on {library}, but {name} does"));
            }
        }
    }
    problems
}

/// Reports agent crates that log but have no logger name. Such a crate is treated as a third-party library, whose INFO messages are hidden.
fn log_names(root: &Path, deps: &BTreeMap<String, BTreeSet<String>>) -> Result<Vec<String>> {
    const FILE: &str = "crates/base/telemetry/src/logs/names.rs";
    let names = std::fs::read_to_string(root.join(FILE)).context(FILE)?;
    let logs = deps.iter().filter(|(name, has)| has.contains("tracing") && !OUTSIDE.contains(&name.as_str()));
    let nameless = logs.filter(|(name, _)| !names.contains(&format!("(\"{}\", ", name.replace('-', "_"))));
    Ok(nameless.map(|(name, _)| format!("crate {name} logs, and has no name in {FILE}")).collect())
}

fn tidy(root: &Path) -> Result<Vec<String>> {
    let mut problems = Vec::new();
    let out = Command::new("git").args(["ls-files"]).current_dir(root).output()?;
    // Outside a git checkout the file list is empty, so nothing is checked.
    for file in String::from_utf8_lossy(&out.stdout).lines().map(PathBuf::from) {
        let path = root.join(&file);
        let Ok(text) = std::fs::read_to_string(&path) else { continue };
        let shown = file.display();
        if file.extension().is_some_and(|e| e == "rs") {
            if file.ends_with("lib.rs") && !text.starts_with("//!") {
                problems
                    .push(format!("{shown}: a crate must start with a doc comment on its responsibilities"));
            }
            if file.starts_with("catalog/src/store") && names_the_store(&text) {
                problems.push(format!("{shown}: a table must not refer to the store or to other tables"));
            }
            problems.extend(crate::portability::problems(&file, &text));
            if text.lines().count() > 1000 {
                problems.push(format!("{shown}: more than 1000 lines"));
            }
        }
        // A separate workspace (`bench/log`) cannot inherit this workspace's lints.
        if !text.contains("\n[workspace]")
            && file.file_name().is_some_and(|n| n == "Cargo.toml")
            && text.contains("[package]")
            && !text.contains("[lints]")
        {
            problems.push(format!("{shown}: does not opt in to the workspace's lints"));
        }
    }
    Ok(problems)
}

/// Whether the source code of a state table refers to the `Store` that contains it.
fn names_the_store(text: &str) -> bool {
    let word = |c: char| c.is_alphanumeric() || c == '_';
    text.split(|c| !word(c)).any(|w| w == "Store") || text.contains("store::")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_that_names_the_store_is_found() {
        assert!(names_the_store("fn read(store: &Store) {}"));
        assert!(names_the_store("use crate::store::kv::KvTable;"));
        assert!(!names_the_store("/// Stores a row, restored or not."));
    }

    #[test]
    fn a_wrong_edge_is_found() {
        let mut deps: BTreeMap<String, BTreeSet<String>> =
            PURE.iter().chain(SHELLS).map(|(n, _)| ((*n).to_owned(), BTreeSet::new())).collect();
        assert!(direction(&deps).is_empty());
        deps.insert("catalog".into(), ["rpc".to_owned(), "tokio".to_owned(), "openraft".to_owned()].into());
        assert_eq!(direction(&deps).len(), 3);
    }

    #[test]
    fn a_dependency_of_the_base_on_another_group_is_found() {
        let set = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>();
        let deps = [("types", set(&["serde"])), ("poll", set(&["types", "rpc"])), ("rpc", set(&["types"]))];
        let deps = deps.into_iter().map(|(name, has)| (name.to_owned(), has)).collect();
        let problems = base_stands_alone(&deps, &set(&["types", "poll"]));
        assert_eq!(problems, ["poll is in crates/base and must not depend on rpc, which is not"]);
    }

    #[test]
    fn a_crate_without_a_rule_is_found() {
        let listed = PURE.iter().chain(SHELLS).map(|(name, _)| *name).chain(TOP.iter().copied());
        let mut deps: BTreeMap<String, BTreeSet<String>> =
            listed.map(|name| (name.to_owned(), BTreeSet::new())).collect();
        assert!(direction(&deps).is_empty());
        deps.insert("new".into(), BTreeSet::new());
        assert!(matches!(&direction(&deps)[..], [one] if one.contains("crate new is in no rule")));
    }

    #[test]
    fn a_crate_uses_only_its_layer_and_those_below() {
        let deps = Dependencies::from([
            ("high".into(), ["low".into()].into()),
            ("low".into(), ["serde".into()].into()),
        ]);
        for (page, problems) in [
            ("│ A │ high │\n├\n│ B │ low │", 0),
            ("│ A │ low high │", 0),
            ("│ A │ low │\n├\n│ B │ high │", 1),
            ("│ A │ high gone │", 2),
            ("", 1),
        ] {
            assert_eq!(layers(page, &deps).len(), problems, "{page}");
        }
    }
}
