//! `kv`: reads and writes the key-value store.

pub(super) mod delete;
pub(super) mod export;
pub(super) mod get;
pub(super) mod import;
pub(super) mod put;
