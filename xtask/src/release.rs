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

/// `.ci/soak release` writes their tables, and puts [`MEASURED_WITH`] before the version of each.
const PAGES_WITH_RESULTS: [&str; 3] =
    ["README.md", "docs/reference/benchmarks.md", "docs/reference/testing.md"];
const MEASURED_WITH: &str = "<!--version-->";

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

/// Fails unless all results that the pages show were measured with this version.
pub(crate) fn check_results(root: &Path) -> Result<()> {
    let mut stale = Vec::new();
    for page in PAGES_WITH_RESULTS {
        let text = fs::read_to_string(root.join(page))?;
        ensure!(text.contains(MEASURED_WITH), "{page} has no results");
        stale.extend(
            other_versions(&text, VERSION).map(|(line, version)| format!("{page}:{line}: {version}")),
        );
    }
    ensure!(
        stale.is_empty(),
        "these results are not of {VERSION}. Run their parts of `.ci/soak release`, or pass --allow-stale-results:\n{}",
        stale.join("\n")
    );
    Ok(())
}

/// The line number and the version of each result that is not of `version`.
fn other_versions<'a>(page: &'a str, version: &'a str) -> impl Iterator<Item = (usize, &'a str)> {
    let stamp = |(number, line): (usize, &'a str)| {
        Some((number, line.split_once(MEASURED_WITH)?.1.split(' ').next()?))
    };
    (1..).zip(page.lines()).filter_map(stamp).filter(move |(_, found)| *found != version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_count_only_for_their_own_version() {
        for (version, is_current) in
            [("0.4.0", true), ("0.3.0", false), ("0.4.0-dev", false), ("none", false)]
        {
            let page = format!(
                "Measured with {MEASURED_WITH}0.4.0 on a VM.\n| `soak` | {MEASURED_WITH}{version} | 0.4.0 |"
            );
            assert_eq!(other_versions(&page, "0.4.0").count(), usize::from(!is_current), "{version}");
        }
    }

    #[test]
    fn a_benchmark_that_has_not_passed_is_no_result() {
        let page = format!("{MEASURED_WITH}0.4.0\nThe last run of `scale` has {MEASURED_WITH}not passed.");
        assert_eq!(Vec::from_iter(other_versions(&page, "0.4.0")), [(2, "not")]);
    }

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
