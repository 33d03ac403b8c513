//! `cargo xtask image`: a container image archive, built without Docker.
//!
//! The system files, Envoy and each of our binaries are separate layers. All files have the same modification time, so a layer's digest
//! changes only with its content, and a container runtime imports only changed layers.

mod archive;
mod download;
mod host;

use super::{BINARIES, Tree, VERSION, build, commit_time, notices, program::Program, target::Target};
use anyhow::{Context, Result, bail, ensure};
use archive::Archive;
use std::{
    fs,
    path::{Path, PathBuf},
};

const HELP: &str = "usage: cargo xtask image [--envoy FILE] [--binaries DIR] [--tag NAME:TAG] [--out DIR]
  --envoy     the Envoy binary to include; without it, sidecars and gateways use the built-in proxy
  --binaries  a directory with prebuilt praetor and praetor-k8s; by default both are built in release mode
  --tag       the image's name; by default praetor:<version>, which the chart uses
  --out       where praetor-image.tar goes; target/package by default";

/// The UID and GID used by Consul's image. Existing volumes and security contexts expect them.
const USER: (u32, u32) = (100, 1000);

const PASSWD: &str = "root:x:0:0:root:/root:/bin/sh
consul:x:100:1000:consul:/consul:/bin/sh
sidecar:x:5995:5995:sidecar proxy:/nonexistent:/bin/false
connect-init:x:5996:5996:sidecar setup:/nonexistent:/bin/false
nobody:x:65534:65534:nobody:/nonexistent:/bin/false
";

const GROUP: &str = "root:x:0:\nconsul:x:1000:\nsidecar:x:5995:\nconnect-init:x:5996:\nnogroup:x:65534:\n";

#[derive(Debug)]
pub(crate) struct Options {
    envoy: Option<PathBuf>,
    binaries: Option<PathBuf>,
    tag: String,
    out: Option<PathBuf>,
}

impl Options {
    /// Reads the arguments after `image`.
    ///
    /// # Errors
    /// An argument is unknown or lacks its value, or the tag is malformed.
    pub(crate) fn parse(mut args: impl Iterator<Item = String>) -> Result<Self> {
        let tag = format!("praetor:{}", env!("CARGO_PKG_VERSION"));
        let mut options = Self { envoy: None, binaries: None, tag, out: None };
        while let Some(name) = args.next() {
            let mut value = || args.next().with_context(|| format!("{name} needs a value\n{HELP}"));
            match &*name {
                "--envoy" => options.envoy = Some(value()?.into()),
                "--binaries" => options.binaries = Some(value()?.into()),
                "--tag" => options.tag = value()?,
                "--out" => options.out = Some(value()?.into()),
                _ => bail!("unknown argument {name}\n{HELP}"),
            }
        }
        ensure!(
            is_reference(&options.tag),
            "--tag {}: expected NAME:TAG with a lower-case name",
            options.tag
        );
        Ok(options)
    }
}

fn is_reference(reference: &str) -> bool {
    let made_of = |text: &str, extra: &str| {
        !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || extra.contains(c))
    };
    reference.rsplit_once(':').is_some_and(|(name, tag)| {
        made_of(name, "._-/:") && !name.contains(char::is_uppercase) && made_of(tag, "._-")
    })
}

/// Writes the archive and prints its path.
///
/// # Errors
/// A binary, or a tool that the image contains, is missing.
pub(crate) fn image(root: &Path, options: Options) -> Result<()> {
    // Check for the host's tools and Envoy before the build, which takes many minutes.
    let tools = host::Tools::find("/".as_ref(), std::env::consts::ARCH)?;
    if let Some(envoy) = &options.envoy {
        check_envoy(envoy)?;
    }
    let created = commit_time(root)?;
    let dir = match options.binaries {
        Some(dir) => dir,
        None => build::binaries(root, "release", &BINARIES)?,
    };
    let target = Program::read(&dir.join(BINARIES[0]))?.target;
    ensure!(
        target.runs_here() && Program::read(&dir.join(BINARIES[1]))?.target.runs_here(),
        "the image takes its libraries from this host, so the binaries must be built for {}",
        std::env::consts::ARCH
    );

    let out = options.out.unwrap_or_else(|| root.join("target/package"));
    fs::create_dir_all(&out)?;
    let scratch = tempfile::Builder::new().prefix(".image-").tempdir_in(&out)?;
    let mut archive = Archive::new(scratch.path())?;
    add_layers(&mut archive, root, &tools, (target, &dir), options.envoy.as_deref())?;
    archive.end_image(target.debian_architecture(), created)?;
    let file = out.join("praetor-image.tar");
    fs::rename(archive.finish(&options.tag)?, &file)?;
    println!("{}", file.display());
    Ok(())
}

/// Writes a multi-architecture image from `(target, binary directory)` pairs. System tools are downloaded from Debian.
pub(super) fn for_targets(root: &Path, targets: &[(Target, PathBuf)], out: &Path) -> Result<()> {
    let scratch = tempfile::tempdir_in(out)?;
    let mut archive = Archive::new(scratch.path())?;
    for (target, dir) in targets {
        let downloads = tempfile::tempdir()?;
        let system = download::unpack(downloads.path(), target.debian_architecture(), &host::packages())?;
        add_layers(
            &mut archive,
            root,
            &host::Tools::find(&system, target.architecture)?,
            (*target, dir),
            None,
        )?;
        archive.end_image(target.debian_architecture(), commit_time(root)?)?;
    }
    Ok(fs::rename(
        archive.finish(&format!("praetor:{VERSION}"))?,
        out.join(format!("praetor-{VERSION}-image.tar")),
    )?)
}

fn add_layers(
    archive: &mut Archive<'_>,
    root: &Path,
    tools: &host::Tools,
    (target, dir): (Target, &Path),
    envoy: Option<&Path>,
) -> Result<()> {
    let mut programs = BINARIES.map(|name| dir.join(name)).to_vec();
    programs.extend(envoy.map(Path::to_owned));
    archive.layer("system files", |tree| {
        system_files(root, tree)?;
        tools.install(tree, &programs)
    })?;
    if let Some(envoy) = envoy {
        archive.layer("envoy", |tree| {
            tree.copy("usr/share/doc/envoy/LICENSE", 0o644, &root.join("LICENSE-APACHE"))?;
            tree.copy("usr/bin/envoy", 0o755, envoy)
        })?;
    }
    for name in BINARIES {
        archive.layer(name, |tree| {
            let doc = format!("usr/share/doc/{name}");
            for file in ["LICENSE-MIT", "LICENSE-APACHE"] {
                tree.copy(&format!("{doc}/{file}"), 0o644, &root.join(file))?;
            }
            tree.write(
                &format!("{doc}/THIRD-PARTY-LICENSES"),
                0o644,
                notices::collect(root, target, &[name])?,
            )?;
            tree.copy(&format!("usr/bin/{name}"), 0o755, &dir.join(name))
        })?;
    }
    Ok(())
}

/// Rejects an Envoy that is a wrapper script, such as the one that pip puts on the PATH, because the image lacks its interpreter.
fn check_envoy(path: &Path) -> Result<()> {
    let mut magic = [0; 4];
    fs::File::open(path)
        .and_then(|mut file| std::io::Read::read_exact(&mut file, &mut magic))
        .with_context(|| format!("--envoy {}", path.display()))?;
    ensure!(&magic == b"\x7fELF", "--envoy {}: expected the Envoy binary, not a script", path.display());
    Ok(())
}

fn system_files(root: &Path, tree: &Tree) -> Result<()> {
    for dir in ["bin", "sbin", "lib", "lib64"] {
        tree.directory(&format!("usr/{dir}"), 0o755)?;
        tree.link(dir, &format!("usr/{dir}"))?;
    }
    // Make these directories group-writable, for platforms that run containers with an arbitrary user ID.
    for (dir, mode) in
        [("tmp", 0o1777), ("run", 0o755), ("root", 0o700), ("consul/data", 0o775), ("consul/config", 0o775)]
    {
        tree.directory(dir, mode)?;
    }
    tree.link("var/run", "../run")?;
    tree.link("usr/bin/consul", "praetor")?;
    tree.write("etc/passwd", 0o644, PASSWD)?;
    tree.write("etc/group", 0o644, GROUP)?;
    tree.write("etc/nsswitch.conf", 0o644, "passwd: files\ngroup: files\nhosts: files dns\n")?;
    tree.copy("usr/local/bin/docker-entrypoint.sh", 0o755, &root.join("packaging/image/docker-entrypoint.sh"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(args: &[&str]) -> Result<Options> {
        Options::parse(args.iter().map(ToString::to_string))
    }

    #[test]
    fn bad_arguments_are_named() {
        assert_eq!(parse(&["--tag", "example.com:5000/a/b:V1"]).unwrap().tag, "example.com:5000/a/b:V1");
        for tag in ["praetor", "example.com:5000/praetor", "Praetor:1", ":1", "a b:1"] {
            assert!(parse(&["--tag", tag]).unwrap_err().to_string().starts_with(&format!("--tag {tag}: ")));
        }
        assert!(parse(&["--push"]).unwrap_err().to_string().starts_with("unknown argument --push\n"));
        assert!(parse(&["--envoy"]).unwrap_err().to_string().starts_with("--envoy needs a value\n"));
    }
}
