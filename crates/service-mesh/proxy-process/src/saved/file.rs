//! The file of a saved configuration: a line with the time at which its certificate expires, a line with the time of the save, and the
//! plans as JSON. Times are Unix seconds.

use connect_ca::CertFacts;
use proxy_plan::{KeyPair, Resource, Secret, SecretValue, Source};
use sha2::{Digest as _, Sha256};
use std::{
    fs,
    io::{self, BufRead as _, BufReader, ErrorKind, Read as _},
    path::{Path, PathBuf},
};

/// The subdirectory of the state directory, which may be shared with other programs.
const DIRECTORY: &str = "proxies";
const EXTENSION: &str = "plans";

pub(super) struct Content {
    pub(super) expires: i64,
    pub(super) saved: i64,
    pub(super) resources: Vec<Resource>,
}

impl Content {
    /// `None` if the plans have no certificate.
    pub(super) fn new(resources: Vec<Resource>, now: i64) -> Option<Self> {
        let ends = resources.iter().filter_map(|resource| match resource {
            Resource::Secret(Secret {
                value: SecretValue::Certificate(KeyPair { chain: Source::Inline(pem), .. }),
                ..
            }) => Some(CertFacts::read_pem(pem).ok()?.not_after),
            _ => None,
        });
        Some(Self { expires: ends.min()?, saved: now, resources })
    }
}

#[derive(Clone)]
pub(super) struct File(PathBuf);

fn require_private(metadata: &fs::Metadata) -> io::Result<()> {
    let error = || {
        io::Error::new(ErrorKind::PermissionDenied, "it must belong to this user, without access for others")
    };
    platform::fs::is_private(metadata).then_some(()).ok_or_else(error)
}

fn time(from: &mut BufReader<fs::File>) -> io::Result<i64> {
    let mut line = String::new();
    from.take(32).read_line(&mut line)?;
    line.trim().parse().map_err(io::Error::other)
}

impl File {
    /// Names the file of `proxy`, and removes the expired files of all proxies.
    pub(super) fn open(state: &Path, proxy: &str, now: i64) -> io::Result<Self> {
        let directory = state.join(DIRECTORY);
        platform::fs::create_dirs(&directory, 0o700)?;
        require_private(&fs::metadata(&directory)?)?;
        let paths = fs::read_dir(&directory)?.flatten().map(|entry| entry.path());
        for path in paths.filter(|path| path.extension().is_some_and(|extension| extension == EXTENSION)) {
            if fs::File::open(&path)
                .and_then(|file| time(&mut BufReader::new(file)))
                .is_ok_and(|expires| expires <= now)
            {
                let _removed_by_another = fs::remove_file(path);
            }
        }
        Ok(Self(directory.join(format!("{}.{EXTENSION}", types::text::hex(&Sha256::digest(proxy))))))
    }

    /// Returns `None` if there is no file, or its certificate has expired. A file that cannot be written is an error, because an earlier
    /// process could not have removed it when it became outdated.
    pub(super) fn read(&self, now: i64) -> io::Result<Option<Content>> {
        let mut file = match fs::File::options().read(true).write(true).open(&self.0) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => BufReader::new(opened?),
        };
        require_private(&file.get_ref().metadata()?)?;
        let (expires, saved) = (time(&mut file)?, time(&mut file)?);
        // The parser's message may quote the private key.
        let resources = serde_json::from_reader(file)
            .map_err(|error| io::Error::other(format!("invalid at column {}", error.column())))?;
        Ok((now < expires).then_some(Content { expires, saved, resources }))
    }

    /// Replaces the file. Without `content` or after a failure it is removed, because its access rules are outdated.
    pub(super) fn write(&self, content: Option<Content>) -> io::Result<()> {
        let written = content.map(|Content { expires, saved, resources }| {
            let mut bytes = format!("{expires}\n{saved}\n").into_bytes();
            serde_json::to_writer(&mut bytes, &resources)?;
            disk::replace(&self.0, &bytes, 0o600)
        });
        if !matches!(written, Some(Ok(()))) {
            fs::remove_file(&self.0).or_else(|error| match error.kind() {
                ErrorKind::NotFound => Ok(()),
                _ => fs::File::options().write(true).truncate(true).open(&self.0).map(drop),
            })?;
        }
        written.unwrap_or(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_cannot_be_written_is_not_used() {
        // Even root cannot open a running program for writing.
        let file = File(std::env::current_exe().unwrap());
        assert!(fs::File::open(&file.0).is_ok());
        let error = file.read(0).err().unwrap();
        assert!(error.raw_os_error().is_some(), "{error}");
    }

    #[test]
    fn a_file_is_read_only_while_it_is_private_and_valid() {
        let state = tempfile::tempdir().unwrap();
        let [web, api] = ["web", "api"].map(|proxy| File::open(state.path(), proxy, 0).unwrap());
        web.write(Some(Content { expires: 100, saved: 7, resources: Vec::new() })).unwrap();
        let saved = |file: &File, now| file.read(now).map(|found| found.map(|content| content.saved)).ok();
        assert_eq!(
            [saved(&web, 99), saved(&web, 100), saved(&api, 0)],
            [Some(Some(7)), Some(None), Some(None)]
        );
        platform::fs::set_mode(&web.0, 0o640).unwrap();
        assert_eq!(saved(&web, 0), None);
        File::open(state.path(), "api", 100).unwrap();
        assert!(!web.0.exists());
        platform::fs::set_mode(state.path().join(DIRECTORY), 0o750).unwrap();
        assert!(File::open(state.path(), "api", 0).is_err());
    }
}
