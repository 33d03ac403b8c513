//! Runs a query on one version of the state. A costly filter runs in slices, so that callers take turns and an abandoned read stops.
//!
//! A version never changes, so every attempt lists the same rows in the same order. It reuses the verdicts of the attempts before it and
//! goes on from there. Between two attempts a read holds only those verdicts.

use crate::{txn_reads, weight::response_bytes};
use acl::{Caller, reads};
use catalog::Store;
use filter::{Record, RowFilter};
use overload::{Request, current};
use std::{cell::RefCell, time::Duration};
use tokio::time::Instant;
use types::{
    RequestError, Str,
    query::{Query, QueryOptions, QueryResult},
};

/// The rows that a plain filter judges between two looks at the clock.
const ROWS_PER_LOOK: usize = 32;
/// A later slice lasts at least this many times as long as it took to list the rows again.
const SLICE_PER_LISTING: u32 = 4;

/// What a read found.
#[derive(Clone, PartialEq, Debug)]
pub struct Found {
    /// What the caller may see of the answer.
    pub result: QueryResult,
    /// Its index.
    pub index: u64,
    /// The caller may not see all.
    pub filtered: bool,
    /// By which permissions: [`acl::Authorizer::id`].
    pub rights: u64,
    /// The estimated size of its response.
    pub bytes: usize,
}

/// Where the rows of a query come from.
#[derive(Clone, Copy)]
pub(crate) enum Source<'a> {
    /// The state, as far as the caller may read it, and the ID of its log.
    Store(&'a Store, &'a Caller, u64),
    /// All that a server has shown the caller of the service or key prefix.
    Listing(&'a Found),
}

/// Runs a query with its filter, and sorts the rows of a store by distance if that is asked for.
pub(crate) async fn run(
    source: Source<'_>,
    query: &Query,
    options: &QueryOptions,
) -> Result<Found, RequestError> {
    if is_costly_to_compile(options) {
        current::next_turn().await?;
    } else {
        current::turn_if_costly(0).await?;
    }
    let mut evaluation = Evaluation::new(source, query, options);
    loop {
        if let Some(found) = evaluation.run_slice()? {
            return Ok(found);
        }
        if is_costly_to_compile(options) {
            // Hundreds of reads may be waiting. The next slice is longer by the time to compile it again.
            evaluation.filter = None;
        }
        current::next_turn().await?;
    }
}

fn is_costly_to_compile(options: &QueryOptions) -> bool {
    options.filter.as_deref().is_some_and(Request::is_costly_to_compile)
}

/// The same without waiting. `None` if the query, or encoding its result, is costly.
pub(crate) fn run_now(
    source: Source<'_>,
    query: &Query,
    options: &QueryOptions,
) -> Result<Option<Found>, RequestError> {
    if current::needs_turn() || is_costly_to_compile(options) {
        return Ok(None);
    }
    Ok(Evaluation::new(source, query, options).run_slice()?.filter(|found| current::is_prepared(found.bytes)))
}

struct Evaluation<'a> {
    source: Source<'a>,
    query: &'a Query,
    options: &'a QueryOptions,
    filter: Option<RowFilter>,
    /// Whether the filter keeps each row, as far as it has come.
    verdicts: Vec<bool>,
}

/// One attempt's pass over the rows.
struct Pass<'a> {
    expression: &'a str,
    filter: &'a mut Option<RowFilter>,
    verdicts: &'a mut Vec<bool>,
    rows: usize,
    /// Asked after each new verdict.
    should_pause: &'a mut dyn FnMut() -> bool,
    is_paused: bool,
}

impl<'a> Evaluation<'a> {
    fn new(source: Source<'a>, query: &'a Query, options: &'a QueryOptions) -> Self {
        Self { source, query, options, filter: None, verdicts: Vec::new() }
    }

    fn run_slice(&mut self) -> Result<Option<Found>, RequestError> {
        let limited =
            self.options.filter.as_deref().and_then(|expression| Some((expression, current::slice()?)));
        let Some((expression, slice)) = limited else { return self.attempt(&mut || false) };
        let stride = if Request::is_complex(expression) { 1 } else { ROWS_PER_LOOK };
        let (begun, resumes, mut end, mut judged) = (Instant::now(), !self.verdicts.is_empty(), None, 0);
        self.attempt(&mut || {
            judged += 1;
            judged % stride == 0 && {
                let now = Instant::now();
                let relisting = if resumes { (now - begun) * SLICE_PER_LISTING } else { Duration::ZERO };
                now >= *end.get_or_insert(begun + slice + relisting)
            }
        })
    }

    /// `None` if the filter has paused before the last row.
    fn attempt(&mut self, should_pause: &mut dyn FnMut() -> bool) -> Result<Option<Found>, RequestError> {
        let Self { source, query, options, ref mut filter, ref mut verdicts } = *self;
        if let (Source::Store(store, ..), Query::Txn(read)) = (source, query) {
            txn_reads::check_overlap(store, &read.0)?;
        }
        let meta = &options.node_meta;
        let (mut result, index, filtered) = match (options.filter.as_deref(), source, query) {
            (None, Source::Store(store, caller, log_id), Query::Changes(query)) => {
                acl::changes::run((store, log_id), query, meta, caller, &|_| Ok(()))?
            }
            (None, ..) => source.rows(query, meta)?,
            (Some(expression), ..) => {
                let mut pass = Pass { expression, filter, verdicts, rows: 0, should_pause, is_paused: false };
                let found = pass.run(source, query, meta)?;
                if pass.rows > pass.verdicts.len() {
                    return Ok(None);
                }
                found
            }
        };
        if let (Source::Store(store, ..), Query::Changes(query), QueryResult::Changes(changes)) =
            (source, query, &mut result)
            && options.min_index == 0
            && changes.is_unchanged()
        {
            changes.modified = store.reaped_index(&query.listing);
        }
        let rights = match source {
            Source::Store(store, caller, _) => {
                if !options.near.is_empty() {
                    catalog::sort_near(store, query, &options.near, &mut result);
                }
                caller.rights.id()
            }
            Source::Listing(all) => all.rights,
        };
        Ok(Some(Found { bytes: response_bytes(&result), result, index, filtered, rights }))
    }
}

impl Source<'_> {
    /// The rows before any filter expression.
    fn rows(self, query: &Query, meta: &[(Str, Str)]) -> Result<reads::FilteredResult, RequestError> {
        let all = match self {
            Self::Store(store, caller, _) => return reads::run(store, query, meta, caller),
            Self::Listing(all) => all,
        };
        let selected = if let QueryResult::ServiceHealth(rows) = &all.result {
            catalog::select_instances(rows, query, meta)
        } else {
            None
        };
        Ok((selected.unwrap_or_else(|| all.result.clone()), all.index, all.filtered))
    }
}

impl Pass<'_> {
    fn run(
        &mut self,
        source: Source<'_>,
        query: &Query,
        meta: &[(Str, Str)],
    ) -> Result<reads::FilteredResult, RequestError> {
        if let (Source::Store(store, caller, log_id), Query::Changes(query)) = (source, query) {
            let this = RefCell::new(self);
            return acl::changes::run((store, log_id), query, meta, caller, &|rows| {
                this.borrow_mut().apply(rows)
            });
        }
        if let Source::Store(store, caller, _) = source
            && catalog::lists_service_names(query)
        {
            self.compile(&QueryResult::ServiceNodes(Vec::new()))?;
            return Ok(reads::services(store, query, meta, caller, &mut |row| self.keeps(row)));
        }
        // What the caller may not see is taken out first: an expression must not tell of it.
        let mut found = source.rows(query, meta)?;
        self.apply(&mut found.0)?;
        Ok(found)
    }

    fn compile(&mut self, rows: &QueryResult) -> Result<(), RequestError> {
        if self.filter.is_none() {
            let compiled = RowFilter::compile(rows, self.expression);
            *self.filter = compiled.map_err(|error| RequestError::Filter(error.to_string().into()))?;
        }
        Ok(())
    }

    fn apply(&mut self, rows: &mut QueryResult) -> Result<(), RequestError> {
        self.compile(rows)?;
        filter::retain(rows, &mut |row| self.keeps(row));
        Ok(())
    }

    fn keeps(&mut self, row: &dyn Record) -> bool {
        if self.rows == self.verdicts.len() && !self.is_paused {
            self.verdicts.push(self.filter.as_ref().is_some_and(|filter| filter.matches(row)));
            self.is_paused = (self.should_pause)();
        }
        self.rows += 1;
        self.verdicts.get(self.rows - 1) == Some(&true)
    }
}

#[cfg(test)]
mod tests;
