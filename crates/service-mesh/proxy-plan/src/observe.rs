//! Access logs and tracing.

use crate::Ppm;
use types::Str;

/// The command operators that the built-in proxy expands, separated by white space. Any other operator expands to `-` in a log, and to
/// nothing in a header.
pub const OPERATORS: &str = "BYTES_RECEIVED BYTES_SENT CONNECTION_ID CONNECTION_TERMINATION_DETAILS DOWNSTREAM_DIRECT_LOCAL_ADDRESS
    DOWNSTREAM_DIRECT_LOCAL_ADDRESS_WITHOUT_PORT DOWNSTREAM_DIRECT_LOCAL_PORT DOWNSTREAM_DIRECT_REMOTE_ADDRESS
    DOWNSTREAM_DIRECT_REMOTE_ADDRESS_WITHOUT_PORT DOWNSTREAM_DIRECT_REMOTE_PORT DOWNSTREAM_LOCAL_ADDRESS
    DOWNSTREAM_LOCAL_ADDRESS_WITHOUT_PORT DOWNSTREAM_LOCAL_PORT DOWNSTREAM_LOCAL_URI_SAN DOWNSTREAM_PEER_CERT DOWNSTREAM_PEER_DNS_SAN
    DOWNSTREAM_PEER_FINGERPRINT_256 DOWNSTREAM_PEER_ISSUER DOWNSTREAM_PEER_SUBJECT DOWNSTREAM_PEER_URI_SAN DOWNSTREAM_REMOTE_ADDRESS
    DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT DOWNSTREAM_REMOTE_PORT DOWNSTREAM_TLS_VERSION DURATION GRPC_STATUS_NUMBER HOSTNAME LISTENER_NAME
    PROTOCOL REQ REQUESTED_SERVER_NAME REQUEST_DURATION REQUEST_HEADER RESP RESPONSE_CODE RESPONSE_CODE_DETAILS RESPONSE_DURATION
    RESPONSE_FLAGS RESPONSE_HEADER RESPONSE_TRAILER ROUTE_NAME START_TIME STREAM_ID TRACE_ID TRAILER UPSTREAM_CLUSTER UPSTREAM_CLUSTER_RAW
    UPSTREAM_HOST UPSTREAM_LOCAL_ADDRESS UPSTREAM_REMOTE_ADDRESS UPSTREAM_REMOTE_ADDRESS_WITHOUT_PORT UPSTREAM_REMOTE_PORT
    UPSTREAM_REQUEST_ATTEMPT_COUNT UPSTREAM_TRANSPORT_FAILURE_REASON";

plans! {
    /// An access log.
    pub struct AccessLog {
        /// The log destination.
        pub sink: LogSink,
        /// The format of a line.
        pub format: LogFormat,
    }

    /// Where an access log goes.
    #[derive(Hash)]
    #[allow(missing_docs, reason = "self-explanatory")]
    pub enum LogSink {
        Stdout,
        Stderr,
        File(Str),
    }

    /// An access log format, which may contain Envoy's command operators.
    pub enum LogFormat {
        /// A format string that ends with a line break.
        Text(Str),
        /// A JSON object template, as text. Each of its string values is expanded as a format string.
        Json(Str),
    }

    /// How spans reach a collector.
    pub enum Collector {
        /// Exports spans with OTLP over gRPC, using this `:authority`.
        Grpc(Str),
        /// Exports spans with OTLP over HTTP, to this URL.
        Http(Str),
    }

    /// Export of spans by OTLP.
    pub struct Tracing {
        /// The cluster of the collector.
        pub cluster: Str,
        /// The collector's protocol.
        pub collector: Collector,
        /// The `service.name` of the spans.
        pub service: Str,
        /// The sampling rate for requests that are not already part of a trace.
        pub sampling: Ppm,
        /// Attributes of every span.
        pub tags: Vec<(Str, Str)>,
    }
}
