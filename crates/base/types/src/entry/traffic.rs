//! Traffic policy: per-route settings such as retries and faults, and per-upstream settings such as connection limits.
#![allow(missing_docs, reason = "fields are those of the public API, whose reference explains them")]

use super::{Decimal, LoadBalancer, Span, fields::record};
use crate::{names::Str, record::Map};
use std::collections::BTreeMap;

record!(
    /// An injected delay.
    FaultDelay {
        fixed: Span = "Fixed" omit,
        /// Defaults to 100.
        percent: Option<Decimal> = "Percent" omit,
    }
);
record!(
    /// An injected error.
    FaultAbort {
        status: u32 = "Status" omit,
        /// The name of a gRPC status code, such as `UNAVAILABLE`.
        grpc_status: Str = "GRPCStatus" | "grpc_status" omit,
        /// Defaults to 100.
        percent: Option<Decimal> = "Percent" omit,
    }
);
record!(
    /// Fault injection.
    Fault {
        delay: Option<FaultDelay> = "Delay" omit,
        abort: Option<FaultAbort> = "Abort" omit,
        /// The proxy that injects the fault: `caller` (the default) or `callee`.
        at: Str = "At" omit,
    }
);
record!(
    /// A service that receives a copy of requests.
    Mirror {
        service: Str = "Service" omit,
        service_subset: Str = "ServiceSubset" | "service_subset" omit,
        namespace: Str = "Namespace" omit,
        partition: Str = "Partition" omit,
        /// Defaults to 100.
        percent: Option<Decimal> = "Percent" omit,
    }
);
record!(
    /// Exponential backoff between retries.
    RouteBackOff {
        base_interval: Span = "BaseInterval" | "base_interval" omit,
        /// Defaults to ten times the base interval.
        max_interval: Span = "MaxInterval" | "max_interval" omit,
    }
);
record!(
    /// A path rewrite by regular expression.
    RegexRewrite {
        pattern: Str = "Pattern" omit,
        substitution: Str = "Substitution" omit,
    }
);
record!(
    /// An HTTP redirect. Unset parts are taken from the request.
    HttpRedirect {
        scheme: Str = "Scheme" omit,
        host: Str = "Host" omit,
        port: u32 = "Port" omit,
        path: Str = "Path" omit,
        prefix_rewrite: Str = "PrefixRewrite" | "prefix_rewrite" omit,
        strip_query: bool = "StripQuery" | "strip_query" omit,
        /// Defaults to 301.
        status: u32 = "Status" omit,
    }
);
record!(
    /// A response that the proxy sends itself.
    DirectResponse {
        status: u32 = "Status" omit,
        body: Str = "Body" omit,
    }
);
record!(
    /// An allowed CORS origin.
    OriginMatch {
        exact: Str = "Exact" omit,
        prefix: Str = "Prefix" omit,
        regex: Str = "Regex" omit,
    }
);
record!(
    /// A CORS policy.
    Cors {
        allow_origins: Vec<OriginMatch> = "AllowOrigins" | "allow_origins" omit,
        allow_methods: Vec<Str> = "AllowMethods" | "allow_methods" omit,
        allow_headers: Vec<Str> = "AllowHeaders" | "allow_headers" omit,
        expose_headers: Vec<Str> = "ExposeHeaders" | "expose_headers" omit,
        max_age: Span = "MaxAge" | "max_age" omit,
        allow_credentials: bool = "AllowCredentials" | "allow_credentials" omit,
        /// The proxy answers preflight requests from disallowed origins itself, instead of forwarding them.
        ignore_unmatched_preflights: bool = "IgnoreUnmatchedPreflights" | "ignore_unmatched_preflights" omit,
    }
);
record!(
    /// The retry settings that Consul lacks.
    RetryOptions {} added {
        per_try_timeout: Span = "PerTryTimeout" | "per_try_timeout" praetor => packed(1),
        back_off: Option<RouteBackOff> = "RetryBackOff" | "retry_back_off" praetor => packed(2),
        /// Retries prefer instances that have not been tried.
        other_hosts: bool = "RetryOtherHosts" | "retry_other_hosts" | "RetryElsewhere" praetor => packed(3),
    }
);
record!(
    /// The fields that a `service-router` destination and an `http-route` filter share.
    RoutePolicy {} added {
        retry: RetryOptions = "" flat => packed(1),
        fault: Option<Fault> = "Fault" praetor => packed(2),
        mirrors: Vec<Mirror> = "Mirrors" praetor => packed(3),
        host_rewrite: Str = "HostRewrite" | "host_rewrite" praetor => packed(4),
        path_regex_rewrite: Option<RegexRewrite> = "PathRegexRewrite" | "path_regex_rewrite" praetor => packed(5),
        redirect: Option<HttpRedirect> = "Redirect" praetor => packed(6),
        direct_response: Option<DirectResponse> = "DirectResponse" | "direct_response" | "Answer" praetor => packed(7),
        cors: Option<Cors> = "CORS" praetor => packed(8),
    }
);
record!(
    /// Callers that a route applies to. Unset fields match any caller.
    RouteCaller {
        name: Str = "Name" omit,
        namespace: Str = "Namespace" omit,
        /// A subset that the caller must belong to, as defined by the calling service's resolver.
        subset: Str = "Subset" omit,
        /// Service metadata that the caller's instance must have.
        meta: Map = "Meta" omit,
    }
);
record!(
    /// Default timeouts and retries of routes. A negative value disables a timeout.
    RouteDefaults {
        request_timeout: Span = "RequestTimeout" | "request_timeout" omit,
        idle_timeout: Span = "IdleTimeout" | "idle_timeout" omit,
        num_retries: u32 = "NumRetries" | "num_retries" omit,
        retry_on: Vec<Str> = "RetryOn" | "retry_on" omit,
        retry_on_status_codes: Vec<u32> = "RetryOnStatusCodes" | "retry_on_status_codes" omit,
        retry: RetryOptions = "" flat,
    }
);

record!(
    /// Limits of each calling proxy's connection pool.
    PoolLimits {
        max_connections: Option<u32> = "MaxConnections" | "max_connections" omit,
        max_pending_requests: Option<u32> = "MaxPendingRequests" | "max_pending_requests" omit,
        max_concurrent_requests: Option<u32> = "MaxConcurrentRequests" | "max_concurrent_requests" omit,
        max_retries: Option<u32> = "MaxRetries" | "max_retries" omit,
        max_requests_per_connection: u32 = "MaxRequestsPerConnection" | "max_requests_per_connection" omit,
        max_concurrent_streams: u32 = "MaxConcurrentStreams" | "max_concurrent_streams" omit,
        idle_timeout: Span = "IdleTimeout" | "idle_timeout" omit,
        max_connection_duration: Span = "MaxConnectionDuration" | "max_connection_duration" omit,
        /// Whether an unset `MaxConnections`, `MaxPendingRequests`,
        /// `MaxConcurrentRequests` or `MaxRetries` means unlimited instead of Envoy's default.
        unlimited: bool = "Unlimited" omit,
    }
);
record!(
    /// Ejection of failing instances.
    OutlierDetection {
        disabled: bool = "Disabled" | "Off" omit,
        interval: Span = "Interval" omit,
        /// The number of consecutive 5xx responses or failed connections that ejects an instance; 0 disables this rule.
        max_failures: Option<u32> = "MaxFailures" | "max_failures" omit,
        consecutive_gateway_errors: u32 = "ConsecutiveGatewayErrors" | "consecutive_gateway_errors" omit,
        /// The number of consecutive connection failures that ejects an instance. If set, they are counted apart from 5xx responses.
        consecutive_local_failures: u32 = "ConsecutiveLocalFailures" | "consecutive_local_failures" omit,
        base_ejection_time: Span = "BaseEjectionTime" | "base_ejection_time" omit,
        max_ejection_percent: Option<u32> = "MaxEjectionPercent" | "max_ejection_percent" omit,
        /// The panic threshold: below this percentage of healthy instances, all instances are used.
        min_health_percent: u32 = "MinHealthPercent" | "min_health_percent" omit,
    }
);
record!(
    /// Slow start of new instances.
    WarmUp {
        duration: Span = "Duration" omit,
        min_percent: Option<Decimal> = "MinPercent" | "min_percent" omit,
        aggression: Option<Decimal> = "Aggression" omit,
    }
);
record!(
    /// A limit on concurrent retries, as a percentage of the active requests.
    RetryBudget {
        percent: Option<Decimal> = "Percent" omit,
        min_concurrency: Option<u32> = "MinConcurrency" | "min_concurrency" omit,
    }
);
record!(
    /// TCP keepalive of upstream connections.
    TcpKeepalive {
        time: Span = "Time" omit,
        interval: Span = "Interval" omit,
        probes: u32 = "Probes" omit,
    }
);
record!(
    /// Upstream settings for all callers of a service or subset.
    DestinationPolicy {
        connect_timeout: Span = "ConnectTimeout" | "connect_timeout" omit,
        limits: Option<PoolLimits> = "Limits" omit,
        outlier_detection: Option<OutlierDetection> = "OutlierDetection" | "outlier_detection" | "PassiveHealthCheck" omit,
        load_balancer: Option<LoadBalancer> = "LoadBalancer" | "load_balancer" omit,
        warm_up: Option<WarmUp> = "WarmUp" | "warm_up" omit,
        retry_budget: Option<RetryBudget> = "RetryBudget" | "retry_budget" omit,
        tcp_keepalive: Option<TcpKeepalive> = "TCPKeepalive" | "tcp_keepalive" omit,
    }
);
record!(
    /// Shares of traffic by locality. A locality is `REGION/ZONE`, where either part may be `*`.
    LocalityDistribution {
        from: Str = "From" omit,
        /// The percentage of traffic for each destination locality. The values add up to 100.
        to: BTreeMap<Str, u32> = "To" omit,
    }
);
record!(
    /// The region that callers prefer when their own region has no healthy instance.
    RegionFailover {
        from: Str = "From" omit,
        to: Str = "To" omit,
    }
);

record!(
    /// Inbound settings of one application port.
    PortSettings {
        port: u32 = "Port" omit,
        mutual_tls_mode: Str = "MutualTLSMode" | "mutual_tls_mode" omit,
    }
);
record!(
    /// OpenTelemetry tracing.
    Tracing {
        /// `HOST:PORT` of an OTLP/gRPC collector, or the URL of an OTLP/HTTP collector.
        address: Str = "Address" omit,
        /// Percentage of requests to trace.
        sampling: Option<Decimal> = "Sampling" omit,
        /// Attributes of every span.
        tags: Map = "Tags" omit,
    }
);
