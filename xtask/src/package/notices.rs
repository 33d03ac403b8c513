//! Names and licences of the libraries that are within the program, as those licences ask for.

use super::{build::cargo, output};
use anyhow::{Context, Result};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    process::Command,
};

/// A library, and the texts that come with it.
struct Library {
    title: String,
    texts: BTreeSet<String>,
}

/// One text for all libraries of the programs; each licence once, after the libraries that it belongs to.
pub(super) fn collect(root: &Path, programs: &[&str]) -> Result<String> {
    let metadata = output(
        Command::new(cargo())
            .args(["metadata", "--format-version=1", "--locked", "--filter-platform"])
            .arg(format!("{}-unknown-linux-gnu", std::env::consts::ARCH))
            .current_dir(root),
    )?;
    let metadata: Value = serde_json::from_str(&metadata)?;
    let mut within = BTreeSet::new();
    for program in programs {
        within.extend(closure(&metadata, program)?);
    }
    let mut libraries = Vec::new();
    for package in metadata["packages"].as_array().context("packages")? {
        // What has no source is ours.
        if !package["source"].is_null() && package["id"].as_str().is_some_and(|id| within.contains(id)) {
            libraries.push(library(package)?);
        }
    }
    let mut text = render(libraries);
    if programs.contains(&"praetor") {
        text += &fs::read_to_string(root.join("ui/vendor/LICENSES.txt")).context("licences of the web UI")?;
    }
    Ok(text)
}

/// Ids of everything that `name` is built from, without tools that only build or test it.
fn closure<'a>(metadata: &'a Value, name: &str) -> Result<BTreeSet<&'a str>> {
    let nodes = metadata["resolve"]["nodes"].as_array().context("nodes")?;
    let nodes: BTreeMap<&str, &Value> = nodes.iter().filter_map(|n| Some((n["id"].as_str()?, n))).collect();
    let packages = metadata["packages"].as_array().context("packages")?;
    let start = packages.iter().find(|p| p["name"] == name).and_then(|p| p["id"].as_str());
    let (mut found, mut todo) = (BTreeSet::new(), vec![start.with_context(|| format!("no package {name}"))?]);
    while let Some(id) = todo.pop() {
        if !found.insert(id) {
            continue;
        }
        let deps = nodes.get(id).and_then(|n| n["deps"].as_array());
        for dep in deps.into_iter().flatten() {
            let normal = |k: &Value| k["kind"].is_null();
            if dep["dep_kinds"].as_array().is_some_and(|kinds| kinds.iter().any(normal)) {
                todo.extend(dep["pkg"].as_str());
            }
        }
    }
    Ok(found)
}

fn library(package: &Value) -> Result<Library> {
    let field = |name: &str| package[name].as_str().unwrap_or_default();
    let dir = Path::new(field("manifest_path")).parent().context("a manifest without a directory")?;
    let mut texts = BTreeSet::new();
    for entry in fs::read_dir(dir).with_context(|| format!("sources of {} are not there", field("name")))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_uppercase();
        let is_notice =
            ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE"].iter().any(|n| name.starts_with(n));
        if is_notice && entry.file_type()?.is_file() {
            texts.insert(String::from_utf8_lossy(&fs::read(entry.path())?).trim().replace("\r\n", "\n"));
        }
    }
    let title =
        format!("{} {}, {}, {}", field("name"), field("version"), field("license"), field("repository"));
    Ok(Library { title, texts })
}

/// Each text once, with all libraries that have it, however it is wrapped and indented there.
fn render(mut libraries: Vec<Library>) -> String {
    libraries.sort_by(|a, b| a.title.cmp(&b.title));
    let mut texts: BTreeMap<String, (Vec<&str>, &str)> = BTreeMap::new();
    let without_text = BTreeSet::from([String::new()]);
    for library in &libraries {
        for text in if library.texts.is_empty() { &without_text } else { &library.texts } {
            let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
            texts.entry(words).or_insert((Vec::new(), text)).0.push(&library.title);
        }
    }
    let mut groups: Vec<_> = texts.into_values().collect();
    groups.sort();
    let line = "=".repeat(80);
    groups.iter().fold(String::new(), |out, (titles, text)| {
        out + &format!("\n{line}\n{}\n\n{text}\n", titles.join("\n"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn what_only_builds_the_program_is_not_within_it() {
        let dep = |pkg: &str, kind: Value| json!({"pkg": pkg, "dep_kinds": [{"kind": kind}]});
        let metadata = json!({
            "packages": [{"name": "agent", "id": "a"}, {"name": "b", "id": "b"}],
            "resolve": {"nodes": [
                {"id": "a", "deps": [dep("b", Value::Null), dep("cc", json!("build"))]},
                {"id": "b", "deps": [dep("a", Value::Null), dep("c", Value::Null), dep("t", json!("dev"))]},
            ]}
        });
        assert_eq!(closure(&metadata, "agent").unwrap(), ["a", "b", "c"].into());
        assert!(closure(&metadata, "none").is_err());
    }

    #[test]
    fn a_text_that_many_share_stands_once() {
        let library =
            |title: &str, text: &str| Library { title: title.into(), texts: [text.to_owned()].into() };
        let text = render(vec![library("b", "M\n IT"), library("c", "other"), library("a", "M IT")]);
        assert_eq!(text.matches("M IT").count(), 1);
        assert!(text.contains("a\nb\n\nM IT\n") && text.ends_with("c\n\nother\n"), "{text}");
    }
}
