//! TLS for listeners and for connections between agents.
//!
//! This crate loads CAs, certificates and keys, with errors that name the setting and file. It builds the rustls configuration for
//! each section of the `tls` stanza, authenticates peers on the server port, and reloads files at run time. It knows nothing about
//! HTTP, RPC messages or configuration sources.
//!
//! Start with [`Tls`]: one per agent, shared by every listener and the connection pool. It holds an immutable snapshot of all TLS
//! material. [`Tls::prepare`] loads the next snapshot and [`Tls::install`] swaps it in atomically, so a handshake never sees a mix of
//! old and new files. Open connections are unaffected.

mod auto_encrypt;
mod client;
mod handshake;
mod host;
mod lenient;
mod listen;
mod load;
mod material;
mod p521;
mod peering;
mod reason;
mod refusals;
mod requirements;
mod settings;
mod state;
mod stream;
mod suites;
#[cfg(test)]
mod tests;
mod verify;

pub use auto_encrypt::{Enrollment, Learned};
pub use client::plain_client;
pub use handshake::{Lane, Peer, Refused};
pub use host::HostAuthorities;
pub use listen::{Accepted, linger};
pub use load::key_pair;
pub use material::{Material, OwnCertificate};
pub use p521::algorithms as signature_algorithms;
pub use peering::{PeeringCertificate, PeeringCertificateError, connect_peer};
pub use reason::refusal;
pub use refusals::Refusals;
pub use settings::{LoadError, Part, Settings, server_name};
pub use state::{Fingerprint, Tls};
pub use stream::Prefixed;
pub use suites::{install_default_provider, ring_provider};
pub use verify::{ClientVerifier, verify_server_chain};
#[doc(hidden)]
pub use verify::{signed_tls12, signed_tls13};
