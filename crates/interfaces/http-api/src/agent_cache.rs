//! The agent's own cache (`?cached`): answers that a background task keeps current with blocking queries.

pub(crate) mod defaults;
mod table;

use crate::{
    answers::AnswerKey,
    read::{CacheControl, Read},
    reply::Reply,
    shared::Shared,
};
use ahash::RandomState;
use parking_lot::Mutex;
use rpc::{Follower, Pace, Reader};
use runtime::Shutdown;
use std::{sync::Arc, time::Duration};
use table::{Entries, Entry, Filled};
use tokio::{sync::watch, time::Instant};
use types::{Denial, RequestError, query::QueryOptions};

/// How long an answer that nobody asks for is kept current.
const UNUSED_MAX: Duration = Duration::from_secs(3 * 24 * 3600);
/// How an answer is followed: each change at once.
const PACE: Pace = Pace {
    wait: Duration::from_secs(300),
    pause: Duration::from_secs(1),
    pause_max: Duration::from_secs(30),
    gap: Duration::ZERO,
};

/// Answers to `?cached` requests.
pub(crate) struct AgentCache {
    state: RandomState,
    entries: Arc<Mutex<Entries>>,
    /// Configuration entries that the agent merges into its own proxies.
    pub(crate) defaults: defaults::Defaults,
}

impl AgentCache {
    pub(crate) fn new(entries_max: usize, bytes_max: usize) -> Self {
        Self {
            state: RandomState::new(),
            entries: Arc::new(Mutex::new(Entries::new(entries_max, bytes_max))),
            defaults: Default::default(),
        }
    }

    /// Answers from the cache, or from the servers when the cache has nothing that fits.
    pub(crate) async fn answer(&self, server: &Arc<Shared>, read: &Read, control: CacheControl) -> Reply {
        let Some(mut updates) = self.find(&read.key(0)) else { return self.fill(server, read).await };
        let mut options = once(&read.options);
        let age = updates.borrow().as_ref().map_or(Duration::ZERO, Filled::age);
        let revalidates = control.max_age.is_some_and(|max| max.is_zero() || age > max);
        if !revalidates {
            if read.options.min_index > 0 {
                let end = Instant::now() + read.options.max_wait.unwrap_or(Duration::from_secs(300));
                let seen = updates.borrow().as_ref().map(|filled| filled.replacements);
                let is_news = |filled: &Option<Filled>| {
                    filled.as_ref().is_none_or(|filled| {
                        filled.response.meta.index > read.options.min_index
                            || Some(filled.replacements) != seen
                    })
                };
                // Nothing newer in time is an answer too: what there is.
                let _ = tokio::time::timeout_at(end, updates.wait_for(is_news)).await;
                // If the entry has gone, the servers take the rest of the wait.
                let left = end.saturating_duration_since(Instant::now());
                if !left.is_zero() {
                    (options.min_index, options.max_wait) = (read.options.min_index, Some(left));
                }
            }
            let filled = updates.borrow().clone();
            if let Some(filled) = filled {
                return hit(read, &filled).await;
            }
        }
        let fresh = server.query.query(read.query.clone(), options).await;
        let filled = updates.borrow().clone();
        match (fresh, filled) {
            (Ok(response), _) => read.show_in_turn(&response).await.with("x-cache", "MISS"),
            (Err(error), Some(filled)) if age <= control.stale_if_error && !denies(&error) => {
                hit(read, &filled).await
            }
            (Err(error), _) => read.fail(error),
        }
    }

    fn find(&self, key: &AnswerKey<'_>) -> Option<watch::Receiver<Option<Filled>>> {
        let hash = key.hash(&self.state);
        self.entries.lock().find(hash, key).map(|entry| entry.current.subscribe())
    }

    /// The first answer to a question, which begins its upkeep.
    async fn fill(&self, server: &Arc<Shared>, read: &Read) -> Reply {
        let options = once(&read.options);
        server.query.will_follow(&read.query, &options);
        let response = match server.query.query(read.query.clone(), options).await {
            Ok(r) => Arc::new(r),
            Err(e) => return read.fail(e),
        };
        let key = read.key(0);
        let hash = key.hash(&self.state);
        let entry = self.entries.lock().insert((hash, overload::current::caller()), &key, response.clone());
        if entry.current.borrow().is_none() && response.meta.index <= read.options.min_index {
            // The cache has no room, so no later request would wait either.
            drop(response);
            return match server.query.query(read.query.clone(), read.options.clone()).await {
                Ok(response) => read.show_in_turn(&response).await.with("x-cache", "MISS"),
                Err(error) => read.fail(error),
            };
        }
        let follower = Follower::new(read.query.clone(), read.options.clone(), PACE, hash);
        let upkeep = keep_current(
            (self.entries.clone(), entry),
            follower.resume(response.meta.index.max(1)),
            server.query.clone(),
            server.tasks.shutdown().clone(),
        );
        server.spawn_watch("agent cache", upkeep);
        read.show_in_turn(&response).await.with("x-cache", "MISS")
    }
}

/// Whether the servers have said that the token may not have the answer.
fn denies(error: &RequestError) -> bool {
    matches!(error, RequestError::PermissionDenied(_)) || Denial::of(error) == Some(Denial::UnknownToken)
}

async fn hit(read: &Read, filled: &Filled) -> Reply {
    read.show_in_turn(&filled.response)
        .await
        .with("x-cache", "HIT")
        .with("age", &filled.age().as_secs().to_string())
}

/// The same options, to be answered at once.
fn once(options: &QueryOptions) -> QueryOptions {
    QueryOptions { min_index: 0, ..options.clone() }
}

/// Follows the answer of an entry until the entry is removed, or the server ends.
async fn keep_current(
    (entries, entry): (Arc<Mutex<Entries>>, Arc<Entry>),
    mut follower: Follower,
    query: Arc<dyn Reader>,
    stop: Shutdown,
) {
    let mut current = entry.current.subscribe();
    loop {
        let told = tokio::select! {
            biased;
            () = stop.wait() => return,
            _ = current.wait_for(Option::is_none) => return,
            told = follower.next(&*query) => told,
        };
        match told {
            _ if entry.used.lock().elapsed() > UNUSED_MAX => entries.lock().remove(&entry),
            // Also at the same index, because the token's permissions may have changed.
            Ok(response) => entries.lock().update(&entry, Arc::new(response)),
            Err(error) if denies(&error) => entries.lock().remove(&entry),
            Err(_servers) => {
                entry.current.send_if_modified(|filled| {
                    filled
                        .iter_mut()
                        .for_each(|filled| filled.lost = filled.lost.or_else(|| Some(Instant::now())));
                    false
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shape::Shape;
    use types::{
        error::text::ACL_NOT_FOUND,
        query::{QueryMeta, QueryResponse, QueryResult},
    };

    #[tokio::test(start_paused = true)]
    async fn an_answer_is_followed_through_failures_and_a_restored_state_until_its_token_is_deleted() {
        let row = |index| Ok((index, QueryResult::Kv(None)));
        let lost = || Err(RequestError::NoLeader);
        let deleted = Err(RequestError::PermissionDenied(ACL_NOT_FOUND.into()));
        let script = Arc::new(rpc::Script::new([row(9), lost(), lost(), row(9), row(4), lost(), deleted]));
        let (query, options) = (types::query::Query::CaRoots, QueryOptions::default());
        let key = AnswerKey { query: &query, options: &options, shape: Shape::Plain, rights: 0 };
        let first = QueryResponse { meta: QueryMeta::default(), result: QueryResult::Kv(None) };
        let entries = Arc::new(Mutex::new(Entries::new(1, usize::MAX)));
        let entry = entries.lock().insert((0, None), &key, Arc::new(first));
        let mut seen = entry.current.subscribe();
        let follower = Follower::new(query.clone(), options.clone(), PACE, 1).resume(7);
        let upkeep =
            keep_current((entries.clone(), entry.clone()), follower, script.clone(), Shutdown::new());
        let observed = async {
            let is_at =
                |index| move |f: &Option<Filled>| f.as_ref().is_some_and(|f| f.response.meta.index == index);
            seen.wait_for(is_at(9)).await.unwrap();
            while entry.current.borrow().as_ref().unwrap().lost.is_none() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            seen.wait_for(is_at(4)).await.unwrap();
        };
        tokio::join!(upkeep, observed);
        assert_eq!(Vec::from_iter(script.asked().iter().map(|(_, after)| *after)), [7, 9, 0, 0, 9, 4, 0]);
        assert!(entries.lock().find(0, &key).is_none() && entry.current.borrow().is_none());
    }
}
