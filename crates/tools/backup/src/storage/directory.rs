//! Backups as files that only their owner can read.

use crate::{
    BACKUP_TIMEOUT,
    plan::{self, Stored},
    scratch::{Chunks, Scratch},
};
use api_client::text::os_error;
use bytes::BytesMut;
use futures_util::{StreamExt, stream};
use platform::fs::{Existing, sync_dir};
use runtime::beside;
use std::{
    fs::{self, Metadata},
    io::{self, ErrorKind},
    path::Path,
    time::UNIX_EPOCH,
};
use tempfile::NamedTempFile;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Bytes that are read or written at a time.
const CHUNK_BYTES: usize = 1 << 20;
/// The name prefix of a file that is still being written.
const PARTIAL: &str = ".praetor-partial-";

fn failed(action: &str, path: &Path) -> impl Fn(io::Error) -> String + use<> {
    let action = format!("{action} {}", path.display());
    move |error| os_error(&action, &error)
}

/// The regular files whose names `select` accepts.
fn files<T>(directory: &Path, select: impl Fn(&str) -> Option<T>) -> io::Result<Vec<(T, Metadata)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        // Ignore metadata errors: another snapshot agent may delete a file during the listing.
        if let Some(selected) = entry.file_name().to_str().and_then(&select)
            && let Some(metadata) = entry.metadata().ok().filter(Metadata::is_file)
        {
            found.push((selected, metadata));
        }
    }
    Ok(found)
}

pub(super) async fn list(directory: &Path) -> Result<Vec<Stored>, String> {
    let owned = directory.to_owned();
    let files = match beside(true, move || files(&owned, plan::id_of)).await {
        Err(e) if e.kind() == ErrorKind::NotFound => Vec::new(),
        other => other.map_err(failed("list", directory))?,
    };
    let stored = files.into_iter().map(|(id, metadata)| {
        let modified = metadata.modified().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        Stored { id, size: metadata.len(), modified_ms: modified.map_or(0, |time| time.as_millis() as u64) }
    });
    Ok(stored.collect())
}

/// Creates a temporary file with mode 0600 that is deleted on drop. Also deletes temporary files left by a killed process.
fn begin(directory: &Path) -> io::Result<NamedTempFile> {
    if !directory.exists() {
        platform::fs::create_dirs(directory, 0o700)?;
        directory.parent().map(sync_dir).transpose()?;
    }
    let partial = tempfile::Builder::new()
        .prefix(PARTIAL)
        .make_in(directory, |path| platform::fs::create(path, Existing::Refuse, 0o600))?;
    let now = partial.as_file().metadata()?.modified()?;
    for (path, metadata) in files(directory, |name| name.starts_with(PARTIAL).then(|| directory.join(name)))?
    {
        if now.duration_since(metadata.modified()?).is_ok_and(|age| age > BACKUP_TIMEOUT)
            && let Err(error) = fs::remove_file(&path)
        {
            tracing::warn!(path = %path.display(), %error, "cannot delete an unfinished backup");
        }
    }
    Ok(partial)
}

pub(super) async fn put(directory: &Path, id: u64, archive: &Scratch) -> Result<(), String> {
    let (owned, path) = (directory.to_owned(), directory.join(plan::name(id)));
    let failed = failed("write", &path);
    let (file, partial) = beside(true, move || begin(&owned)).await.map_err(&failed)?.into_parts();
    let mut file = tokio::fs::File::from_std(file);
    for offset in (0..archive.size).step_by(CHUNK_BYTES) {
        file.write_all(&archive.read(offset, CHUNK_BYTES as u64).await?).await.map_err(&failed)?;
    }
    // tokio writes files in the background, so only `flush` reports a failure of the last write.
    file.flush().await.map_err(&failed)?;
    file.sync_all().await.map_err(&failed)?;
    let directory = directory.to_owned();
    let renamed = beside(true, move || {
        partial.persist(path)?;
        sync_dir(&directory)
    });
    renamed.await.map_err(failed)
}

pub(super) async fn get(directory: &Path, id: u64) -> Result<Chunks, String> {
    let path = directory.join(plan::name(id));
    let failed = failed("read", &path);
    let file = tokio::fs::File::open(path).await.map_err(&failed)?;
    let chunks = stream::try_unfold(file, |mut file| async move {
        let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
        let read = file.read_buf(&mut chunk).await?;
        Ok((read > 0).then(|| (chunk.freeze(), file)))
    });
    Ok(chunks.map(move |chunk| chunk.map_err(&failed)).boxed())
}

pub(super) async fn delete(directory: &Path, id: u64) -> Result<(), String> {
    let path = directory.join(plan::name(id));
    match tokio::fs::remove_file(&path).await {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(()),
        other => other.map_err(failed("delete", &path)),
    }
}
