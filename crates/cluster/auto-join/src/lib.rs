//! Finds agents through the APIs of Kubernetes and cloud providers, or by running a command.
//!
//! [`Targets`] splits a join list into addresses and queries, which `config::auto_join` parses. A [`Source`] runs one query
//! on a [`Host`] and keeps the result. Credentials are resolved anew for each lookup, and only redacted queries are logged.

mod aws;
mod azure;
mod exec;
mod found;
mod gce;
mod host;
mod kubernetes;
mod source;
#[cfg(test)]
mod tests;

pub use found::Address;
pub use host::Host;
pub use source::{Source, Targets};
