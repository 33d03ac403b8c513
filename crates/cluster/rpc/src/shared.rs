//! One evaluation for all who wait for the same.
//!
//! A change wakes everybody who asked the same question at once; the first runs the query on the new version of the state, the
//! others take what it found.

use crate::blocking::{Found, run};
use acl::Caller;
use ahash::AHashMap;
use catalog::Store;
use parking_lot::Mutex;
use std::{
    borrow::Cow,
    sync::{Arc, OnceLock, Weak},
};
use types::{
    RequestError, Str,
    query::{Query, QueryOptions},
};

/// Questions whose last answer is kept; beyond it they are all forgotten, which costs one evaluation each.
const QUESTIONS_MAX: usize = 256;

type Shared = Result<Arc<Found>, RequestError>;

/// What makes two questions the same. It is borrowed for a lookup, which thousands make at once, and copied only to be kept.
#[derive(PartialEq, Eq, Hash, Debug)]
struct Question<'a> {
    query: Cow<'a, Query>,
    filter: Cow<'a, Option<Str>>,
    node_meta: Cow<'a, [(Str, Str)]>,
    near: Cow<'a, Str>,
    rights: u64,
    /// The caller's token, for ACL and change queries: they can depend on that token, whatever its permissions are.
    accessor: Option<Str>,
}

impl Question<'_> {
    fn into_owned(self) -> Question<'static> {
        Question {
            query: Cow::Owned(self.query.into_owned()),
            filter: Cow::Owned(self.filter.into_owned()),
            node_meta: Cow::Owned(self.node_meta.into_owned()),
            near: Cow::Owned(self.near.into_owned()),
            rights: self.rights,
            accessor: self.accessor,
        }
    }
}

struct Last {
    /// The version of the state that it was asked of. While this is kept no other version has its address; its rows may go.
    store: Weak<Store>,
    found: Arc<OnceLock<Shared>>,
}

/// Last answers by question.
#[derive(Default)]
pub(crate) struct SharedRuns(Mutex<AHashMap<Question<'static>, Last>>);

impl SharedRuns {
    /// Runs a query with its filter, or takes the answer of who ran it on this version.
    pub fn run(&self, store: &Arc<Store>, query: &Query, options: &QueryOptions, caller: &Caller) -> Shared {
        let question = Question {
            query: Cow::Borrowed(query),
            filter: Cow::Borrowed(&options.filter),
            node_meta: Cow::Borrowed(&options.node_meta),
            near: Cow::Borrowed(&options.near),
            rights: caller.rights.id(),
            accessor: matches!(query, Query::Acl(_) | Query::Changes(_)).then(|| caller.accessor.clone()),
        };
        let cell = {
            let mut all = self.0.lock();
            let known: &AHashMap<Question<'_>, Last> = &all;
            match known.get(&question) {
                Some(last) if std::ptr::eq(last.store.as_ptr(), Arc::as_ptr(store)) => last.found.clone(),
                outdated => {
                    if outdated.is_none() && all.len() >= QUESTIONS_MAX {
                        all.clear();
                    }
                    let found = Arc::<OnceLock<Shared>>::default();
                    all.insert(
                        question.into_owned(),
                        Last { store: Arc::downgrade(store), found: found.clone() },
                    );
                    found
                }
            }
        };
        cell.get_or_init(|| run(store, query, options, caller).map(Arc::new)).clone()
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
        let first = shared.run(&one, &query, &options, &caller).unwrap();
        assert!(Arc::ptr_eq(&first, &shared.run(&one, &query, &options, &caller).unwrap()));
        assert!(!Arc::ptr_eq(&first, &shared.run(&two, &query, &options, &caller).unwrap()));
        let other_rights = Caller::trusted("a");
        assert!(!Arc::ptr_eq(
            &shared.run(&two, &query, &options, &caller).unwrap(),
            &shared.run(&two, &query, &options, &other_rights).unwrap()
        ));
        let other = QueryOptions { near: "n".into(), ..options };
        assert!(!Arc::ptr_eq(
            &shared.run(&two, &query, &other, &caller).unwrap(),
            &shared.run(&two, &query, &QueryOptions::default(), &caller).unwrap()
        ));
    }

    #[test]
    fn a_callers_own_token_is_not_shared() {
        let (shared, options, store) =
            (SharedRuns::default(), QueryOptions::default(), Arc::new(Store::new()));
        let all = Arc::new(acl::Authorizer::allow_all());
        let [a, b] = ["a", "b"].map(|accessor| Caller::named(accessor.into(), all.clone()));
        let is_shared = |query: Query| {
            Arc::ptr_eq(
                &shared.run(&store, &query, &options, &a).unwrap(),
                &shared.run(&store, &query, &options, &b).unwrap(),
            )
        };
        assert!(is_shared(Query::CaRoots));
        assert!(!is_shared(Query::Acl(AclQuery::Own)) && !is_shared(Query::Acl(AclQuery::Resolve)));
    }
}
