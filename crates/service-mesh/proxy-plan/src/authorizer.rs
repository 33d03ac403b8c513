//! External authorization. It needs plan format 2.

use crate::access::Text;
use std::time::Duration;
use types::Str;

plans! {
    /// A service that decides whether a request or connection may pass. Without its answer, nothing does.
    pub struct Authorizer {
        /// Its cluster.
        pub cluster: Str,
        /// For its complete answer. Zero is no limit.
        pub timeout: Duration,
        /// How it is called.
        pub protocol: AuthorizerProtocol,
        /// Set on each call. The values may have the operators of access logs.
        pub headers: Vec<(Str, Str)>,
        /// `None` sends no body.
        pub body: Option<CheckedBody>,
        /// The client's status if the call fails.
        pub status_on_error: u16,
        /// The route is chosen again after its changes to the request.
        pub reroutes: bool,
        /// Names its metrics.
        pub stat_prefix: Str,
    }

    /// The protocols of Envoy's `ext_authz` filter.
    pub enum AuthorizerProtocol {
        /// It gets a copy of the request, and allows it with status 200.
        Http(HttpAuthorizer),
        /// `envoy.service.auth.v3.Authorization`
        Grpc {
            /// `None` is the cluster's name.
            authority: Option<Str>,
            /// It gets the client's certificate.
            includes_certificate: bool,
        },
    }
}

sparse_plans! {
    /// The names of the headers that are exchanged with an HTTP authorizer.
    pub struct HttpAuthorizer {
        /// Put before the request's path.
        pub path_prefix: Str,
        /// From the request, besides `Host` and `Authorization`.
        pub to_authorizer: Vec<Text>,
        /// Set on an allowed request. The client's own are removed.
        pub to_upstream: Vec<Text>,
        /// Appended to those of an allowed request.
        pub appended_to_upstream: Vec<Text>,
        /// Added to the response to an allowed request.
        pub to_allowed_client: Vec<Text>,
        /// Kept in a denial, besides `Location` and `WWW-Authenticate`. Empty keeps all.
        pub to_denied_client: Vec<Text>,
    }

    /// The part of a request's body that an authorizer gets.
    #[derive(Copy)]
    pub struct CheckedBody {
        /// Its limit.
        pub bytes_max: u32,
        /// A longer body is truncated for the authorizer, instead of refused.
        pub allows_partial: bool,
        /// A gRPC authorizer gets bytes instead of text.
        pub as_bytes: bool,
    }
}

impl Authorizer {
    /// The first [`FORMAT`](crate::FORMAT) that has authorizers.
    pub const SINCE_FORMAT: u32 = 2;
}
