//! [`Query::AllNamespaces`]: runs a listing in each namespace of a partition and joins the results.

use crate::store::Store;
use std::collections::{BTreeMap, BTreeSet};
use types::{
    Str, Tenancy,
    acl::{AclAnswer, AclQuery},
    query::{Query, QueryResult, ServiceLookup},
};

/// Whether [`Query::AllNamespaces`] supports this query.
pub fn spans_namespaces(query: &Query) -> bool {
    matches!(query, Query::Acl(AclQuery::Tokens { .. })) || with_tenancy(query, &Tenancy::default()).is_some()
}

/// Returns a copy of `query` for the tenancy `to`. Returns `None` if the query is not a listing, or if its rows can come from several
/// namespaces.
pub(crate) fn with_tenancy(query: &Query, to: &Tenancy) -> Option<Query> {
    let mut query = query.clone();
    let listing = if let Query::Merged(inner) = &mut query { &mut **inner } else { &mut query };
    let (Query::Services { tenancy, .. }
    | Query::ServiceNodes { tenancy, lookup: ServiceLookup::Plain, .. }
    | Query::ServiceHealth { tenancy, lookup: ServiceLookup::Plain, .. }
    | Query::ServiceChecks { tenancy, .. }
    | Query::NodeServices { tenancy, .. }
    | Query::NodeChecks { tenancy, .. }
    | Query::ChecksInState { tenancy, .. }
    | Query::ConfigEntries { tenancy, .. }
    | Query::Acl(
        AclQuery::Policies { tenancy }
        | AclQuery::Roles { tenancy, .. }
        | AclQuery::AuthMethods { tenancy }
        | AclQuery::BindingRules { tenancy, .. },
    )) = listing
    else {
        return None;
    };
    *tenancy = to.clone();
    Some(query)
}

/// Concatenates the results of `run` for each namespace: `default` first, then by name. An unsupported query runs unchanged.
///
/// The returned index never decreases, because a namespace's tables and their indexes remain after it is deleted.
pub(crate) fn answer(
    store: &Store,
    partition: &str,
    query: &Query,
    mut run: impl FnMut(&Query) -> (QueryResult, u64),
) -> (QueryResult, u64) {
    let home = Tenancy::new(partition, "");
    let Some(first) = with_tenancy(query, &home) else {
        let (mut result, index) = run(query);
        if let QueryResult::Acl(AclAnswer::Tokens(rows)) = &mut result {
            rows.retain(|token| token.tenancy.partition() == home.partition());
        }
        return (result, index);
    };
    let mut others: BTreeSet<Tenancy> = if let Query::Acl(_) = query {
        store.acl.tenancies().cloned().collect()
    } else {
        let of_services = store.catalog.services.iter().map(|(scope, _)| scope.tenancy);
        of_services.chain(store.entries.iter().map(|(scope, _)| scope.tenancy)).collect()
    };
    others.retain(|t| t.partition() == home.partition() && *t != home);
    let (mut result, mut index) = run(&first);
    for query in others.iter().filter_map(|tenancy| with_tenancy(query, tenancy)) {
        let (more, changed) = run(&query);
        append(&mut result, more);
        index = index.max(changed);
    }
    if let QueryResult::Services(names) = &mut result {
        names.values_mut().for_each(|tags| {
            tags.sort();
            tags.dedup();
        });
    }
    (result, index)
}

fn append(result: &mut QueryResult, more: QueryResult) {
    match (result, more) {
        (QueryResult::Services(names), QueryResult::Services(more)) => add_tags(names, more),
        (QueryResult::ServiceNodes(rows), QueryResult::ServiceNodes(more)) => rows.extend(more),
        (QueryResult::ServiceHealth(rows), QueryResult::ServiceHealth(more)) => rows.extend(more),
        (QueryResult::Checks(rows), QueryResult::Checks(more)) => rows.extend(more),
        (QueryResult::ConfigEntries(rows), QueryResult::ConfigEntries(more)) => rows.extend(more),
        (QueryResult::NodeServices(Some((_, rows))), QueryResult::NodeServices(Some((_, more)))) => {
            rows.extend(more);
        }
        (QueryResult::Acl(rows), QueryResult::Acl(more)) => match (rows, more) {
            (AclAnswer::Policies(rows), AclAnswer::Policies(more)) => rows.extend(more),
            (AclAnswer::Roles(rows), AclAnswer::Roles(more)) => rows.extend(more),
            (AclAnswer::AuthMethods(rows), AclAnswer::AuthMethods(more)) => rows.extend(more),
            (AclAnswer::BindingRules(rows), AclAnswer::BindingRules(more)) => rows.extend(more),
            _ => {}
        },
        // A node that does not exist has no services in any namespace, so there is nothing to append.
        _ => {}
    }
}

fn add_tags(names: &mut BTreeMap<Str, Vec<Str>>, more: BTreeMap<Str, Vec<Str>>) {
    for (name, tags) in more {
        names.entry(name).or_default().extend(tags);
    }
}
