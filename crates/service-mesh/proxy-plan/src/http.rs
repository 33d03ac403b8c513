//! What happens to a request before its route applies.

use crate::{AccessLog, Authorizer, Fault, Jwt, Pattern, RouteTable, Tracing};
use types::Str;

/// The header in which a proxy passes on the client's certificate.
pub const XFCC: &str = "x-forwarded-client-cert";
/// The header in which a caller's route asks the callee for a fault.
pub const FAULT_HEADER: &str = "x-praetor-fault";

plans! {
    /// The declared protocol. Listeners take HTTP/1.1 and HTTP/2 in any case.
    #[derive(Copy, Default)]
    #[allow(missing_docs, reason = "self-explanatory")]
    pub enum Protocol {
        #[default]
        Http,
        Http2,
        /// Also bridges gRPC over HTTP/1.1.
        Grpc,
    }

    /// Where the routes are.
    pub enum Routes {
        /// In the listener.
        Inline(Box<RouteTable>),
        /// In a resource of this name.
        Named(Str),
    }

    /// What becomes of [`XFCC`]. It is always removed on a connection without a client certificate.
    #[derive(Copy, Default)]
    pub enum ForwardCert {
        /// It is removed.
        #[default]
        Remove,
        /// The client's certificate is appended, with its subject, chain and names.
        Append,
        /// The rules read it, and the application does not get it.
        Consume,
        /// It is replaced by the hash and the URI of the client's certificate.
        Replace,
    }

    /// How `X-Forwarded-For` gives the client's address.
    #[derive(Copy)]
    pub enum ForwardedFor {
        /// The address is this many entries from the end. The header is not changed.
        Trust(u32),
        /// The same, with 0 for the connection's address, which is then appended.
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

    /// One step between the choice of a route and its action.
    pub enum Filter {
        /// Applies [`Route::cors`](crate::Route::cors).
        Cors,
        /// Applies [`Route::fault`](crate::Route::fault).
        RouteFault,
        /// Applies this item of [`VirtualHost::callee_faults`](crate::VirtualHost::callee_faults), if the request asks for it.
        CalleeFault(u32),
        /// Applies a fault to every request.
        Fault(Fault),
        /// Verifies tokens, unless the route [skips](crate::Route::skip_jwt) that.
        Jwt(Box<Jwt>),
        /// Applies [`RouteTable::access`].
        ListenerAccess,
        /// Applies [`Route::access`](crate::Route::access), if there is any.
        RouteAccess,
        /// Applies [`VirtualHost::intentions`](crate::VirtualHost::intentions). Without them the request is denied.
        Intentions,
        /// Denies a client unless its only URI matches.
        OnlyCallers(Pattern),
        /// Applies the rate limit of the route, or else of its virtual host.
        RateLimit,
        /// Denies a path in which an application may still find a `..` segment: beside an escaped slash, or with parameters.
        DenyAmbiguous {
            /// Also denies an authority that is not a plain host with an optional numeric port.
            host: bool,
        },
        /// Calls an external authorizer.
        Authorize(Box<Authorizer>),
        /// Calls an AWS Lambda function. Only Envoy can.
        Lambda {
            /// The function.
            arn: Str,
            /// The body is passed on as it is, instead of as an event that describes the request.
            payload_passthrough: bool,
            /// The caller does not wait for the result.
            asynchronous: bool,
        },
    }
}

sparse_plans! {
    /// Routes the requests of a connection.
    pub struct Http {
        /// Names its metrics.
        pub stat_prefix: Str,
        /// The declared protocol.
        pub protocol: Protocol,
        /// Its routes.
        pub routes: Routes,
        /// In order.
        pub filters: Vec<Filter>,
        /// Applied before anything reads the request.
        pub normalize: Normalization,
        /// What the upstream learns about the client's certificate.
        pub forward_cert: ForwardCert,
        /// `None` trusts no hop.
        pub forwarded_for: Option<ForwardedFor>,
        /// Gets a line when a request ends.
        pub access_log: Option<Box<AccessLog>>,
        /// `None` exports no spans.
        pub tracing: Option<Box<Tracing>>,
    }

    /// How a request is normalized. Rules, routes and the upstream all get the result.
    #[derive(Copy)]
    pub struct Normalization {
        /// Resolves dot segments, backslashes and needless escapes.
        pub path: bool,
        /// Merges adjacent slashes.
        pub merge_slashes: bool,
        /// `None` keeps them.
        pub escaped_slashes: Option<EscapedSlashes>,
        /// `None` allows them.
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
