//! The DNS server loops and recursors.
//!
//! This crate owns the sockets of the DNS interface and the questions to recursors; what a name means and how an answer is
//! written is `dns`, what the catalog holds is behind `rpc::Reader`. Start with `hot.rs`, the path that nearly every
//! question takes: parse, find the digested rows in the loop's own cache, check that they are still valid, write. A
//! question that must wait for another server, a host name or a recursor goes to `resolve.rs`. Each wait needs a slot
//! from `limits.rs`, and identical ones are merged by `flights.rs`.

mod agent_cache;
mod backlog;
mod cache;
mod counters;
mod flights;
mod hot;
mod limits;
mod lookups;
mod newest;
mod recursor;
mod relay;
mod resolve;
mod server;
mod sockets;
mod tally;
mod tcp;
mod udp;

pub use counters::{DnsCounters, DnsCounts, DnsMeters};
pub use dns::{DnsConfig, InvalidDomain, RecursorStrategy, ServiceTtl, SoaConfig, Zone};
pub use recursor::{InvalidRecursor, resolve_recursors};
pub use relay::{RelayError, Relayed};
pub use server::{Deps, DnsServer};
pub use sockets::{Sockets, bind};

#[cfg(test)]
mod tests;
