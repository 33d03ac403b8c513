//! Unpacks Debian's packages of any architecture, without running anything from them.

use crate::package::{Tree, entries, output};
use anyhow::Result;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// Downloads packages and their dependencies from the host's APT sources. Returns a root under `scratch` that `dpkg-query` can read.
pub(super) fn unpack(scratch: &Path, architecture: &str, packages: &[&str]) -> Result<PathBuf> {
    let state = Tree::new(scratch.join("apt"))?;
    state.write("status", 0o644, "")?;
    for directory in ["lists/partial", "archives/partial"] {
        state.directory(directory, 0o755)?;
    }
    let apt = || {
        let (mut command, state) = (Command::new("apt-get"), state.0.display());
        for setting in [
            format!("APT::Architecture={architecture}"),
            format!("APT::Architectures={architecture}"),
            format!("Dir::Cache={state}"),
            format!("Dir::State={state}"),
            format!("Dir::State::status={state}/status"),
        ] {
            command.args(["-o", &setting]);
        }
        command
    };
    output(apt().args(["update", "--error-on=any"]))?;
    output(apt().args(["install", "--yes", "--download-only", "--no-install-recommends"]).args(packages))?;

    let root = Tree::new(scratch.join("root"))?;
    let mut status = String::new();
    for file in entries(&state.0.join("archives"))?.iter().filter(|name| name.ends_with(".deb")) {
        let path = state.0.join("archives").join(file);
        let listing = output(Command::new("dpkg-deb").arg("--vextract").arg(&path).arg(&root.0))?;
        let files = listing
            .lines()
            .skip(1)
            .map(|line| format!("{}\n", line.trim_start_matches('.').trim_end_matches('/')));
        let name = file.split('_').next().unwrap_or_default();
        root.write(&format!("var/lib/dpkg/info/{name}.list"), 0o644, files.collect::<String>())?;
        let fields = ["Package", "Architecture", "Source", "Version", "Maintainer", "Description"];
        status += &output(Command::new("dpkg-deb").arg("--field").arg(path).args(fields))?;
        status += "Status: install ok installed\n\n";
    }
    fs::write(root.0.join("var/lib/dpkg/status"), status)?;
    Ok(root.0)
}
