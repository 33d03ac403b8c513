//! Directories and buckets behind one interface. A backup appears under its name whole or not at all.

mod bucket;
mod credentials;
mod directory;

use crate::{
    config::Place,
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
    /// Makes no request.
    pub(crate) fn new(place: &Place) -> Result<Self, String> {
        match place {
            Place::Directory(path) => Ok(Self::Directory(path.clone())),
            Place::Bucket(settings) => Bucket::connect(settings).map(Self::Bucket),
        }
    }

    /// Whether each backup replaces the previous one, so that nothing may be deleted.
    pub(crate) fn overwrites(&self) -> bool {
        matches!(self, Self::Bucket(bucket) if bucket.single_key)
    }

    /// Our own backups, in any order.
    pub(crate) async fn list(&self) -> Result<Vec<Stored>, String> {
        match self {
            Self::Directory(path) => directory::list(path).await,
            Self::Bucket(bucket) => bucket.list().await,
        }
    }

    /// Call [`Self::abort`] afterwards, also if this is cancelled.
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

    /// Succeeds if the backup is already gone.
    pub(crate) async fn delete(&self, id: u64) -> Result<(), String> {
        match self {
            Self::Directory(path) => directory::delete(path, id).await,
            Self::Bucket(bucket) => bucket.delete(id).await,
        }
    }
}
