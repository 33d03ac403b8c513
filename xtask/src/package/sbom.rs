//! The software bill of materials of a target, in CycloneDX 1.5.

use super::{VERSION, notices, target::Target};
use anyhow::{Context, Result};
use serde_json::{Value, json};
use std::path::Path;

/// Builds the SBOM, which lists the Rust crates and the web UI's JavaScript libraries.
pub(super) fn document(root: &Path, target: Target) -> Result<Value> {
    let mut components = Vec::new();
    for package in notices::crates(root, target, target.binaries())? {
        let [name, version, license] =
            ["name", "version", "license"].map(|key| package[key].as_str().unwrap_or_default());
        components.push(component("cargo", name, version, license));
    }
    for section in notices::of_web_ui(root)?.split(&format!("\n{}\n", "=".repeat(80))).skip(1) {
        let title = section.lines().next().and_then(|line| line.split_once(", "));
        let ((name, version), license) = title
            .and_then(|(package, license)| Some((package.split_once(' ')?, license)))
            .context("a licence of the web UI has no title")?;
        components.push(component("npm", name, version, license));
    }
    Ok(json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {
            "component": { "type": "application", "name": "praetor", "version": VERSION },
            "properties": [{ "name": "target", "value": target.triple() }],
        },
        "components": components,
    }))
}

fn component(registry: &str, name: &str, version: &str, license: &str) -> Value {
    let url = format!("pkg:{registry}/{}@{}", name.replace('@', "%40"), version.replace('+', "%2B"));
    // Older crates separate alternative licences with `/` instead of SPDX's `OR`.
    let expression = Vec::from_iter(license.split('/').map(str::trim)).join(" OR ");
    json!({ "type": "library", "name": name, "version": version, "purl": url, "licenses": [{ "expression": expression }] })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_lists_what_is_within_the_binaries_of_its_target() {
        let text =
            document(&Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), Target::ALL[0]).unwrap().to_string();
        for (package, is_within) in [
            ("cargo/openraft", true),
            ("npm/%40codemirror/view", true),
            ("cargo/proptest", false),
            ("cargo/cc", false),
            ("cargo/sysinfo", false),
            ("cargo/catalog", false),
        ] {
            assert_eq!(text.contains(&format!("pkg:{package}@")), is_within, "{package}");
        }
    }
}
