//! The mesh CA server and an agent's leaf certificates.
//!
//! - [`CertificateAuthority`] handles requests on the leader: it signs leaves and the intermediates of secondary datacenters, changes
//!   the configuration and rotates the root (`ca_server.rs` and `change.rs`; `limit.rs` for rate limits, `vault_ca.rs` for Vault).
//! - [`CaRotation`] runs the leader's background tasks: it prunes old roots and, in a secondary datacenter, replicates the primary's
//!   (`ca_rotation.rs`, with the pure logic in `follow.rs`). With Vault it also renews the token and the intermediate (`upkeep.rs`).
//! - [`Leaves`] caches and renews this agent's leaf certificates, whose keys never leave it (`leaves.rs`, with the pure renewal
//!   schedule in `schedule.rs`).
//!
//! This crate implements neither HTTP nor consensus. Certificate formats are in `connect-ca`.

mod ca_rotation;
mod ca_server;
mod change;
mod follow;
mod leaves;
mod limit;
mod peering;
mod schedule;
mod upkeep;
mod vault_ca;

#[cfg(test)]
mod tests;

pub use ca_rotation::CaRotation;
pub use ca_server::{AuthorityConfig, CertificateAuthority, Deps};
pub use leaves::{LeafState, Leaves, LeavesDeps, Renewals};
pub use peering::PeeringLeaf;
pub use schedule::{renew_at, renewal_wait};

use runtime::WallClock;

fn unix_s(clock: &dyn WallClock) -> i64 {
    i64::try_from(clock.unix_ms() / 1000).unwrap_or(i64::MAX)
}
