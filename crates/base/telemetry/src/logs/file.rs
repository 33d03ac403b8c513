//! `log_file`: which file it is.

use crate::rotated::Rotation;
use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    time::Duration,
};

/// Where the log goes and when a new file begins.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileConfig {
    /// `log_file`: a file, or a directory (or a path that ends in `/`) for `consul.log` inside.
    pub path: PathBuf,
    /// `log_rotate_duration`.
    pub rotate_after: Duration,
    /// `log_rotate_bytes`; 0 = any size.
    pub rotate_bytes: u64,
    /// `log_rotate_max_files`: rotated files kept; 0 = all, negative = none.
    pub max_files: i64,
}

impl FileConfig {
    /// The file that is written.
    pub fn file(&self) -> PathBuf {
        let ends_in_slash = self.path.to_string_lossy().ends_with(std::path::is_separator);
        let named = if ends_in_slash || self.path.is_dir() {
            self.path.join("consul.log")
        } else {
            self.path.clone()
        };
        if named.extension().is_some() { named } else { append(&named, ".log") }
    }

    pub(super) fn rotation(&self) -> Rotation {
        Rotation {
            after: self.rotate_after,
            bytes: self.rotate_bytes,
            max_files: self.max_files,
            stamped: false,
            mode: 0o640,
        }
    }
}

fn append(path: &Path, suffix: &str) -> PathBuf {
    let mut name: OsString = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_get_a_default_name() {
        let dir = tempfile::tempdir().unwrap();
        let config = |path| FileConfig { path, rotate_after: Duration::ZERO, rotate_bytes: 0, max_files: 0 };
        let slashed = PathBuf::from(format!("{}/sub/", dir.path().display()));
        assert_eq!(config(slashed).file(), dir.path().join("sub/consul.log"));
        assert_eq!(config(dir.path().to_owned()).file(), dir.path().join("consul.log"));
        assert_eq!(config(dir.path().join("mylog")).file(), dir.path().join("mylog.log"));
    }
}
