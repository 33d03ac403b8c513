//! Finds the programs under test.

use anyhow::{Context, Result, anyhow, ensure};
use std::{
    path::{Path, PathBuf},
    process::Command,
    sync::OnceLock,
};

/// Returns `PRAETOR_BINARY` if set. Otherwise builds the workspace's binary in this test's profile, once per process.
pub fn binary() -> Result<PathBuf> {
    static BUILT: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    if let Some(path) = std::env::var_os("PRAETOR_BINARY") {
        return Ok(path.into());
    }
    BUILT.get_or_init(|| build("praetor", &[]).map_err(|e| format!("{e:#}"))).clone().map_err(|e| anyhow!(e))
}

/// The `praetor-k8s` beside [`binary`], built in the same way unless `PRAETOR_BINARY` is set.
pub fn k8s_binary() -> Result<PathBuf> {
    match std::env::var_os("PRAETOR_BINARY") {
        Some(path) => Ok(PathBuf::from(path).with_file_name("praetor-k8s")),
        None => build("praetor-k8s", &[]),
    }
}

/// `PRAETOR_TEST_XTASK` if set; else the workspace's `xtask`.
pub fn xtask_binary() -> Result<PathBuf> {
    std::env::var_os("PRAETOR_TEST_XTASK").map_or_else(|| build("xtask", &[]), |path| Ok(path.into()))
}

/// Returns the environment variables that give `xtask` a package date and maintainer outside a git checkout.
///
/// Do not pass them to cargo, because `SOURCE_DATE_EPOCH` triggers a rebuild of every crate with C code.
pub fn packaging_environment() -> Vec<(&'static str, &'static str)> {
    let log = Command::new("git").args(["log", "-1"]).current_dir(env!("CARGO_MANIFEST_DIR")).output();
    if log.is_ok_and(|log| log.status.success()) {
        return Vec::new();
    }
    vec![("SOURCE_DATE_EPOCH", "1700000000"), ("DEBFULLNAME", "Test"), ("DEBEMAIL", "test@example.com")]
}

/// The directory of the profile that this process was built in, such as `target/debug`.
fn profile_directory() -> PathBuf {
    let own = std::env::current_exe().expect("a process knows its executable");
    // A test is in `build/PACKAGE/HASH/out` below it.
    let levels = if own.with_file_name("").ends_with("out") { 5 } else { 1 };
    own.ancestors().skip(levels).find(|dir| !dir.ends_with("examples")).unwrap_or(&own).to_owned()
}

/// Whether cargo was given a target triple, which adds a level to the path of its output.
fn has_explicit_target() -> bool {
    profile_directory().with_file_name("").ends_with(env!("TARGET"))
}

/// Cargo's target directory.
pub fn target_directory() -> PathBuf {
    let directory = profile_directory().with_file_name("");
    if has_explicit_target() { directory.with_file_name("") } else { directory }
}

/// Builds a command without the environment variables that cargo sets for the running package. Build scripts such as `ring`'s track those
/// variables, so a nested cargo run would rebuild most crates.
pub fn cargo_free_command(program: &Path) -> Command {
    let mut command = super::downloading_command(program);
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|own| name.to_string_lossy().starts_with(own)) {
            command.env_remove(name);
        }
    }
    command
}

fn cargo() -> Command {
    cargo_free_command(&std::env::var_os("CARGO").map_or_else(|| "cargo".into(), PathBuf::from))
}

/// Builds a workspace binary in the same profile as the running executable. `arguments` go to `cargo build`.
pub fn build(program: &str, arguments: &[&str]) -> Result<PathBuf> {
    let (profile, mut build) = (profile_directory(), cargo());
    // Select the workspace and one test target, so that features match `cargo test --workspace` and cargo reuses that build.
    build.args(["build", "--workspace", "--bin", program, "--test", "program"]).args(arguments);
    build.args(["--profile", if profile.ends_with("release") { "release" } else { "test" }]);
    build.arg("--target-dir").arg(target_directory());
    if has_explicit_target() {
        build.args(["--target", env!("TARGET")]);
    }
    let path = profile.join(program);
    let built = build.status().context("cargo cannot be run")?.success() && path.exists();
    ensure!(built, "the program {} cannot be built", path.display());
    Ok(path)
}
