//! service-defaults, proxy-defaults, and types shared by several kinds.
#![allow(missing_docs, reason = "fields are those of the public API, whose reference explains them")]

use super::{
    DestinationPolicy, LocalityDistribution, PortSettings, RegionFailover, RouteDefaults, ServiceRef,
    Tracing,
    fields::{fields, record},
};
use crate::{
    entry::Nanos,
    names::{Opaque, Str},
    record::{
        AccessLogs, EnvoyExtension, ExposeConfig, ExposePath, Map, MeshGatewayConfig, TransparentProxy,
    },
};

fields!(TransparentProxy {
    outbound_listener_port: "OutboundListenerPort" | "outbound_listener_port" omit,
    dialed_directly: "DialedDirectly" | "dialed_directly" omit,
});
fields!(MeshGatewayConfig { mode: "Mode" omit, });
fields!(ExposePath {
    listener_port: "ListenerPort" | "listener_port" omit,
    path: "Path" omit,
    local_path_port: "LocalPathPort" | "local_path_port" omit,
    protocol: "Protocol" omit,
    parsed_from_check: "ParsedFromCheck" | "parsed_from_check" omit,
});
fields!(ExposeConfig {
    checks: "Checks" omit,
    paths: "Paths" omit,
});
fields!(AccessLogs {
    enabled: "Enabled" omit,
    disable_listener_logs: "DisableListenerLogs" | "disable_listener_logs" omit,
    kind: "Type" omit,
    path: "Path" omit,
    json_format: "JSONFormat" | "json_format" omit,
    text_format: "TextFormat" | "text_format" omit,
});
fields!(EnvoyExtension {
    name: "Name" keep,
    required: "Required" keep,
    arguments: "Arguments" keep,
    consul_version: "ConsulVersion" keep,
    envoy_version: "EnvoyVersion" keep,
});

record!(
    /// Outlier detection of an upstream.
    PassiveHealthCheck {
        interval: Nanos = "Interval" omit,
        max_failures: u32 = "MaxFailures" | "max_failures" omit,
        enforcing_consecutive_5xx: Option<u32> = "EnforcingConsecutive5xx" | "enforcing_consecutive_5xx" omit,
        max_ejection_percent: Option<u32> = "MaxEjectionPercent" | "max_ejection_percent" omit,
        base_ejection_time: Option<Nanos> = "BaseEjectionTime" | "base_ejection_time" omit,
    } added {
        /// Takes precedence over `max_failures`.
        consecutive_5xx: Option<u32> = "Consecutive5xx" | "consecutive_5xx" consul => optional(1, format = 6),
        consecutive_gateway_failure: Option<u32> = "ConsecutiveGatewayFailure" | "consecutive_gateway_failure" consul
            => optional(2, format = 6),
        enforcing_consecutive_gateway_failure: Option<u32>
            = "EnforcingConsecutiveGatewayFailure" | "enforcing_consecutive_gateway_failure" consul => optional(3, format = 6),
    }
);

record!(
    /// Circuit breakers of an upstream.
    UpstreamLimits {
        max_connections: Option<i64> = "MaxConnections" | "max_connections" omit,
        max_pending_requests: Option<i64> = "MaxPendingRequests" | "max_pending_requests" omit,
        max_concurrent_requests: Option<i64> = "MaxConcurrentRequests" | "max_concurrent_requests" omit,
    } added {
        passive_health_check: Option<PassiveHealthCheck> = "PassiveHealthCheck" | "passive_health_check" consul
            => optional(1, format = 6),
    }
);

record!(
    /// Settings for one upstream, or defaults for all upstreams.
    UpstreamSettings {
        name: ServiceRef = "Name" flat,
        peer: Str = "Peer" keep,
        envoy_listener_json: Str = "EnvoyListenerJSON" | "envoy_listener_json" omit,
        envoy_cluster_json: Str = "EnvoyClusterJSON" | "envoy_cluster_json" omit,
        protocol: Str = "Protocol" omit,
        connect_timeout_ms: i64 = "ConnectTimeoutMs" | "connect_timeout_ms" omit,
        limits: Option<UpstreamLimits> = "Limits" omit,
        passive_health_check: Option<PassiveHealthCheck> = "PassiveHealthCheck" | "passive_health_check" omit,
        mesh_gateway: MeshGatewayConfig = "MeshGateway" | "mesh_gateway" keep,
        balance_outbound_connections: Str = "BalanceOutboundConnections" | "balance_outbound_connections" omit,
    }
);

record!(
    /// The upstream defaults and overrides of a service.
    UpstreamConfiguration {
        overrides: Vec<UpstreamSettings> = "Overrides" omit,
        defaults: Option<UpstreamSettings> = "Defaults" omit,
    }
);

record!(
    /// An external service, identified by its addresses.
    Destination {
        addresses: Vec<Str> = "Addresses" omit,
        port: i64 = "Port" omit,
    } added {
        /// Callers' proxies connect directly, without a terminating gateway.
        direct: bool = "Direct" praetor => packed(1),
    }
);

record!(
    /// Rate limit of one route.
    RateLimitRoute {
        path_exact: Str = "PathExact" | "path_exact" omit,
        path_prefix: Str = "PathPrefix" | "path_prefix" omit,
        path_regex: Str = "PathRegex" | "path_regex" omit,
        requests_per_second: i64 = "RequestsPerSecond" | "requests_per_second" omit,
        requests_max_burst: i64 = "RequestsMaxBurst" | "requests_max_burst" omit,
    }
);
record!(
    /// Per-instance rate limits.
    InstanceRateLimits {
        requests_per_second: i64 = "RequestsPerSecond" | "requests_per_second" omit,
        requests_max_burst: i64 = "RequestsMaxBurst" | "requests_max_burst" omit,
        routes: Vec<RateLimitRoute> = "Routes" omit,
    } added {
        /// Whether each calling service has its own token bucket.
        per_caller: bool = "PerCaller" | "per_caller" praetor => packed(1),
    }
);
record!(
    /// Rate limits of a service.
    RateLimits {
        instance_level: InstanceRateLimits = "InstanceLevel" | "instance_level" keep,
    }
);

record!(
    /// Defaults of one service.
    ServiceDefaults {
        protocol: Str = "Protocol" keep,
        mode: Str = "Mode" omit,
        transparent_proxy: TransparentProxy = "TransparentProxy" | "transparent_proxy" keep,
        mutual_tls_mode: Str = "MutualTLSMode" | "mutual_tls_mode" omit,
        mesh_gateway: MeshGatewayConfig = "MeshGateway" | "mesh_gateway" keep,
        expose: ExposeConfig = "Expose" keep,
        external_sni: Str = "ExternalSNI" | "external_sni" omit,
        upstream_config: Option<UpstreamConfiguration> = "UpstreamConfig" | "upstream_config" omit,
        destination: Option<Destination> = "Destination" omit,
        max_inbound_connections: i64 = "MaxInboundConnections" | "max_inbound_connections" omit,
        local_connect_timeout_ms: i64 = "LocalConnectTimeoutMs" | "local_connect_timeout_ms" omit,
        local_request_timeout_ms: i64 = "LocalRequestTimeoutMs" | "local_request_timeout_ms" omit,
        balance_inbound_connections: Str = "BalanceInboundConnections" | "balance_inbound_connections" omit,
        rate_limits: Option<RateLimits> = "RateLimits" | "rate_limits" omit,
        envoy_extensions: Vec<EnvoyExtension> = "EnvoyExtensions" | "envoy_extensions" omit,
    } added {
        ports: Vec<PortSettings> = "Ports" praetor => packed(1),
        /// Whether intentions apply to the plaintext callers that `MutualTLSMode` admits. Always true for a port listed in `Ports`.
        plaintext_intentions: bool = "PlaintextIntentions" | "plaintext_intentions" praetor => packed(2),
        /// Overrides the `mesh` config entry's `MeshDestinationsOnly` setting for this service's transparent proxies.
        mesh_destinations_only: Option<bool> = "MeshDestinationsOnly" | "mesh_destinations_only" praetor => packed(3),
        /// Number of trusted proxies that append to `X-Forwarded-For`. Determines the client address for intentions' `RemoteIPs`.
        trusted_hops: u32 = "TrustedHops" | "trusted_hops" praetor => packed(4),
        max_request_headers_kb: Option<u32> = "MaxRequestHeadersKB" | "max_request_headers_kb" consul => optional(5, format = 6),
    }
);

record!(
    /// How failover targets are ordered.
    FailoverPolicy {
        mode: Str = "Mode" omit,
        regions: Vec<Str> = "Regions" omit,
    }
);
record!(
    /// Whether to prefer instances in the caller's locality.
    PrioritizeByLocality {
        mode: Str = "Mode" omit,
    } added {
        distribute: Vec<LocalityDistribution> = "Distribute" praetor => packed(1),
        region_failover: Vec<RegionFailover> = "RegionFailover" | "region_failover" praetor => packed(2),
    }
);

record!(
    /// Defaults of all proxies.
    ProxyDefaults {
        config: Option<Opaque> = "Config" keep,
        mode: Str = "Mode" omit,
        transparent_proxy: TransparentProxy = "TransparentProxy" | "transparent_proxy" keep,
        mutual_tls_mode: Str = "MutualTLSMode" | "mutual_tls_mode" omit,
        mesh_gateway: MeshGatewayConfig = "MeshGateway" | "mesh_gateway" keep,
        expose: ExposeConfig = "Expose" keep,
        access_logs: AccessLogs = "AccessLogs" | "access_logs" keep,
        envoy_extensions: Vec<EnvoyExtension> = "EnvoyExtensions" | "envoy_extensions" omit,
        failover_policy: Option<FailoverPolicy> = "FailoverPolicy" | "failover_policy" omit,
        prioritize_by_locality: Option<PrioritizeByLocality> = "PrioritizeByLocality" | "prioritize_by_locality" omit,
    } added {
        route_defaults: Option<RouteDefaults> = "RouteDefaults" | "route_defaults" praetor => packed(1),
        /// The default traffic policy of destinations. Each block applies unless the destination's `service-resolver` sets it.
        destination_defaults: Option<Box<DestinationPolicy>> = "DestinationDefaults" | "destination_defaults" praetor => packed(2),
        tracing: Option<Tracing> = "Tracing" praetor => packed(3),
    }
);

record!(
    /// HTTP header modifications.
    HeaderModifiers {
        add: Map = "Add" omit,
        set: Map = "Set" omit,
        remove: Vec<Str> = "Remove" omit,
    }
);
