//! Who may do what.
//!
//! - [`rules`]: the text of a policy, read.
//! - [`Authorizer`]: the rules of a token, merged, and what they decide.
//! - [`resolve`]: from a token with its policies and roles to its rules.
//! - [`Caller`]: a token that asks, and the texts of refusals.
//! - [`explain`]: why a decision came out as it did.
//! - [`needs`]: what each question and command needs; [`reads`]: answers for a caller; [`objects`]: what tokens, policies and roles
//!   have to be.
//! - [`changes`]: the part of a change query that a caller may see.
//! - [`exports`]: what a token may read in the partitions that export to its own.
//!
//! Pure: no clock, no network. It decides on what it is given; who holds tokens and when to look again is for `rpc`.
#![cfg_attr(not(test), warn(clippy::wildcard_enum_match_arm))]

mod authorizer;
mod caller;
pub mod changes;
pub mod explain;
pub mod exports;
mod kv_prefixes;
pub mod needs;
pub mod objects;
mod permission;
pub mod reads;
pub mod registrations;
pub mod resolve;
pub mod rules;
mod scope;
pub mod writes;

pub use authorizer::{Authorizer, Defaults};
pub use caller::{Caller, denied, not_found};
pub use permission::{Level, Permission, Resource};
