//! `connect`: runs and inspects the service mesh.

pub(super) mod built_in;
pub(super) mod ca;
pub(super) mod envoy;
pub(super) mod explain;
pub(super) mod expose;
pub(super) mod gateway;
pub(super) mod proxy;
pub(super) mod redirect;
pub(super) mod status;

use super::{Context, Failure};
use api_client::{
    Path,
    blocking::{Client, Params},
};
use serde::de::DeserializeOwned;

/// The value of a flag, even if it is empty, or else of its environment variable.
fn flag_or_env<'a>(session: &'a Context<'_, '_>, flag: &str, variable: &str) -> &'a str {
    session.flags.given(flag).or_else(|| session.env.get(variable)).unwrap_or_default()
}

/// Fetches and decodes `path` in the client's tenancy and datacenter. `action` is the start of the error message.
fn fetch<T: DeserializeOwned>(client: &Client, path: impl Into<Path>, action: &str) -> Result<T, Failure> {
    client.get(path, client.scoped(Params::new())).and_then(|a| a.json()).map_err(Failure::request(action))
}
