//! Reproducible builds: nothing in a binary depends on where or when it was built.

use super::{
    output,
    target::{GLIBC, System, Target},
};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    ffi::OsString,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// `build.rustflags` of `.cargo/config.toml`, with which the product is tested.
const TESTED_FLAGS: [&str; 2] = ["--cfg", "tokio_unstable"];
/// The flags that `.cargo/config.toml` adds for Linux on x86-64.
const DIRECT_CALLS: [&str; 2] = ["-Crelro-level=partial", "-Clink-arg=-Wl,-z,now"];

/// Builds the binary and returns its path.
pub(super) fn build(root: &Path, profile: &str) -> Result<PathBuf> {
    Ok(binaries(root, profile, &["praetor"])?.join("praetor"))
}

/// Builds the binaries of the packages with these names and returns their directory.
pub(super) fn binaries(root: &Path, profile: &str, names: &[&str]) -> Result<PathBuf> {
    build_with(|| Command::new(cargo()), root, profile, names, None)
}

/// Builds all binaries of a target and returns their directory. Zig provides the C libraries for Linux, and MinGW for Windows.
pub(super) fn for_target(root: &Path, profile: &str, target: Target) -> Result<PathBuf> {
    build_with(|| Command::new(cargo()), root, profile, target.binaries(), Some(target))
        .with_context(|| format!("{}; packaging/README.md lists the tools", target.triple()))
}

fn build_with(
    cargo: impl Fn() -> Command,
    root: &Path,
    profile: &str,
    names: &[&str],
    target: Option<Target>,
) -> Result<PathBuf> {
    // Pass the compiler flags through the environment, which overrides all other sources, so that user settings cannot change the package.
    let mut flags = TESTED_FLAGS.map(str::to_owned).to_vec();
    let is_host_amd64 = cfg!(all(target_os = "linux", target_arch = "x86_64"));
    if target.map_or(is_host_amd64, |target| target.is_linux() && target.architecture == "x86_64") {
        flags.extend(DIRECT_CALLS.map(str::to_owned));
    }
    let prefixes = prefixes(root, cargo())?;
    flags.extend(prefixes.iter().map(|(from, to)| format!("--remap-path-prefix={}/={to}", from.display())));
    let mut cargo = cargo();
    cargo.arg(if target.is_some_and(Target::is_linux) { "zigbuild" } else { "build" });
    if let Some(target) = target {
        let suffix = if target.system == System::Glibc { format!(".{GLIBC}") } else { String::new() };
        cargo.arg(format!("--target={}{suffix}", target.triple()));
        flags.extend(
            (target.system == System::Windows).then(|| "-Clink-arg=-Wl,--no-insert-timestamp".to_owned()),
        );
    }
    let out = cargo
        .args(["--locked", "--message-format=json-render-diagnostics", "--profile", profile])
        .args(names.iter().flat_map(|name| ["--package", name, "--bin", name]))
        .env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"))
        // mimalloc embeds `__DATE__`. Use a constant, not the commit time, because cargo reuses objects built for earlier commits.
        .env("SOURCE_DATE_EPOCH", "0")
        .envs(revision(root)?)
        .current_dir(root)
        .stderr(Stdio::inherit())
        .output()?;
    ensure!(out.status.success(), "the program cannot be built");
    let messages = String::from_utf8_lossy(&out.stdout);
    let mut messages = messages.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let directory = |message: Value| Some(Path::new(message["executable"].as_str()?).parent()?.to_owned());
    messages.find_map(directory).context("cargo reports no executable")
}

pub(super) fn cargo() -> OsString {
    std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into())
}

/// Returns the path prefix remappings that keep this machine's directories out of panic messages. In rustc, the last match wins.
fn prefixes(root: &Path, mut cargo: Command) -> Result<BTreeMap<PathBuf, String>> {
    let metadata = output(cargo.args(["metadata", "--locked", "--format-version=1"]).current_dir(root))?;
    let metadata: Value = serde_json::from_str(&metadata)?;
    let rustc = |argument| output(Command::new("rustc").arg(argument).current_dir(root));
    let version = rustc("-vV")?;
    let commit = version.lines().find_map(|line| line.strip_prefix("commit-hash: ")).unwrap_or_default();
    let generated = metadata["build_directory"].as_str().context("cargo reports no build directory")?;
    let mut prefixes = BTreeMap::from([
        (root.to_owned(), String::new()),
        (generated.into(), "target".to_owned()),
        // Remap the standard library's source path, which is under the sysroot if the `rust-src` component is installed.
        (
            Path::new(rustc("--print=sysroot")?.trim()).join("lib/rustlib/src/rust"),
            format!("/rustc/{commit}"),
        ),
    ]);
    let downloaded = metadata["packages"].as_array().into_iter().flatten().filter(|p| !p["source"].is_null());
    let registries = downloaded.filter_map(|p| Path::new(p["manifest_path"].as_str()?).ancestors().nth(2));
    prefixes.extend(registries.map(|registry| (registry.to_owned(), String::new())));
    Ok(prefixes)
}

/// The commit and its time, which `praetor version` prints. A source archive has neither.
fn revision(root: &Path) -> Result<Vec<(&'static str, String)>> {
    if !root.join(".git").exists() {
        return Ok(Vec::new());
    }
    let git = |line: &str| {
        output(Command::new("git").args(line.split(' ')).env("TZ", "UTC").current_dir(root))
            .map(|text| text.trim().to_owned())
            .context("cannot read the commit for `praetor version`")
    };
    Ok(vec![
        ("PRAETOR_REVISION", git("describe --always --exclude=* --abbrev=8 --dirty=+CHANGES")?),
        ("PRAETOR_BUILD_DATE", git("log -1 --no-show-signature --format=%cd --date=format-local:%FT%TZ")?),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn packages_are_built_with_the_tested_flags() {
        for flags in [TESTED_FLAGS.to_vec(), [TESTED_FLAGS, DIRECT_CALLS].concat()] {
            let setting = format!("rustflags = {flags:?}");
            assert!(include_str!("../../../.cargo/config.toml").lines().any(|line| line == setting));
        }
    }

    /// Asks cargo, because it merges profiles and package overrides by its own rules. `RUSTC_BOOTSTRAP` enables the unstable `--unit-graph`.
    #[test]
    fn releases_are_stripped_and_profiling_builds_are_not() -> Result<()> {
        let (names, build_directory) = (Target::ALL[0].binaries(), tempfile::tempdir()?);
        for (profile, is_stripped) in [("release", true), ("dist", true), ("profiling", false)] {
            let graph = output(
                Command::new(cargo())
                    .args(["build", "--locked", "--unit-graph", "-Zunstable-options", "--profile", profile])
                    .args(names.iter().flat_map(|name| ["--package", name, "--bin", name]))
                    .envs([("RUSTC_BOOTSTRAP", "1"), ("RUSTC_WORKSPACE_WRAPPER", "")])
                    .env("CARGO_TARGET_DIR", build_directory.path()),
            )?;
            let graph: Value = serde_json::from_str(&graph)?;
            let roots: Vec<usize> = serde_json::from_value(graph["roots"].clone())?;
            assert_eq!(roots.len(), names.len());
            for unit in roots.into_iter().map(|root| &graph["units"][root]) {
                let (name, strip) = (&unit["target"]["name"], &unit["profile"]["strip"]["resolved"]);
                assert_eq!(strip["Named"] == "symbols", is_stripped, "{name} in {profile}: {strip}");
            }
        }
        Ok(())
    }

    #[test]
    fn an_archive_has_no_revision_but_an_unreadable_checkout_is_an_error() -> Result<()> {
        let root = tempfile::tempdir()?;
        assert_eq!(revision(root.path())?, []);
        fs::write(root.path().join(".git"), "gitdir: moved")?;
        let error = format!("{:#}", revision(root.path()).unwrap_err());
        assert!(error.starts_with("cannot read the commit") && error.contains("moved"), "{error}");
        Ok(())
    }

    /// A build script whose generated code embeds its own path and the C compiler's `__DATE__`.
    const BUILD_SCRIPT: &str = r#"fn main() {
        let script = "cd \"$OUT_DIR\" && echo '[file!(), __DATE__]' | cc -E -P - >generated.rs";
        assert!(std::process::Command::new("sh").args(["-c", script]).status().unwrap().success());
    }"#;
    const PROGRAM: &str = r#"fn main() {
        let [generated, date] = include!(concat!(env!("OUT_DIR"), "/generated.rs"));
        eprint!("{generated}");
        print!("{} {} {} {date} {}", cfg!(tokio_unstable), cfg!(own), file!(), env!("PRAETOR_BUILD_DATE"))
    }"#;

    /// Builds a small program in a new checkout, and returns the binary.
    fn build_example(build_directory: &str) -> Result<Vec<u8>> {
        let dir = tempfile::Builder::new().prefix("with space").tempdir()?;
        let root = dir.path().canonicalize()?.join("checkout");
        let host = output(Command::new("rustc").args(["--print", "host-tuple"]))?;
        for (name, text) in [
            (
                ".cargo/config.toml",
                &*format!("[build]\ntarget = {:?}\nrustflags = ['--cfg=own']", host.trim()),
            ),
            (
                "Cargo.toml",
                "[package]\nname = 'one'\nedition = '2024'\n[lints.rust]\nunexpected_cfgs = 'allow'",
            ),
            ("Cargo.lock", "version = 4\n[[package]]\nname = 'one'\nversion = '0.0.0'"),
            ("src/main.rs", r#"include!(concat!(env!("CARGO_MANIFEST_DIR"), "/included.rs"));"#),
            ("included.rs", PROGRAM),
            ("build.rs", BUILD_SCRIPT),
        ] {
            fs::create_dir_all(root.join(name).with_file_name(""))?;
            fs::write(root.join(name), text)?;
        }
        let commit = "git init -q && git -c user.name=a -c user.email=a commit -q --allow-empty -m a";
        let dates = ["GIT_AUTHOR_DATE", "GIT_COMMITTER_DATE"].map(|name| (name, "2020-01-02T03:04:05+02:00"));
        let mut shell = Command::new("sh");
        output(
            shell.args(["-c", commit]).envs(dates).env("GIT_CONFIG_GLOBAL", "/dev/null").current_dir(&root),
        )?;
        let cargo = || {
            let mut cargo = Command::new(cargo());
            cargo.env("CARGO_TARGET_DIR", root.with_file_name(build_directory));
            cargo.env("CARGO_PROFILE_RELEASE_STRIP", "symbols").env("RUSTC_WORKSPACE_WRAPPER", "");
            cargo
        };
        let built = build_with(cargo, &root, "release", &["one"], None)?.join("one");
        assert_eq!(
            output(&mut Command::new(&built))?,
            "true false included.rs Jan  1 1970 2020-01-02T01:04:05Z"
        );
        let facts = output(Command::new("readelf").args(["--dynamic", "--segments"]).arg(&built))?;
        assert!(facts.contains("GNU_RELRO") && facts.contains("BIND_NOW"), "{facts}");
        Ok(fs::read(built)?)
    }

    #[test]
    fn directories_cargo_settings_and_the_clock_do_not_change_the_binary() -> Result<()> {
        assert!(build_example("checkout/target")? == build_example("elsewhere")?);
        Ok(())
    }
}
