//! Intention validation rules that apply only to new writes.
//!
//! A stored source that violates these rules must not block changes to the other sources of its entry.

use crate::{
    refusal::{Checked, ensure, quote},
    rules::patterns,
};
use envoy::format::is_header_name;
use pattern::Budget;
use service_config::permissions::has_conditions;
use std::collections::BTreeSet;
use types::entry::{IntentionHttp, IntentionJwt, IntentionPermission, IntentionSource, ServiceIntentions};

/// Longest name, namespace or partition of a source, in bytes.
const SOURCE_NAME_MAX: usize = 512;
/// Maximum number of providers and claims in an entry's JWT requirement. The limit exists because the proxy's configuration repeats the
/// requirement for each source that has L7 permissions.
const JWT_CONDITIONS_MAX: usize = 64;
/// Maximum combined length of a claim's path and value, in bytes.
const JWT_CLAIM_MAX: usize = 1024;

/// The enforced and the dry-run intention sources, each with the field name under which the user wrote them.
pub(crate) fn source_lists(body: &ServiceIntentions) -> [(&'static str, &[IntentionSource]); 2] {
    let dry_run = if body.dry_run { "Sources" } else { "DryRunSources" };
    [("Sources", &body.sources), (dry_run, &body.dry_run_sources)]
}

pub(crate) fn check(budget: &mut Budget, body: &ServiceIntentions) -> Checked {
    body.jwt.iter().try_for_each(|jwt| check_jwt("JWT", jwt))?;
    for (list, sources) in source_lists(body) {
        let mut seen = BTreeSet::new();
        for (i, s) in sources.iter().enumerate() {
            let key = [&s.sameness_group, &s.peer, &s.partition, &s.namespace, &s.name]
                .map(|part| part.to_ascii_lowercase());
            check_source(budget, &format!("{list}[{i}]"), s)?;
            ensure(seen.insert(key), || {
                format!("{list}[{i}] defines {} more than once: names are case-insensitive", quote(&s.name))
            })?;
        }
    }
    Ok(())
}

/// Validates a source. `field_path` prefixes error messages.
pub(super) fn check_source(budget: &mut Budget, field_path: &str, source: &IntentionSource) -> Checked {
    ensure(!source.peer.contains('*'), || format!("{field_path}.Peer: cannot use wildcard '*' in peer"))?;
    for (key, name) in [
        ("Name", &source.name),
        ("Peer", &source.peer),
        ("Namespace", &source.namespace),
        ("Partition", &source.partition),
    ] {
        ensure(name.len() <= SOURCE_NAME_MAX, || {
            format!("{field_path}.{key} exceeds maximum length {SOURCE_NAME_MAX}")
        })?;
    }
    let mut permissions = source.permissions.iter().enumerate();
    permissions.try_for_each(|(j, p)| check_permission(budget, &format!("{field_path}.Permissions[{j}]"), p))
}

/// Validates a permission. `field_path` prefixes error messages.
pub(crate) fn check_permission(
    budget: &mut Budget,
    field_path: &str,
    permission: &IntentionPermission,
) -> Checked {
    match permission.jwt.as_ref().filter(|jwt| !jwt.providers.is_empty()) {
        Some(jwt) => check_claims(&format!("{field_path}.JWT"), jwt)?,
        None => ensure(permission.http.is_some() || has_conditions(permission), || {
            format!("{field_path}.HTTP is required")
        })?,
    }
    permission.http.iter().try_for_each(|http| check_http(budget, field_path, http))?;
    for (k, not) in permission.not.iter().enumerate() {
        let field_path = format!("{field_path}.Not[{k}]");
        not.jwt.iter().try_for_each(|jwt| check_claims(&format!("{field_path}.JWT"), jwt))?;
        not.http.iter().try_for_each(|http| check_http(budget, &field_path, http))?;
    }
    Ok(())
}

fn check_http(budget: &mut Budget, field_path: &str, http: &IntentionHttp) -> Checked {
    patterns::one(budget, || format!("{field_path}.HTTP.PathRegex"), &http.path_regex)?;
    for (k, header) in http.header.iter().enumerate() {
        ensure(is_header_name(header.name.strip_prefix(':').unwrap_or(&header.name)), || {
            format!("{field_path}.HTTP.Header[{k}].Name is not a valid header name")
        })?;
        patterns::one(budget, || format!("{field_path}.HTTP.Header[{k}].Regex"), &header.regex)?;
    }
    Ok(())
}

/// Validates a JWT requirement that may be repeated many times in a proxy's configuration.
pub(crate) fn check_jwt(field_path: &str, jwt: &IntentionJwt) -> Checked {
    let conditions: usize = jwt.providers.iter().map(|p| 1 + p.verify_claims.len()).sum();
    ensure(conditions <= JWT_CONDITIONS_MAX, || {
        format!("{field_path} has {conditions} providers and claims, the maximum is {JWT_CONDITIONS_MAX}")
    })?;
    check_claims(field_path, jwt)
}

pub(crate) fn check_claims(field_path: &str, jwt: &IntentionJwt) -> Checked {
    for (i, provider) in jwt.providers.iter().enumerate() {
        for (j, claim) in provider.verify_claims.iter().enumerate() {
            let field_path = format!("{field_path}.Providers[{i}].VerifyClaims[{j}]");
            ensure(!claim.path.is_empty() && claim.path.iter().all(|key| !key.is_empty()), || {
                format!("{field_path}.Path must be a list of non-empty claim names")
            })?;
            ensure(claim.value.is_empty() || claim.contains.is_empty(), || {
                format!("{field_path} should only contain one of Value or Contains")
            })?;
            let length: usize =
                claim.path.iter().chain([&claim.value, &claim.contains]).map(|text| text.len()).sum();
            ensure(length <= JWT_CLAIM_MAX, || {
                format!("{field_path} exceeds maximum length {JWT_CLAIM_MAX}")
            })?;
        }
    }
    Ok(())
}
