//! Compares and copies data between Consul and Praetor clusters, through the public HTTP API.
//!
//! [`check`] lists what would differ or not work in Praetor, and [`copy`] copies one cluster to another.
//!
//! Both read a cluster (`cluster`, `read`) into objects whose form is the same for both products (`object`, `shape`). The logic
//! is pure: `carry` refuses objects that would mean something else in the destination, and `copy::plan` compares source, destination
//! and the record of earlier copies.

mod carry;
mod cause;
pub mod check;
mod cluster;
pub mod copy;
mod object;
mod read;
mod select;
mod shape;

pub use cluster::{Cluster, Error};
pub use select::{InvalidSelector, Selection};
