//! The `jwt-provider` config entry.
#![allow(missing_docs, reason = "fields are those of the public API, whose reference explains them")]

use super::{Nanos, fields::record};
use crate::names::Str;

record!(
    /// A JWKS given inline or in a file.
    LocalKeySet {
        jwks: Str = "JWKS" omit,
        filename: Str = "Filename" omit,
    }
);
record!(
    /// Backoff between retries.
    RetryBackOff {
        base_interval: Nanos = "BaseInterval" | "base_interval" omit,
        max_interval: Nanos = "MaxInterval" | "max_interval" omit,
    }
);
record!(
    /// Retry policy for fetching a JWKS.
    KeySetRetry {
        num_retries: i64 = "NumRetries" | "num_retries" omit,
        back_off: Option<RetryBackOff> = "RetryPolicyBackOff" | "retry_policy_back_off" omit,
    }
);
record!(
    /// A certificate from an Envoy certificate provider instance.
    CertificateProvider {
        instance_name: Str = "InstanceName" | "instance_name" omit,
        certificate_name: Str = "CertificateName" | "certificate_name" omit,
    }
);
record!(
    /// Trusted certificates.
    TrustedCa {
        filename: Str = "Filename" omit,
        environment_variable: Str = "EnvironmentVariable" | "environment_variable" omit,
        inline_string: Str = "InlineString" | "inline_string" omit,
        inline_bytes: Str = "InlineBytes" | "inline_bytes" omit,
    }
);
record!(
    /// The CAs that verify the JWKS server's certificate.
    KeySetTls {
        provider: Option<CertificateProvider> = "CaCertificateProviderInstance" | "ca_certificate_provider_instance" omit,
        trusted_ca: Option<TrustedCa> = "TrustedCA" | "trusted_ca" omit,
    }
);
record!(
    /// Cluster settings for connecting to the JWKS server.
    KeySetCluster {
        discovery_type: Str = "DiscoveryType" | "discovery_type" omit,
        tls_certificates: Option<KeySetTls> = "TLSCertificates" | "tls_certificates" omit,
        connect_timeout: Nanos = "ConnectTimeout" | "connect_timeout" omit,
    }
);
record!(
    /// A JWKS fetched from a URL.
    RemoteKeySet {
        uri: Str = "URI" omit,
        request_timeout_ms: i64 = "RequestTimeoutMs" | "request_timeout_ms" omit,
        cache_duration: Nanos = "CacheDuration" | "cache_duration" omit,
        fetch_asynchronously: bool = "FetchAsynchronously" | "fetch_asynchronously" omit,
        use_sni: bool = "UseSNI" | "use_sni" omit,
        retry_policy: Option<KeySetRetry> = "RetryPolicy" | "retry_policy" omit,
        cluster: Option<KeySetCluster> = "JWKSCluster" | "jwks_cluster" omit,
    }
);
record!(
    /// Keys of the issuer.
    JsonWebKeySet {
        local: Option<LocalKeySet> = "Local" omit,
        remote: Option<RemoteKeySet> = "Remote" omit,
    }
);
record!(
    /// The request header from which a JWT is read.
    JwtHeader {
        name: Str = "Name" omit,
        value_prefix: Str = "ValuePrefix" | "value_prefix" omit,
        forward: bool = "Forward" omit,
    }
);
record!(
    /// A token in a query parameter or cookie.
    JwtNamed {
        name: Str = "Name" omit,
    }
);
record!(
    /// Where in a request to look for the JWT.
    JwtLocation {
        header: Option<JwtHeader> = "Header" omit,
        query_param: Option<JwtNamed> = "QueryParam" | "query_param" omit,
        cookie: Option<JwtNamed> = "Cookie" omit,
    }
);
record!(
    /// Settings for forwarding the verified token upstream.
    JwtForwarding {
        header_name: Str = "HeaderName" | "header_name" omit,
        pad_forward_payload_header: bool = "PadForwardPayloadHeader" | "pad_forward_payload_header" keep,
    }
);
record!(
    /// Cache of verified tokens.
    JwtCache {
        size: i64 = "Size" omit,
    }
);
record!(
    /// A claim that is copied to a request header.
    ClaimToHeader {
        claim: Str = "Claim" omit,
        header: Str = "Header" omit,
    }
);
record!(
    /// A JWT issuer.
    JwtProvider {
        json_web_key_set: Option<JsonWebKeySet> = "JSONWebKeySet" | "json_web_key_set" omit,
        issuer: Str = "Issuer" omit,
        audiences: Vec<Str> = "Audiences" omit,
        locations: Vec<JwtLocation> = "Locations" omit,
        forwarding: Option<JwtForwarding> = "Forwarding" omit,
        clock_skew_seconds: i64 = "ClockSkewSeconds" | "clock_skew_seconds" omit,
        cache_config: Option<JwtCache> = "CacheConfig" | "cache_config" omit,
    } added {
        /// Whether a request with an invalid JWT is rejected with 401, instead of being treated as having no JWT.
        reject: bool = "Reject" praetor => packed(1),
        claims_to_headers: Vec<ClaimToHeader> = "ClaimsToHeaders" | "claims_to_headers" praetor => packed(2),
    }
);
