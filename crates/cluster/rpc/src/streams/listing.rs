//! One version of a stream's rows, and the selections from it that callers share.

use crate::{
    blocking::{Found, is_narrowed},
    evaluation::{Source, run, run_now},
    ports::Version,
    weight::{response_bytes, retained_bytes},
};
use overload::{Governor, current};
use parking_lot::Mutex;
use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};
use types::{
    RequestError,
    changes::{Changes, MismatchedRows, Rows},
    names::fold,
    query::{Query, QueryOptions, QueryResult},
};

/// The selections that are kept of each version. Another replaces the oldest.
const VIEWS_MAX: usize = 8;

pub(super) struct Listing {
    pub(super) all: Arc<Found>,
    /// Its `rights` stay the same until the rows are listed anew, which a change of permissions causes.
    pub(super) version: Version,
    /// The estimated memory of the rows and of all selections.
    pub(super) bytes: usize,
    /// By the hash of what they select.
    views: Mutex<VecDeque<(u64, Arc<Found>)>>,
}

/// A number that no other version has.
fn unique() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Relaxed)
}

/// Lookups ignore the case of a service's name.
fn with_folded_names(rows: QueryResult) -> QueryResult {
    let QueryResult::Services(names) = rows else { return rows };
    QueryResult::Services(names.into_iter().map(|(name, tags)| (fold(&name), tags)).collect())
}

/// The most that a selection takes. It shares the records, and nothing is selected from keys.
fn view_bytes(result: &QueryResult) -> usize {
    let QueryResult::ServiceHealth(rows) = result else { return 0 };
    rows.iter().map(|row| size_of_val(row) + size_of_val(&row.checks[..])).sum()
}

impl Listing {
    fn new(result: QueryResult, index: u64, filtered: bool, rights: u64) -> Arc<Self> {
        Arc::new(Self {
            bytes: retained_bytes(&result) + VIEWS_MAX * view_bytes(&result),
            all: Arc::new(Found { bytes: response_bytes(&result), result, index, filtered, rights }),
            version: Version { state: unique(), rights },
            views: Mutex::default(),
        })
    }

    /// The version after `changes`, which is `known` itself if nothing differs. `filtered` says whether ACLs hid any of them.
    pub(super) fn updated(
        known: Option<&Arc<Self>>,
        changes: Changes,
        filtered: bool,
    ) -> Result<Arc<Self>, MismatchedRows> {
        let (is_unchanged, index) = (changes.is_unchanged(), changes.modified.max(1));
        match (changes.rows, known) {
            (Rows::Delta { .. }, Some(known)) if is_unchanged => Ok(known.clone()),
            (Rows::Delta { changed, deleted }, Some(known)) => {
                let Found { mut result, index: before, filtered: was_filtered, rights, .. } =
                    Found::clone(&known.all);
                result.apply_delta(with_folded_names(changed), deleted)?;
                Ok(Self::new(result, index.max(before), filtered || was_filtered, rights))
            }
            (Rows::Full { rows, .. }, known) => {
                let rows = with_folded_names(rows);
                let is_same = |known: &&Arc<Self>| {
                    (known.all.index, known.all.filtered) == (index, filtered) && known.all.result == rows
                };
                Ok(known
                    .filter(is_same)
                    .cloned()
                    .unwrap_or_else(|| Self::new(rows, index, filtered, unique())))
            }
            (Rows::Delta { .. } | Rows::ListAgain(_), _) => Err(MismatchedRows),
        }
    }

    /// The rows that a read selects.
    pub(super) async fn view(
        &self,
        governor: &Governor,
        query: &Query,
        options: &QueryOptions,
    ) -> Result<Arc<Found>, RequestError> {
        let Some(hash) = selection(governor, query, options) else { return Ok(self.all.clone()) };
        if let Some(found) = self.known(hash) {
            return Ok(found);
        }
        let found = Box::pin(run(Source::Listing(&self.all), query, options)).await?;
        Ok(self.keep(hash, found))
    }

    /// The same without waiting. `None` if selecting or encoding them is costly.
    pub(super) fn view_now(
        &self,
        governor: &Governor,
        query: &Query,
        options: &QueryOptions,
    ) -> Result<Option<Arc<Found>>, RequestError> {
        let found = match selection(governor, query, options).map(|hash| (hash, self.known(hash))) {
            None => self.all.clone(),
            Some((_, Some(found))) => found,
            Some((hash, None)) => {
                return Ok(
                    run_now(Source::Listing(&self.all), query, options)?.map(|found| self.keep(hash, found))
                );
            }
        };
        Ok(current::is_prepared(found.bytes).then_some(found))
    }

    fn known(&self, hash: u64) -> Option<Arc<Found>> {
        self.views.lock().iter().find(|(known, _)| *known == hash).map(|(_, found)| found.clone())
    }

    fn keep(&self, hash: u64, found: Found) -> Arc<Found> {
        let (found, mut views) = (Arc::new(found), self.views.lock());
        views.retain(|(known, _)| *known != hash);
        views.truncate(VIEWS_MAX - 1);
        views.push_front((hash, found.clone()));
        found
    }
}

/// A hash of what a read selects from its listing; `None` if it takes the rows as they are.
fn selection(governor: &Governor, query: &Query, options: &QueryOptions) -> Option<u64> {
    let selects = matches!(query, Query::ServiceNodes { .. })
        || matches!(query, Query::ServiceHealth { tags, passing_only, .. } if *passing_only || !tags.is_empty());
    (selects || is_narrowed(options)).then(|| governor.hash((query, &options.filter, &options.node_meta)))
}
