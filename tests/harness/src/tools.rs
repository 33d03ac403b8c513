//! Third-party programs that tests run. A test declares each in `tests/needs.txt`, and `tests/run` skips it where one is missing.

use crate::{
    in_tests,
    needs::ensure_declared,
    process::{clean_command, port_block, target_directory},
};
use anyhow::{Context, Result, ensure};
use std::{
    env,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// Finds a program on the `PATH`, without running it.
pub fn find(name: &str) -> Option<PathBuf> {
    env::split_paths(&env::var_os("PATH")?).map(|directory| directory.join(name)).find(|file| file.is_file())
}

/// Like [`find`], for a program that the test needs.
pub fn program(name: &str) -> Result<PathBuf> {
    ensure_declared(name)?;
    find(name).with_context(|| format!("{name} is not installed"))
}

/// The directory of one part of `tests/install`.
pub fn client(part: &str) -> Result<PathBuf> {
    ensure_declared(&format!("clients/{part}"))?;
    let directory = target_directory().join("clients").join(part);
    ensure!(directory.is_dir(), "{} is missing: tests/run installs it", directory.display());
    Ok(directory)
}

/// `PRAETOR_TEST_ENVOY`, or the Envoy that `tests/install` provides.
pub fn envoy() -> Result<PathBuf> {
    env::var_os("PRAETOR_TEST_ENVOY")
        .map_or_else(|| Ok(client("python")?.join("envoy")), |path| Ok(path.into()))
}

/// A Python interpreter that has gRPC and the clients of Consul and DNS.
pub fn python() -> Result<PathBuf> {
    Ok(client("python")?.join("bin/python"))
}

/// Builds the command for a Python script below `tests`, with the interpreter of [`python`].
pub fn script(path: &str) -> Result<Command> {
    script_with(&python()?, path)
}

/// Builds the command for a Python script below `tests`, and gives the script a block of ports.
pub fn script_with(python: &Path, path: &str) -> Result<Command> {
    let (mut command, ports) = (clean_command(python), port_block()?);
    command.arg("-Bu").arg(in_tests(path));
    command.env("PRAETOR_TEST_PORTS", format!("{}:{}", ports.start(), ports.end()));
    Ok(command)
}

/// Runs a command that must succeed. Its output becomes the test's.
pub fn passes(command: &mut Command) -> Result<()> {
    let status = command.stdin(Stdio::null()).status();
    let status = status.with_context(|| format!("{} cannot be run", command.get_program().display()))?;
    ensure!(status.success(), "{:?}: {status}", command.get_args().collect::<Vec<_>>());
    Ok(())
}
