//! The four kinds of routes, and MeshService.

use super::meta::Reference;
use crate::gateway_api::decode::Isolated;
use serde::{Deserialize, de::IgnoredAny};
use types::Str;

constants!(PathType { Prefix = "PathPrefix", Exact = "Exact", Regex = "RegularExpression" });
constants!(MatchType { Exact = "Exact", Regex = "RegularExpression" });
constants!(ModifierType { FullPath = "ReplaceFullPath", Prefix = "ReplacePrefixMatch" });
constants!(FilterType {
    RequestHeaders = "RequestHeaderModifier",
    ResponseHeaders = "ResponseHeaderModifier",
    Rewrite = "URLRewrite",
    Redirect = "RequestRedirect",
    Mirror = "RequestMirror",
    Cors = "CORS",
    Extension = "ExtensionRef",
});

#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(in crate::gateway_api) struct RuleSpec {
    #[serde(default)]
    pub(in crate::gateway_api) matches: Vec<MatchSpec>,
    /// The rule's fields other than its matches. They are decoded separately, so that the matches survive if these fields are malformed.
    /// The requests that the rule matches can then be made to fail.
    #[serde(flatten)]
    pub(in crate::gateway_api) action: Isolated<Action>,
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(untagged, expecting = "method must be an HTTP method, or a gRPC service and method")]
pub(in crate::gateway_api) enum Method {
    Http(Str),
    Grpc {
        #[serde(default)]
        r#type: MatchType,
        #[serde(default)]
        service: String,
        #[serde(default)]
        method: String,
    },
}

structs! {
    #[serde(default)]
    struct RouteSpec {
        parent_refs: Vec<Reference>,
        hostnames: Vec<String>,
        rules: Vec<RuleSpec>,
    }

    #[serde(default)]
    struct MatchSpec {
        path: PathMatch,
        method: Option<Method>,
        headers: Vec<NamedMatch>,
        query_params: Vec<NamedMatch>,
    }

    #[serde(default)]
    struct PathMatch {
        r#type: PathType,
        value: Option<String>,
    }

    struct NamedMatch {
        #[serde(default)]
        r#type: MatchType,
        name: Str,
        value: Str,
    }

    /// The fields of a rule other than its matches.
    #[serde(default)]
    struct Action {
        backend_refs: Vec<BackendRef>,
        filters: Vec<Filter>,
        timeouts: Timeouts,
        retry: Option<Retry>,
        session_persistence: Option<IgnoredAny>,
    }

    struct BackendRef {
        #[serde(flatten)]
        reference: Reference,
        weight: Option<u32>,
        #[serde(default)]
        filters: Vec<Filter>,
    }

    struct Timeouts {
        request: Option<String>,
        backend_request: Option<String>,
    }

    #[serde(default)]
    struct Retry {
        attempts: Option<i64>,
        codes: Vec<u32>,
        backoff: Option<String>,
    }

    struct Filter {
        r#type: FilterType,
        request_header_modifier: Option<HeaderModifier>,
        response_header_modifier: Option<HeaderModifier>,
        url_rewrite: Option<Rewrite>,
        request_redirect: Option<Redirect>,
        request_mirror: Option<RequestMirror>,
        cors: Option<CorsFilter>,
        extension_ref: Option<Reference>,
    }

    #[serde(default)]
    struct HeaderModifier {
        add: Vec<Header>,
        set: Vec<Header>,
        remove: Vec<Str>,
    }

    struct Header {
        name: Str,
        value: Str,
    }

    struct Rewrite {
        hostname: Option<Str>,
        path: Option<PathModifier>,
    }

    #[serde(default)]
    struct Redirect {
        scheme: Str,
        hostname: Str,
        port: u32,
        path: Option<PathModifier>,
        status_code: Option<u32>,
    }

    struct PathModifier {
        r#type: ModifierType,
        #[serde(default)]
        replace_full_path: String,
        #[serde(default)]
        replace_prefix_match: String,
    }

    struct RequestMirror {
        backend_ref: Reference,
        percent: Option<u32>,
        fraction: Option<Fraction>,
    }

    struct Fraction {
        numerator: u32,
        denominator: Option<u32>,
    }

    #[serde(default)]
    struct CorsFilter {
        allow_origins: Vec<Str>,
        allow_methods: Vec<Str>,
        allow_headers: Vec<Str>,
        expose_headers: Vec<Str>,
        allow_credentials: bool,
        max_age: Option<u32>,
    }

    #[serde(default)]
    struct MeshService {
        name: Option<String>,
        peer: String,
    }
}
