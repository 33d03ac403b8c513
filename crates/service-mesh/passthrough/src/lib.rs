//! The parts of the built-in proxy that pass TCP connections through: reading the SNI ([`hello`]), and moving bytes in the kernel
//! ([`carry`]). It decrypts nothing, and makes no routing decisions.

pub mod hello;
mod pipes;
mod pump;

pub use pipes::Pipes;
pub use pump::{Count, carry, follows_orderly_close};
