//! Central configuration: what the configuration entries of a datacenter make of a service.
//!
//! - [`View`]: the entries of one namespace, and the protocol that a service speaks.
//! - [`api_gateway`]: which routes belong to an API gateway, and why others do not.
//! - [`chain`]: the discovery chain of a service: how requests are routed and split, and where its instances are found.
//! - [`merge`]: settings of proxies and gateways, filled up with those of `proxy-defaults` and `service-defaults`.
//! - [`permissions`]: what intentions need from a proxy, and their dry run.
//! - [`sameness`]: the members of a sameness group, and intentions with groups expanded.
//! - [`settings`]: opaque `Config` maps, whose keys count in any letter case.
//!
//! Pure. The state machine refuses an entry that breaks a chain by the same code by which proxies are configured. It refuses to know
//! where entries are kept ([`Entries`]).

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
