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

    /// A test of the path, without its query.
    #[allow(missing_docs, reason = "self-explanatory")]
    pub enum PathMatch {
        Prefix(Str),
        Exact(Str),
        Regex(Pattern),
    }

    /// A test of a header or query parameter.
    #[derive(Default)]
    pub enum ValueMatch {
        /// It is there.
        #[default]
        Present,
        /// Its value passes the test.
        Text(Text),
        /// Its value is one of these.
        OneOf(Vec<Str>),
    }

    /// What a route does.
    pub enum Action {
        /// Sends the request to a cluster.
        Forward(Box<Forward>),
        /// Answers with a `Location`.
        Redirect(Box<Redirect>),
        /// Answers with a status and a body.
        Respond(u16, Str),
    }

    /// The clusters of a route.
    pub enum Destination {
        /// One cluster.
        Cluster(Str),
        /// Several, by weight.
        Weighted(Vec<Share>),
    }

    /// A change of the path.
    pub enum PathRewrite {
        /// Replaces the part that the route matched.
        Prefix(Str),
        /// Replaces each match, and keeps the query.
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
        /// A reset before any of the request was sent. Only an `http-route` can name it.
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

    /// A part of a request by which a hash balancer chooses.
    pub enum HashKey {
        /// The client's address.
        SourceIp,
        /// A header.
        Header(Str),
        /// A query parameter.
        Query(Str),
        /// A cookie.
        Cookie {
            /// Its name.
            name: Str,
            /// With a lifetime, a missing cookie is set. Zero is a session cookie.
            ttl: Option<Duration>,
            /// Empty for none.
            path: Str,
        },
    }

    /// One input of a hash balancer.
    pub struct HashPolicy {
        /// What is hashed.
        pub key: HashKey,
        /// Later policies are skipped once there is a hash.
        pub terminal: bool,
    }

    /// The status of an injected abort.
    #[derive(Copy, PartialOrd, Ord)]
    #[allow(missing_docs, reason = "self-explanatory")]
    pub enum Status {
        Http(u16),
        Grpc(u32),
    }

    /// What a route of an API gateway requires.
    pub enum RouteAccess {
        /// These rules allow the request.
        Rules(Access),
        /// Its tokens meet this condition.
        Tokens(Condition),
    }
}

sparse_plans! {
    /// The routes of a listener.
    pub struct RouteTable {
        /// Unique among the proxy's named tables.
        pub name: Str,
        /// The authority selects one: by name, else by the longest `*suffix`, else by the longest `prefix*`, else `*`.
        pub hosts: Vec<VirtualHost>,
        /// The authority is matched without its port.
        pub ignore_port: bool,
        /// The rules of an API gateway's listener.
        pub access: Option<Box<Access>>,
        /// Whether Envoy rejects the table if a cluster is missing. The built-in proxy fails only the requests to that cluster.
        pub validate_clusters: Option<bool>,
    }

    /// The routes of some authorities.
    pub struct VirtualHost {
        /// Names it in Envoy's configuration.
        pub name: Str,
        /// The authorities, ignoring case.
        pub domains: Vec<Str>,
        /// The first that matches applies.
        pub routes: Vec<Route>,
        /// Applied after those of the route.
        pub headers: Headers,
        /// The intentions of the service.
        pub intentions: Option<Box<Guard>>,
        /// For routes without their own. They share it.
        pub rate_limit: Option<RateLimit>,
        /// The faults that callers may ask for by their [label](Fault::label).
        pub callee_faults: Vec<Fault>,
    }

    /// One route.
    pub struct Route {
        /// Which requests it takes.
        pub matches: RouteMatch,
        /// What it does with them.
        pub action: Action,
        /// Applied after those of a weighted cluster.
        pub headers: Headers,
        /// Injected by this proxy.
        pub fault: Option<Box<Fault>>,
        /// Its CORS policy.
        pub cors: Option<Box<Cors>>,
        /// What it requires of a request.
        pub access: Option<Box<RouteAccess>>,
        /// Nothing reads the tokens of its requests.
        pub skip_jwt: bool,
        /// Replaces that of the virtual host.
        pub rate_limit: Option<RateLimit>,
    }

    /// Conditions on a request, all of which must hold.
    pub struct RouteMatch {
        /// The path.
        pub path: PathMatch,
        /// A prefix or an exact path ignores ASCII case.
        pub ignore_case: bool,
        /// Headers, including `:method`, `:authority` and `:path`.
        pub headers: Vec<NamedMatch>,
        /// Query parameters, by their first value.
        pub query: Vec<NamedMatch>,
    }

    /// A condition on a header or query parameter.
    pub struct NamedMatch {
        /// Its name.
        pub name: Str,
        /// The test.
        pub value: ValueMatch,
        /// Inverts the result, except that a missing header never matches a value.
        pub invert: bool,
    }

    /// Header changes in both directions.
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
        /// Its name.
        pub name: Str,
        /// A format string with Envoy's command operators.
        pub value: Str,
        /// Earlier values are removed.
        pub replace: bool,
    }

    /// How a request is forwarded.
    pub struct Forward {
        /// Where to.
        pub to: Destination,
        /// From the end of the request to the end of the response. Zero is no limit.
        pub timeout: Option<Duration>,
        /// Without progress in either direction. Zero is no limit.
        pub idle_timeout: Option<Duration>,
        /// `None` never retries.
        pub retry: Option<Box<Retry>>,
        /// A change of the path.
        pub path: Option<Box<PathRewrite>>,
        /// Replaces the authority.
        pub host: Option<Str>,
        /// Whether the authority is replaced by the upstream's host name, if it has one.
        pub auto_host: Option<bool>,
        /// Clusters that also get a share of the requests.
        pub mirrors: Vec<(Str, Ppm)>,
        /// The inputs of a hash balancer.
        pub hash: Vec<HashPolicy>,
        /// A missing cluster is answered with 500 instead of 503.
        pub missing_cluster_is_500: bool,
    }

    /// One of several clusters.
    pub struct Share {
        /// Its name.
        pub cluster: Str,
        /// Relative to the others.
        pub weight: u32,
        /// Changes for its requests.
        pub headers: Headers,
        /// Replaces the authority, also that of the route.
        pub host: Option<Str>,
    }

    /// When a request is sent again.
    pub struct Retry {
        /// The reasons.
        pub on: Vec<RetryOn>,
        /// For [`RetryOn::RetriableStatusCodes`].
        pub status_codes: Vec<u32>,
        /// Tries after the first.
        pub retries: Option<u32>,
        /// Until the response begins.
        pub per_try_timeout: Option<Duration>,
        /// The pause before a retry.
        pub back_off: Option<BackOff>,
        /// A retry avoids the instances that were tried.
        pub other_hosts: bool,
    }

    /// An exponential pause with jitter.
    #[derive(Copy)]
    #[allow(missing_docs, reason = "self-explanatory")]
    pub struct BackOff {
        pub base: Option<Duration>,
        pub max: Option<Duration>,
    }

    /// A redirect. It takes its unset parts from the request.
    pub struct Redirect {
        /// 301, 302, 303, 307 or 308.
        pub status: u16,
        /// The scheme becomes `https`.
        pub https: bool,
        /// Another scheme.
        pub scheme: Option<Str>,
        /// Another host.
        pub host: Option<Str>,
        /// Another port.
        pub port: Option<u16>,
        /// Another path, which may have a query.
        pub path: Option<Str>,
        /// Replaces the part of the path that the route matched.
        pub prefix: Option<Str>,
        /// The request's query is dropped.
        pub strip_query: bool,
    }

    /// A delay and an abort, each with its share of the requests.
    #[derive(Copy, PartialOrd, Ord)]
    #[allow(missing_docs, reason = "self-explanatory")]
    pub struct Fault {
        pub delay: Option<(Duration, Ppm)>,
        pub abort: Option<(Status, Ppm)>,
    }

    /// A CORS policy. The lists are header values, and empty if unset.
    #[allow(missing_docs, reason = "the `Access-Control-*` headers")]
    pub struct Cors {
        /// A test that `*` passes allows every origin.
        pub origins: Vec<Text>,
        pub allow_methods: Str,
        pub allow_headers: Str,
        pub expose_headers: Str,
        pub max_age: Str,
        pub allow_credentials: bool,
        /// Preflights from other origins are answered instead of forwarded.
        pub answer_unmatched: bool,
    }

    /// A token bucket.
    #[derive(Copy)]
    pub struct RateLimit {
        /// Tokens added each second.
        pub per_second: u32,
        /// Its capacity.
        pub burst: u32,
        /// Each identity has a bucket of its own.
        pub per_caller: bool,
    }
}

impl Ppm {
    /// 100 percent.
    pub const ALL: Self = Self(1_000_000);
}

impl RateLimit {
    /// Most callers with a bucket of their own, per limit. The least recently used is evicted.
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
    /// The value of [`FAULT_HEADER`](crate::FAULT_HEADER) that names it. Proxies of different releases must agree on it.
    pub fn label(self) -> String {
        let delay = self.delay.map(|(fixed, share)| format!("delay={}ns/{}ppm", fixed.as_nanos(), share.0));
        let abort = self.abort.map(|(status, share)| match status {
            Status::Http(code) => format!("http={code}/{}ppm", share.0),
            Status::Grpc(code) => format!("grpc={code}/{}ppm", share.0),
        });
        Vec::from_iter(delay.into_iter().chain(abort)).join(";")
    }
}
