//! TLS of listeners and of connections between agents.
//!
//! Owns: reading authorities, certificates and keys from files, with errors that name setting and file; what rustls is told
//! for each part of the `tls` stanza; who is let in on the server port and why not; the swap to new files while running.
//! Refuses to know HTTP, the messages of the server port and where settings come from.
//!
//! Start with [`Tls`]: one per agent, shared by every listener and by the connection pool. It holds one immutable value of all
//! material; [`Tls::prepare`] makes the next one and [`Tls::install`] swaps it, so that a handshake sees the old files or the
//! new ones and never a mix. Connections that are open stay as they are.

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
pub use peering::{PeeringCertificate, connect_peer};
pub use reason::refusal;
pub use refusals::Refusals;
pub use settings::{LoadError, Part, Settings, server_name};
pub use state::{Fingerprint, Tls};
pub use stream::Prefixed;
pub use suites::install_default_provider;
pub use verify::{ClientVerifier, verify_server_chain};
#[doc(hidden)]
pub use verify::{signed_tls12, signed_tls13};
