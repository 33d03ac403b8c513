//! Reads of ACL objects, which need `acl:read` in the namespace of each object.

use crate::{
    caller::Caller,
    needs::Need,
    permission::{Level, Permission, Resource},
    reads::retain,
};
use catalog::Store;
use std::sync::Arc;
use types::{
    RequestError, SecretToken, Tenancy,
    acl::{AclAnswer, AclQuery, AclToken, HIDDEN},
};

/// `acl:read` or `acl:write` in a namespace.
pub(crate) fn permission(level: Level, tenancy: &Tenancy) -> Permission {
    Permission { tenancy: tenancy.clone(), ..Permission::of(Resource::Acl, level) }
}

/// Returns the permissions that a query needs up front. A lookup by ID can match in any namespace, so [`keep`] checks its result instead.
pub(crate) fn need(query: &AclQuery) -> Need {
    let default = Tenancy::default();
    match query {
        AclQuery::Own | AclQuery::Resolve => Need::Rows,
        AclQuery::Expired { .. } => Need::Server,
        AclQuery::ReplicaSummary { .. } | AclQuery::ReplicaRows { .. } => {
            Need::Named(permission(Level::Write, &default))
        }
        AclQuery::Replica { .. } | AclQuery::Tokens { .. } => Need::Named(permission(Level::Read, &default)),
        AclQuery::Token { .. } | AclQuery::BindingRule { .. } => {
            Need::Anywhere(permission(Level::Read, &default))
        }
        AclQuery::Policy { tenancy, id, .. } | AclQuery::Role { tenancy, id, .. } if !id.is_empty() => {
            Need::Anywhere(permission(Level::Read, tenancy))
        }
        AclQuery::TokensIn { tenancy, .. }
        | AclQuery::Policy { tenancy, .. }
        | AclQuery::Policies { tenancy }
        | AclQuery::Role { tenancy, .. }
        | AclQuery::Roles { tenancy, .. }
        | AclQuery::AuthMethod { tenancy, .. }
        | AclQuery::AuthMethods { tenancy }
        | AclQuery::BindingRules { tenancy, .. } => Need::Named(permission(Level::Read, tenancy)),
    }
}

/// Drops the rows of namespaces that the caller may not read, and redacts secrets where the caller lacks `acl:write`. Returns whether any
/// row was dropped.
///
/// # Errors
/// [`RequestError::PermissionDenied`] if an unreadable row was requested by its ID.
pub(crate) fn keep(
    store: &Store,
    caller: &Caller,
    query: &AclQuery,
    answer: &mut AclAnswer,
) -> Result<bool, RequestError> {
    if is_namespace_default(store, caller, query) {
        return Ok(false);
    }
    let may = |level, tenancy: &Tenancy| caller.rights.allows(Resource::Acl, level, tenancy, None);
    let mut refused = None;
    let mut readable = |tenancy: &Tenancy| {
        let allowed = may(Level::Read, tenancy);
        if !allowed {
            refused = Some(tenancy.clone());
        }
        allowed
    };
    let dropped = match answer {
        AclAnswer::Tokens(rows) => {
            let dropped = retain(rows, |row| readable(&row.tenancy));
            for row in rows.iter_mut().filter(|row| !may(Level::Write, &row.tenancy)) {
                Arc::make_mut(row).secret = SecretToken::new(HIDDEN);
            }
            dropped
        }
        AclAnswer::Policies(rows) => retain(rows, |row| readable(&row.tenancy)),
        AclAnswer::Roles(rows) => retain(rows, |row| readable(&row.tenancy)),
        AclAnswer::AuthMethods(rows) => retain(rows, |row| readable(&row.tenancy)),
        AclAnswer::BindingRules(rows) => retain(rows, |row| readable(&row.tenancy)),
        // Never filter a replication response, because the secondary datacenter would delete the omitted rows.
        AclAnswer::Replica(replica) => {
            if !may(Level::Write, &Tenancy::default()) {
                replica.tokens.iter_mut().for_each(|row| row.secret = SecretToken::new(HIDDEN));
            }
            false
        }
        AclAnswer::Resolved(_) | AclAnswer::ReplicaSummary(_) | AclAnswer::Expired(_) => false,
    };
    match refused {
        Some(tenancy) if matches!(need(query), Need::Anywhere(_)) => {
            Err(caller.denied(&permission(Level::Read, &tenancy)))
        }
        _ => Ok(dropped),
    }
}

/// Whether the query reads one of a namespace's default policies or roles, and the caller has `acl:read` in that namespace. Such a read is
/// allowed, because these defaults apply to the namespace's tokens.
fn is_namespace_default(store: &Store, caller: &Caller, query: &AclQuery) -> bool {
    let (AclQuery::Policy { tenancy, id, .. } | AclQuery::Role { tenancy, id, .. }) = query else {
        return false;
    };
    if id.is_empty() || !caller.rights.has(&permission(Level::Read, tenancy)) {
        return false;
    }
    let bare = store.resolve_token(Arc::new(AclToken { tenancy: tenancy.clone(), ..AclToken::default() }));
    match matches!(query, AclQuery::Policy { .. }) {
        true => bare.policies.iter().any(|policy| policy.id == *id),
        false => bare.roles.iter().any(|role| role.id == *id),
    }
}
