//! Limits the size of import cycles between the modules of a crate.
//!
//! A module is a source file. A cycle is a set of modules that all reach each other through imports (a strongly connected
//! component). Test code does not count.

mod imports;
#[cfg(test)]
mod tests;

use anyhow::{Context, Result, ensure};
pub(crate) use imports::{Graph, is_test};
use serde_json::Value;
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::Command,
};

/// The maximum number of modules in one cycle.
const MODULES_MAX: usize = 8;

/// Modules that import each other, as indexes into [`Graph::files`].
type Cycle = BTreeSet<usize>;

/// Prints all cycles, the largest of each crate first.
///
/// # Errors
/// A source file cannot be parsed.
pub(crate) fn list(root: &Path) -> Result<()> {
    for report in reports(&workspace(root)?, 1) {
        println!("{report}");
    }
    Ok(())
}

/// Fails if an import cycle has more than `MODULES_MAX` modules.
pub(crate) fn enforce(graphs: &[Graph]) -> Result<()> {
    let reports = reports(graphs, MODULES_MAX);
    ensure!(
        reports.is_empty(),
        "an import cycle may have at most {MODULES_MAX} modules; move the shared items to a module of their own\n{}",
        reports.join("\n")
    );
    Ok(())
}

/// The import graph of each library and binary.
pub(crate) fn workspace(root: &Path) -> Result<Vec<Graph>> {
    let out = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
        .args(["metadata", "--format-version=1", "--no-deps", "--offline"])
        .current_dir(root)
        .output()?;
    ensure!(out.status.success(), "cargo metadata: {}", String::from_utf8_lossy(&out.stderr));
    let metadata: Value = serde_json::from_slice(&out.stdout)?;
    let read = |file: &Path| std::fs::read_to_string(root.join(file)).ok();
    let mut graphs = Vec::new();
    for package in metadata["packages"].as_array().context("packages")? {
        for target in package["targets"].as_array().context("targets")? {
            if matches!(target["kind"][0].as_str(), Some("lib" | "bin")) {
                let file = PathBuf::from(target["src_path"].as_str().context("src_path")?);
                graphs.push(Graph::of_crate(file.strip_prefix(root).unwrap_or(&file), &read)?);
            }
        }
    }
    Ok(graphs)
}

/// Describes each cycle of more than `limit` modules.
fn reports(graphs: &[Graph], limit: usize) -> Vec<String> {
    let mut reports = Vec::new();
    for graph in graphs {
        let found = cycles(graph.files.len(), graph.imports.keys());
        reports.extend(found.iter().filter(|cycle| cycle.len() > limit).map(|cycle| describe(graph, cycle)));
    }
    reports
}

/// Names the modules of a cycle, and the import whose removal shrinks it most.
fn describe(graph: &Graph, cycle: &Cycle) -> String {
    let directory = graph.files[0].parent().unwrap_or(Path::new(""));
    let name = |file: usize| {
        let path = &graph.files[file];
        path.strip_prefix(directory).unwrap_or(path).display().to_string()
    };
    let modules: Vec<_> = cycle.iter().map(|file| name(*file)).collect();
    let mut report =
        format!("{}: cycle of {} modules: {}", directory.display(), cycle.len(), modules.join(", "));
    let edges = || graph.imports.keys().filter(|(from, to)| cycle.contains(from) && cycle.contains(to));
    let cuts = edges().map(|cut| {
        let rest = cycles(graph.files.len(), edges().filter(|edge| *edge != cut));
        (rest.first().map_or(0, Cycle::len), graph.imports[cut].len(), cut)
    });
    if let Some((left, _, cut)) = cuts.min() {
        let items: Vec<_> = graph.imports[cut].iter().map(String::as_str).collect();
        let (from, to, items) = (name(cut.0), name(cut.1), items.join(", "));
        report += &format!("\n  import to cut: {from} uses {items} of {to} (leaves {left})");
    }
    report
}

/// The cycles of a graph, largest first.
fn cycles<'a>(nodes: usize, edges: impl Iterator<Item = &'a (usize, usize)>) -> Vec<Cycle> {
    let (mut forward, mut backward) = (vec![Vec::new(); nodes], vec![Vec::new(); nodes]);
    for &(from, to) in edges {
        forward[from].push(to);
        backward[to].push(from);
    }
    let mut found: Vec<Cycle> = Vec::new();
    for node in 0..nodes {
        if !found.iter().any(|cycle| cycle.contains(&node)) {
            let cycle = &reachable(&forward, node) & &reachable(&backward, node);
            found.extend((cycle.len() > 1).then_some(cycle));
        }
    }
    found.sort_by_key(|cycle| std::cmp::Reverse(cycle.len()));
    found
}

fn reachable(successors: &[Vec<usize>], start: usize) -> BTreeSet<usize> {
    let (mut seen, mut pending) = (BTreeSet::new(), vec![start]);
    while let Some(node) = pending.pop() {
        if seen.insert(node) {
            pending.extend(&successors[node]);
        }
    }
    seen
}
