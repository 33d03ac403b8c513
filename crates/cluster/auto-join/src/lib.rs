//! Finds agents through the APIs of Kubernetes and cloud providers, or by running a command.
//!
//! [`Targets`] splits a join list into addresses and queries, which `config::auto_join` parses. A [`Source`] runs one query and keeps the
//! result. A [`Host`] supplies the environment and HTTP clients.
//! Credentials are resolved anew for each lookup. Queries are redacted in logs.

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
