//! Rules for intentions that apply only to what is being written.
//!
//! A stored source that breaks them must not block changes to the other sources of its entry.

use crate::{
    refusal::{Checked, ensure, quote},
    rules::patterns,
};
use pattern::Budget;
use service_config::permissions::has_conditions;
use std::collections::BTreeSet;
use types::entry::{IntentionHttp, IntentionJwt, IntentionPermission, IntentionSource, ServiceIntentions};

/// Longest name, namespace or partition of a source, in bytes.
const SOURCE_NAME_MAX: usize = 512;
/// Most providers and claims in the JWT requirement of an entry, which is repeated for each source with permissions.
const JWT_CONDITIONS_MAX: usize = 64;
/// Longest claim path and value together, in bytes.
const JWT_CLAIM_MAX: usize = 1024;

/// The enforced and the dry-run sources, each with the key under which they were written.
pub(crate) fn source_lists(body: &ServiceIntentions) -> [(&'static str, &[IntentionSource]); 2] {
    let dry_run = if body.dry_run { "Sources" } else { "DryRunSources" };
    [("Sources", &body.sources), (dry_run, &body.dry_run_sources)]
}

/// Checks a whole entry.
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

/// Checks the source at `place`.
pub(super) fn check_source(budget: &mut Budget, place: &str, source: &IntentionSource) -> Checked {
    ensure(!source.peer.contains('*'), || format!("{place}.Peer: cannot use wildcard '*' in peer"))?;
    for (key, name) in [
        ("Name", &source.name),
        ("Peer", &source.peer),
        ("Namespace", &source.namespace),
        ("Partition", &source.partition),
    ] {
        ensure(name.len() <= SOURCE_NAME_MAX, || {
            format!("{place}.{key} exceeds maximum length {SOURCE_NAME_MAX}")
        })?;
    }
    let mut permissions = source.permissions.iter().enumerate();
    permissions.try_for_each(|(j, p)| check_permission(budget, &format!("{place}.Permissions[{j}]"), p))
}

/// Checks the permission at `place`.
pub(crate) fn check_permission(
    budget: &mut Budget,
    place: &str,
    permission: &IntentionPermission,
) -> Checked {
    match permission.jwt.as_ref().filter(|jwt| !jwt.providers.is_empty()) {
        Some(jwt) => check_claims(&format!("{place}.JWT"), jwt)?,
        None => ensure(permission.http.is_some() || has_conditions(permission), || {
            format!("{place}.HTTP is required")
        })?,
    }
    permission.http.iter().try_for_each(|http| check_http(budget, place, http))?;
    for (k, not) in permission.not.iter().enumerate() {
        let place = format!("{place}.Not[{k}]");
        not.jwt.iter().try_for_each(|jwt| check_claims(&format!("{place}.JWT"), jwt))?;
        not.http.iter().try_for_each(|http| check_http(budget, &place, http))?;
    }
    Ok(())
}

fn check_http(budget: &mut Budget, place: &str, http: &IntentionHttp) -> Checked {
    patterns::one(budget, || format!("{place}.HTTP.PathRegex"), &http.path_regex)?;
    for (k, header) in http.header.iter().enumerate() {
        ensure(is_header_name(header.name.strip_prefix(':').unwrap_or(&header.name)), || {
            format!("{place}.HTTP.Header[{k}].Name is not a valid header name")
        })?;
        patterns::one(budget, || format!("{place}.HTTP.Header[{k}].Regex"), &header.regex)?;
    }
    Ok(())
}

/// Checks a JWT requirement that proxies may get many times.
pub(crate) fn check_jwt(place: &str, jwt: &IntentionJwt) -> Checked {
    let conditions: usize = jwt.providers.iter().map(|p| 1 + p.verify_claims.len()).sum();
    ensure(conditions <= JWT_CONDITIONS_MAX, || {
        format!("{place} has {conditions} providers and claims, the maximum is {JWT_CONDITIONS_MAX}")
    })?;
    check_claims(place, jwt)
}

/// Checks the claims of the JWT requirement at `place`.
pub(crate) fn check_claims(place: &str, jwt: &IntentionJwt) -> Checked {
    for (i, provider) in jwt.providers.iter().enumerate() {
        for (j, claim) in provider.verify_claims.iter().enumerate() {
            let place = format!("{place}.Providers[{i}].VerifyClaims[{j}]");
            ensure(!claim.path.is_empty() && claim.path.iter().all(|key| !key.is_empty()), || {
                format!("{place}.Path must be a list of non-empty claim names")
            })?;
            ensure(claim.value.is_empty() || claim.contains.is_empty(), || {
                format!("{place} should only contain one of Value or Contains")
            })?;
            let length: usize =
                claim.path.iter().chain([&claim.value, &claim.contains]).map(|text| text.len()).sum();
            ensure(length <= JWT_CLAIM_MAX, || format!("{place} exceeds maximum length {JWT_CLAIM_MAX}"))?;
        }
    }
    Ok(())
}

/// Whether a name is an HTTP token (RFC 9110 section 5.6.2).
pub(crate) fn is_header_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&b))
}
