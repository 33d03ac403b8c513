//! Translates pods into catalog registrations.
//!
//! [`Cluster`] stores the watched Kubernetes objects and marks the pods that a change affects. [`Cluster::registration`] returns the
//! catalog rows (node, services and checks) that a pod should have. [`Ledger`] remembers the rows that were written,
//! and turns the difference into transactions.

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
