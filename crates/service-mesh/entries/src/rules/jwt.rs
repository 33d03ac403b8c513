//! Validation of jwt-provider entries.

use crate::{
    fields::named,
    intentions::jwks::KeySet,
    refusal::{Checked, all_of, ensure, quote},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use envoy::format::is_header_name;
use std::collections::BTreeSet;
use types::entry::{
    JsonWebKeySet, JwtLocation, JwtProvider, KeySetCluster, LocalKeySet, Nanos, RemoteKeySet,
};

const CLOCK_SKEW_SECONDS: i64 = 30;

/// Longest issuer, in bytes. It is repeated in each RBAC rule that requires a token.
const ISSUER_MAX: usize = 1024;
/// Longest timeout, retry interval or cache duration of a JWKS server, in hours: ten years.
const JWKS_DURATION_HOURS_MAX: i64 = 87_600;
/// Upper bound for a provider's token cache size and its other counts.
const COUNT_MAX: i64 = i32::MAX as i64;

const CLAIM_HEADERS_MAX: usize = 64;
/// Maximum length of a copied claim's name or header name, in bytes.
const CLAIM_HEADER_NAME_MAX: usize = 256;

/// Headers that identify the caller or frame the request, which no claim may replace.
const RESERVED_HEADERS: [&str; 8] = [
    "authorization",
    "connection",
    "content-length",
    "cookie",
    "transfer-encoding",
    "upgrade",
    "x-forwarded-client-cert",
    "x-forwarded-for",
];

const DISCOVERY_TYPES: [&str; 5] = ["STRICT_DNS", "STATIC", "LOGICAL_DNS", "EDS", "ORIGINAL_DST"];

pub(super) fn normalize(b: &mut JwtProvider) {
    if b.clock_skew_seconds == 0 {
        b.clock_skew_seconds = CLOCK_SKEW_SECONDS;
    }
}

pub(super) fn check(name: &str, b: &JwtProvider) -> Checked {
    named(name)?;
    check_keys(b.json_web_key_set.as_ref().ok_or("JSONWebKeySet is required")?)?;
    let errors: Vec<String> = b.locations.iter().filter_map(location).map(str::to_owned).collect();
    all_of(&errors)?;
    ensure(
        b.forwarding.as_ref().is_none_or(|f| !f.header_name.is_empty()),
        || "Header name required for forwarding config",
    )?;
    ensure(b.issuer.len() <= ISSUER_MAX, || format!("Issuer exceeds maximum length {ISSUER_MAX}"))?;
    check_headers(b)?;
    check_count("ClockSkewSeconds", b.clock_skew_seconds)?;
    check_count("CacheConfig.Size", b.cache_config.as_ref().map_or(0, |c| c.size))?;
    KeySet::of(b).map(drop)
}

fn check_headers(b: &JwtProvider) -> Checked {
    // Reject `Host` as a token or forwarding header. Envoy removes those headers from a request, and cannot route without `Host`.
    let check_name = |field_path: &str, name: &str| {
        ensure(is_header_name(name) && !name.eq_ignore_ascii_case("host"), || {
            format!("{field_path} must be a valid header name other than Host")
        })
    };
    for (i, header) in b.locations.iter().enumerate().filter_map(|(i, l)| Some((i, l.header.as_ref()?))) {
        check_name(&format!("Locations[{i}].Header.Name"), &header.name)?;
        ensure(!header.value_prefix.contains(char::is_control), || {
            format!("Locations[{i}].Header.ValuePrefix contains a control character")
        })?;
    }
    b.forwarding.iter().try_for_each(|f| check_name("Forwarding.HeaderName", &f.header_name))?;
    ensure(b.claims_to_headers.len() <= CLAIM_HEADERS_MAX, || {
        format!("ClaimsToHeaders has more than {CLAIM_HEADERS_MAX} items")
    })?;
    // Collect the header names that `ClaimsToHeaders` must not write to. The proxy strips a claim's target header from each request before
    // it checks JWTs and intentions, so the target must not be a header that those checks need.
    let locations = b.locations.iter().filter_map(|l| Some(l.header.as_ref()?.name.as_str()));
    let mut taken: BTreeSet<String> = locations
        .chain(b.forwarding.iter().map(|f| f.header_name.as_str()))
        .chain(RESERVED_HEADERS)
        .map(str::to_ascii_lowercase)
        .collect();
    for (i, copy) in b.claims_to_headers.iter().enumerate() {
        let field_path = format!("ClaimsToHeaders[{i}]");
        ensure(copy.claim.len().max(copy.header.len()) <= CLAIM_HEADER_NAME_MAX, || {
            format!("{field_path} has a name that exceeds maximum length {CLAIM_HEADER_NAME_MAX}")
        })?;
        ensure(copy.claim.split('.').all(|key| !key.is_empty()), || {
            format!("{field_path}.Claim must be a claim name, or several joined by dots")
        })?;
        check_name(&format!("{field_path}.Header"), &copy.header)?;
        ensure(taken.insert(copy.header.to_ascii_lowercase()), || {
            format!("{field_path}.Header {} is reserved or already in use", quote(&copy.header))
        })?;
    }
    Ok(())
}

fn check_count(key: &str, count: i64) -> Checked {
    ensure((0..=COUNT_MAX).contains(&count), || format!("{key} must be between 0 and {COUNT_MAX}"))
}

/// Checks that a JWKS duration is in range. Zero is allowed, and selects the default.
fn check_duration(key: &str, Nanos(ns): Nanos) -> Checked {
    ensure(ns == 0 || (1_000_000..=JWKS_DURATION_HOURS_MAX * 3_600_000_000_000).contains(&ns), || {
        format!("{key} must be between 1ms and {JWKS_DURATION_HOURS_MAX}h")
    })
}

fn check_keys(keys: &JsonWebKeySet) -> Checked {
    match (&keys.local, &keys.remote) {
        (Some(local), None) => check_local(local),
        (None, Some(remote)) => check_remote(remote),
        _ => Err("must specify exactly one of Local or Remote JSON Web key set".into()),
    }
}

fn check_local(local: &LocalKeySet) -> Checked {
    ensure(
        local.jwks.is_empty() != local.filename.is_empty(),
        || "must specify exactly one of String or filename for local keyset",
    )?;
    ensure(STANDARD.decode(local.jwks.as_str()).is_ok(), || "JWKS must be valid base64 encoded string")
}

fn check_remote(remote: &RemoteKeySet) -> Checked {
    ensure(!remote.uri.is_empty(), || "Remote JWKS URI is required")?;
    ensure(is_request_uri(&remote.uri), || {
        format!("Remote JWKS URI is invalid: parse {}: invalid URI for request", quote(&remote.uri))
    })?;
    check_count("RequestTimeoutMs", remote.request_timeout_ms)?;
    check_count("RetryPolicy.NumRetries", remote.retry_policy.as_ref().map_or(0, |r| r.num_retries))?;
    check_duration("CacheDuration", remote.cache_duration)?;
    if let Some(back_off) = remote.retry_policy.as_ref().and_then(|r| r.back_off.as_ref()) {
        ensure(
            back_off.max_interval.0 == 0 || back_off.max_interval >= back_off.base_interval,
            || "retry policy backoff's MaxInterval should be greater or equal to BaseInterval",
        )?;
        check_duration("RetryPolicyBackOff.BaseInterval", back_off.base_interval)?;
        check_duration("RetryPolicyBackOff.MaxInterval", back_off.max_interval)?;
    }
    remote.cluster.as_ref().map_or(Ok(()), check_cluster)
}

/// Whether `uri` is an absolute URI or an absolute path.
fn is_request_uri(uri: &str) -> bool {
    let scheme = uri.split_once(':').map(|(s, _)| s).filter(|s| {
        s.starts_with(|c: char| c.is_ascii_alphabetic())
            && s.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'+' | b'-' | b'.'))
    });
    !uri.bytes().any(|b| b.is_ascii_control() || b == b' ') && (uri.starts_with('/') || scheme.is_some())
}

fn check_cluster(c: &KeySetCluster) -> Checked {
    check_duration("JWKSCluster.ConnectTimeout", c.connect_timeout)?;
    let word = c.discovery_type.as_str();
    ensure(word.is_empty() || DISCOVERY_TYPES.contains(&word), || {
        format!("unsupported jwks cluster discovery type: {}", quote(word))
    })?;
    let Some(tls) = &c.tls_certificates else { return Ok(()) };
    ensure(
        tls.provider.is_some() != tls.trusted_ca.is_some(),
        || "must specify exactly one of: CaCertificateProviderInstance or TrustedCA for JKWS' TLSCertificates",
    )?;
    let Some(ca) = &tls.trusted_ca else { return Ok(()) };
    let set = [&ca.filename, &ca.environment_variable, &ca.inline_string, &ca.inline_bytes];
    ensure(
        set.into_iter().filter(|t| !t.is_empty()).count() == 1,
        || "must specify exactly one of: Filename, EnvironmentVariable, InlineString or InlineBytes for JWKS's TrustedCA",
    )
}

fn location(l: &JwtLocation) -> Option<&'static str> {
    let set = usize::from(l.header.is_some())
        + usize::from(l.query_param.is_some())
        + usize::from(l.cookie.is_some());
    if set != 1 {
        return Some("must set exactly one of: JWT location header, query param or cookie");
    }
    let nameless = |name: Option<&types::Str>| name.is_some_and(|n| n.is_empty());
    if nameless(l.header.as_ref().map(|h| &h.name)) {
        Some("JWT location header name must be specified")
    } else if nameless(l.query_param.as_ref().map(|q| &q.name)) {
        Some("JWT location query parameter name must be specified")
    } else if nameless(l.cookie.as_ref().map(|c| &c.name)) {
        Some("JWT location cookie name must be specified")
    } else {
        None
    }
}
