//! Workloads: the clients' operations, their recorded histories and the checks.

mod changes;
mod counter;
mod interface;
mod kv;
mod lock;
mod register;
mod replication;
mod set;
mod token;
mod watch;
mod worker;

pub use interface::{Checked, Violation, Workload};
pub use token::acl_settings;
pub use worker::{Shared, Worker};

use anyhow::{Result, bail};
use interface::{Rule, check_keys};

/// The primary datacenter. Catalog writes name it in their body, because they ignore `?dc=`.
const PRIMARY: &str = "dc1";

/// The kinds of config entries that the workloads write.
pub(crate) const ENTRY_KINDS: [&str; 2] = [counter::KIND, "service-defaults"];

/// All workloads.
pub const ALL: [&dyn Workload; 11] = [
    &kv::Kv,
    &set::Set,
    &lock::LOCK,
    &lock::SESSION,
    &counter::Counter::Keys,
    &counter::Counter::Entries,
    &register::Registration,
    &watch::Watch,
    &changes::Changes,
    &token::Tokens,
    &replication::Replication,
];

/// Parses a comma-separated list of workload names, or `all`.
///
/// # Errors
/// A name is unknown.
pub fn of(names: &str) -> Result<Vec<&'static dyn Workload>> {
    if names == "all" {
        return Ok(ALL.to_vec());
    }
    let find = |name: &str| {
        let Some(found) = ALL.into_iter().find(|w| w.name() == name) else {
            let known = ALL.map(|w| w.name()).join(", ");
            bail!("unknown workload {name:?}; valid names: {known}, all");
        };
        Ok(found)
    };
    names.split(',').map(find).collect()
}
