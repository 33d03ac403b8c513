//! Route tables.

use crate::{
    Guard, Pattern,
    access::{Access, Condition, Text},
};
use std::time::Duration;
use types::Str;

plans! {
    /// A share in parts per million.
    #[derive(Copy, Default, PartialOrd, Ord)]
    pub struct Ppm(pub u32);

    /// A matcher for the path, excluding the query.
    #[allow(missing_docs, reason = "self-explanatory")]
    pub enum PathMatch {
        Prefix(Str),
        Exact(Str),
        Regex(Pattern),
    }

    /// A matcher for a header or query parameter.
    #[derive(Default)]
    pub enum ValueMatch {
        /// The header or parameter is present.
        #[default]
        Present,
        /// The value matches.
        Text(Text),
        /// The value is one of these.
        OneOf(Vec<Str>),
    }

    /// What a route does.
    pub enum Action {
        /// Sends the request to a cluster.
        Forward(Box<Forward>),
        /// Responds with a redirect.
        Redirect(Box<Redirect>),
        /// Responds directly with a status and a body.
        Respond(u16, Str),
    }

    /// The clusters of a route.
    pub enum Destination {
        /// One cluster.
        Cluster(Str),
        /// Several weighted clusters.
        Weighted(Vec<Share>),
    }

    /// A path rewrite.
    pub enum PathRewrite {
        /// Replaces the part of the path that the route matched.
        Prefix(Str),
        /// Replaces each match of the regular expression in the path. The query is preserved.
        Regex(Pattern<true>, Str),
    }

    /// A reason to retry.
    #[derive(Copy)]
    #[serde(rename_all = "kebab-case")]
    #[allow(missing_docs, reason = "the values of `RetryOn`")]
    pub enum RetryOn {
        #[serde(rename = "5xx")]
        ServerError,
        GatewayError,
        Reset,
        /// A reset before any of the request was sent. Only an `http-route` can configure this condition.
        ResetBeforeRequest,
        ConnectFailure,
        EnvoyRatelimited,
        #[serde(rename = "retriable-4xx")]
        Retriable4xx,
        RefusedStream,
        RetriableStatusCodes,
        Cancelled,
        DeadlineExceeded,
        Internal,
        ResourceExhausted,
        Unavailable,
    }

    /// The request attribute to hash for load balancing.
    pub enum HashKey {
        /// Hashes the client's IP address.
        SourceIp,
        /// Hashes the named header.
        Header(Str),
        /// Hashes the named query parameter.
        Query(Str),
        /// Hashes a cookie.
        Cookie {
            /// The cookie name.
            name: Str,
            /// If set, a missing cookie is generated with this lifetime. Zero creates a session cookie.
            ttl: Option<Duration>,
            /// The cookie's path; empty for none.
            path: Str,
        },
    }

    /// A request attribute that is hashed for consistent-hash load balancing.
    pub struct HashPolicy {
        /// The attribute to hash.
        pub key: HashKey,
        /// Whether to skip the remaining hash policies once a hash has been computed.
        pub terminal: bool,
    }

    /// The status of an injected abort.
    #[derive(Copy, PartialOrd, Ord)]
    #[allow(missing_docs, reason = "self-explanatory")]
    pub enum Status {
        Http(u16),
        Grpc(u32),
    }

    /// The access requirement of an API gateway route.
    pub enum RouteAccess {
        /// These rules must allow the request.
        Rules(Access),
        /// The request's JWTs must meet this condition.
        Tokens(Condition),
    }
}

sparse_plans! {
    /// The routes of a listener.
    pub struct RouteTable {
        /// The name, unique among the proxy's named tables.
        pub name: Str,
        /// The virtual hosts, matched against the authority in this order: exact name, longest `*suffix`, longest `prefix*`, `*`.
        pub hosts: Vec<VirtualHost>,
        /// Whether to ignore the authority's port when selecting a virtual host.
        pub ignore_port: bool,
        /// The access rules of an API gateway's listener.
        pub access: Option<Box<Access>>,
        /// Whether Envoy rejects the table if a cluster is missing. The built-in proxy fails only the requests to that cluster.
        pub validate_clusters: Option<bool>,
    }

    /// The routes for a set of domains.
    pub struct VirtualHost {
        /// The name in Envoy's configuration.
        pub name: Str,
        /// The domains to match, ignoring case.
        pub domains: Vec<Str>,
        /// The routes, of which the first match applies.
        pub routes: Vec<Route>,
        /// Header changes, applied after the route's.
        pub headers: Headers,
        /// The intentions of the service.
        pub intentions: Option<Box<Guard>>,
        /// The rate limit shared by all routes without a limit of their own.
        pub rate_limit: Option<RateLimit>,
        /// The faults that callers may request by [label](Fault::label).
        pub callee_faults: Vec<Fault>,
    }

    /// An HTTP route: the requests that it matches and the action to take.
    pub struct Route {
        /// The match conditions.
        pub matches: RouteMatch,
        /// The action for matching requests.
        pub action: Action,
        /// Header changes, applied after the weighted cluster's.
        pub headers: Headers,
        /// A fault that this proxy injects.
        pub fault: Option<Box<Fault>>,
        /// The CORS policy.
        pub cors: Option<Box<Cors>>,
        /// The access requirement.
        pub access: Option<Box<RouteAccess>>,
        /// Whether to skip JWT verification, because no rule for this route uses it.
        pub skip_jwt: bool,
        /// Overrides the virtual host's rate limit.
        pub rate_limit: Option<RateLimit>,
    }

    /// Conditions on a request, all of which must hold.
    pub struct RouteMatch {
        /// The condition on the request path.
        pub path: PathMatch,
        /// Whether prefix and exact path matches ignore ASCII case.
        pub ignore_case: bool,
        /// Conditions on headers, including `:method`, `:authority` and `:path`.
        pub headers: Vec<NamedMatch>,
        /// Conditions on query parameters. Only the first value of each parameter is compared.
        pub query: Vec<NamedMatch>,
    }

    /// A condition on a header or query parameter.
    pub struct NamedMatch {
        /// The header or parameter name.
        pub name: Str,
        /// The value matcher.
        pub value: ValueMatch,
        /// Whether to invert the match. A missing header fails a value match even when inverted.
        pub invert: bool,
    }

    /// Header modifications for a request and its response.
    #[allow(missing_docs, reason = "self-explanatory")]
    pub struct Headers {
        pub request: HeaderChanges,
        pub response: HeaderChanges,
    }

    /// Header changes. Removals come first.
    #[allow(missing_docs, reason = "self-explanatory")]
    pub struct HeaderChanges {
        pub remove: Vec<Str>,
        pub add: Vec<AddedHeader>,
    }

    /// A header to add or set.
    pub struct AddedHeader {
        /// The header name.
        pub name: Str,
        /// A format string with Envoy's command operators.
        pub value: Str,
        /// Whether to replace existing values instead of appending.
        pub replace: bool,
    }

    /// How a request is forwarded.
    pub struct Forward {
        /// The destination clusters.
        pub to: Destination,
        /// The timeout from the end of the request to the end of the response. Zero disables it.
        pub timeout: Option<Duration>,
        /// The maximum time without progress in either direction. Zero disables it.
        pub idle_timeout: Option<Duration>,
        /// The retry policy; `None` disables retries.
        pub retry: Option<Box<Retry>>,
        /// The path rewrite.
        pub path: Option<Box<PathRewrite>>,
        /// The value to which the request's `Host` is rewritten.
        pub host: Option<Str>,
        /// Whether the authority is replaced by the upstream's host name, if it has one.
        pub auto_host: Option<bool>,
        /// Mirror clusters, each with the share of requests to copy.
        pub mirrors: Vec<(Str, Ppm)>,
        /// The request attributes to hash for consistent-hash load balancing.
        pub hash: Vec<HashPolicy>,
        /// Whether to respond with 500 instead of 503 when the route's cluster does not exist.
        pub missing_cluster_is_500: bool,
    }

    /// A weighted cluster.
    pub struct Share {
        /// The cluster name.
        pub cluster: Str,
        /// The weight, relative to the route's other clusters.
        pub weight: u32,
        /// Header changes for requests to this cluster.
        pub headers: Headers,
        /// Replaces the authority, overriding the route's host rewrite.
        pub host: Option<Str>,
    }

    /// A retry policy.
    pub struct Retry {
        /// The conditions that trigger a retry.
        pub on: Vec<RetryOn>,
        /// The status codes for [`RetryOn::RetriableStatusCodes`].
        pub status_codes: Vec<u32>,
        /// The maximum number of retries.
        pub retries: Option<u32>,
        /// The timeout of each attempt, until its response starts.
        pub per_try_timeout: Option<Duration>,
        /// The backoff between attempts.
        pub back_off: Option<BackOff>,
        /// Whether retries avoid the endpoints that were already tried.
        pub other_hosts: bool,
    }

    /// Exponential backoff with jitter.
    #[derive(Copy)]
    #[allow(missing_docs, reason = "self-explanatory")]
    pub struct BackOff {
        pub base: Option<Duration>,
        pub max: Option<Duration>,
    }

    /// An HTTP redirect. URL components that are not set here are copied from the request.
    pub struct Redirect {
        /// 301, 302, 303, 307 or 308.
        pub status: u16,
        /// Whether to redirect to the `https` scheme.
        pub https: bool,
        /// Replaces the scheme.
        pub scheme: Option<Str>,
        /// Replaces the host.
        pub host: Option<Str>,
        /// Replaces the port.
        pub port: Option<u16>,
        /// Replaces the path. It may include a query.
        pub path: Option<Str>,
        /// Replaces the part of the path that the route matched.
        pub prefix: Option<Str>,
        /// Whether to drop the request's query from the redirect URL.
        pub strip_query: bool,
    }

    /// An injected delay and an injected abort, each with the share of requests that it affects.
    #[derive(Copy, PartialOrd, Ord)]
    #[allow(missing_docs, reason = "self-explanatory")]
    pub struct Fault {
        pub delay: Option<(Duration, Ppm)>,
        pub abort: Option<(Status, Ppm)>,
    }

    /// A CORS policy. The string fields hold ready-made `Access-Control-*` header values, and are empty if unset.
    #[allow(missing_docs, reason = "the `Access-Control-*` headers")]
    pub struct Cors {
        /// The allowed origins. A matcher that accepts the string `*` allows every origin.
        pub origins: Vec<Text>,
        pub allow_methods: Str,
        pub allow_headers: Str,
        pub expose_headers: Str,
        pub max_age: Str,
        pub allow_credentials: bool,
        /// Whether the proxy responds to preflights from disallowed origins instead of forwarding them.
        pub answer_unmatched: bool,
    }

    /// A token bucket.
    #[derive(Copy)]
    pub struct RateLimit {
        /// Tokens added each second.
        pub per_second: u32,
        /// The bucket's capacity.
        pub burst: u32,
        /// Whether each caller identity has its own bucket.
        pub per_caller: bool,
    }
}

impl Ppm {
    /// 100 percent.
    pub const ALL: Self = Self(1_000_000);
}

impl RateLimit {
    /// Maximum per-caller buckets for one limit. The least recently used bucket is evicted.
    pub const CALLERS_MAX: u32 = 10_000;
}

impl Default for PathMatch {
    fn default() -> Self {
        Self::Prefix(Str::new_static("/"))
    }
}

impl Default for Action {
    fn default() -> Self {
        Self::Respond(403, Str::default())
    }
}

impl Default for Destination {
    fn default() -> Self {
        Self::Cluster(Str::default())
    }
}

impl Fault {
    /// Returns the [`FAULT_HEADER`](crate::FAULT_HEADER) value for this fault. It must be stable across releases.
    pub fn label(self) -> String {
        let delay = self.delay.map(|(fixed, share)| format!("delay={}ns/{}ppm", fixed.as_nanos(), share.0));
        let abort = self.abort.map(|(status, share)| match status {
            Status::Http(code) => format!("http={code}/{}ppm", share.0),
            Status::Grpc(code) => format!("grpc={code}/{}ppm", share.0),
        });
        Vec::from_iter(delay.into_iter().chain(abort)).join(";")
    }
}
