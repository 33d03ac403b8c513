//! Builds the RPM package.

use super::{Parts, Tree, VERSION, debian, output};
use anyhow::{Context, Result};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// RPM macro definitions that make the package reproducible and readable by RHEL 8.
const SETTINGS: [&str; 6] = [
    "_buildhost localhost",
    "_build_id_links none",
    "_binary_payload w6.gzdio",
    "_binary_filedigest_algorithm 8",
    "clamp_mtime_to_source_date_epoch 1",
    "use_source_date_epoch_as_buildtime 1",
];

pub(super) fn make(parts: &Parts<'_>, out: &Path) -> Result<PathBuf> {
    let scratch = tempfile::tempdir()?;
    let tree = Tree::new(scratch.path().join("root"))?;
    debian::install(parts, &tree, "site-functions")?;
    tree.directory("var/lib/praetor", 0o750)?;
    let name = format!("praetor-{VERSION}-1.{}.rpm", parts.target.architecture);
    let macros = [
        format!("praetor_version {VERSION}"),
        format!("praetor_glibc {}", parts.needs()?.glibc.context("the RPM is for glibc")?),
        format!("packager {}", parts.maintainer.replace('%', "%%")),
        format!("_topdir {}", scratch.path().display()),
        format!("_rpmfilename {name}"),
    ];
    output(
        Command::new("rpmbuild")
            .args([
                "-bb",
                "--nodeps",
                "--target",
                &format!("{}-linux", parts.target.architecture),
                "--buildroot",
            ])
            .arg(&tree.0)
            .args(
                macros
                    .iter()
                    .map(String::as_str)
                    .chain(SETTINGS)
                    .flat_map(|definition| ["--define", definition]),
            )
            .arg(parts.root.join("packaging/rpm/praetor.spec"))
            .env("SOURCE_DATE_EPOCH", parts.time.to_string())
            // Keep rpmbuild from reading the user's macros.
            .env("HOME", scratch.path()),
    )?;
    fs::copy(scratch.path().join("RPMS").join(&name), out.join(&name))?;
    Ok(out.join(name))
}
