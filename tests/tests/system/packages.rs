//! The packages are reproducible, and work from installation to purge.

use anyhow::{Context, Result, ensure};
use harness::process::{binary, k8s_binary, packaging_environment, xtask_binary};
use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Output},
};

/// Packages a binary, and returns the tarball and the Debian package.
fn package(program: &Path, out: &Path) -> Result<(PathBuf, PathBuf)> {
    let made = Command::new(xtask_binary()?)
        .envs(packaging_environment())
        .args(["package", "--program"])
        .arg(program)
        .arg("--out")
        .arg(out)
        // Use fast compression, since these packages are thrown away.
        .envs([("DPKG_DEB_COMPRESSOR_TYPE", "gzip"), ("DPKG_DEB_COMPRESSOR_LEVEL", "1")])
        .output()?;
    let text = works("xtask package", &made)?;
    let mut files = text.lines().map(PathBuf::from);
    Ok((files.next().context("no tarball")?, files.next().context("no Debian package")?))
}

/// Returns the stdout of a command that must have succeeded.
fn works(what: &str, out: &Output) -> Result<String> {
    let (stdout, stderr) = (String::from_utf8_lossy(&out.stdout), String::from_utf8_lossy(&out.stderr));
    ensure!(out.status.success(), "{what}: {}\n{stdout}\n{stderr}", out.status);
    Ok(stdout.into_owned())
}

fn run(program: &str, args: &[&str]) -> Result<String> {
    let out =
        Command::new(program).args(args).output().with_context(|| format!("{program} cannot be run"))?;
    works(&format!("{program} {}", args.join(" ")), &out)
}

#[test]
fn packages_are_the_same_bytes_each_time_and_are_installed_used_and_purged() -> Result<()> {
    let dir = harness::scratch("packages-")?;
    let at = |name: &str| dir.path().join(name).display().to_string();
    let program = at("praetor");
    run("strip", &["-o", &program, &binary()?.display().to_string()])?;
    run("strip", &["-o", &at("praetor-k8s"), &k8s_binary()?.display().to_string()])?;
    let (tarball, package_file) = package(Path::new(&program), Path::new(&at("first")))?;
    let again = package(Path::new(&program), Path::new(&at("second")))?;
    ensure!(fs::read(&tarball)? == fs::read(again.0)?, "two tarballs of one program differ");
    ensure!(fs::read(&package_file)? == fs::read(again.1)?, "two Debian packages of one program differ");

    fs::create_dir(at("unpacked"))?;
    run("tar", &["-xzf", &tarball.display().to_string(), "-C", &at("unpacked"), "--strip-components=1"])?;
    ensure!(run(&at("unpacked/consul"), &["version"])?.contains("Praetor v"), "the link does not run");
    let help = run(&at("unpacked/praetor"), &["k8s", "status", "--help"])?;
    ensure!(help.contains("--namespace"), "praetor k8s does not run: {help}");
    let contents = run("dpkg-deb", &["--contents", &package_file.display().to_string()])?;
    for file in [
        "share/man/man1/praetor-kv-get.1.gz",
        "share/bash-completion/completions/praetor",
        "share/praetor/grafana/mesh.json",
    ] {
        ensure!(Path::new(&at("unpacked")).join(file).is_file(), "the tarball lacks {file}");
        ensure!(contents.contains(&format!("./usr/{file}")), "the Debian package lacks {file}");
    }

    // Install into an overlay of the root file system, so that all changes land in a directory that can be inspected.
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/system/packages/life.sh");
    let out = Command::new("unshare")
        .args(["--mount", "--net", "--pid", "--fork", "--kill-child", "bash", script])
        .arg(&package_file)
        .arg(dir.path().join("root"))
        .env_remove("NOTIFY_SOCKET")
        .output()?;
    let text = works("the life of a package", &out)?;
    print!("{text}");
    Ok(())
}

#[test]
fn systemd_accepts_the_unit() -> Result<()> {
    let dir = harness::scratch("test-")?;
    let unit = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/praetor.service"))?;
    let path = dir.path().join("praetor.service");
    // Point the unit at `/bin/true`, so that verifying it does not need an installed `praetor`.
    fs::write(&path, unit.replace("/usr/bin/praetor", "/bin/true"))?;
    let out = Command::new("systemd-analyze").args(["verify", "--man=no"]).arg(&path).output()?;
    let warnings = String::from_utf8_lossy(&out.stderr);
    // systemd also verifies the unit's dependencies, so keep only the lines about our unit.
    let ours: Vec<&str> = warnings.lines().filter(|line| line.contains("praetor")).collect();
    ensure!(ours.is_empty(), "{}", ours.join("\n"));
    Ok(())
}
