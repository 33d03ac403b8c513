//! Protection of the listeners that clients outside the mesh connect to.

use crate::{
    http,
    plan::{clusters::count, millis},
    settings::Settings,
};
use proxy_plan::{Chain, ChainMatch, Direction, Edge, Listener, Ports};
use types::record::AccessLogs;

/// Default of `envoy_gateway_max_connections`, for each filter chain of an API or ingress gateway.
const GATEWAY_CONNECTIONS_MAX: u32 = 50_000;
/// Default of `envoy_gateway_max_concurrent_streams`, for each HTTP/2 connection to an API or ingress gateway.
const GATEWAY_STREAMS_MAX: u32 = 100;
const HEADERS_TIMEOUT_MS: u32 = 60_000;

/// The limits of a gateway. A setting of 0 is no limit.
pub(super) fn limits(settings: &Settings) -> Edge {
    let limit = |key, default| Some(count(settings, key).unwrap_or(default)).filter(|n| *n > 0);
    Edge {
        connections: limit("envoy_gateway_max_connections", GATEWAY_CONNECTIONS_MAX),
        streams: limit("envoy_gateway_max_concurrent_streams", GATEWAY_STREAMS_MAX),
        headers_timeout: limit("envoy_gateway_request_headers_timeout_ms", HEADERS_TIMEOUT_MS)
            .map(|ms| millis(ms.into())),
    }
}

/// Builds a listener without an address. TLS inspection is enabled if any chain matches on SNI.
pub(super) fn listener(name: &str, chains: Vec<Chain>, edge: Edge, logs: Option<&AccessLogs>) -> Listener {
    let inspect_tls = chains.iter().any(|chain| chain.matches != ChainMatch::default()).then_some(Ports::ALL);
    Listener {
        inspect_tls,
        edge: Some(edge),
        ..http::listener(name, Some(Direction::Outbound), chains, logs)
    }
}
