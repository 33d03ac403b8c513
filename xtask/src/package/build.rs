//! The program, built so that nothing in it tells where.

use super::output;
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// Builds the program and answers where it is.
pub(super) fn build(root: &Path, profile: &str) -> Result<PathBuf> {
    Ok(binaries(root, profile, &["praetor"])?.join("praetor"))
}

/// Builds the binaries of the packages with these names and returns their directory.
pub(super) fn binaries(root: &Path, profile: &str, names: &[&str]) -> Result<PathBuf> {
    let cargo = cargo();
    let metadata =
        output(Command::new(&cargo).args(["metadata", "--format-version=1", "--no-deps"]).current_dir(root))?;
    let metadata: Value = serde_json::from_str(&metadata)?;
    let target = metadata["target_directory"].as_str().context("no target directory")?;
    // The variable overrides every other source of flags, so the user's settings do not change the package. It repeats the flag of
    // .cargo/config.toml, with which the product is tested.
    let mut flags = vec!["--cfg=tokio_unstable".to_owned()];
    flags.extend(prefixes(root)?.iter().map(|p| format!("--remap-path-prefix={p}=")));
    let status = Command::new(&cargo)
        .args(["build", "--locked", "--profile", profile])
        .args(names.iter().flat_map(|name| ["--package", name, "--bin", name]))
        .env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"))
        .current_dir(root)
        .status()?;
    ensure!(status.success(), "the program cannot be built");
    let dir = if profile == "dev" { "debug" } else { profile };
    Ok(Path::new(target).join(dir))
}

pub(super) fn cargo() -> OsString {
    std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into())
}

/// What paths of source files begin with on this machine: panics name them.
fn prefixes(root: &Path) -> Result<Vec<String>> {
    let home = std::env::var_os("CARGO_HOME")
        .map(PathBuf::from)
        .or_else(|| Some(std::env::home_dir()?.join(".cargo")))
        .context("neither CARGO_HOME nor HOME is set")?;
    let mut prefixes = vec![format!("{}/", root.display())];
    let sources = home.join("registry/src");
    if sources.is_dir() {
        for registry in fs::read_dir(sources)? {
            prefixes.push(format!("{}/", registry?.path().display()));
        }
    }
    prefixes.sort();
    Ok(prefixes)
}
