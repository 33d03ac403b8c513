//! One evaluation for all who wait for the same.
//!
//! A change wakes everybody who asked the same question at once; the first runs the query on the new version of the state, the
//! others take what it found.

use crate::blocking::{Found, run};
use acl::Caller;
use ahash::AHashMap;
use catalog::Store;
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock, Weak};
use types::{
    RequestError, Str,
    query::{Query, QueryOptions},
};

/// Questions whose last answer is kept; beyond it they are all forgotten, which costs one evaluation each.
const QUESTIONS_MAX: usize = 256;

type Shared = Arc<Result<Found, RequestError>>;

/// What makes two questions the same.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Question {
    query: Query,
    filter: Option<Str>,
    node_meta: Vec<(Str, Str)>,
    near: Str,
    rights: u64,
    /// The caller's token, for ACL queries: some are about that token, whatever its permissions are.
    accessor: Option<Str>,
}

struct Last {
    /// The version of the state that it was asked of. While this is kept no other version has its address; its rows may go.
    store: Weak<Store>,
    found: Arc<OnceLock<Shared>>,
}

/// Last answers by question.
#[derive(Default)]
pub(crate) struct SharedRuns(Mutex<AHashMap<Question, Last>>);

impl SharedRuns {
    /// Runs a query with its filter, or takes the answer of who ran it on this version.
    pub fn run(&self, store: &Arc<Store>, query: &Query, options: &QueryOptions, caller: &Caller) -> Shared {
        let question = Question {
            query: query.clone(),
            filter: options.filter.clone(),
            node_meta: options.node_meta.clone(),
            near: options.near.clone(),
            rights: caller.rights.id(),
            accessor: matches!(query, Query::Acl(_)).then(|| caller.accessor.clone()),
        };
        let cell = {
            let mut all = self.0.lock();
            if all.len() >= QUESTIONS_MAX && !all.contains_key(&question) {
                all.clear();
            }
            let fresh = || Last { store: Arc::downgrade(store), found: Arc::default() };
            let last = all.entry(question).or_insert_with(fresh);
            if !std::ptr::eq(last.store.as_ptr(), Arc::as_ptr(store)) {
                *last = fresh();
            }
            last.found.clone()
        };
        cell.get_or_init(|| Arc::new(run(store, query, options, caller))).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::{Tenancy, acl::AclQuery};

    #[test]
    fn one_version_is_asked_once_and_the_next_one_again() {
        let (shared, options) = (SharedRuns::default(), QueryOptions::default());
        let all = Arc::new(acl::Authorizer::allow_all());
        let caller = Caller::named("a".into(), all);
        let query = Query::KvGet { tenancy: Tenancy::default(), key: "k".into() };
        let (one, two) = (Arc::new(Store::new()), Arc::new(Store::new()));
        let first = shared.run(&one, &query, &options, &caller);
        assert!(Arc::ptr_eq(&first, &shared.run(&one, &query, &options, &caller)));
        assert!(!Arc::ptr_eq(&first, &shared.run(&two, &query, &options, &caller)));
        let other_rights = Caller::trusted("a");
        assert!(!Arc::ptr_eq(
            &shared.run(&two, &query, &options, &caller),
            &shared.run(&two, &query, &options, &other_rights)
        ));
        let other = QueryOptions { near: "n".into(), ..options };
        assert!(!Arc::ptr_eq(
            &shared.run(&two, &query, &other, &caller),
            &shared.run(&two, &query, &QueryOptions::default(), &caller)
        ));
    }

    #[test]
    fn a_callers_own_token_is_not_shared() {
        let (shared, options, store) =
            (SharedRuns::default(), QueryOptions::default(), Arc::new(Store::new()));
        let all = Arc::new(acl::Authorizer::allow_all());
        let [a, b] = ["a", "b"].map(|accessor| Caller::named(accessor.into(), all.clone()));
        let is_shared = |query: Query| {
            Arc::ptr_eq(&shared.run(&store, &query, &options, &a), &shared.run(&store, &query, &options, &b))
        };
        assert!(is_shared(Query::CaRoots));
        assert!(!is_shared(Query::Acl(AclQuery::Own)) && !is_shared(Query::Acl(AclQuery::Resolve)));
    }
}
