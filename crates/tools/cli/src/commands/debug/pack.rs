//! The output directory of `debug`, and how it is packed into an archive.

use crate::text::{json_with_tabs, os_error, os_words};
use archive::tar::TarWriter;
use flate2::{Compression, write::GzEncoder};
use platform::fs::{Existing, create, create_dirs};
use runtime::{SystemClock, WallClock};
use std::{
    fs::{self, File},
    io::{self, Read, Write},
    path::{Path, PathBuf},
};

pub(super) fn now_seconds() -> u64 {
    SystemClock.unix_ms() / 1000
}

fn rfc3339(seconds: u64) -> String {
    api::time::rfc3339(seconds.cast_signed().saturating_mul(1000))
}

/// Formats a time for a file name: `2006-01-02T15-04-05Z`.
pub(super) fn stamp(seconds: u64) -> String {
    rfc3339(seconds).replace(':', "-")
}

pub(super) fn display_time(seconds: u64) -> String {
    rfc3339(seconds).replace('T', " ").replace('Z', " +0000 UTC")
}

/// The capture directory. Only its owner can read the files.
pub(super) struct Directory {
    root: PathBuf,
}

impl Directory {
    pub(super) fn create(root: &Path) -> Result<Self, String> {
        let made = create_dirs(root, 0o700);
        made.map_err(|e| os_error(&format!("mkdir {}", root.display()), &e))?;
        Ok(Self { root: root.to_owned() })
    }

    fn store(&self, name: &str, existing: Existing, bytes: &[u8]) -> Result<(), String> {
        let path = self.root.join(name);
        let open = || {
            if let Some(parent) = path.parent() {
                create_dirs(parent, 0o700)?;
            }
            create(&path, existing, 0o600)
        };
        let mut file = open().map_err(|e| os_error(&format!("open {}", path.display()), &e))?;
        file.write_all(bytes).map_err(|e| os_error(&format!("write {name}"), &e))
    }

    pub(super) fn write(&self, name: &str, bytes: &[u8]) -> Result<(), String> {
        self.store(name, Existing::Truncate, bytes)
    }

    pub(super) fn append(&self, name: &str, bytes: &[u8]) -> Result<(), String> {
        self.store(name, Existing::Append, bytes)
    }

    /// Writes a value as tab-indented JSON.
    pub(super) fn json(&self, name: &str, value: &serde_json::Value) -> Result<(), String> {
        self.write(name, json_with_tabs(value)?.as_bytes())
    }

    /// Writes a JSON response body, reindented with tabs.
    pub(super) fn indented(&self, name: &str, body: &[u8]) -> Result<(), String> {
        let value: serde_json::Value = serde_json::from_slice(body).map_err(|e| format!("{name}: {e}"))?;
        self.json(name, &value)
    }

    /// Makes an archive of all files and removes the directory.
    pub(super) fn pack(&self, archive: &str) -> Result<(), String> {
        let base = self.root.file_name().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default();
        let pack = || {
            let out = create(archive, Existing::Refuse, 0o600)?;
            let mut tar = TarWriter::new(GzEncoder::new(out, Compression::default()), now_seconds());
            for path in files(&self.root)? {
                let below = path.strip_prefix(&self.root).map_err(io::Error::other)?;
                let mut file = File::open(&path)?;
                let mut left = file.metadata()?.len();
                tar.begin(
                    &format!("{base}/{}", below.display()).replace(std::path::MAIN_SEPARATOR, "/"),
                    left,
                )?;
                let mut buffer = vec![0; 64 << 10];
                while left > 0 {
                    let n = file.read(&mut buffer)?;
                    if n == 0 {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                    tar.put(&buffer[..n])?;
                    left = left.saturating_sub(n as u64);
                }
            }
            tar.finish()?.finish()?.sync_all()?;
            fs::remove_dir_all(&self.root)
        };
        pack().map_err(|e| os_words(&e))
    }
}

/// Lists all files under a directory, sorted by name.
fn files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut out = Vec::new();
    let mut entries: Vec<PathBuf> =
        fs::read_dir(dir)?.map(|e| e.map(|e| e.path())).collect::<Result<_, _>>()?;
    entries.sort();
    for path in entries {
        if path.is_dir() {
            out.extend(files(&path)?);
        } else {
            out.push(path);
        }
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_of_day() {
        assert_eq!(stamp(0), "1970-01-01T00-00-00Z");
        assert_eq!(stamp(951_782_400), "2000-02-29T00-00-00Z");
        assert_eq!(display_time(1_795_306_116), "2026-11-22 00:08:36 +0000 UTC");
        assert_eq!(stamp(1_709_251_199), "2024-02-29T23-59-59Z");
    }
}
