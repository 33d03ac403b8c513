//! Compares and copies data between Consul and Praetor clusters, through the public HTTP API.
//!
//! [`check`] lists what would differ or not work in Praetor, [`copy`] copies one cluster to another, [`status`] follows a cut over, and [`bridge`] keeps two clusters usable as one.
//!
//! The first two read a cluster (`cluster`, `read`) and normalize its objects to a form common to both products (`object`, `shape`). The decisions
//! involve no I/O. `carry` rejects objects that would mean something else in the destination. `copy::plan` compares the source, the
//! destination and the record of earlier copies.

pub mod bridge;
mod carry;
mod cause;
pub mod check;
mod cluster;
pub mod copy;
mod object;
mod read;
mod select;
mod shape;
pub mod status;

pub use cluster::{Cluster, Error};
pub use select::{InvalidSelector, Selection};
