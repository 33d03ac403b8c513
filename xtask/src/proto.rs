//! Generates Rust code from `crates/*/*/proto/*.proto` into `proto/generated` of the same crate.
//!
//! The output is checked in, so that building the agent needs neither `protoc` nor the generators.

use anyhow::{Context, Result, anyhow, ensure};
use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
};

/// Regenerates all code.
pub(crate) fn update(root: &Path) -> Result<()> {
    for directory in proto_directories(root)? {
        let (files, out) = (generate(&directory)?, directory.join("generated"));
        if out.exists() {
            fs::remove_dir_all(&out)?;
        }
        fs::create_dir(&out)?;
        files.iter().try_for_each(|(name, code)| fs::write(out.join(name), code))?;
    }
    Ok(())
}

/// Fails if generated code is missing, outdated or left over.
pub(crate) fn check(root: &Path) -> Result<()> {
    for directory in proto_directories(root)? {
        let out = directory.join("generated");
        let is_current = out.exists() && read_files(&out)? == generate(&directory)?;
        ensure!(is_current, "{} is out of date: run `cargo xtask proto`", out.display());
    }
    Ok(())
}

fn proto_directories(root: &Path) -> Result<Vec<PathBuf>> {
    let mut directories = Vec::new();
    for group in list(&root.join("crates"))? {
        directories.extend(list(&group)?.iter().map(|path| path.join("proto")).filter(|path| path.is_dir()));
    }
    Ok(directories)
}

/// Generates Rust code for the `.proto` files in `directory`, keyed by output file name.
fn generate(directory: &Path) -> Result<BTreeMap<OsString, String>> {
    let mut sources = list(directory)?;
    sources.retain(|path| path.extension().is_some_and(|extension| extension == "proto"));
    // Format the protox error with `Debug`, because only that form includes the file and line.
    let descriptors = protox::compile(sources, [directory]).map_err(|e| anyhow!("{e:?}"))?;
    let out = tempfile::tempdir()?;
    tonic_prost_build::configure()
        .build_client(false)
        .build_transport(false)
        .codec_path("::grpc::Codec")
        .btree_map(".")
        .out_dir(out.path())
        .compile_fds(descriptors)?;
    read_files(out.path())
}

fn read_files(directory: &Path) -> Result<BTreeMap<OsString, String>> {
    let read = |path: PathBuf| {
        Ok((
            path.file_name().context("file name")?.to_owned(),
            fs::read_to_string(&path)?.replace("\r\n", "\n"),
        ))
    };
    list(directory)?.into_iter().map(read).collect()
}

fn list(directory: &Path) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(directory).with_context(|| directory.display().to_string())?;
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_outdated_and_leftover_code_is_found() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("crates/group/a/proto");
        fs::create_dir_all(&directory).unwrap();
        for source in ["package a; message A {}", "package a; message B {}", "package a;"] {
            fs::write(directory.join("a.proto"), format!("syntax = \"proto3\"; {source}")).unwrap();
            assert!(check(root.path()).unwrap_err().to_string().contains("out of date"), "{source}");
            update(root.path()).unwrap();
            check(root.path()).unwrap();
        }
    }
}
