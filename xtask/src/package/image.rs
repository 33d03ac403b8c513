//! `cargo xtask image`: a container image archive, built without Docker.
//!
//! The archive has the format of `docker save`. The system files, Envoy and each of our binaries are separate layers whose files
//! all have the same time, so a layer's digest changes only with its content and a runtime imports only what is new.

mod host;

use super::{BINARIES, Tree, build, commit_time, notices, output, program::Program};
use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

const HELP: &str = "usage: cargo xtask image [--envoy FILE] [--binaries DIR] [--tag NAME:TAG] [--out DIR]
  --envoy     the Envoy binary to include; without it, sidecars and gateways use the built-in proxy
  --binaries  a directory with prebuilt praetor and praetor-k8s; by default both are built in release mode
  --tag       the image's name; by default praetor:<version>, which the chart uses
  --out       where praetor-image.tar goes; target/package by default";

/// The user and group of Consul's image, which existing volumes and security contexts expect.
const USER: (u32, u32) = (100, 1000);

const PASSWD: &str = "root:x:0:0:root:/root:/bin/sh
consul:x:100:1000:consul:/consul:/bin/sh
sidecar:x:5995:5995:sidecar proxy:/nonexistent:/bin/false
connect-init:x:5996:5996:sidecar setup:/nonexistent:/bin/false
nobody:x:65534:65534:nobody:/nonexistent:/bin/false
";

const GROUP: &str = "root:x:0:\nconsul:x:1000:\nsidecar:x:5995:\nconnect-init:x:5996:\nnogroup:x:65534:\n";

/// The command line.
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
    // These checks come first because the build takes many minutes.
    let tools = host::Tools::find()?;
    if let Some(envoy) = &options.envoy {
        check_envoy(envoy)?;
    }
    let created = commit_time(root)?;
    let dir = match options.binaries {
        Some(dir) => dir,
        None => build::binaries(root, "release", &BINARIES)?,
    };
    let mut programs = BINARIES.map(|name| dir.join(name)).to_vec();
    let machine = Program::read(&programs[0])?.machine;
    ensure!(
        machine.name() == std::env::consts::ARCH && Program::read(&programs[1])?.machine == machine,
        "the image takes its libraries from this host, so the binaries must be built for {}",
        std::env::consts::ARCH
    );
    programs.extend(options.envoy.clone());

    let out = options.out.unwrap_or_else(|| root.join("target/package"));
    fs::create_dir_all(&out)?;
    let scratch = tempfile::Builder::new().prefix(".image-").tempdir_in(&out)?;
    let mut archive = Archive::new(scratch.path())?;
    archive.layer("system files", |tree| {
        system_files(root, tree)?;
        tools.install(tree, &programs)
    })?;
    if let Some(envoy) = &options.envoy {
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
            tree.write(&format!("{doc}/THIRD-PARTY-LICENSES"), 0o644, notices::collect(root, &[name])?)?;
            tree.copy(&format!("usr/bin/{name}"), 0o755, &dir.join(name))
        })?;
    }
    let file = out.join("praetor-image.tar");
    fs::rename(archive.finish(&options.tag, machine.debian(), created)?, &file)?;
    println!("{}", file.display());
    Ok(())
}

/// Refuses wrapper scripts, such as the `envoy` that pip puts on the PATH: their interpreter is not in the image.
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
    // Group write lets platforms that assign their own user IDs grant access through the group.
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

/// An image archive under construction.
struct Archive<'a> {
    scratch: &'a Path,
    files: Tree,
    /// The description and digest of each layer, lowest first.
    layers: Vec<(&'static str, String)>,
}

impl<'a> Archive<'a> {
    fn new(scratch: &'a Path) -> Result<Self> {
        Ok(Self { scratch, files: Tree::new(scratch.join("archive"))?, layers: Vec::new() })
    }

    /// Adds a layer with the files that `fill` writes. `/consul` belongs to the image's user, everything else to root.
    fn layer(&mut self, description: &'static str, fill: impl FnOnce(&Tree) -> Result<()>) -> Result<()> {
        let tree = Tree::new(self.scratch.join("layer"))?;
        fill(&tree)?;
        let file = self.scratch.join("layer.tar");
        let (owned, rest): (Vec<_>, Vec<_>) = entries(&tree)?.into_iter().partition(|name| name == "consul");
        tar("--create", &file, &tree, &rest, (0, 0))?;
        if !owned.is_empty() {
            tar("--append", &file, &tree, &owned, USER)?;
        }
        let digest = self.store(&file, "tar")?;
        self.layers.push((description, digest));
        Ok(())
    }

    /// Moves a file into the archive under its SHA-256 digest, which it returns.
    fn store(&self, file: &Path, extension: &str) -> Result<String> {
        let sum = output(Command::new("sha256sum").stdin(fs::File::open(file)?))?;
        let digest = sum.get(..64).context("sha256sum printed no digest")?;
        fs::set_permissions(file, std::os::unix::fs::PermissionsExt::from_mode(0o644))?;
        fs::rename(file, self.files.0.join(format!("{digest}.{extension}")))?;
        Ok(digest.to_owned())
    }

    fn finish(self, tag: &str, architecture: &str, created: u64) -> Result<PathBuf> {
        let created = output(Command::new("date").args(["-u", &format!("--date=@{created}"), "+%FT%TZ"]))?;
        let file = self.scratch.join("config.json");
        fs::write(&file, configuration(&self.layers, architecture, created.trim()).to_string())?;
        let config = self.store(&file, "json")?;
        let layers: Vec<_> = self.layers.iter().map(|(_, digest)| format!("{digest}.tar")).collect();
        let manifest = json!([{ "Config": format!("{config}.json"), "RepoTags": [tag], "Layers": layers }]);
        self.files.write("manifest.json", 0o644, manifest.to_string())?;
        let file = self.scratch.join("image.tar");
        tar("--create", &file, &self.files, &entries(&self.files)?, (0, 0))?;
        Ok(file)
    }
}

fn configuration(layers: &[(&str, String)], architecture: &str, created: &str) -> Value {
    let digests: Vec<_> = layers.iter().map(|(_, digest)| format!("sha256:{digest}")).collect();
    let history: Vec<_> =
        layers.iter().map(|(what, _)| json!({ "created": created, "created_by": what })).collect();
    json!({
        "architecture": architecture,
        "os": "linux",
        "created": created,
        "config": {
            // Numeric, so that the kubelet can verify runAsNonRoot.
            "User": format!("{}:{}", USER.0, USER.1),
            "Env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"],
            "Entrypoint": ["docker-entrypoint.sh"],
            "Cmd": ["agent", "-dev", "-client", "0.0.0.0"],
            "ExposedPorts": {
                "8300/tcp": {}, "8301/tcp": {}, "8301/udp": {}, "8302/tcp": {}, "8302/udp": {},
                "8500/tcp": {}, "8600/tcp": {}, "8600/udp": {},
            },
            "Labels": {
                "org.opencontainers.image.title": "Praetor",
                "org.opencontainers.image.version": env!("CARGO_PKG_VERSION"),
            },
        },
        "rootfs": { "type": "layers", "diff_ids": digests },
        "history": history,
    })
}

/// The sorted names at the top of a tree.
fn entries(tree: &Tree) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(&tree.0)? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    Ok(names)
}

fn tar(action: &str, file: &Path, tree: &Tree, names: &[String], (user, group): (u32, u32)) -> Result<()> {
    output(
        Command::new("tar")
            .args([action, "--sort=name", "--format=gnu", "--mtime=@0", "--numeric-owner"])
            .args([format!("--owner={user}"), format!("--group={group}")])
            .arg("--file")
            .arg(file)
            .arg("-C")
            .arg(&tree.0)
            .args(names)
            .env("LC_ALL", "C"),
    )?;
    Ok(())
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

    #[test]
    fn the_same_files_give_the_same_archive_whatever_their_order_and_time() {
        let build = |names: [&str; 2], modified: u64| {
            let scratch = tempfile::tempdir().unwrap();
            let mut archive = Archive::new(scratch.path()).unwrap();
            let fill = |tree: &Tree| {
                for name in names {
                    tree.write(name, 0o644, name)?;
                    let time = std::time::UNIX_EPOCH + std::time::Duration::from_secs(modified);
                    fs::File::open(tree.0.join(name))?.set_modified(time)?;
                }
                Ok(())
            };
            archive.layer("test", fill).unwrap();
            let layer = archive.files.0.join(format!("{}.tar", archive.layers[0].1));
            let listing = output(Command::new("tar").arg("-tvf").arg(layer)).unwrap();
            (fs::read(archive.finish("a:1", "amd64", 7).unwrap()).unwrap(), listing)
        };
        let (first, listing) = build(["etc/a", "consul/b"], 1000);
        assert!(first == build(["consul/b", "etc/a"], 2000).0);
        let owner = |name| listing.lines().find(|l| l.ends_with(name)).unwrap().split(' ').nth(1);
        assert_eq!((owner("etc/a"), owner("consul/b")), (Some("0/0"), Some("100/1000")));
    }
}
