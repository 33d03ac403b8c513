//! `docs/reference/metrics.md` is generated from the metrics table. `PRAETOR_UPDATE=1 cargo test -p telemetry page::` writes it.

use crate::metrics::{Described, Kind, On, PROCESS, TABLE};
use std::{fmt::Write as _, fs, path::Path};

const HEAD: &str = include_str!("page.md");

fn rows(out: &mut String, metrics: &[&Described]) {
    out.push_str("\n| Metric | Type | Unit | Labels | Agents | Description |\n|---|---|---|---|---|---|\n");
    for d in metrics {
        let kind = match d.kind {
            Kind::Gauge => "gauge",
            Kind::Counter => "counter",
            Kind::Sample if d.unit == "ms" => "timer",
            Kind::Sample => "sample",
        };
        let on = match d.on {
            On::Every => "all",
            On::Servers => "servers",
            On::Clients => "clients",
        };
        let _ = writeln!(
            out,
            "| `{}` | {kind} | {} | {} | {on} | {} |",
            d.name,
            d.unit,
            d.labels.join(", "),
            d.meaning
        );
    }
}

fn page() -> String {
    let mut out = HEAD.to_owned();
    rows(&mut out, &TABLE.iter().collect::<Vec<_>>());
    out.push_str("\n## Process metrics (Prometheus only)\n");
    rows(&mut out, &PROCESS.iter().collect::<Vec<_>>());
    out
}

#[test]
fn the_page_is_what_the_table_says() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/metrics.md");
    if std::env::var_os("PRAETOR_UPDATE").is_some() {
        fs::write(&path, page()).unwrap();
    }
    let written = fs::read_to_string(&path).unwrap_or_default();
    assert!(
        written == page(),
        "docs/reference/metrics.md is stale: PRAETOR_UPDATE=1 cargo test -p telemetry page::"
    );
}

fn sources(dir: &Path, all: &mut String) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            sources(&path, all);
        } else if path.extension().is_some_and(|e| e == "rs") && !path.ends_with("metrics/table.rs") {
            all.push_str(&fs::read_to_string(path).unwrap());
        }
    }
}

/// Every metric in the table must be emitted somewhere. Tests that run a whole agent check that every emitted metric is in the table.
#[test]
fn what_is_listed_is_emitted_somewhere() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut all = String::new();
    sources(&root.join("src/metrics"), &mut all);
    sources(&root.join("../../../agent/src"), &mut all);
    sources(&root.join("../../discovery/checks/src"), &mut all);
    sources(&root.join("../../cluster/auto-join/src"), &mut all);
    sources(&root.join("../../cluster/membership/src"), &mut all);
    sources(&root.join("../../cluster/peering-driver/src"), &mut all);
    sources(&root.join("../../cluster/rpc/src"), &mut all);
    // These metric names are built at runtime.
    let composed = |name: &str| name.starts_with("leader.replication.");
    let missing: Vec<_> =
        TABLE.iter().map(|d| d.name).filter(|n| !composed(n) && !all.contains(&format!("\"{n}\""))).collect();
    assert!(missing.is_empty(), "nobody emits {missing:?}");
}
