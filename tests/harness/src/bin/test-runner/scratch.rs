//! The temporary directory of each test, and the logs that a failed test leaves in it.

use anyhow::{Context, Result};
use harness::SCRATCH_VARIABLE;
use std::{
    env, fs,
    path::{Path, PathBuf},
};

/// The extension of the file that names a directory's test. It exists until the test has passed, so it also outlasts a timeout.
const LABEL: &str = "test";

/// A directory that a test has to itself. Its name is short, because the path of a Unix socket has at most 107 bytes.
pub(crate) struct Scratch(PathBuf);

impl Scratch {
    pub(crate) fn new(test: &str) -> Result<Self> {
        let suite = env::var_os(SCRATCH_VARIABLE).context("the suite has no temporary directory")?;
        let path = tempfile::Builder::new().prefix("").rand_bytes(4).tempdir_in(suite)?.keep();
        fs::write(path.with_extension(LABEL), test)?;
        Ok(Self(path))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    pub(crate) fn remove(self) -> Result<()> {
        // `tests/run` removes what a process that is still ending keeps in use.
        let _ = fs::remove_dir_all(&self.0);
        Ok(fs::remove_file(self.0.with_extension(LABEL))?)
    }
}

/// Copies the logs and configuration files of each failed test from `suite` to a directory below `into`. Returns the number of files.
pub(crate) fn keep_logs(suite: &Path, into: &Path) -> Result<usize> {
    let mut kept = 0;
    for entry in fs::read_dir(suite)? {
        let label = entry?.path();
        if label.extension().is_some_and(|extension| extension == LABEL) {
            let test = fs::read_to_string(&label)?.replace("::", ".").replace(' ', "/");
            kept += copy_logs(&label.with_extension(""), &into.join(test))?;
        }
    }
    Ok(kept)
}

fn copy_logs(from: &Path, to: &Path) -> Result<usize> {
    let mut copied = 0;
    // A test may have made a directory unreadable on purpose.
    for entry in fs::read_dir(from).into_iter().flatten().flatten() {
        let (name, kind) = (entry.file_name(), entry.file_type()?);
        let is_wanted =
            name == "log" || Path::new(&name).extension().is_some_and(|e| e == "log" || e == "hcl");
        if kind.is_dir() {
            copied += copy_logs(&entry.path(), &to.join(name))?;
        } else if kind.is_file() && is_wanted {
            fs::create_dir_all(to)?;
            copied += usize::from(fs::copy(entry.path(), to.join(name)).is_ok());
        }
    }
    Ok(copied)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_logs_of_failed_tests_are_kept() -> Result<()> {
        let (suite, into) = (tempfile::tempdir()?, tempfile::tempdir()?);
        for file in ["passed/a.log", "failed/cluster/server.log", "failed/dc1/log", "failed/cluster/key.pem"]
        {
            let path = suite.path().join(file);
            fs::create_dir_all(path.with_file_name(""))?;
            fs::write(path, file)?;
        }
        fs::write(suite.path().join("failed.test"), "tests::system wan::a")?;
        assert_eq!(keep_logs(suite.path(), into.path())?, 2);
        let kept = fs::read_to_string(into.path().join("tests.system/wan.a/cluster/server.log"))?;
        assert_eq!(kept, "failed/cluster/server.log");
        Ok(())
    }
}
