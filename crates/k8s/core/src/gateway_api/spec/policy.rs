//! Policies, grants and the filters that an `ExtensionRef` names.

use super::meta::Reference;
use crate::gateway_api::decode::as_in_entry;
use types::{
    Str,
    entry::{IntentionJwtProvider, IntentionPermission, Nanos, RoutePolicy},
};

constants!(AltNameType { Hostname = "Hostname", Uri = "URI" });

structs! {
    #[serde(deny_unknown_fields)]
    struct Grant {
        from: Vec<GrantFrom>,
        to: Vec<GrantTo>,
    }

    #[serde(deny_unknown_fields)]
    struct GrantFrom {
        #[serde(default)]
        group: String,
        kind: String,
        namespace: String,
    }

    #[serde(deny_unknown_fields)]
    struct GrantTo {
        #[serde(default)]
        group: String,
        kind: String,
        name: Option<String>,
    }

    #[serde(deny_unknown_fields)]
    struct GatewayPolicy {
        target_ref: Reference,
        #[serde(default)]
        default: Authentication,
        #[serde(default)]
        r#override: Authentication,
        trusted_hops: Option<u32>,
        #[serde(default, deserialize_with = "as_in_entry")]
        access: Option<Vec<IntentionPermission>>,
    }

    /// The JWT requirements of a RouteAuthFilter or a GatewayPolicy.
    #[serde(default, deny_unknown_fields)]
    struct Authentication {
        jwt: Jwt,
    }

    #[serde(default, deny_unknown_fields)]
    struct Jwt {
        #[serde(deserialize_with = "as_in_entry")]
        providers: Vec<IntentionJwtProvider>,
    }

    #[serde(default)]
    struct RouteRetryFilter {
        num_retries: u32,
        retry_on: Vec<Str>,
        retry_on_status_codes: Vec<u32>,
        retry_on_connect_failure: bool,
    }

    #[serde(default)]
    struct RouteTimeoutFilter {
        #[serde(deserialize_with = "as_in_entry")]
        request_timeout: Option<Nanos>,
        #[serde(deserialize_with = "as_in_entry")]
        idle_timeout: Option<Nanos>,
    }

    #[serde(default)]
    struct RoutePolicyFilter {
        case_insensitive: bool,
        without_headers: Vec<ExcludedHeader>,
        #[serde(deserialize_with = "as_in_entry")]
        access: Option<Vec<IntentionPermission>>,
        #[serde(flatten, deserialize_with = "as_in_entry")]
        policy: RoutePolicy,
    }

    #[serde(default)]
    struct ExcludedHeader {
        name: Str,
        r#match: Option<Str>,
        value: Str,
    }

    struct BackendTlsPolicy {
        target_refs: Vec<Reference>,
        validation: BackendValidation,
    }

    #[serde(default, deny_unknown_fields)]
    struct BackendValidation {
        hostname: Str,
        ca_certificate_refs: Vec<Reference>,
        #[serde(rename = "wellKnownCACertificates")]
        well_known_ca_certificates: Option<String>,
        subject_alt_names: Vec<AltName>,
    }

    struct AltName {
        r#type: AltNameType,
        #[serde(default)]
        hostname: Str,
        #[serde(default)]
        uri: Str,
    }
}
