//! HTTP connection settings: request normalization and filters.

use crate::{AccessLog, Authorizer, Fault, Jwt, Pattern, RouteTable, Tracing};
use types::Str;

/// The header in which a proxy passes on the client's certificate.
pub const XFCC: &str = "x-forwarded-client-cert";
/// The header with which a caller's route requests fault injection at the callee.
pub const FAULT_HEADER: &str = "x-praetor-fault";

plans! {
    /// The declared protocol. Listeners accept both HTTP/1.1 and HTTP/2 regardless.
    #[derive(Copy, Default)]
    #[allow(missing_docs, reason = "self-explanatory")]
    pub enum Protocol {
        #[default]
        Http,
        Http2,
        /// gRPC. The proxy also bridges gRPC calls from HTTP/1.1 clients.
        Grpc,
    }

    /// The source of a chain's routes.
    pub enum Routes {
        /// A route table embedded in the listener.
        Inline(Box<RouteTable>),
        /// The name of a route table resource.
        Named(Str),
    }

    /// How to handle the [`XFCC`] header. It is always removed on a connection without a client certificate.
    #[derive(Copy, Default)]
    pub enum ForwardCert {
        /// The header is removed.
        #[default]
        Remove,
        /// Appends the client's certificate, with its subject, chain and SANs, to the XFCC header.
        Append,
        /// Access rules read the header, but it is not forwarded to the application.
        Consume,
        /// The header is replaced with the hash and URI of the client certificate.
        Replace,
    }

    /// How the client address is derived from `X-Forwarded-For`.
    #[derive(Copy)]
    pub enum ForwardedFor {
        /// Takes the client address from `X-Forwarded-For`, this many entries from the end. The header is forwarded unchanged.
        Trust(u32),
        /// Like `Trust`, but also appends the connection's address to `X-Forwarded-For`. With a count of 0, that address is the client
        /// address.
        Append(u32),
    }

    /// What happens to `%2F` and `%5C` in a path.
    #[derive(Copy)]
    #[allow(missing_docs, reason = "the values of `PathWithEscapedSlashesAction`")]
    pub enum EscapedSlashes {
        ImplementationSpecificDefault,
        KeepUnchanged,
        RejectRequest,
        UnescapeAndRedirect,
        UnescapeAndForward,
    }

    /// What happens to a header with `_` in its name.
    #[derive(Copy)]
    #[allow(missing_docs, reason = "the values of `HeadersWithUnderscoresAction`")]
    pub enum Underscores {
        Allow,
        RejectRequest,
        DropHeader,
    }

    /// An HTTP filter, which runs after route selection and before the route's action.
    pub enum Filter {
        /// Applies [`Route::cors`](crate::Route::cors).
        Cors,
        /// Applies [`Route::fault`](crate::Route::fault).
        RouteFault,
        /// Injects the fault at this index of [`VirtualHost::callee_faults`](crate::VirtualHost::callee_faults), if the request's
        /// `x-praetor-fault` header selects it.
        CalleeFault(u32),
        /// Applies a fault to every request.
        Fault(Fault),
        /// Verifies JWTs, unless the route sets [`skip_jwt`](crate::Route::skip_jwt).
        Jwt(Box<Jwt>),
        /// Applies [`RouteTable::access`].
        ListenerAccess,
        /// Applies [`Route::access`](crate::Route::access), if there is any.
        RouteAccess,
        /// Applies [`VirtualHost::intentions`](crate::VirtualHost::intentions). If that field is unset, the request is denied.
        Intentions,
        /// Denies a client unless its certificate has exactly one URI, which matches this pattern.
        OnlyCallers(Pattern),
        /// Applies the rate limit of the route, or else of its virtual host.
        RateLimit,
        /// Denies a path in which an application may still see a `..` segment, as in `..%2f` or `..;x`.
        DenyAmbiguous {
            /// Whether to also deny requests whose authority is not a plain host with an optional numeric port.
            host: bool,
        },
        /// Calls an external authorizer.
        Authorize(Box<Authorizer>),
        /// Invokes an AWS Lambda function. Only Envoy supports this.
        Lambda {
            /// The function's ARN.
            arn: Str,
            /// Whether to send the raw request body instead of an event that describes the request.
            payload_passthrough: bool,
            /// Whether the Lambda function is invoked asynchronously, without waiting for its result.
            asynchronous: bool,
        },
    }
}

sparse_plans! {
    /// The HTTP settings of a filter chain, like Envoy's HTTP connection manager.
    pub struct Http {
        /// The metric name prefix.
        pub stat_prefix: Str,
        /// The declared protocol.
        pub protocol: Protocol,
        /// The routes.
        pub routes: Routes,
        /// The filters, in execution order.
        pub filters: Vec<Filter>,
        /// Request normalization, applied before anything else reads the request.
        pub normalize: Normalization,
        /// How the client certificate is forwarded to the upstream.
        pub forward_cert: ForwardCert,
        /// How to derive the client address; `None` trusts no hops.
        pub forwarded_for: Option<ForwardedFor>,
        /// The access log, written when a request ends.
        pub access_log: Option<Box<AccessLog>>,
        /// The tracing settings; `None` exports no spans.
        pub tracing: Option<Box<Tracing>>,
        /// The limit on a request's headers in KiB, in place of that of the whole proxy. Only for Envoy.
        #[serde(skip)]
        pub max_request_headers_kb: Option<u32>,
        /// The `server` header of responses; empty for the default. Only for Envoy.
        #[serde(skip)]
        pub server_header: Str,
        /// Whether to add no `x-envoy-*` headers. Only for Envoy.
        #[serde(skip)]
        pub suppress_envoy_headers: bool,
    }

    /// How a request is normalized. Access rules, routing and the upstream all see the normalized request.
    #[derive(Copy)]
    pub struct Normalization {
        /// Whether to normalize the path: dot segments, backslashes and unnecessary percent-encoding.
        pub path: bool,
        /// Merges adjacent slashes.
        pub merge_slashes: bool,
        /// The action for escaped slashes; `None` keeps them.
        pub escaped_slashes: Option<EscapedSlashes>,
        /// The action for header names with underscores; `None` allows them.
        pub underscores: Option<Underscores>,
        /// Removes the port from the authority.
        pub strip_host_port: bool,
        /// Removes a final dot from the host.
        pub strip_host_dot: bool,
    }
}

impl Default for Routes {
    fn default() -> Self {
        Self::Inline(Box::default())
    }
}
