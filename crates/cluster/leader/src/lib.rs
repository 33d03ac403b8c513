//! Duties that run only while this server leads.
//!
//! This crate owns: the reconciler that turns gossip members into catalog rows (`reconcile.rs`, and `claims.rs` for who a node
//! belongs to), autopilot's decisions about
//! the Raft configuration (`autopilot.rs`, with redundancy zones in `zones.rs`) and what it tells of the servers
//! (`report.rs`), ending sessions and keys whose time is over (`expiry.rs`), the first root of the
//! certificate authority, and forgetting old deletions. It
//! refuses to know gossip or Raft themselves: both come in as traits, writes go out through `rpc::Writer`. Decisions are pure
//! functions; `duties/` carries them out, and `run.rs`, the place to start reading, schedules the duties. A write that fails
//! because leadership was lost ends the pass; the next leader begins with a full one.

mod authority;
mod autopilot;
mod awaited;
mod claims;
mod config;
mod deletion_clock;
mod doubts;
mod duties;
mod expiry;
mod isolation;
mod members;
mod membership;
mod orphans;
mod reconcile;
mod report;
mod run;
mod stability;
mod succession;
mod upgrade;
mod zones;

pub use autopilot::{Action, DISK_TAG, MembershipView, RemoveReason, plan_membership, server_id};
pub use config::LeaderConfig;
pub use members::{Evidence, MemberEvent, Members, ReachesGossip};
pub use membership::{Membership, MembershipError, RaftServer, ServerHealth, ServerId};
pub use reconcile::plan_member;
pub use report::{ServerFacts, report};
pub use run::{Deps, Leader};
pub use stability::{Memory, Stability};
pub use upgrade::RELEASE_TAG;

#[cfg(test)]
mod tests;
