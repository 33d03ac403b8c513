//! A common interface for directories and buckets. Backups are written atomically.

mod bucket;
mod credentials;
mod directory;

use crate::{
    config::Location,
    plan::Stored,
    scratch::{Chunks, Scratch},
};
use bucket::Bucket;
use std::path::PathBuf;

pub(crate) enum Storage {
    Directory(PathBuf),
    Bucket(Bucket),
}

impl Storage {
    /// Creates the storage client without making a request.
    pub(crate) fn new(location: &Location) -> Result<Self, String> {
        match location {
            Location::Directory(path) => Ok(Self::Directory(path.clone())),
            Location::Bucket(settings) => Bucket::connect(settings).map(Self::Bucket),
        }
    }

    /// Whether each backup replaces the previous one, so that nothing may be deleted.
    pub(crate) fn overwrites(&self) -> bool {
        matches!(self, Self::Bucket(bucket) if bucket.single_key)
    }

    /// Lists Praetor's backups, in any order.
    pub(crate) async fn list(&self) -> Result<Vec<Stored>, String> {
        match self {
            Self::Directory(path) => directory::list(path).await,
            Self::Bucket(bucket) => bucket.list().await,
        }
    }

    /// Stores a backup. Call [`Self::abort`] afterwards, even after cancellation.
    pub(crate) async fn put(&self, id: u64, archive: &Scratch) -> Result<(), String> {
        match self {
            Self::Directory(path) => directory::put(path, id, archive).await,
            Self::Bucket(bucket) => bucket.put(id, archive).await,
        }
    }

    /// Discards the parts of an unfinished upload.
    pub(crate) async fn abort(&self) -> Result<(), String> {
        match self {
            Self::Directory(_) => Ok(()),
            Self::Bucket(bucket) => bucket.abort().await,
        }
    }

    pub(crate) async fn get(&self, id: u64) -> Result<Chunks, String> {
        match self {
            Self::Directory(path) => directory::get(path, id).await,
            Self::Bucket(bucket) => bucket.get(id).await,
        }
    }

    /// Deletes a backup. Succeeds if it is already gone.
    pub(crate) async fn delete(&self, id: u64) -> Result<(), String> {
        match self {
            Self::Directory(path) => directory::delete(path, id).await,
            Self::Bucket(bucket) => bucket.delete(id).await,
        }
    }
}
