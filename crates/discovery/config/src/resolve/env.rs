//! The properties of the host that configuration depends on.

use crate::sockaddr::IfAddr;
use std::path::Path;

/// The type of file at a path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PathKind {
    /// The path does not exist.
    Missing,
    /// A directory.
    Directory,
    /// Anything else.
    Other,
    /// The path could not be inspected.
    Error(String),
}

/// File system access for validation.
pub trait Disk {
    /// Returns the type of the file at `path`.
    fn kind(&self, path: &Path) -> PathKind;
}

/// A file system without files.
pub struct NoDisk;

impl Disk for NoDisk {
    fn kind(&self, _path: &Path) -> PathKind {
        PathKind::Missing
    }
}

/// The host that the agent runs on.
pub struct Env<'a> {
    /// Host name.
    pub host_name: String,
    /// Addresses of the host.
    pub interfaces: Vec<IfAddr>,
    /// `CONSUL_INTRO_TOKEN`.
    pub intro_token: Option<String>,
    /// Limit of open files.
    pub open_files: Option<u64>,
    /// File system.
    pub disk: &'a dyn Disk,
}
