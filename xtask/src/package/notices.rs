//! The third-party licence notices that the bundled libraries require.

use super::{build::cargo, output, target::Target};
use anyhow::{Context, Result};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    process::Command,
};

/// A library and its licence texts.
struct Library {
    title: String,
    texts: BTreeSet<String>,
}

/// Builds the notices for all libraries in `programs`. Each licence appears once, after the libraries that use it.
pub(super) fn collect(root: &Path, target: Target, programs: &[&str]) -> Result<String> {
    let mut text = render(crates(root, target, programs)?.iter().map(library).collect::<Result<_>>()?);
    if programs.contains(&"praetor") {
        text += &of_web_ui(root)?;
    }
    Ok(text)
}

pub(super) fn of_web_ui(root: &Path) -> Result<String> {
    fs::read_to_string(root.join("ui/vendor/LICENSES.txt")).context("licences of the web UI")
}

/// Returns cargo's metadata for the third-party crates linked into `programs`.
pub(super) fn crates(root: &Path, target: Target, programs: &[&str]) -> Result<Vec<Value>> {
    let run =
        |line: String| output(Command::new(cargo()).args(line.split(' ')).arg("--locked").current_dir(root));
    let triple = target.triple();
    // Use `cargo tree`, since the graph of `cargo metadata` includes dependencies enabled by test features.
    let tree = run(format!(
        "tree --color=never --edges=normal --prefix=none --target={triple} -p {}",
        programs.join(" -p ")
    ))?;
    let linked: BTreeSet<Vec<&str>> = tree.lines().map(|line| line.split(' ').take(2).collect()).collect();
    let metadata: Value =
        serde_json::from_str(&run(format!("metadata --format-version=1 --filter-platform={triple}"))?)?;
    let is_linked = |package: &&Value| {
        let field = |name: &str| package[name].as_str().unwrap_or_default();
        // Workspace crates have no `source`.
        !field("source").is_empty()
            && linked.contains(&[field("name"), &format!("v{}", field("version"))][..])
    };
    Ok(metadata["packages"].as_array().context("packages")?.iter().filter(is_linked).cloned().collect())
}

fn library(package: &Value) -> Result<Library> {
    let field = |name: &str| package[name].as_str().unwrap_or_default();
    let dir = Path::new(field("manifest_path")).parent().context("a manifest without a directory")?;
    let mut texts = BTreeSet::new();
    for entry in fs::read_dir(dir).with_context(|| format!("cannot read the sources of {}", field("name")))? {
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

/// Groups the libraries by licence text, ignoring whitespace differences.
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

    #[test]
    fn a_shared_licence_text_appears_once() {
        let library =
            |title: &str, text: &str| Library { title: title.into(), texts: [text.to_owned()].into() };
        let text = render(vec![library("b", "M\n IT"), library("c", "other"), library("a", "M IT")]);
        assert_eq!(text.matches("M IT").count(), 1);
        assert!(text.contains("a\nb\n\nM IT\n") && text.ends_with("c\n\nother\n"), "{text}");
    }
}
