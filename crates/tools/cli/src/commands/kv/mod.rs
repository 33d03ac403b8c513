//! `kv`: reads and writes the key-value store.

pub(super) mod changes;
pub(super) mod delete;
pub(super) mod export;
pub(super) mod get;
pub(super) mod import;
pub(super) mod put;

/// The first argument as a key or prefix: without a leading slash, and empty if it is missing.
fn key_argument(session: &super::Context<'_, '_>) -> String {
    let given = session.flags.args.first().map_or("", String::as_str);
    given.strip_prefix('/').unwrap_or(given).to_owned()
}
