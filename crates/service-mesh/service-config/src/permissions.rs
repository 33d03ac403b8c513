//! Helpers for `service-intentions` entries: which proxy features their permissions need, and which sources a dry run would enforce.

use std::collections::BTreeSet;
use types::{
    Tenancy,
    entry::{IntentionConditions, IntentionJwt, IntentionPermission, IntentionSource, ServiceIntentions},
    names::fold,
};

/// Whether a permission has a Praetor-only condition, not counting conditions on JWT claims.
pub fn has_conditions(permission: &IntentionPermission) -> bool {
    permission.conditions != IntentionConditions::default() || !permission.not.is_empty()
}

/// Whether a permission needs an HTTP request. Otherwise it looks only at `IPs`, `Ports` and `MutualTLS`.
pub fn needs_http(permission: &IntentionPermission) -> bool {
    let needs = |c: &IntentionConditions| !(c.remote_ips.is_empty() && c.hosts.is_empty());
    let IntentionPermission { http, jwt, conditions, not, .. } = permission;
    !has_conditions(permission)
        || http.is_some()
        || jwt.is_some()
        || needs(conditions)
        || not.iter().any(|not| not.http.is_some() || not.jwt.is_some() || needs(&not.conditions))
}

/// The JWT requirements in the permissions of these sources.
pub fn jwts(sources: &[IntentionSource]) -> impl Iterator<Item = &IntentionJwt> {
    sources.iter().flat_map(|source| &source.permissions).flat_map(jwts_of)
}

/// The JWT requirements in one permission.
pub fn jwts_of(permission: &IntentionPermission) -> impl Iterator<Item = &IntentionJwt> {
    permission.jwt.iter().chain(permission.not.iter().filter_map(|not| not.jwt.as_ref()))
}

/// Returns an entry's sources as if its dry run were enforced. `owner` is the entry's tenancy.
pub fn with_dry_run(body: &ServiceIntentions, owner: &Tenancy) -> Vec<IntentionSource> {
    let key = |s: &IntentionSource| (fold(&s.sameness_group), fold(&s.peer), s.owner(owner), fold(&s.name));
    let replaced: BTreeSet<_> = body.dry_run_sources.iter().map(key).collect();
    let kept = body.sources.iter().filter(|source| !replaced.contains(&key(source)));
    kept.chain(&body.dry_run_sources).cloned().collect()
}
