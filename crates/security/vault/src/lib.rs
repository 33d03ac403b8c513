//! A client for Vault's PKI secrets engine and auth methods.
//!
//! [`Client`] logs in when it first needs a token, and again when Vault no longer accepts it. It starts no task: its owner calls
//! [`Client::renew_token`]. [`Pki`] has the calls on one mount. Every call has a timeout, and no [`Error`] contains a credential.

mod client;
mod error;
mod files;
mod pki;
mod transport;

pub use client::{Client, TIMEOUT};
pub use error::Error;
pub use pki::{Issuer, NewCa, Pki, is_host_name};
