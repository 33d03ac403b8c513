//! Protection of the listeners that clients outside the mesh connect to.

use crate::{
    clusters::count,
    http::{filter, managers},
    json::{milliseconds, typed},
    routes::FAULT_HEADER,
    settings::Settings,
};
use serde_json::{Value as Json, json};

/// Default of `envoy_gateway_max_connections`, for each filter chain of an API or ingress gateway.
const GATEWAY_CONNECTIONS_MAX: i64 = 50_000;
/// Default of `envoy_gateway_max_concurrent_streams`, for each HTTP/2 connection to an API or ingress gateway.
const GATEWAY_STREAMS_MAX: i64 = 100;
/// Default of `envoy_gateway_request_headers_timeout_ms`.
const HEADERS_TIMEOUT_MS: i64 = 60_000;
/// What a client may send ahead on an HTTP/2 connection, in bytes.
const WINDOW: u32 = 1 << 20;

/// The limits of a gateway. `None` is no limit.
#[derive(Clone, Copy)]
pub(super) struct Edge {
    connections: Option<i64>,
    streams: Option<i64>,
    /// Also bounds the TLS handshake.
    headers_timeout_ms: Option<i64>,
}

impl Edge {
    pub(super) fn new(settings: &Settings) -> Self {
        let limit = |key, default| Some(count(settings, key).unwrap_or(default)).filter(|n| *n > 0);
        Self {
            connections: limit("envoy_gateway_max_connections", GATEWAY_CONNECTIONS_MAX),
            streams: limit("envoy_gateway_max_concurrent_streams", GATEWAY_STREAMS_MAX),
            headers_timeout_ms: limit("envoy_gateway_request_headers_timeout_ms", HEADERS_TIMEOUT_MS),
        }
    }

    /// Applies the limits to a finished listener, and removes the headers that only proxies may set.
    pub(super) fn protect(self, listener: &mut Json) {
        let streams = self.streams.unwrap_or(i64::MAX).min(i32::MAX.into());
        let remove = typed(
            "envoy.extensions.http.early_header_mutation.header_mutation.v3.HeaderMutation",
            json!({ "mutations": [{ "remove": FAULT_HEADER }] }),
        );
        for manager in managers(listener) {
            manager["http2_protocol_options"] = json!({
                "max_concurrent_streams": streams,
                "initial_stream_window_size": WINDOW,
                "initial_connection_window_size": WINDOW,
            });
            manager["early_header_mutation_extensions"] = json!([{ "name": "envoy.http.early_header_mutation.header_mutation", "typed_config": remove }]);
            if let Some(ms) = self.headers_timeout_ms {
                manager["request_headers_timeout"] = milliseconds(ms);
            }
        }
        for chain in listener["filter_chains"].as_array_mut().into_iter().flatten() {
            if let Some(ms) = self.headers_timeout_ms.filter(|_| chain.get("transport_socket").is_some()) {
                chain["transport_socket_connect_timeout"] = milliseconds(ms);
            }
            // A chain without filters closes its connections.
            let filters = chain["filters"].as_array_mut().filter(|filters| !filters.is_empty());
            if let (Some(filters), Some(most)) = (filters, self.connections) {
                let (name, message) =
                    ("envoy.filters.network.connection_limit", "network.connection_limit.v3.ConnectionLimit");
                filters.insert(
                    0,
                    filter(name, message, json!({ "stat_prefix": "gateway", "max_connections": most })),
                );
            }
        }
    }
}
