//! `auto_config`: a client agent gets its settings, agent token and certificate from the servers, in exchange for a JWT.

mod client;
mod issuer;
mod renewal;
mod saved;

pub(crate) use client::{Client, Loader, prepare};
pub(crate) use issuer::Issuer;
