//! ACL rules and authorization.
//!
//! - [`rules`]: parses the rules of a policy.
//! - [`Authorizer`]: merges a token's rules and makes access decisions.
//! - [`resolve`]: collects the rules from a token's policies and roles.
//! - [`Caller`]: a request's resolved token, and permission-denied errors.
//! - [`explain`]: explains a decision.
//! - [`needs`]: the permissions that each query and command requires.
//! - [`reads`]: runs queries with ACL filtering.
//! - [`objects`]: validates tokens, policies and roles.
//! - [`changes`]: ACL filtering of change queries.
//! - [`exports`]: read access through other partitions' exports.
//!
//! This crate uses no clock or network. Token caching and refreshing are in `rpc`.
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
