//! `LD_PRELOAD` libraries that inject faults into a server, each controlled through a memory-mapped file.

use crate::net::run;
use anyhow::{Context, Result, ensure};
use std::{
    fs::{File, OpenOptions},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    process::Command,
};

/// A preloaded library and one server's control file, which holds a 64-bit fault setting and a 64-bit counter.
#[derive(Debug)]
pub(super) struct Library {
    name: &'static str,
    path: PathBuf,
    control: PathBuf,
}

impl Library {
    /// Compiles `source` once in `dir`. The library finds its control file in the variable `JEPSEN_<NAME>`.
    pub(super) fn build(name: &'static str, source: &str, dir: &Path, server: &str) -> Result<Self> {
        let (from, path) = (dir.join(format!("{name}.c")), dir.join(format!("{name}.so")));
        if !path.exists() {
            std::fs::write(&from, source)?;
            run("cc", &["-shared", "-fPIC", "-O2", "-o", &path.to_string_lossy(), &from.to_string_lossy()])?;
        }
        let control = dir.join(format!("{server}.{name}"));
        std::fs::write(&control, [0; 16])?;
        Ok(Self { name, path, control })
    }

    pub(super) fn set(&self, setting: i64) -> Result<()> {
        Ok(OpenOptions::new().write(true).open(&self.control)?.write_all_at(&setting.to_ne_bytes(), 0)?)
    }

    pub(super) fn counter(&self) -> Result<u64> {
        let mut bytes = [0; 8];
        File::open(&self.control)?.read_exact_at(&mut bytes, 8)?;
        Ok(u64::from_ne_bytes(bytes))
    }
}

/// Preloads the libraries into a process that is about to start.
pub(super) fn apply<'a>(libraries: impl Iterator<Item = &'a Library>, command: &mut Command) {
    let mut paths = Vec::new();
    for library in libraries {
        command.env(format!("JEPSEN_{}", library.name.to_uppercase()), &library.control);
        paths.push(library.path.to_string_lossy());
    }
    if !paths.is_empty() {
        command.env("LD_PRELOAD", paths.join(":"));
    }
}

/// Checks that a library can be built and preloaded into `binary`.
///
/// # Errors
/// There is no C compiler, or the binary is linked statically.
pub fn try_preload(binary: &Path) -> Result<()> {
    let bytes = std::fs::read(binary).with_context(|| binary.display().to_string())?;
    ensure!(
        bytes.windows(12).any(|w| w == b"ld-linux-x86" || w == b"ld-linux-aar"),
        "{} is linked statically, so no library can be preloaded",
        binary.display()
    );
    run("cc", &["--version"]).context("a C compiler is needed")
}
