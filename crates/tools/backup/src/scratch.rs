//! An archive in an unnamed temporary file, which a crash cannot leave behind.

use crate::within;
use api_client::text::os_error;
use archive::{ArchiveError, Limits, Meta};
use bytes::Bytes;
use futures_util::{StreamExt, stream::BoxStream};
use platform::fs::FileExt;
use ring::digest::{Context, Digest, SHA256};
use runtime::beside;
use std::{
    fs::File,
    io::{self, BufReader, Seek},
    path::Path,
    sync::Arc,
    time::Duration,
};
use tokio::io::AsyncWriteExt;

/// The idle timeout of a download. It also covers the time that a server takes to start a snapshot.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// The byte stream of a snapshot being downloaded.
pub(crate) type Chunks = BoxStream<'static, Result<Bytes, String>>;

pub(crate) struct Scratch {
    file: Arc<File>,
    pub(crate) size: u64,
    digest: Digest,
}

impl Scratch {
    pub(crate) async fn download(directory: &Path, mut chunks: Chunks) -> Result<Self, String> {
        let failed = |e| os_error(&format!("write a temporary file in {}", directory.display()), &e);
        let mut file = tokio::fs::File::from_std(tempfile::tempfile_in(directory).map_err(failed)?);
        let (mut size, mut hash) = (0, Context::new(&SHA256));
        while let Some(chunk) = next(&mut chunks).await? {
            size += chunk.len() as u64;
            if size > Limits::default().state_bytes_max {
                return Err("the archive is larger than a restore accepts".to_owned());
            }
            hash.update(&chunk);
            file.write_all(&chunk).await.map_err(failed)?;
        }
        file.flush().await.map_err(failed)?;
        Ok(Self { file: Arc::new(file.into_std().await), size, digest: hash.finish() })
    }

    pub(crate) async fn verify(&mut self) -> Result<Meta, ArchiveError> {
        let mut file = Arc::clone(&self.file);
        beside(true, move || {
            file.rewind().map_err(ArchiveError::Io)?;
            archive::read(BufReader::new(file), Limits::default(), io::sink())
        })
        .await
    }

    pub(crate) async fn read(&self, offset: u64, length: u64) -> Result<Bytes, String> {
        let file = Arc::clone(&self.file);
        let mut buffer = vec![0; length.min(self.size - offset) as usize];
        let read = beside(true, move || file.read_exact_at(&mut buffer, offset).map(|()| buffer.into()));
        read.await.map_err(|e| os_error("read the temporary file", &e))
    }

    /// Compares the archive with a download. An error means that the result is unknown.
    pub(crate) async fn equals(&self, mut chunks: Chunks) -> Result<bool, String> {
        let mut hash = Context::new(&SHA256);
        while let Some(chunk) = next(&mut chunks).await? {
            hash.update(&chunk);
        }
        Ok(hash.finish().as_ref() == self.digest.as_ref())
    }
}

async fn next(chunks: &mut Chunks) -> Result<Option<Bytes>, String> {
    within(STALL_TIMEOUT, async { chunks.next().await.transpose() }).await
}
