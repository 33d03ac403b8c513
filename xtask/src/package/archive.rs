//! The tarball, or the zip file for Windows: one directory with the binaries and their support files.

use super::{Parts, Tree, output, share, target::System};
use anyhow::Result;
use std::{
    path::{Path, PathBuf},
    process::Command,
};

pub(super) fn make(parts: &Parts<'_>, out: &Path) -> Result<PathBuf> {
    let name = parts.target.stem();
    let tree = Tree::new(out.join(&name))?;
    for (name, path) in &parts.programs {
        tree.copy(&parts.target.file_name(name), 0o755, path)?;
    }
    for file in ["README.md", "CHANGELOG.md", "LICENSE-MIT", "LICENSE-APACHE"] {
        tree.copy(file, 0o644, &parts.root.join(file))?;
    }
    tree.write("THIRD-PARTY-LICENSES", 0o644, &parts.notices)?;
    if parts.target.is_linux() {
        for file in ["praetor.service", "praetor-snapshot.service", "praetor-bridge.service", "praetor.hcl"] {
            tree.copy(file, 0o644, &parts.root.join("packaging").join(file))?;
        }
    }
    let file = if parts.target.system == System::Windows {
        zip(out, &name, parts.time)?
    } else {
        tree.link("consul", "praetor")?;
        share::install(parts.generator, &tree, "share", "site-functions")?;
        share::monitoring(parts.root, &tree, "share")?;
        tarball(out, &name, parts.time)?
    };
    std::fs::remove_dir_all(&tree.0)?;
    Ok(file)
}

/// Packs a directory without subdirectories.
fn zip(out: &Path, name: &str, time: u64) -> Result<PathBuf> {
    let files = Vec::from_iter(super::entries(&out.join(name))?.iter().map(|file| format!("{name}/{file}")));
    output(Command::new("touch").arg(format!("--date=@{time}")).args(&files).current_dir(out))?;
    let file = format!("{name}.zip");
    output(Command::new("zip").args(["-X", &file]).args(files).env("TZ", "UTC").current_dir(out))?;
    Ok(out.join(file))
}

fn tarball(out: &Path, name: &str, time: u64) -> Result<PathBuf> {
    let file = out.join(format!("{name}.tar.gz"));
    // Use dpkg-deb's compression level for the tarball too.
    let level = std::env::var("DPKG_DEB_COMPRESSOR_LEVEL").unwrap_or_else(|_not_given| "9".to_owned());
    output(
        Command::new("tar")
            .args(["--sort=name", "--format=gnu", "--owner=root:0", "--group=root:0"])
            .arg(format!("--use-compress-program=gzip -{level}n"))
            .arg(format!("--mtime=@{time}"))
            .arg("-cf")
            .arg(&file)
            .arg("-C")
            .arg(out)
            .arg(name)
            .env("LC_ALL", "C"),
    )?;
    Ok(file)
}
