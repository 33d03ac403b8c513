//! Deduplicates the evaluation of identical blocking queries.
//!
//! A change wakes all identical queries together. The first evaluates the query on the new state, and the others reuse its result.

use crate::evaluation::{Found, Source, run};
use acl::Caller;
use ahash::AHashMap;
use catalog::Store;
use parking_lot::Mutex;
use std::{
    borrow::Cow,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};
use tokio::sync::OnceCell;
use types::{
    RequestError, Str,
    query::{Query, QueryOptions},
};

/// Capacity of the result cache. A full cache is cleared, which costs one extra evaluation per query.
const QUERIES_MAX: usize = 256;
/// It is also cleared once the results since the last time add up to responses of this size. Their rows take about a tenth of that.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// Identifies equivalent queries. Lookups borrow the fields, since thousands run concurrently; only inserts copy them.
#[derive(PartialEq, Eq, Hash, Debug)]
struct QueryKey<'a> {
    query: Cow<'a, Query>,
    filter: Cow<'a, Option<Str>>,
    node_meta: Cow<'a, [(Str, Str)]>,
    near: Cow<'a, Str>,
    rights: u64,
    /// The caller's accessor ID, set for ACL and change queries. Their results can differ between tokens with identical permissions.
    accessor: Option<Str>,
}

impl QueryKey<'_> {
    fn into_owned(self) -> QueryKey<'static> {
        QueryKey {
            query: Cow::Owned(self.query.into_owned()),
            filter: Cow::Owned(self.filter.into_owned()),
            node_meta: Cow::Owned(self.node_meta.into_owned()),
            near: Cow::Owned(self.near.into_owned()),
            rights: self.rights,
            accessor: self.accessor,
        }
    }
}

struct CachedRun {
    /// The state store version that was queried, compared by pointer. `Weak` keeps the pointer from being reused without keeping the rows
    /// alive.
    store: Weak<Store>,
    found: Arc<OnceCell<Arc<Found>>>,
}

/// The latest result of each query.
#[derive(Default)]
pub(crate) struct SharedRuns {
    runs: Mutex<AHashMap<QueryKey<'static>, CachedRun>>,
    response_bytes: AtomicUsize,
}

impl SharedRuns {
    /// Runs a query with its filter, or reuses the result of an identical query on this state version.
    pub async fn run(
        &self,
        (store, log_id): (&Arc<Store>, u64),
        query: &Query,
        options: &QueryOptions,
        caller: &Caller,
    ) -> Result<Arc<Found>, RequestError> {
        let cell = self.cell(store, query, options, caller);
        if let Some(found) = cell.get() {
            return Ok(found.clone());
        }
        // If this caller goes away or is refused, the next one evaluates the query.
        let evaluate = async || {
            let found = run(Source::Store(store, caller, log_id), query, options).await?;
            self.response_bytes.fetch_add(found.bytes, Relaxed);
            Ok(Arc::new(found))
        };
        Box::pin(cell.get_or_try_init(evaluate)).await.cloned()
    }

    fn cell(
        &self,
        store: &Arc<Store>,
        query: &Query,
        options: &QueryOptions,
        caller: &Caller,
    ) -> Arc<OnceCell<Arc<Found>>> {
        let query_key = QueryKey {
            query: Cow::Borrowed(query),
            filter: Cow::Borrowed(&options.filter),
            node_meta: Cow::Borrowed(&options.node_meta),
            near: Cow::Borrowed(&options.near),
            rights: caller.rights.id(),
            accessor: matches!(query, Query::Acl(_) | Query::Changes(_)).then(|| caller.accessor.clone()),
        };
        let mut all = self.runs.lock();
        let known: &AHashMap<QueryKey<'_>, CachedRun> = &all;
        match known.get(&query_key) {
            Some(last) if std::ptr::eq(last.store.as_ptr(), Arc::as_ptr(store)) => last.found.clone(),
            outdated => {
                if (outdated.is_none() && all.len() >= QUERIES_MAX)
                    || self.response_bytes.load(Relaxed) > RESPONSE_BYTES_MAX
                {
                    all.clear();
                    self.response_bytes.store(0, Relaxed);
                }
                let found = Arc::<OnceCell<_>>::default();
                all.insert(
                    query_key.into_owned(),
                    CachedRun { store: Arc::downgrade(store), found: found.clone() },
                );
                found
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use types::{Tenancy, acl::AclQuery};

    #[test]
    fn a_query_is_evaluated_once_per_version() {
        let (shared, options) = (SharedRuns::default(), QueryOptions::default());
        let all = Arc::new(acl::Authorizer::allow_all());
        let caller = Caller::named("a".into(), all);
        let query = Query::KvGet { tenancy: Tenancy::default(), key: "k".into() };
        let (one, two) = (Arc::new(Store::new()), Arc::new(Store::new()));
        let first = shared.run((&one, 0), &query, &options, &caller).now_or_never().unwrap().unwrap();
        assert!(Arc::ptr_eq(
            &first,
            &shared.run((&one, 0), &query, &options, &caller).now_or_never().unwrap().unwrap()
        ));
        assert!(!Arc::ptr_eq(
            &first,
            &shared.run((&two, 0), &query, &options, &caller).now_or_never().unwrap().unwrap()
        ));
        let other_rights = Caller::trusted("a");
        assert!(!Arc::ptr_eq(
            &shared.run((&two, 0), &query, &options, &caller).now_or_never().unwrap().unwrap(),
            &shared.run((&two, 0), &query, &options, &other_rights).now_or_never().unwrap().unwrap()
        ));
        let other = QueryOptions { near: "n".into(), ..options };
        assert!(!Arc::ptr_eq(
            &shared.run((&two, 0), &query, &other, &caller).now_or_never().unwrap().unwrap(),
            &shared
                .run((&two, 0), &query, &QueryOptions::default(), &caller)
                .now_or_never()
                .unwrap()
                .unwrap()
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
                &shared.run((&store, 0), &query, &options, &a).now_or_never().unwrap().unwrap(),
                &shared.run((&store, 0), &query, &options, &b).now_or_never().unwrap().unwrap(),
            )
        };
        assert!(is_shared(Query::CaRoots));
        assert!(!is_shared(Query::Acl(AclQuery::Own)) && !is_shared(Query::Acl(AclQuery::Resolve)));
    }
}
