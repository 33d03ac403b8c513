//! The archive of an image: in the format of `docker save`, and for several architectures also an OCI layout.

use super::USER;
use crate::package::{Tree, VERSION, entries, output};
use anyhow::{Context, Result};
use serde_json::{Value, json};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

/// An image archive under construction.
pub(super) struct Archive<'a> {
    scratch: &'a Path,
    files: Tree,
    /// The description and descriptor of each layer of the current image, lowest first.
    layers: Vec<(&'static str, Value)>,
    images: Vec<Image>,
}

/// The OCI descriptors of one architecture's image configuration and layers.
struct Image {
    architecture: &'static str,
    config: Value,
    layers: Vec<Value>,
}

impl<'a> Archive<'a> {
    pub(super) fn new(scratch: &'a Path) -> Result<Self> {
        Ok(Self {
            scratch,
            files: Tree::new(scratch.join("archive"))?,
            layers: Vec::new(),
            images: Vec::new(),
        })
    }

    /// Adds a layer with the files that `fill` writes. `/consul` belongs to the image's user, everything else to root.
    pub(super) fn layer(
        &mut self,
        description: &'static str,
        fill: impl FnOnce(&Tree) -> Result<()>,
    ) -> Result<()> {
        let tree = Tree::new(self.scratch.join("layer"))?;
        fill(&tree)?;
        let file = self.scratch.join("layer.tar");
        let (owned, rest): (Vec<_>, Vec<_>) =
            entries(&tree.0)?.into_iter().partition(|name| name == "consul");
        tar("--create", &file, &tree, &rest, (0, 0))?;
        if !owned.is_empty() {
            tar("--append", &file, &tree, &owned, USER)?;
        }
        let descriptor = self.store(&file, "application/vnd.oci.image.layer.v1.tar")?;
        self.layers.push((description, descriptor));
        Ok(())
    }

    /// Moves a file into the archive, and returns its OCI descriptor.
    fn store(&self, file: &Path, media_type: &str) -> Result<Value> {
        let sum = output(Command::new("sha256sum").stdin(fs::File::open(file)?))?;
        let digest = format!("sha256:{}", sum.get(..64).context("sha256sum printed no digest")?);
        let descriptor = json!({ "mediaType": media_type, "digest": digest, "size": file.metadata()?.len() });
        fs::set_permissions(file, std::os::unix::fs::PermissionsExt::from_mode(0o644))?;
        fs::rename(file, self.files.place(&path_of(&descriptor))?)?;
        Ok(descriptor)
    }

    fn store_json(&self, document: &Value, media_type: &str) -> Result<Value> {
        let file = self.scratch.join("document.json");
        fs::write(&file, document.to_string())?;
        self.store(&file, media_type)
    }

    /// Finishes one architecture's image from the layers added so far.
    pub(super) fn end_image(&mut self, architecture: &'static str, created: u64) -> Result<()> {
        let created = output(Command::new("date").args(["-u", &format!("--date=@{created}"), "+%FT%TZ"]))?;
        let config = self.store_json(
            &configuration(&self.layers, architecture, created.trim()),
            "application/vnd.oci.image.config.v1+json",
        )?;
        self.images.push(Image {
            architecture,
            config,
            layers: self.layers.drain(..).map(|(_, layer)| layer).collect(),
        });
        Ok(())
    }

    /// Writes the archive. Docker without multi-platform support loads the first architecture.
    pub(super) fn finish(self, tag: &str) -> Result<PathBuf> {
        let first = self.images.first().context("there is no image")?;
        let layers = Vec::from_iter(first.layers.iter().map(path_of));
        let manifest = json!([{ "Config": path_of(&first.config), "RepoTags": [tag], "Layers": layers }]);
        self.files.write("manifest.json", 0o644, manifest.to_string())?;
        if self.images.len() > 1 {
            self.write_index(tag)?;
        }
        let file = self.scratch.join("image.tar");
        tar("--create", &file, &self.files, &entries(&self.files.0)?, (0, 0))?;
        Ok(file)
    }

    /// Writes the OCI index. The image name is `tag` with the prefix `docker.io/library/`, which the kubelet assumes for an unqualified
    /// name.
    fn write_index(&self, tag: &str) -> Result<()> {
        let index =
            |manifests: &[Value]| json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": manifests });
        let mut manifests = Vec::new();
        for Image { architecture, config, layers } in &self.images {
            let manifest =
                json!({ "schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": layers });
            let mut descriptor = self.store_json(&manifest, MANIFEST)?;
            descriptor["platform"] = json!({ "os": "linux", "architecture": architecture });
            manifests.push(descriptor);
        }
        let mut all = self.store_json(&index(&manifests), INDEX)?;
        all["annotations"] = json!({ "io.containerd.image.name": format!("docker.io/library/{tag}") });
        self.files.write("index.json", 0o644, index(&[all]).to_string())?;
        self.files.write("oci-layout", 0o644, r#"{"imageLayoutVersion":"1.0.0"}"#)
    }
}

fn path_of(descriptor: &Value) -> String {
    format!("blobs/{}", descriptor["digest"].as_str().unwrap_or_default().replace(':', "/"))
}

fn configuration(layers: &[(&str, Value)], architecture: &str, created: &str) -> Value {
    let digests: Vec<_> = layers.iter().map(|(_, layer)| &layer["digest"]).collect();
    let history: Vec<_> =
        layers.iter().map(|(what, _)| json!({ "created": created, "created_by": what })).collect();
    json!({
        "architecture": architecture,
        "os": "linux",
        "created": created,
        "config": {
            // Use numeric IDs, so that the kubelet can verify `runAsNonRoot`.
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
                "org.opencontainers.image.version": VERSION,
            },
        },
        "rootfs": { "type": "layers", "diff_ids": digests },
        "history": history,
    })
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
            let layer = archive.files.0.join(path_of(&archive.layers[0].1));
            let listing = output(Command::new("tar").arg("-tvf").arg(layer)).unwrap();
            archive.end_image("amd64", 7).unwrap();
            (fs::read(archive.finish("a:1").unwrap()).unwrap(), listing)
        };
        let (first, listing) = build(["etc/a", "consul/b"], 1000);
        assert!(first == build(["consul/b", "etc/a"], 2000).0);
        let owner = |name| listing.lines().find(|l| l.ends_with(name)).unwrap().split(' ').nth(1);
        assert_eq!((owner("etc/a"), owner("consul/b")), (Some("0/0"), Some("100/1000")));
    }
}
