//! Typed decisions about a proxy's traffic. Nothing here knows Envoy's messages: other modules write a plan as JSON.

pub mod access;
pub(crate) mod clusters;
pub(crate) mod precedence;
pub(crate) mod routes;
