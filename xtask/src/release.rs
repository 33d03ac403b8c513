//! Keeps the version the same in the crates, the chart, the manual and the changelog.
//!
//! Each release needs its own version, because the image tag derives from it. Otherwise `helm upgrade` would replace no pod.

use anyhow::{Result, ensure};
use std::{fs, path::Path};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The files that state the release version, each with the expected text, in which `VERSION` is a placeholder.
const VERSIONED_FILES: [(&str, &str); 5] = [
    ("packaging/chart/Chart.yaml", "\nversion: VERSION\n"),
    ("packaging/chart/Chart.yaml", "\nappVersion: VERSION\n"),
    ("docs/how-to/install.md", "praetor-VERSION-linux"),
    ("docs/how-to/install.md", "praetor_VERSION_amd64"),
    ("docs/how-to/kubernetes-setups.md", "praetor:VERSION"),
];

pub(crate) fn check(root: &Path) -> Result<()> {
    for (file, text) in VERSIONED_FILES {
        let text = text.replace("VERSION", VERSION);
        ensure!(fs::read_to_string(root.join(file))?.contains(&text), "{file} lacks {:?}", text.trim());
    }
    changelog(&fs::read_to_string(root.join("CHANGELOG.md"))?, VERSION)
}

/// Checks that the changelog's first section, and only that one, is for `version`.
fn changelog(text: &str, version: &str) -> Result<()> {
    let mut versions = text.lines().filter_map(|line| line.strip_prefix("## ")?.split(' ').next());
    ensure!(versions.next() == Some(version), "CHANGELOG.md must start with the section `## {version}`");
    ensure!(versions.all(|earlier| earlier != version), "{version} is already released: raise the version");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_section_needs_a_new_version() {
        assert!(
            changelog("# Changelog\n## 0.3.0 - unreleased\n### Mesh\n## 0.2.0 - 2027-01-01\n", "0.3.0")
                .is_ok()
        );
        assert!(changelog("## Unreleased\n## 0.2.0 - 2027-01-01\n", "0.2.0").is_err());
        assert!(changelog("## 0.2.0 - unreleased\n## 0.2.0 - 2027-01-01\n", "0.2.0").is_err());
    }
}
