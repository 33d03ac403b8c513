//! Encodes the rows of a change once for all agents that follow its listing, whatever their tokens.

use crate::{
    message::{Answer, FRAME_BYTES_MAX, Response},
    weight::response_bytes,
};
use ahash::AHashMap;
use bytes::Bytes;
use parking_lot::Mutex;
use std::{mem::take, sync::Arc, time::Duration};
use tokio::time::Instant;
use types::{
    changes::{Changes, Gap, Rows},
    codec,
    query::{QueryResponse, QueryResult},
};

/// The table is emptied when its rows would exceed this size, as estimated for JSON. Larger rows are not kept.
const ENCODED_BYTES_MAX: usize = 32 << 20;
/// The next entry also empties a table of this age, whose rows keep records alive that the state may no longer have.
const AGE_MAX: Duration = Duration::from_mins(1);
/// What an entry counts beside its rows.
const ENTRY_BYTES: usize = 4 << 10;
const PLACEHOLDER: Rows = Rows::ListAgain(Gap::Compacted);

/// The rows that were last sent for each listing.
#[derive(Default)]
pub(super) struct EncodedChanges(Mutex<Table>);

#[derive(Default)]
struct Table {
    latest: AHashMap<u64, Arc<Entry>>,
    bytes: usize,
    first_kept: Option<Instant>,
}

struct Entry {
    rows: Rows,
    message: Vec<u8>,
    bytes: usize,
}

impl EncodedChanges {
    /// The message for an agent of the current format, unless `answer` has no rows to share. `listing` is a hash.
    pub(super) fn encode(&self, listing: u64, answer: &Answer) -> Option<Bytes> {
        let Ok(Response::Query(QueryResponse { meta, result })) = answer else { return None };
        let QueryResult::Changes(changes) = result else { return None };
        let bytes = Some(response_bytes(result)).filter(|bytes| (1..=ENCODED_BYTES_MAX).contains(bytes))?;
        // Rows of one state share their records, so this mostly compares pointers.
        let known = self.0.lock().latest.get(&listing).cloned();
        let entry = known.filter(|known| known.rows == changes.rows).or_else(|| {
            let message =
                codec::encode(&changes.rows).ok().filter(|rows| rows.len() < FRAME_BYTES_MAX / 2)?;
            let bytes = ENTRY_BYTES + bytes.max(message.len());
            Some(self.keep(listing, Entry { rows: changes.rows.clone(), message, bytes }))
        })?;
        let result = QueryResult::Changes(Box::new(Changes { rows: PLACEHOLDER, ..**changes }));
        let head = Answer::Ok(Response::Query(QueryResponse { meta: *meta, result }));
        codec::encode_with_last(&head, &PLACEHOLDER, &entry.message).ok().map(Bytes::from)
    }

    fn keep(&self, listing: u64, entry: Entry) -> Arc<Entry> {
        let (entry, mut table) = (Arc::new(entry), self.0.lock());
        let replaced = table.latest.remove(&listing);
        table.bytes -= replaced.as_ref().map_or(0, |replaced| replaced.bytes);
        let is_old = table.first_kept.is_some_and(|first| first.elapsed() >= AGE_MAX);
        let emptied = (is_old || table.bytes + entry.bytes > ENCODED_BYTES_MAX).then(|| take(&mut *table));
        table.first_kept.get_or_insert_with(Instant::now);
        table.bytes += entry.bytes;
        table.latest.insert(listing, entry.clone());
        // Other listings do not wait while the rows are freed.
        drop((table, replaced, emptied));
        entry
    }
}

#[cfg(test)]
mod tests {
    use super::{super::requests::encode_answer, *};
    use types::{format::FORMAT, query::QueryMeta};

    fn answer(epoch: u64, key: &str) -> Answer {
        let rows = Rows::Delta { changed: QueryResult::KvKeys(vec![key.into()]), deleted: Vec::new() };
        let meta = QueryMeta { last_contact: Duration::from_millis(epoch), ..QueryMeta::default() };
        let result = QueryResult::Changes(Box::new(Changes { epoch, modified: 7, rows }));
        Ok(Response::Query(QueryResponse { meta, result }))
    }

    #[test]
    fn equal_rows_are_encoded_once_and_each_agent_gets_its_own_message() {
        let encoded = EncodedChanges::default();
        let [first, second, other] = [(1, "a"), (u64::MAX, "a"), (1, "b")].map(|(epoch, key)| {
            assert_eq!(
                encoded.encode(0, &answer(epoch, key)),
                Some(encode_answer(answer(epoch, key), FORMAT))
            );
            encoded.0.lock().latest[&0].clone()
        });
        assert!(Arc::ptr_eq(&first, &second) && !Arc::ptr_eq(&first, &other));
    }

    #[tokio::test(start_paused = true)]
    async fn listings_that_nobody_follows_any_more_do_not_accumulate() {
        let (encoded, mut most) = (EncodedChanges::default(), 0);
        for listing in 0..100 {
            encoded.encode(listing, &answer(1, "a")).unwrap();
            most = most.max(encoded.0.lock().latest.len());
            tokio::time::advance(AGE_MAX / 10).await;
        }
        assert_eq!(most, 10);
    }

    #[test]
    fn many_listings_stay_within_the_limit() {
        let (encoded, large) = (EncodedChanges::default(), answer(1, &"k".repeat(1 << 20)));
        for listing in 0..100 {
            encoded.encode(listing, &large).unwrap();
            assert!(encoded.0.lock().latest.len() < ENCODED_BYTES_MAX >> 20);
        }
    }
}
