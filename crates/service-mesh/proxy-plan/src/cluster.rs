//! Clusters and their endpoints.

use crate::{Address, ClientTls, Lifetime, Ppm};
use std::time::Duration;
use types::Str;

plans! {
    /// Where the endpoints of a cluster come from.
    #[derive(Default)]
    pub enum Discovery {
        /// No endpoints. The cluster exists only so that routes and failover can refer to it.
        #[default]
        Empty,
        /// One fixed address.
        Static(Address),
        /// The endpoints come from the [`Endpoints`] resource that has the cluster's name.
        /// While it is missing, the previous endpoints are kept.
        Catalog,
        /// The proxy resolves host names.
        Dns {
            /// The endpoint groups whose host names the proxy resolves.
            groups: Vec<Group>,
            /// Whether all of a name's addresses share the traffic. Otherwise one gets it, and the built-in proxy falls back on the others.
            all: bool,
            /// Whether Envoy marks the cluster ready before its names resolve. The built-in proxy always does.
            background: bool,
        },
        /// The address that the client dialed.
        OriginalDestination,
        /// An aggregate cluster: traffic goes to the first of the named clusters that has a healthy endpoint.
        Failover(Vec<Str>),
        /// The AWS Lambda endpoint of a region. Only Envoy can call it.
        Lambda(Str),
    }

    /// The HTTP version of upstream requests.
    #[derive(Copy, Default)]
    #[allow(missing_docs, reason = "self-explanatory")]
    pub enum UpstreamProtocol {
        #[default]
        Http1,
        Http2,
        /// The same version as the downstream request.
        Downstream,
    }

    /// A load balancer.
    #[derive(Copy)]
    #[allow(missing_docs, reason = "the values of `LoadBalancer.Policy`")]
    pub enum Balancer {
        RoundRobin,
        /// Least request, with the number of endpoints to compare.
        LeastRequest(Option<u32>),
        Random,
        /// Ring hash, with the minimum and maximum size of Envoy's ring if configured.
        RingHash(Option<(Option<u64>, Option<u64>)>),
        Maglev,
    }
}

sparse_plans! {
    /// How a proxy calls one destination.
    pub struct Cluster {
        /// The name, unique among the proxy's clusters.
        pub name: Str,
        /// The source of the cluster's endpoints.
        pub discovery: Discovery,
        /// The TLS settings of upstream connections; `None` for plaintext.
        pub tls: Option<Box<ClientTls>>,
        /// The connect timeout, including the TLS handshake.
        pub connect_timeout: Option<Duration>,
        /// Circuit breakers. `None` and unset limits both mean the defaults.
        pub breakers: Option<Breakers>,
        /// The outlier detection settings; `None` turns it off.
        pub ejection: Option<Ejection>,
        /// The panic threshold: below this percentage of healthy endpoints, all endpoints are used.
        pub panic_percent: Option<u32>,
        /// The load balancer; `None` for round robin.
        pub balancer: Option<Balancer>,
        /// Slow start, which applies only to round robin and least request.
        pub warm_up: Option<WarmUp>,
        /// Whether endpoint groups have locality [weights](Group::share).
        pub weighs_localities: bool,
        /// The HTTP version.
        pub protocol: UpstreamProtocol,
        /// Settings of the HTTP connection pool.
        pub pool: HttpPool,
        /// The TCP keepalive settings; `None` sends no keepalives.
        pub keepalive: Option<Keepalive>,
    }

    /// Circuit breakers.
    #[derive(Copy)]
    pub struct Breakers {
        /// Maximum open connections.
        pub connections: Option<u32>,
        /// Maximum requests waiting for a connection.
        pub pending_requests: Option<u32>,
        /// Maximum requests in flight.
        pub requests: Option<u32>,
        /// Maximum retries in flight.
        pub retries: Option<u32>,
        /// A retry budget, which overrides `retries`.
        pub retry_budget: Option<RetryBudget>,
    }

    /// A limit on concurrent retries that is proportional to the number of active requests.
    #[derive(Copy)]
    pub struct RetryBudget {
        /// The allowed retries, as a share of pending and in-flight requests.
        pub share: Option<Ppm>,
        /// The number of concurrent retries that are always allowed.
        pub min: Option<u32>,
    }

    /// Outlier detection.
    #[derive(Copy)]
    pub struct Ejection {
        /// How often ejected endpoints are considered for return to the load balancer.
        pub interval: Option<Duration>,
        /// The base ejection time, which is multiplied by the number of recent ejections.
        pub base_time: Option<Duration>,
        /// Consecutive 5xx responses or connection failures that eject an endpoint.
        pub failures: Option<u32>,
        /// The percentage chance that reaching `failures` ejects an endpoint.
        pub enforcing_failures: Option<u32>,
        /// Consecutive 502, 503 or 504 responses that eject an endpoint. `None` disables this check.
        pub gateway_errors: Option<u32>,
        /// The percentage chance that reaching `gateway_errors` ejects an endpoint; `None` for 100. Only for Envoy.
        #[serde(skip)]
        pub enforcing_gateway_errors: Option<u32>,
        /// Consecutive connection failures, resets or timeouts that eject an endpoint. If set, such errors do not count towards `failures`
        /// or `gateway_errors`.
        pub local_failures: Option<u32>,
        /// The maximum percentage of endpoints that may be ejected at the same time.
        pub max_percent: Option<u32>,
        /// Whether the settings come from a destination policy. If so, Envoy's success-rate ejection is disabled, and one endpoint
        /// may always be ejected unless `max_percent` is set.
        pub by_policy: bool,
    }

    /// Slow start settings, which raise the weight of a new endpoint gradually.
    #[derive(Copy)]
    pub struct WarmUp {
        /// The time until an endpoint reaches its full weight.
        pub duration: Duration,
        /// The initial fraction of an endpoint's weight.
        pub min_share: Option<Ppm>,
        /// The ramp's aggression, in ten-thousandths. Above 1.0, the weight rises faster at first.
        pub aggression: Option<u64>,
    }

    /// Limits of each HTTP connection.
    #[derive(Copy)]
    pub struct HttpPool {
        /// The idle timeout and maximum connection duration.
        pub lifetime: Lifetime,
        /// Maximum requests per connection.
        pub requests: Option<u32>,
        /// Maximum concurrent HTTP/2 streams.
        pub streams: Option<u32>,
    }

    /// TCP keepalive settings. A field that is `None` uses the operating system's default.
    #[derive(Copy)]
    #[allow(missing_docs, reason = "the socket options")]
    pub struct Keepalive {
        pub time_seconds: Option<u32>,
        pub interval_seconds: Option<u32>,
        pub probes: Option<u32>,
    }

    /// The endpoints of a cluster.
    pub struct Endpoints {
        /// The cluster's name.
        pub cluster: Str,
        /// The endpoint groups, sorted by priority.
        pub groups: Vec<Group>,
    }

    /// Endpoints with the same priority and locality weight.
    pub struct Group {
        /// The group's priority level, numbered from 0 without gaps. Only the lowest level with a healthy endpoint gets traffic.
        pub priority: u32,
        /// The locality pattern that the group matches, and the group's weight within its priority level.
        pub share: Option<(Str, u32)>,
        /// The group's endpoints.
        pub endpoints: Vec<Endpoint>,
    }

    /// An endpoint of a cluster: a service instance or a gateway.
    pub struct Endpoint {
        /// An IP address, or a host name with [`Discovery::Dns`].
        pub host: Str,
        /// The port.
        pub port: u16,
        /// Whether health checks consider the endpoint healthy.
        pub healthy: bool,
        /// The load balancing weight, at least 1.
        pub weight: u32,
    }
}
