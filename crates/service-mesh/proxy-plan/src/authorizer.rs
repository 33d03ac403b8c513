//! External authorization settings. They require version 2 of the plan format.

use crate::access::Text;
use std::time::Duration;
use types::Str;

plans! {
    /// An external service that authorizes requests or connections. Traffic is denied if the service does not respond.
    pub struct Authorizer {
        /// The authorizer's cluster.
        pub cluster: Str,
        /// The timeout for the complete response. Zero disables it.
        pub timeout: Duration,
        /// The protocol of check requests.
        pub protocol: AuthorizerProtocol,
        /// Headers to set on each check request. Values may contain access log operators.
        pub headers: Vec<(Str, Str)>,
        /// How much of the request body to send; `None` sends no body.
        pub body: Option<CheckedBody>,
        /// The status returned to the client if the check fails with an error.
        pub status_on_error: u16,
        /// Whether to select the route again after the authorizer has modified the request.
        pub reroutes: bool,
        /// The prefix of the authorizer's metrics.
        pub stat_prefix: Str,
    }

    /// The protocols of Envoy's `ext_authz` filter.
    pub enum AuthorizerProtocol {
        /// The authorizer receives a copy of the request, and allows it by returning 200.
        Http(HttpAuthorizer),
        /// The gRPC service `envoy.service.auth.v3.Authorization`.
        Grpc {
            /// The `:authority` of check requests; defaults to the cluster name.
            authority: Option<Str>,
            /// Whether check requests include the client certificate.
            includes_certificate: bool,
        },
    }
}

sparse_plans! {
    /// The names of the headers that are exchanged with an HTTP authorizer.
    pub struct HttpAuthorizer {
        /// A prefix for the path of check requests.
        pub path_prefix: Str,
        /// Request headers to send to the authorizer, besides `Host` and `Authorization`.
        pub to_authorizer: Vec<Text>,
        /// Authorizer response headers to set on an allowed request. Client-supplied values are removed.
        pub to_upstream: Vec<Text>,
        /// Authorizer response headers whose values are appended to an allowed request's headers.
        pub appended_to_upstream: Vec<Text>,
        /// Authorizer response headers to add to the client's response if the request is allowed.
        pub to_allowed_client: Vec<Text>,
        /// Authorizer response headers to keep in a denial, besides `Location` and `WWW-Authenticate`. Empty keeps all.
        pub to_denied_client: Vec<Text>,
    }

    /// The part of a request's body that an authorizer gets.
    #[derive(Copy)]
    pub struct CheckedBody {
        /// The maximum number of bytes to send.
        pub bytes_max: u32,
        /// Whether a longer body is truncated for the authorizer instead of rejected.
        pub allows_partial: bool,
        /// Whether a gRPC authorizer receives the body as raw bytes instead of a string.
        pub as_bytes: bool,
    }
}

impl Authorizer {
    /// The first [`FORMAT`](crate::FORMAT) that has authorizers.
    pub const SINCE_FORMAT: u32 = 2;
}
