//! A server's part in a migration from Consul: it forwards requests to Consul's servers, and as the leader takes their data over at the end.

mod consul;
mod finish;
mod forward;
mod obstacles;

pub use consul::{Consul, InvalidSettings, Settings};
pub use finish::{Finisher, Unpack};
