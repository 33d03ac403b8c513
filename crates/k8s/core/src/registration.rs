//! Translates pods into catalog registrations.
//!
//! [`Cluster`] holds what the watches report and marks the pods that a change affects. [`Cluster::registration`] gives the rows that a
//! pod should have. [`Ledger`] remembers what was written, and turns the difference into transactions.

mod accounts;
mod cluster;
mod gateway;
mod ignored;
mod ledger;
mod naming;
mod rows;
mod services;
mod tokens;
pub(crate) mod txn;
mod virtual_ips;
mod workload;

#[cfg(test)]
mod tests;

pub use accounts::KubeAccount;
pub(crate) use accounts::excludes_default_account;
pub use cluster::{Cluster, KubeNode, KubePod, KubeService, Settings};
pub use ledger::{CatalogCheck, CatalogInstance, Change, Ledger, Refusals, Snapshot, batches, transaction};
pub use rows::{CHECK_TYPE, CLUSTER_META, Notice, Registration, virtual_node};
pub use tokens::{LoginToken, TokenOwner};
pub use virtual_ips::{Routers, VirtualIps};
pub use workload::{PodRef, Workload, is_service_name};
