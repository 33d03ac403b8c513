//! Central configuration: resolves a service's settings from a datacenter's config entries.
//!
//! - [`View`]: the entries of one namespace, and the protocol that a service speaks.
//! - [`api_gateway`]: route bindings and status conditions of API gateways.
//! - [`chain`]: the discovery chain of a service: how requests are routed and split, and where its instances are found.
//! - [`merge`]: settings of proxies and gateways, merged with `proxy-defaults` and `service-defaults`.
//! - [`permissions`]: what intentions need from a proxy, and their dry run.
//! - [`sameness`]: the members of a sameness group, and intentions with groups expanded.
//! - [`settings`]: opaque `Config` maps, with case-insensitive keys.
//!
//! Pure. The state machine validates chains with the same code that configures proxies. [`Entries`] abstracts over
//! how entries are stored.

pub mod api_gateway;
pub mod chain;
pub mod merge;
mod names;
pub mod permissions;
pub mod sameness;
pub mod settings;
mod view;

pub use names::{partition_name, server_name};
pub use view::{Entries, View, is_http};
