//! A file of lines with rotation by size and age.

use platform::fs::Existing;
use std::{
    fs::{self, File},
    io::{self, ErrorKind, Write},
    path::{Path, PathBuf},
    time::Duration,
};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Rotation {
    /// Age at which a file is rotated; zero means no limit.
    pub(crate) after: Duration,
    /// Size at which a file is rotated; 0 means no limit.
    pub(crate) bytes: u64,
    /// How many rotated files to keep: 0 keeps all, and a negative number keeps none.
    pub(crate) max_files: i64,
    /// Whether the active file's name includes a timestamp, like those of rotated files.
    pub(crate) stamped: bool,
    /// Permissions of new files.
    pub(crate) mode: u32,
}

#[derive(Debug)]
pub(crate) struct RotatedFile {
    path: PathBuf,
    live: PathBuf,
    rotation: Rotation,
    file: File,
    bytes: u64,
    since_ms: u64,
}

impl RotatedFile {
    /// Opens the file, creating it and its parent directories if needed.
    pub(crate) fn open(path: PathBuf, rotation: Rotation, now_ms: u64) -> io::Result<Self> {
        let live = if rotation.stamped { unused_path(&path, now_ms) } else { path.clone() };
        let file = open(&live, rotation.mode)?;
        let bytes = file.metadata()?.len();
        let this = Self { path, live, rotation, file, bytes, since_ms: now_ms };
        if rotation.stamped {
            // A failed prune is retried at the next rotation.
            let _ = this.prune();
        }
        Ok(this)
    }

    /// Appends whole lines, rotating first if due. A failed write is rolled back.
    pub(crate) fn write(&mut self, lines: &[u8], now_ms: u64) -> io::Result<()> {
        let age = Duration::from_millis(now_ms.saturating_sub(self.since_ms));
        let old = !self.rotation.after.is_zero() && age >= self.rotation.after;
        let full = self.rotation.bytes > 0 && self.bytes >= self.rotation.bytes;
        if old || full {
            // A failed rotation leaves the old file in use; it is tried again with the next line.
            let _ = self.rotate(now_ms);
        }
        let mut written = 0;
        while written < lines.len() {
            let failed = match self.file.write(&lines[written..]) {
                Ok(0) => ErrorKind::WriteZero.into(),
                Ok(n) => {
                    written += n;
                    continue;
                }
                Err(e) if e.kind() == ErrorKind::Interrupted => continue,
                Err(e) => e,
            };
            if written > 0 {
                // Remove a partially written line, which would corrupt the next line.
                let _ = self
                    .file
                    .metadata()
                    .and_then(|m| platform::fs::truncate(&self.file, m.len() - written as u64));
            }
            return Err(failed);
        }
        self.bytes += lines.len() as u64;
        Ok(())
    }

    /// Opens the file by its name again, after a tool such as logrotate has moved it. On an error the old file stays in use.
    pub(crate) fn reopen(&mut self) {
        match open(&self.live, self.rotation.mode).and_then(|file| Ok((file.metadata()?.len(), file))) {
            Ok(opened) => (self.bytes, self.file) = opened,
            Err(error) => tracing::error!(path = %self.live.display(), %error, "cannot reopen the log file"),
        }
    }

    /// Begins a new file; the old one is then named `<name>-<nanoseconds><ext>`.
    fn rotate(&mut self, now_ms: u64) -> io::Result<()> {
        let target = unused_path(&self.path, now_ms);
        if self.rotation.stamped {
            self.file = open(&target, self.rotation.mode)?;
            self.live = target;
        } else {
            // Another program may have moved or removed the file.
            if let Err(e) = fs::rename(&self.path, target)
                && e.kind() != ErrorKind::NotFound
            {
                return Err(e);
            }
            self.file = open(&self.path, self.rotation.mode)?;
        }
        (self.bytes, self.since_ms) = (0, now_ms);
        self.prune()
    }

    fn prune(&self) -> io::Result<()> {
        let keep = match self.rotation.max_files {
            0 => return Ok(()),
            n => usize::try_from(n).unwrap_or(0),
        };
        let mut old = self.rotated()?;
        old.sort();
        let surplus = old.len().saturating_sub(keep);
        old.truncate(surplus);
        // Continue after errors: on Windows, a log viewer may hold one of the files open.
        let errors = Vec::from_iter(old.into_iter().filter_map(|(_, path)| fs::remove_file(path).err()));
        errors.into_iter().next().map_or(Ok(()), Err)
    }

    /// Lists the rotated files with their timestamps.
    fn rotated(&self) -> io::Result<Vec<(u128, PathBuf)>> {
        let (stem, ext) = parts(&self.path);
        let dir = self.path.parent().filter(|d| !d.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let mut out = Vec::new();
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            let stamp = path.file_name().and_then(|n| n.to_str()).and_then(|name| {
                let middle = name.strip_prefix(&stem)?.strip_prefix('-')?.strip_suffix(&ext)?;
                middle.parse::<u128>().ok()
            });
            if let Some(stamp) = stamp.filter(|_| path.file_name() != self.live.file_name()) {
                out.push((stamp, path));
            }
        }
        Ok(out)
    }
}

/// Returns an unused path of the form `<name>-<nanoseconds><ext>`.
fn unused_path(path: &Path, now_ms: u64) -> PathBuf {
    let (stem, ext) = parts(path);
    let mut stamp = u128::from(now_ms) * 1_000_000;
    loop {
        let target = path.with_file_name(format!("{stem}-{stamp}{ext}"));
        if !target.exists() {
            return target;
        }
        stamp += 1;
    }
}

/// File name without extension, and the extension with its dot, if there is one.
fn parts(path: &Path) -> (String, String) {
    let text = |part: Option<&std::ffi::OsStr>| part.unwrap_or_default().to_string_lossy().into_owned();
    let ext = path.extension().map_or_else(String::new, |_| format!(".{}", text(path.extension())));
    (text(path.file_stem()), ext)
}

fn open(path: &Path, mode: u32) -> io::Result<File> {
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir)?;
    }
    platform::fs::create(path, Existing::Append, mode)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROTATION: Rotation =
        Rotation { after: Duration::from_secs(60), bytes: 10, max_files: 2, stamped: false, mode: 0o600 };

    fn names(dir: &Path) -> Vec<String> {
        let mut out: Vec<_> =
            fs::read_dir(dir).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
        out.sort();
        out
    }

    #[test]
    fn rotates_by_size_and_age_and_keeps_the_newest() {
        let dir = tempfile::tempdir().unwrap();
        let mut f = RotatedFile::open(dir.path().join("a.log"), ROTATION, 1000).unwrap();
        for now in [1000, 1001, 1002, 1003, 1004, 1005] {
            f.write(b"0123456789\n", now).unwrap();
        }
        assert_eq!(names(dir.path()), ["a-1004000000.log", "a-1005000000.log", "a.log"]);
        f.write(b"late\n", 70_000).unwrap();
        assert_eq!(fs::read_to_string(dir.path().join("a.log")).unwrap(), "late\n");
    }

    #[test]
    fn stamped_files_have_their_names_from_the_start() {
        let dir = tempfile::tempdir().unwrap();
        let rotation = Rotation { stamped: true, max_files: 1, ..ROTATION };
        for now in [1, 2, 3] {
            let mut f = RotatedFile::open(dir.path().join("a"), rotation, now).unwrap();
            f.write(b"x\n", now).unwrap();
        }
        assert_eq!(names(dir.path()), ["a-2000000", "a-3000000"]);
    }

    #[test]
    fn a_negative_limit_keeps_none_and_zero_keeps_all() {
        for (max_files, left) in [(-1, 1), (0, 4)] {
            let dir = tempfile::tempdir().unwrap();
            let rotation = Rotation { max_files, ..ROTATION };
            let mut f = RotatedFile::open(dir.path().join("a.log"), rotation, 0).unwrap();
            for now in 0..4 {
                f.write(b"0123456789\n", now).unwrap();
            }
            assert_eq!(names(dir.path()).len(), left);
        }
    }

    #[test]
    fn files_are_continued() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("b.log");
        fs::write(&path, "before\n").unwrap();
        let rotation = Rotation { bytes: 0, ..ROTATION };
        RotatedFile::open(path.clone(), rotation, 0).unwrap().write(b"after\n", 0).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "before\nafter\n");
    }

    #[test]
    fn rotation_continues_after_the_file_was_removed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.log");
        let mut f = RotatedFile::open(path.clone(), ROTATION, 0).unwrap();
        fs::remove_file(&path).unwrap();
        f.write(b"late\n", 70_000).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "late\n");
    }
}
