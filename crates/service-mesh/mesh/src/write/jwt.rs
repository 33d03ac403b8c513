//! Encodes Envoy's JWT authentication filters.

use super::{
    json::{duration, filter, list, some, text},
    routes::back_off,
    tls::source,
};
use proxy_plan::{Jwt, Keys, Provider, ProviderGroup, RemoteKeys};
use serde_json::{Value as Json, json};

pub(crate) const FILTER: &str = "envoy.filters.http.jwt_authn";
/// The filter that strips client-supplied values from the headers that are set from a JWT's claims or payload.
pub(crate) const CLAIM_HEADERS: &str = "praetor.filters.http.claim_headers";

/// The dynamic metadata key under which Envoy stores the claims of a JWT verified for `provider`.
pub(super) fn payload(provider: &str) -> String {
    format!("jwt_payload_{provider}")
}

pub(super) fn filters(plan: &Jwt) -> Vec<Json> {
    // Strip claim headers in a separate filter, because Envoy's JWT filter strips them only for the providers that it runs.
    let remove = (!plan.claim_headers.is_empty()).then(|| {
        let removals: Json = plan.claim_headers.iter().map(|name| json!({ "remove": name })).collect();
        let settings = json!({ "mutations": { "request_mutations": removals } });
        filter(CLAIM_HEADERS, "http.header_mutation.v3.HeaderMutation", settings)
    });
    remove.into_iter().chain(verify(plan)).collect()
}

fn verify(plan: &Jwt) -> Option<Json> {
    let any_of = |group: &ProviderGroup| {
        let otherwise = if group.reject { "allow_missing" } else { "allow_missing_or_failed" };
        let names = group.providers.iter().map(|name| json!({ "provider_name": name }));
        json!({ "requires_any": { "requirements": names.chain([json!({ otherwise: {} })]).collect::<Json>() } })
    };
    let requires = match &plan.groups[..] {
        [] => return None,
        [one] => any_of(one),
        many => json!({ "requires_all": { "requirements": many.iter().map(any_of).collect::<Json>() } }),
    };
    let providers: Json = plan.providers.iter().map(|p| (p.name.as_str(), provider(p))).collect();
    let rules = json!([{ "match": { "prefix": "/" }, "requires": requires }]);
    Some(filter(
        FILTER,
        "http.jwt_authn.v3.JwtAuthentication",
        json!({ "providers": providers, "rules": rules }),
    ))
}

fn provider(p: &Provider) -> Json {
    let headers: Vec<Json> = p
        .headers
        .iter()
        .map(|(name, prefix)| some(json!({ "name": name, "value_prefix": text(prefix) })))
        .collect();
    let copies = p.claims_to_headers.iter();
    let copies: Vec<Json> =
        copies.map(|(claim, header)| json!({ "claim_name": claim, "header_name": header })).collect();
    let mut out = some(json!({
        "claim_to_headers": list(&copies),
        "issuer": p.issuer,
        "audiences": list(&p.audiences),
        "from_headers": list(&headers),
        "from_params": list(&p.parameters),
        "from_cookies": list(&p.cookies),
        "forward": p.forward.then_some(true),
        "forward_payload_header": p.payload_header.as_ref().map(|(name, _)| name),
        "pad_forward_payload_header": p.payload_header.as_ref().map(|(_, padded)| padded),
        "payload_in_metadata": payload(&p.name),
        "clock_skew_seconds": p.clock_skew_seconds,
        "jwt_cache_config": p.cache_size.map(|size| json!({ "jwt_cache_size": size })),
    }));
    match &p.keys {
        Keys::Local(keys) => out["local_jwks"] = source(keys),
        Keys::Remote(remote) => out["remote_jwks"] = remote_keys(remote),
    }
    out
}

fn remote_keys(plan: &RemoteKeys) -> Json {
    let retry = |(retries, pause): (u32, Option<_>)| {
        some(json!({ "num_retries": retries, "retry_back_off": pause.map(back_off) }))
    };
    some(json!({
        "http_uri": { "uri": plan.uri, "cluster": plan.cluster, "timeout": duration(plan.timeout) },
        "cache_duration": plan.cache_duration.map(duration),
        "async_fetch": { "fast_listener": plan.fast_listener },
        "retry_policy": plan.retry.map(retry),
    }))
}
