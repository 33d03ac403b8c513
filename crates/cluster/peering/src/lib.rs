//! Consul's cluster peering protocol, without I/O.
//!
//! - [`token`]: peering tokens and secrets.
//! - [`message`]: the stream's messages. [`Protocol`] tracks subscriptions, nonces and heartbeats.
//! - [`Exporter`]: what to send for a version of the state. [`Importer`]: what to write for a received resource.
//! - [`addresses`]: where a cluster is dialed. [`pacing`]: retries and rate limits.
//! - [`Health`]: the status of a stream. [`Failure`] and [`Refusal`]: errors and their remedies.
//!
//! Everything that a peer sends is untrusted and subject to [`limits`]. Time and randomness are arguments; `peering-driver` supplies them.

pub mod addresses;
mod error;
mod export;
mod health;
mod import;
pub mod limits;
pub mod message;
mod names;
pub mod pacing;
mod protocol;
mod read;
pub mod resource;
#[cfg(test)]
mod tests;
pub mod token;
mod wire;

pub use error::{Failure, Refusal, code, excerpt};
pub use export::{Exporter, Outgoing};
pub use health::{Direction, Health};
pub use import::{Ack, Importer, Step, Write};
pub use names::{check_peer_name, server_name};
pub use protocol::{Event, Protocol, Subscriptions, Update};
