//! Clusters and their endpoints.

use crate::{Address, ClientTls, Lifetime, Ppm};
use std::time::Duration;
use types::Str;

plans! {
    /// Where the endpoints of a cluster come from.
    #[derive(Default)]
    pub enum Discovery {
        /// It has none. It exists so that routes and failover can name it.
        #[default]
        Empty,
        /// One fixed address.
        Static(Address),
        /// The [`Endpoints`] of its name. While those are unknown, the previous ones stay.
        Catalog,
        /// The proxy resolves host names.
        Dns {
            /// The host names.
            groups: Vec<Group>,
            /// Every address of a name is an endpoint, not only the first.
            all: bool,
            /// Envoy starts the cluster before its names are resolved. The built-in proxy always does.
            background: bool,
        },
        /// The address that the client dialed.
        OriginalDestination,
        /// The first of these clusters that has a healthy endpoint.
        Failover(Vec<Str>),
        /// The AWS Lambda endpoint of a region. Only Envoy can call it.
        Lambda(Str),
    }

    /// The HTTP version towards a cluster.
    #[derive(Copy, Default)]
    #[allow(missing_docs, reason = "self-explanatory")]
    pub enum UpstreamProtocol {
        #[default]
        Http1,
        Http2,
        /// That of the request.
        Downstream,
    }

    /// A load balancer.
    #[derive(Copy)]
    #[allow(missing_docs, reason = "the values of `LoadBalancer.Policy`")]
    pub enum Balancer {
        RoundRobin,
        /// With the number of endpoints to compare.
        LeastRequest(Option<u32>),
        Random,
        /// With the minimum and maximum size of Envoy's ring, if it is configured.
        RingHash(Option<(Option<u64>, Option<u64>)>),
        Maglev,
    }
}

sparse_plans! {
    /// How a proxy calls one destination.
    pub struct Cluster {
        /// Unique among the proxy's clusters.
        pub name: Str,
        /// Where its endpoints come from.
        pub discovery: Discovery,
        /// `None` for plaintext.
        pub tls: Option<Box<ClientTls>>,
        /// Includes the TLS handshake.
        pub connect_timeout: Option<Duration>,
        /// `None` and empty limits both mean the defaults.
        pub breakers: Option<Breakers>,
        /// `None` turns outlier detection off.
        pub ejection: Option<Ejection>,
        /// With a smaller percentage of healthy endpoints, all endpoints are used.
        pub panic_percent: Option<u32>,
        /// `None` is round robin.
        pub balancer: Option<Balancer>,
        /// Only with round robin or least request.
        pub warm_up: Option<WarmUp>,
        /// Its groups have [shares](Group::share).
        pub weighs_localities: bool,
        /// The HTTP version.
        pub protocol: UpstreamProtocol,
        /// Limits of each HTTP connection.
        pub pool: HttpPool,
        /// `None` sends no TCP keepalives.
        pub keepalive: Option<Keepalive>,
    }

    /// Circuit breakers.
    #[derive(Copy)]
    pub struct Breakers {
        /// Open connections.
        pub connections: Option<u32>,
        /// Requests that wait for a connection.
        pub pending_requests: Option<u32>,
        /// Requests in flight.
        pub requests: Option<u32>,
        /// Retries in flight.
        pub retries: Option<u32>,
        /// Replaces `retries`.
        pub retry_budget: Option<RetryBudget>,
    }

    /// A limit on retries in flight that grows with the requests.
    #[derive(Copy)]
    pub struct RetryBudget {
        /// Of the pending requests and those in flight.
        pub share: Option<Ppm>,
        /// Retries that are always allowed.
        pub min: Option<u32>,
    }

    /// Outlier detection.
    #[derive(Copy)]
    pub struct Ejection {
        /// How often ejected endpoints are reviewed.
        pub interval: Option<Duration>,
        /// Multiplied by the number of recent ejections.
        pub base_time: Option<Duration>,
        /// Consecutive 5xx responses or connection failures that eject an endpoint.
        pub failures: Option<u32>,
        /// The chance in percent that `failures` ejects it.
        pub enforcing_failures: Option<u32>,
        /// The same number for 502, 503 and 504. `None` is off.
        pub gateway_errors: Option<u32>,
        /// The same for connection failures, resets and timeouts, which then count only here. `None` is off.
        pub local_failures: Option<u32>,
        /// Of the endpoints that may be ejected at once.
        pub max_percent: Option<u32>,
        /// A policy lists all rules, so Envoy's ejection by success rate is off. Without `max_percent`, one endpoint may always be ejected.
        pub by_policy: bool,
    }

    /// Raises the weight of a new endpoint gradually.
    #[derive(Copy)]
    pub struct WarmUp {
        /// Until it has its full weight.
        pub duration: Duration,
        /// Of its weight at the start.
        pub min_share: Option<Ppm>,
        /// In ten-thousandths. Above one, the weight rises faster at first.
        pub aggression: Option<u64>,
    }

    /// Limits of each HTTP connection.
    #[derive(Copy)]
    pub struct HttpPool {
        /// Its idle and total time.
        pub lifetime: Lifetime,
        /// Requests in all.
        pub requests: Option<u32>,
        /// HTTP/2 streams at once.
        pub streams: Option<u32>,
    }

    /// TCP keepalives. `None` is the system's setting.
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
        /// By priority.
        pub groups: Vec<Group>,
    }

    /// Endpoints at the same distance.
    pub struct Group {
        /// Only the lowest priority with a healthy endpoint gets traffic. Priorities start at 0 and have no gaps.
        pub priority: u32,
        /// The locality pattern of the group, and its weight within the priority.
        pub share: Option<(Str, u32)>,
        /// Its members.
        pub endpoints: Vec<Endpoint>,
    }

    /// One instance or gateway.
    pub struct Endpoint {
        /// An IP address, or a host name with [`Discovery::Dns`].
        pub host: Str,
        /// Its port.
        pub port: u16,
        /// By its health checks.
        pub healthy: bool,
        /// At least 1.
        pub weight: u32,
    }
}
