//! Validation of service-intentions entries.

use crate::{
    fields::{check_methods, named, one_line, upper},
    intentions::{admission::source_lists, conditions},
    refusal::{Checked, below, ensure, quote},
};
use service_config::permissions::has_conditions;
use std::collections::BTreeSet;
use types::{
    Str, Tenancy,
    entry::{
        ALL_NAMESPACES_PRECEDENCE, IntentionExclusion, IntentionHttp, IntentionJwt, IntentionPermission,
        IntentionSource, ServiceIntentions,
    },
    names::{ANY, DEFAULT},
    record::Map,
};

const DESCRIPTION_MAX: usize = 512;
/// Maximum number of items in a permission's `Not` list.
const EXCLUSIONS_MAX: usize = 64;

/// Computes an intention's precedence. An exact destination outranks an exact source, and an exact namespace outranks a wildcard.
fn precedence(source: &IntentionSource, owner: &Tenancy, destination: &str) -> i64 {
    let of_destination = match (owner.namespace(), destination) {
        (ANY, _) => ALL_NAMESPACES_PRECEDENCE,
        (_, ANY) => 6,
        _ => 9,
    };
    of_destination - i64::from(source.name == "*") - i64::from(source.namespace == "*")
}

/// Clears the fields that only the legacy intention API may set.
pub(super) fn clear_legacy_fields(b: &mut ServiceIntentions) {
    for s in b.sources.iter_mut().chain(&mut b.dry_run_sources) {
        s.legacy_id = Str::default();
        s.legacy_create_time = Str::default();
        s.legacy_update_time = Str::default();
    }
}

pub(super) fn normalize(name: &str, owner: &Tenancy, b: &mut ServiceIntentions) {
    if b.dry_run && b.dry_run_sources.is_empty() {
        b.dry_run_sources = std::mem::take(&mut b.sources);
    }
    for s in b.sources.iter_mut().chain(&mut b.dry_run_sources) {
        // A source must not inherit the destination's wildcard namespace, because that would widen an `allow`.
        if owner.namespace() == ANY && s.namespace.is_empty() {
            s.namespace = Str::new_static(DEFAULT);
        }
        s.precedence = precedence(s, owner, name);
        if s.source_type.is_empty() {
            s.source_type = Str::new_static("consul");
        }
        s.permissions.iter_mut().for_each(normalize_permission);
    }
    b.sources.sort_by_key(|s| -s.precedence);
    b.dry_run_sources.sort_by_key(|s| -s.precedence);
}

pub(super) fn normalize_permission(p: &mut IntentionPermission) {
    let excluded = p.not.iter_mut().filter_map(|not| not.http.as_mut());
    p.http.iter_mut().chain(excluded).for_each(|http| upper(&mut http.methods));
}

fn wildcard(field_path: &str, name: &str) -> Checked {
    ensure(name == "*" || !name.contains('*'), || {
        format!("{field_path}: wildcard character '*' cannot be used with partial values")
    })
}

pub(super) fn check(name: &str, owner: &Tenancy, b: &ServiceIntentions) -> Checked {
    named(name)?;
    wildcard("Name", name)?;
    if owner.namespace() == ANY {
        ensure(name == ANY, || "Name: exact value cannot follow wildcard namespace")?;
        ensure(b.jwt.is_none(), || "JWT cannot be specified with a wildcard namespace")?;
    }
    if let Some(jwt) = &b.jwt {
        check_jwt(jwt)?;
    }
    ensure(!b.sources.is_empty() || !b.dry_run_sources.is_empty(), || "At least one source is required")?;
    ensure(
        !b.dry_run || b.sources.is_empty(),
        || "DryRun cannot be set with both Sources and DryRunSources",
    )?;
    source_lists(b).into_iter().try_for_each(|(key, sources)| check_sources(key, name, owner, sources))
}

fn check_sources(key: &str, name: &str, owner: &Tenancy, sources: &[IntentionSource]) -> Checked {
    let mut seen = BTreeSet::new();
    for (i, s) in sources.iter().enumerate() {
        let field_path = format!("{key}[{i}]");
        one_line(&field_path, [("Name", &s.name), ("Namespace", &s.namespace), ("Partition", &s.partition)])?;
        check_source(&field_path, name, s)?;
        ensure(seen.insert((&s.sameness_group, &s.peer, s.owner(owner), &s.name)), || {
            match s.peer.as_str() {
                "" => format!("{field_path} defines {} more than once", quote(&s.name)),
                peer => {
                    format!("{field_path} defines peer({}) {} more than once", quote(peer), quote(&s.name))
                }
            }
        })?;
    }
    Ok(())
}

fn check_source(field_path: &str, destination: &str, s: &IntentionSource) -> Checked {
    ensure(!s.name.is_empty(), || format!("{field_path}.Name is required"))?;
    wildcard(&format!("{field_path}.Name"), &s.name)?;
    wildcard(&format!("{field_path}.Namespace"), &s.namespace)?;
    ensure(s.namespace != "*" || s.name == "*", || {
        format!("{field_path}.Name: exact value cannot follow wildcard namespace")
    })?;
    ensure(!s.partition.contains('*'), || {
        format!("{field_path}.Partition: wildcard character '*' cannot be used")
    })?;
    ensure(s.partition.is_empty() || s.peer.is_empty(), || {
        format!("{field_path}: cannot set both Peer and Partition")
    })?;
    ensure(!s.legacy_id.is_empty() || s.legacy_meta == Map::new(), || {
        format!("{field_path}.LegacyMeta must be omitted")
    })?;
    ensure(s.description.len() <= DESCRIPTION_MAX, || {
        format!("{field_path}.Description exceeds maximum length {DESCRIPTION_MAX}")
    })?;
    for (what, text) in [("Peer", &s.peer), ("Partition", &s.partition)] {
        ensure(s.sameness_group.is_empty() || text.is_empty(), || {
            format!("{field_path}: cannot set both SamenessGroup and {what}")
        })?;
    }
    ensure(s.source_type == "consul", || format!("{field_path}.Type must be set to 'consul'"))?;
    if s.permissions.is_empty() {
        return check_action(field_path, &s.action);
    }
    ensure(s.action.is_empty(), || {
        format!("{field_path}.Action must be omitted if Permissions are specified")
    })?;
    ensure(destination != "*", || {
        format!("{field_path}.Permissions cannot be specified on intentions with wildcarded destinations")
    })?;
    s.permissions
        .iter()
        .enumerate()
        .try_for_each(|(j, p)| check_permission(&format!("{field_path}.Permissions[{j}]"), p))
}

pub(super) fn check_action(field_path: &str, action: &str) -> Checked {
    ensure(matches!(action, "allow" | "deny"), || {
        format!("{field_path}.Action must be set to 'allow' or 'deny'")
    })
}

pub(super) fn check_permission(field_path: &str, p: &IntentionPermission) -> Checked {
    check_action(field_path, &p.action)?;
    if let Some(jwt) = &p.jwt {
        check_jwt(jwt)?;
    }
    conditions::check(field_path, &p.conditions)?;
    ensure(p.not.len() <= EXCLUSIONS_MAX, || {
        format!("{field_path}.Not has more than {EXCLUSIONS_MAX} items")
    })?;
    for (k, not) in p.not.iter().enumerate() {
        check_exclusion(&format!("{field_path}.Not[{k}]"), not)?;
    }
    match &p.http {
        Some(http) => check_http(&format!("{field_path}.HTTP"), http),
        None => ensure(p.jwt.is_some() || has_conditions(p), || format!("{field_path}.HTTP is required")),
    }
}

fn check_exclusion(field_path: &str, not: &IntentionExclusion) -> Checked {
    ensure(*not != IntentionExclusion::default(), || format!("{field_path} should not be empty"))?;
    conditions::check(field_path, &not.conditions)?;
    if let Some(jwt) = &not.jwt {
        ensure(!jwt.providers.is_empty() && check_jwt(jwt).is_ok(), || {
            format!("{field_path}.JWT.Providers must list providers by name")
        })?;
    }
    not.http.iter().try_for_each(|http| check_http(&format!("{field_path}.HTTP"), http))
}

fn check_http(field_path: &str, h: &IntentionHttp) -> Checked {
    let set = |text: &str| usize::from(!text.is_empty());
    ensure(*h != IntentionHttp::default(), || format!("{field_path} should not be empty"))?;
    for (what, path) in [("PathExact", &h.path_exact), ("PathPrefix", &h.path_prefix)] {
        ensure(path.is_empty() || path.starts_with('/'), || {
            format!("{field_path}.{what} doesn't start with '/': {}", quote(path))
        })?;
    }
    ensure(set(&h.path_exact) + set(&h.path_prefix) + set(&h.path_regex) <= 1, || {
        format!("{field_path} should only contain at most one of PathExact, PathPrefix, or PathRegex")
    })?;
    for (k, m) in h.header.iter().enumerate() {
        let field_path = format!("{field_path}.Header[{k}]");
        ensure(!m.name.is_empty(), || format!("{field_path} missing required Name field"))?;
        let texts = set(&m.exact) + set(&m.prefix) + set(&m.suffix) + set(&m.contains);
        ensure(usize::from(m.present) + texts + set(&m.regex) == 1, || {
            format!(
                "{field_path} should only contain one of Present, Exact, Prefix, Suffix, Contains, or Regex"
            )
        })?;
        ensure(!m.ignore_case || texts == 1, || {
            format!("{field_path} should set one of Exact, Prefix, Suffix, or Contains when using IgnoreCase")
        })?;
    }
    below(field_path, check_methods(&h.methods))
}

fn check_jwt(jwt: &IntentionJwt) -> Checked {
    jwt.providers.iter().try_for_each(|p| ensure(!p.name.is_empty(), || "JWT provider name is required"))
}
