//! The config entries for API gateways, their routes and their certificates.
#![allow(missing_docs, reason = "fields are those of the public API, whose reference explains them")]

use super::{
    GatewaySds, GatewayServiceTls, GatewayTls, IntentionJwt, IntentionJwtProvider, IntentionPermission,
    Nanos, RoutePolicy, ServiceRef, UpstreamLimits,
    fields::{fields, record},
};
use crate::{
    codec::extensible,
    names::{Str, Tenancy},
    record::Map,
};
use std::collections::BTreeMap;

extensible! {
    /// A reference to another entry, or to a section of it.
    #[derive(Clone, Default, PartialEq, Debug)]
    pub struct ResourceReference {
        pub kind: Str,
        pub name: Str,
        pub section_name: Str,
    }
    added {
        /// The namespace of the referenced entry; empty means the namespace of the referring entry.
        pub namespace: Str => packed(1),
        /// The partition of the referenced entry. Always empty after validation, because references cannot cross partitions.
        pub partition: Str => packed(2),
    }
    packed in legacy
}
fields!(ResourceReference {
    kind: "Kind" keep,
    name: "Name" keep,
    section_name: "SectionName" keep,
    namespace: "Namespace" omit,
    partition: "Partition" omit,
});

impl ResourceReference {
    /// Returns the tenancy of the referenced entry. `from` is the tenancy of the referring entry.
    pub fn owner(&self, from: &Tenancy) -> Tenancy {
        from.named(&self.partition, &self.namespace)
    }

    /// Whether the reference has an explicit tenancy, which needs format 3.
    pub fn has_explicit_tenancy(&self) -> bool {
        !(self.namespace.is_empty() && self.partition.is_empty())
    }
}

record!(
    /// A status condition, set by the servers.
    Condition {
        condition_type: Str = "Type" keep,
        status: Str = "Status" keep,
        reason: Str = "Reason" keep,
        message: Str = "Message" keep,
        resource: ResourceReference = "Resource" keep,
        /// When the condition last changed, in RFC 3339 format.
        last_transition_time: Str = "LastTransitionTime" keep,
    }
);
record!(
    /// The status of an entry, computed by the servers.
    EntryStatus {
        conditions: Vec<Condition> = "Conditions" keep,
    }
);
record!(
    /// TLS of a listener.
    ApiGatewayTls {
        certificates: Vec<ResourceReference> = "Certificates" keep,
        max_version: Str = "MaxVersion" keep,
        min_version: Str = "MinVersion" keep,
        cipher_suites: Vec<Str> = "CipherSuites" keep,
    } added {
        /// PEM certificates of the CAs that client certificates must chain to.
        client_ca: Str = "ClientCA" | "client_ca" praetor => packed(1),
        /// Clients without a certificate are also accepted.
        client_certificate_optional: bool = "ClientCertificateOptional" | "client_certificate_optional" praetor => packed(2),
        /// TLS is not terminated; the SNI selects a `tcp-route`.
        passthrough: bool = "Passthrough" praetor => packed(3),
        /// A plaintext port that redirects to this listener.
        redirect_from: u32 = "RedirectFrom" | "redirect_from" praetor => packed(4),
        /// Clients whose certificate fails verification are also accepted.
        accept_untrusted: bool = "AcceptUntrusted" | "accept_untrusted" praetor => optional(5, format = 4),
        sds: Option<GatewaySds> = "SDS" consul => critical(6, format = 6),
    }
);
record!(
    /// The JWT authentication policy of an API gateway listener.
    ApiGatewayPolicy {} added {
        jwt: Option<IntentionJwt> = "JWT" consul => packed(1),
    }
);
record!(
    /// A listener of an API gateway.
    ApiGatewayListener {
        name: Str = "Name" keep,
        hostname: Str = "Hostname" keep,
        port: i64 = "Port" keep,
        protocol: Str = "Protocol" keep,
        tls: ApiGatewayTls = "TLS" keep,
        overrides: Option<ApiGatewayPolicy> = "Override" omit,
        defaults: Option<ApiGatewayPolicy> = "Default" omit,
    } added {
        /// Number of trusted proxies in front of the gateway that append to `X-Forwarded-For`.
        trusted_hops: Option<u32> = "TrustedHops" | "trusted_hops" praetor => packed(1),
        /// Access rules; the first match wins. If the list is not empty, unmatched clients are denied.
        access: Vec<IntentionPermission> = "Access" praetor => critical(2, format = 4),
        /// Whether route rules are ordered by their `Priority`.
        route_priorities: bool = "RoutePriorities" | "route_priorities" praetor => critical(3, format = 4),
        max_request_headers_kb: Option<u32> = "MaxRequestHeadersKB" | "max_request_headers_kb" consul => optional(4, format = 6),
    }
);

impl ApiGatewayListener {
    /// Whether the listener serves `http-route` entries.
    pub fn is_http(&self) -> bool {
        self.protocol == "http" || self.is_http2()
    }

    /// Whether the listener's protocol is `http2` or `grpc`.
    pub fn is_http2(&self) -> bool {
        matches!(self.protocol.as_str(), "http2" | "grpc")
    }
}

record!(
    /// Listeners of an API gateway.
    ApiGateway {
        listeners: Vec<ApiGatewayListener> = "Listeners" keep,
        status: EntryStatus = "Status" keep,
    } added {
        /// The client certificate that the gateway presents to TLS backends outside the mesh.
        backend_certificate: Option<ResourceReference> = "BackendCertificate" | "backend_certificate" praetor
            => optional(1, format = 4),
        /// The TLS settings that listeners inherit.
        tls: Option<GatewayTls> = "TLS" consul => critical(2, format = 6),
        /// The limits of the backends that set none of their own.
        defaults: Option<UpstreamLimits> = "Defaults" consul => optional(3, format = 6),
    }
);
record!(
    /// The routes and certificates bound to a listener.
    BoundListener {
        name: Str = "Name" keep,
        routes: Vec<ResourceReference> = "Routes" keep,
        certificates: Vec<ResourceReference> = "Certificates" keep,
    }
);
record!(
    /// The routes and certificates bound to an API gateway.
    BoundApiGateway {
        listeners: Vec<BoundListener> = "Listeners" keep,
        services: BTreeMap<Str, Vec<ResourceReference>> = "Services" keep,
    }
);
record!(
    /// Header modifications.
    RouteHeaderFilter {
        add: Map = "Add" keep,
        remove: Vec<Str> = "Remove" keep,
        set: Map = "Set" keep,
    }
);
record!(
    /// A path rewrite.
    UrlRewrite {
        path: Str = "Path" keep,
    }
);
record!(
    /// Retry policy.
    RetryFilter {
        num_retries: u32 = "NumRetries" keep,
        retry_on: Vec<Str> = "RetryOn" keep,
        retry_on_status_codes: Vec<u32> = "RetryOnStatusCodes" keep,
        retry_on_connect_failure: bool = "RetryOnConnectFailure" keep,
    }
);
record!(
    /// Request timeouts.
    TimeoutFilter {
        request_timeout: Nanos = "RequestTimeout" keep,
        idle_timeout: Nanos = "IdleTimeout" keep,
    }
);
record!(
    /// JWT requirements of a request.
    JwtFilter {} added {
        providers: Vec<IntentionJwtProvider> = "Providers" consul => packed(1),
    }
);
record!(
    /// Request filters.
    HttpFilters {
        headers: Vec<RouteHeaderFilter> = "Headers" keep,
        url_rewrite: Option<UrlRewrite> = "URLRewrite" keep,
        retry_filter: Option<RetryFilter> = "RetryFilter" keep,
        timeout_filter: Option<TimeoutFilter> = "TimeoutFilter" keep,
        jwt: Option<JwtFilter> = "JWT" keep,
    } added {
        policy: Box<RoutePolicy> = "" flat => packed(1),
        /// Access rules in the same form as a listener's. A request must pass both these rules and the listener's rules.
        access: Vec<IntentionPermission> = "Access" praetor => critical(2, format = 4),
    }
);
record!(
    /// Response filters.
    HttpResponseFilters {
        headers: Vec<RouteHeaderFilter> = "Headers" keep,
    }
);
record!(
    /// A match on a header or query parameter.
    HttpNamedMatch {
        matching: Str = "Match" keep,
        name: Str = "Name" keep,
        value: Str = "Value" keep,
    } added {
        invert: bool = "Invert" praetor => packed(1),
    }
);
record!(
    /// A condition on the path.
    HttpPathMatch {
        matching: Str = "Match" keep,
        value: Str = "Value" keep,
    } added {
        case_insensitive: bool = "CaseInsensitive" | "case_insensitive" praetor => packed(1),
    }
);
record!(
    /// The conditions that a request must meet to match an `http-route` rule.
    HttpMatch {
        headers: Vec<HttpNamedMatch> = "Headers" keep,
        method: Str = "Method" keep,
        path: HttpPathMatch = "Path" keep,
        query: Vec<HttpNamedMatch> = "Query" keep,
    }
);
record!(
    /// A backend service of a rule.
    HttpService {
        name: ServiceRef = "Name" flat,
        weight: i64 = "Weight" keep,
        filters: HttpFilters = "Filters" keep,
        response_filters: HttpResponseFilters = "ResponseFilters" keep,
    } added {
        /// Selects a named port of the backend, by the port number that a transparent proxy would dial.
        port: u32 = "Port" praetor => critical(1, format = 4),
        tls: Option<GatewayServiceTls> = "TLS" consul => critical(2, format = 6),
        limits: Option<UpstreamLimits> = "Limits" consul => optional(3, format = 6),
    }
);
record!(
    /// TLS to a service outside the mesh.
    ExternalTls {
        /// PEM certificates of the trusted CAs. Defaults to the system's CAs.
        ca: Str = "CA" omit,
        sni: Str = "SNI" omit,
        /// DNS names or URIs, one of which the certificate must have. Defaults to the SNI.
        subject_alt_names: Vec<Str> = "SubjectAltNames" | "subject_alt_names" omit,
    }
);
record!(
    /// A backend outside the mesh. Within its route, it shadows any mesh service of the same name.
    ExternalService {
        name: Str = "Name" keep,
        /// `HOST:PORT` of each instance.
        addresses: Vec<Str> = "Addresses" omit,
        /// Requests are sent with HTTP/2.
        http2: bool = "HTTP2" omit,
        tls: Option<ExternalTls> = "TLS" omit,
        /// Marks a placeholder for a backend whose reference is invalid. The proxy responds to its traffic with HTTP 500, or closes the TCP
        /// connection.
        unresolved: bool = "Unresolved" omit,
    }
);
record!(
    /// A rule of an `http-route` entry: its matches, filters and backend services.
    HttpRule {
        filters: HttpFilters = "Filters" keep,
        response_filters: HttpResponseFilters = "ResponseFilters" keep,
        matches: Vec<HttpMatch> = "Matches" keep,
        services: Vec<HttpService> = "Services" keep,
    } added {
        /// On a listener with `RoutePriorities`, rules with a higher priority are tried first.
        priority: i64 = "Priority" praetor => optional(1, format = 4),
    }
);

impl HttpRule {
    /// Whether the gateway responds to matching requests itself, without a backend.
    pub fn responds(&self) -> bool {
        self.filters.policy.redirect.is_some() || self.filters.policy.direct_response.is_some()
    }

    /// Whether the rule restricts access.
    pub fn authenticates(&self) -> bool {
        !self.filters.access.is_empty()
            || self.filters.jwt.as_ref().is_some_and(|jwt| !jwt.providers.is_empty())
    }
}

record!(
    /// HTTP routes of API gateways.
    HttpRoute {
        parents: Vec<ResourceReference> = "Parents" keep,
        rules: Vec<HttpRule> = "Rules" keep,
        hostnames: Vec<Str> = "Hostnames" keep,
        status: EntryStatus = "Status" keep,
    } added {
        external_services: Vec<ExternalService> = "ExternalServices" | "external_services" praetor
            => critical(1, format = 4),
    }
);
record!(
    /// A service behind a TCP route.
    TcpService {
        name: ServiceRef = "Name" flat,
    } added {
        /// Selects a named port, as in [`HttpService`].
        port: u32 = "Port" praetor => critical(1, format = 4),
        tls: Option<GatewayServiceTls> = "TLS" consul => critical(2, format = 6),
        limits: Option<UpstreamLimits> = "Limits" consul => optional(3, format = 6),
    }
);
record!(
    /// TCP routes of API gateways.
    TcpRoute {
        parents: Vec<ResourceReference> = "Parents" keep,
        services: Vec<TcpService> = "Services" keep,
        status: EntryStatus = "Status" keep,
    } added {
        /// SNI values to match on a passthrough listener. A value may start with `*.`.
        server_names: Vec<Str> = "ServerNames" | "server_names" praetor => packed(1),
        external_services: Vec<ExternalService> = "ExternalServices" | "external_services" praetor
            => critical(2, format = 4),
    }
);
record!(
    /// A certificate and its private key, given either inline as PEM or as file paths.
    Certificate {
        certificate: Str = "Certificate" keep,
        private_key: Str = "PrivateKey" | "private_key" keep,
    }
);
