//! The `ingress-gateway`, `terminating-gateway`, `exported-services` and `sameness-group` config entries.
#![allow(missing_docs, reason = "fields are those of the public API, whose reference explains them")]

use super::{HeaderModifiers, PassiveHealthCheck, ServiceRef, fields::record};
use crate::{
    names::{ANY, DEFAULT, SERVER_SERVICE, Str},
    record::Map,
};

record!(
    /// A certificate that Envoy fetches over SDS.
    GatewaySds {
        cluster_name: Str = "ClusterName" | "cluster_name" omit,
        cert_resource: Str = "CertResource" | "cert_resource" omit,
    }
);
record!(
    /// TLS of a gateway or listener.
    GatewayTls {
        enabled: bool = "Enabled" keep,
        sds: Option<GatewaySds> = "SDS" omit,
        min_version: Str = "TLSMinVersion" | "tls_min_version" omit,
        max_version: Str = "TLSMaxVersion" | "tls_max_version" omit,
        cipher_suites: Vec<Str> = "CipherSuites" | "cipher_suites" omit,
    }
);
record!(
    /// The TLS settings of one service on an ingress gateway listener.
    GatewayServiceTls {
        sds: Option<GatewaySds> = "SDS" omit,
    }
);
record!(
    /// A service behind a listener.
    IngressService {
        name: ServiceRef = "Name" flat,
        hosts: Vec<Str> = "Hosts" keep,
        tls: Option<GatewayServiceTls> = "TLS" omit,
        request_headers: Option<HeaderModifiers> = "RequestHeaders" | "request_headers" omit,
        response_headers: Option<HeaderModifiers> = "ResponseHeaders" | "response_headers" omit,
        max_connections: u32 = "MaxConnections" | "max_connections" omit,
        max_pending_requests: u32 = "MaxPendingRequests" | "max_pending_requests" omit,
        max_concurrent_requests: u32 = "MaxConcurrentRequests" | "max_concurrent_requests" omit,
        passive_health_check: Option<PassiveHealthCheck> = "PassiveHealthCheck" | "passive_health_check" omit,
        meta: Map = "Meta" omit,
    }
);
record!(
    /// A listener of an ingress gateway.
    IngressListener {
        port: i64 = "Port" keep,
        protocol: Str = "Protocol" keep,
        tls: Option<GatewayTls> = "TLS" omit,
        services: Vec<IngressService> = "Services" keep,
    }
);
record!(
    /// Default upstream limits for the gateway's services.
    IngressDefaults {
        max_connections: u32 = "MaxConnections" | "max_connections" keep,
        max_pending_requests: u32 = "MaxPendingRequests" | "max_pending_requests" keep,
        max_concurrent_requests: u32 = "MaxConcurrentRequests" | "max_concurrent_requests" keep,
        passive_health_check: Option<PassiveHealthCheck> = "PassiveHealthCheck" | "passive_health_check" omit,
    }
);
record!(
    /// Listeners and services of an ingress gateway.
    IngressGateway {
        tls: GatewayTls = "TLS" keep,
        listeners: Vec<IngressListener> = "Listeners" keep,
        defaults: Option<IngressDefaults> = "Defaults" omit,
    }
);
record!(
    /// A service behind a terminating gateway.
    LinkedService {
        name: ServiceRef = "Name" flat,
        ca_file: Str = "CAFile" | "ca_file" omit,
        cert_file: Str = "CertFile" | "cert_file" omit,
        key_file: Str = "KeyFile" | "key_file" omit,
        sni: Str = "SNI" omit,
        disable_auto_host_rewrite: bool = "DisableAutoHostRewrite" | "disable_auto_host_rewrite" omit,
    }
);
record!(
    /// External services behind a terminating gateway.
    TerminatingGateway {
        services: Vec<LinkedService> = "Services" keep,
    }
);
record!(
    /// A consumer of an exported service.
    ExportConsumer {
        partition: Str = "Partition" omit,
        peer: Str = "Peer" | "peer_name" omit,
        sameness_group: Str = "SamenessGroup" | "sameness_group" omit,
    }
);
record!(
    /// An exported service.
    ExportedService {
        name: Str = "Name" keep,
        namespace: Str = "Namespace" omit,
        consumers: Vec<ExportConsumer> = "Consumers" omit,
    }
);
record!(
    /// Services exported to peers and partitions.
    ExportedServices {
        services: Vec<ExportedService> = "Services" keep,
    }
);
impl ExportedServices {
    /// Whether any export has `*` as its name or namespace.
    pub fn has_wildcards(&self) -> bool {
        self.services.iter().any(|s| s.name == ANY || s.namespace == ANY)
    }

    /// Returns the consumers of a service. The `consul` service is never exported.
    pub fn consumers(&self, namespace: &str, service: &str) -> impl Iterator<Item = &ExportConsumer> {
        let covers = |pattern: &str, name: &str| pattern == ANY || pattern.eq_ignore_ascii_case(name);
        let services = self.services.iter().filter(move |s| {
            let pattern = if s.namespace.is_empty() { DEFAULT } else { s.namespace.as_str() };
            covers(pattern, namespace) && covers(&s.name, service) && service != SERVER_SERVICE
        });
        services.flat_map(|s| &s.consumers)
    }
}

record!(
    /// A member of a sameness group.
    SamenessMember {
        partition: Str = "Partition" omit,
        peer: Str = "Peer" omit,
    }
);
record!(
    /// Partitions and peers whose services of the same name are interchangeable.
    SamenessGroup {
        default_for_failover: bool = "DefaultForFailover" | "default_for_failover" omit,
        include_local: bool = "IncludeLocal" | "include_local" omit,
        members: Vec<SamenessMember> = "Members" keep,
    }
);
