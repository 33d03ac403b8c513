//! The archive format of `snapshot save` and `debug`.
//!
//! ```text
//! gzip( tar( meta.json  state.bin  SHA256SUMS ) )
//! ```
//! `meta.json` holds the snapshot's position in the Raft log, `state.bin` is the state, and `SHA256SUMS` has a line `<hex>  <name>`
//! for each of the two. Consul uses the same container, but the content of `state.bin` differs.
//!
//! Archives are streamed over `Read` and `Write` in constant memory. This crate neither interprets the state nor opens files.
//!
//! Start with [`SnapshotWriter`] and [`read`]. Do not use the state until [`read`] returns, because the checksums are verified last.

mod deflate;
mod error;
mod gzip;
mod meta;
mod reader;
pub mod tar;
#[cfg(test)]
mod tests;
mod writer;

pub use error::ArchiveError;
pub use meta::{Configuration, ConfigurationServer, Meta, VERSION};
pub use reader::{Limits, read, read_meta, read_with};
pub use writer::{SnapshotWriter, write};

const META: &str = "meta.json";
const STATE: &str = "state.bin";
const SUMS: &str = "SHA256SUMS";
