//! The parts of the built-in proxy that pass TCP connections through: reading the SNI ([`hello`]), moving bytes in the kernel
//! ([`carry`]), and detecting vanished peers ([`Liveness`]). It decrypts nothing, and makes no routing decisions.

pub mod hello;
mod liveness;
mod pipes;
mod pump;

pub use liveness::{Liveness, MonitoredStream, SendQueue, enable_keepalive};
pub use pipes::Pipes;
pub use pump::{Count, carry, follows_orderly_close};
