//! Repeats a blocking query for a large listing, and transfers only its changes.

use crate::ports::Reader;
use runtime::BoxFuture;
use types::{
    RequestError, Str,
    changes::{Changes, ChangesQuery, MismatchedRows, Rows},
    query::{Query, QueryMeta, QueryOptions, QueryResponse, QueryResult},
};

/// Minimum number of rows in a result for it to be watched with incremental change queries. A smaller result is cheaper to resend in full,
/// because all watchers share it.
const ROWS_MIN: usize = 32;

/// The last result of one query, kept only if it is large enough for change queries to save traffic.
#[derive(Default, Debug)]
pub struct Replica(Option<Box<Listing>>);

#[derive(Debug)]
struct Listing {
    rows: QueryResult,
    /// The index that an ordinary query for the whole list would report.
    index: u64,
    filtered_by_acls: bool,
    since: u64,
    epoch: Option<u64>,
}

impl Replica {
    /// Like [`Reader::query`]. Every call must pass the same query, with `min_index` 0 or the last response's index. Cancel safe.
    pub fn query<'a>(
        &'a mut self,
        reader: &'a dyn Reader,
        query: &'a Query,
        options: QueryOptions,
    ) -> BoxFuture<'a, Result<QueryResponse, RequestError>> {
        if query.has_changes() && options.near.is_empty() && reader.forwards(&options) {
            Box::pin(self.query_changes(reader, query, options))
        } else {
            reader.query(query.clone(), options)
        }
    }

    async fn query_changes(
        &mut self,
        reader: &dyn Reader,
        listing: &Query,
        options: QueryOptions,
    ) -> Result<QueryResponse, RequestError> {
        let changes = |since, epoch| {
            Query::Changes(Box::new(ChangesQuery { since, epoch, ..ChangesQuery::new(listing.clone()) }))
        };
        let query = match &self.0 {
            _ if options.min_index == 0 => changes(0, None),
            Some(known) => changes(known.since, known.epoch),
            None => listing.clone(),
        };
        let QueryResponse { meta, result } = reader.query(query, options).await?;
        let listing =
            self.updated(result, meta).map_err(|e| RequestError::Malformed(Str::from(e.to_string())))?;
        let meta = QueryMeta { index: listing.index, filtered_by_acls: listing.filtered_by_acls, ..meta };
        let is_short = listing.rows.row_ids().len() < ROWS_MIN;
        let result = if is_short { listing.rows } else { self.0.insert(Box::new(listing)).rows.clone() };
        Ok(QueryResponse { meta, result })
    }

    /// Takes the cached listing out of `self`, and returns it with a query response applied.
    fn updated(&mut self, result: QueryResult, meta: QueryMeta) -> Result<Listing, MismatchedRows> {
        let known = self.0.take();
        let QueryMeta { index: since, filtered_by_acls, .. } = meta;
        let QueryResult::Changes(changes) = result else {
            return Ok(Listing { rows: result, index: since, filtered_by_acls, since, epoch: None });
        };
        let Changes { epoch, modified, rows } = *changes;
        let epoch = Some(epoch);
        match (rows, known) {
            (Rows::Full { rows, .. }, _) => {
                Ok(Listing { rows, index: modified, filtered_by_acls, since, epoch })
            }
            (Rows::Delta { changed, deleted }, Some(mut known)) => {
                known.rows.apply_delta(changed, deleted)?;
                known.filtered_by_acls |= filtered_by_acls;
                Ok(Listing { index: known.index.max(modified), since, epoch, ..*known })
            }
            (Rows::Delta { .. } | Rows::ListAgain(_), _) => Err(MismatchedRows),
        }
    }
}
