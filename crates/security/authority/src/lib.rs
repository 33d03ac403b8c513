//! The certificate authority at work.
//!
//! - [`CertificateAuthority`]: what the leader does for others: sign leaves and the authorities of secondary datacenters, change
//!   settings, rotate the root (`ca_server.rs` and `change.rs`, with the limits of `limit.rs`; `vault_ca.rs` for Vault).
//! - [`CaRotation`]: what the leader does by itself: forget old roots, and in a secondary datacenter follow the primary
//!   (`ca_rotation.rs`; what to do next is a pure decision, `follow.rs`). With Vault it also renews the token and the intermediate
//!   (`upkeep.rs`).
//! - [`Leaves`]: leaf certificates of this agent, whose keys never leave it (`leaves.rs`; when to renew is pure, `schedule.rs`).
//!
//! It refuses to know HTTP and consensus. How certificates look is `connect-ca`'s.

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
pub use leaves::{Leaves, LeavesDeps};
pub use peering::PeeringLeaf;
pub use schedule::{renew_at, renewal_wait};

use runtime::WallClock;

/// Unix seconds.
fn unix_s(clock: &dyn WallClock) -> i64 {
    i64::try_from(clock.unix_ms() / 1000).unwrap_or(i64::MAX)
}
