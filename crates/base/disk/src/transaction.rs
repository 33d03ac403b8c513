//! All-or-nothing replacement and removal of files, using blocking I/O.

use crate::{Waiter, queue::report_progress};
use platform::fs::Existing;
use std::{
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
};
use zeroize::Zeroizing;

/// `None` means that the file is absent. Zeroized because files may hold secrets.
type Content = Option<Zeroizing<Vec<u8>>>;

/// A set of changes to files that have a single writer. After a crash, each file has either its old or its new content.
pub struct Transaction {
    files: Vec<(PathBuf, Content)>,
    mode: u32,
    is_durable: bool,
}

/// Replaces one file durably.
///
/// # Errors
/// See [`Transaction::commit`].
pub fn replace(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    Transaction::new(mode).set(path, Some(content.to_vec())).commit(&Waiter::default())
}

impl Transaction {
    /// Creates an empty transaction whose new files get the permissions `mode`.
    pub fn new(mode: u32) -> Self {
        Self { files: Vec::new(), mode, is_durable: true }
    }

    /// Sets whether the commit calls fsync. The default is true.
    #[must_use]
    pub fn durable(self, is_durable: bool) -> Self {
        Self { is_durable, ..self }
    }

    /// Replaces a file, or with `None` removes it. Each path may be set once.
    #[must_use]
    pub fn set(mut self, path: impl Into<PathBuf>, content: Option<Vec<u8>>) -> Self {
        self.files.push((path.into(), content.map(Zeroizing::new)));
        self
    }

    /// Applies the changes. Unchanged files are not written, and a removal needs no disk space.
    ///
    /// # Errors
    /// The disk failed, or `waiter` gave up. Changes already made are rolled back, as far as the disk allows.
    pub fn commit(self, waiter: &Waiter) -> io::Result<()> {
        let mut changes = Vec::new();
        for (path, new) in &self.files {
            let old = missing_is_none(fs::read(path))?.map(Zeroizing::new);
            if old != *new {
                changes.push((path, old, new));
            }
        }
        let mut installed = 0;
        let mut attempt = || {
            // Stage all files first, so that a full disk fails the commit before any file changes.
            for (path, _, new) in &changes {
                self.stage(path, new)?;
                report_progress();
            }
            waiter.check()?;
            for (path, _, new) in &changes {
                install(path, new)?;
                installed += 1;
                self.sync_directory(path)?;
                report_progress();
            }
            waiter.claim()
        };
        let Err(error) = attempt() else { return Ok(()) };
        for (path, old, _) in &changes[..installed] {
            let undone = self.stage(path, old).and_then(|()| install(path, old));
            if let Err(error) = undone.and_then(|()| self.sync_directory(path)) {
                tracing::error!(path = %path.display(), %error, "cannot undo a failed write");
            }
        }
        for (path, ..) in &changes {
            // Ignore errors: the temporary file may not exist, and the next write removes a leftover.
            let _ = fs::remove_file(temporary(path));
        }
        Err(error)
    }

    fn stage(&self, path: &Path, content: &Content) -> io::Result<()> {
        let Some(content) = content else { return Ok(()) };
        let temporary = temporary(path);
        let create = || platform::fs::create(&temporary, Existing::Refuse, self.mode);
        let mut file = create().or_else(|error| {
            match (error.kind(), path.parent()) {
                // Remove a leftover temporary file, because opening it would keep its old permissions.
                (io::ErrorKind::AlreadyExists, _) => fs::remove_file(&temporary)?,
                (io::ErrorKind::NotFound, Some(dir)) => {
                    platform::fs::create_dirs(dir, 0o700)?;
                }
                _ => return Err(error),
            }
            create()
        })?;
        file.write_all(content)?;
        if self.is_durable { file.sync_all() } else { Ok(()) }
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        path.parent().filter(|_| self.is_durable).map_or(Ok(()), platform::fs::sync_dir)
    }
}

fn install(path: &Path, content: &Content) -> io::Result<()> {
    match content {
        Some(_) => platform::fs::rename(temporary(path), path),
        None => missing_is_none(fs::remove_file(path)).map(drop),
    }
}

fn temporary(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".tmp");
    name.into()
}

fn missing_is_none<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    fn contents(dir: &Path) -> [Option<String>; 3] {
        ["replaced", "removed", "new/added"].map(|name| fs::read_to_string(dir.join(name)).ok())
    }

    fn change(dir: &Path) -> Transaction {
        Transaction::new(0o600)
            .set(dir.join("replaced"), Some("new".into()))
            .set(dir.join("removed"), None)
            .set(dir.join("new/added"), Some("new".into()))
    }

    #[test]
    fn all_files_change_or_none() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        for name in ["replaced", "removed"] {
            fs::write(dir.join(name), "old").unwrap();
        }
        let before = contents(dir);

        let obstacle = dir.join("new/added.tmp");
        fs::create_dir_all(&obstacle).unwrap();
        change(dir).commit(&Waiter::default()).unwrap_err();
        assert_eq!(contents(dir), before);
        assert!(!dir.join("replaced.tmp").exists());
        fs::remove_dir_all(dir.join("new")).unwrap();

        // Force a rollback by setting one path twice: its second rename fails after the other files have changed.
        change(dir).set(dir.join("replaced"), Some("again".into())).commit(&Waiter::default()).unwrap_err();
        assert_eq!(contents(dir), before);

        fs::write(dir.join("replaced.tmp"), "leftover").unwrap();
        change(dir).commit(&Waiter::default()).unwrap();
        assert_eq!(contents(dir), [Some("new".into()), None, Some("new".into())]);
        assert_eq!(fs::metadata(dir.join("replaced")).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
