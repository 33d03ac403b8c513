//! Translates `proxy_plan` resources into the JSON form of Envoy's messages. It only encodes, and makes no policy decisions.

pub(crate) mod access_log;
pub(crate) mod cluster;
pub(crate) mod http;
pub(crate) mod json;
pub(crate) mod jwt;
pub(crate) mod listener;
mod matcher;
pub(crate) mod rbac;
pub(crate) mod routes;
pub(crate) mod tls;
pub(crate) mod tracing;

use crate::input::Version;
use std::time::Duration;

/// The Envoy release in which RBAC's `sourced_metadata` replaced `metadata`.
pub(crate) const SOURCED_METADATA_SINCE: Version = (1, 33, 0);

/// Per-proxy settings that affect Envoy's messages but are not part of the plans.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Writer {
    /// How long Envoy waits for routes and endpoints. `None` keeps Envoy's default, and zero means no limit.
    pub(crate) fetch_timeout: Option<Duration>,
    /// Whether Envoy's version is at least [`SOURCED_METADATA_SINCE`].
    pub(crate) sourced_metadata: bool,
    /// Whether an extension, a log or a trace may read the caller's identity from dynamic metadata.
    pub(crate) reads_metadata: bool,
    /// Whether to embed each filter chain's access policy in its metadata, where the older TCP-only built-in proxy reads it.
    pub(crate) embeds_access: bool,
    /// The limit on a request's headers in KiB, unless a listener has its own.
    pub(crate) max_request_headers_kb: Option<u32>,
}
