//! A server's part in a migration from Consul: it forwards requests to Consul's servers, and as the leader takes their data over at the end.

mod connections;
mod consul;
mod finish;
mod forward;
mod obstacles;
mod rows;
mod servers;
mod written;

pub use consul::{Consul, InvalidSettings, Settings};
pub use finish::{Finisher, Unpack};
