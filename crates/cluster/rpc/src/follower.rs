//! A blocking query loop that survives server restarts, snapshot restores and errors.

use crate::ports;
use poll::{Pace, Poller};
use tokio::time::Instant;
use types::{
    RequestError,
    query::{Query, QueryOptions, QueryResponse},
};

/// Watches the result of one query with blocking queries. It has no background task and sends requests only within [`Follower::next`], so
/// one task can drive thousands of followers.
#[derive(Debug)]
pub struct Follower {
    query: Query,
    options: QueryOptions,
    poller: Poller,
    /// The earliest time for the next query.
    due: Option<Instant>,
}

impl Follower {
    /// Creates a follower. The index and wait in `options` are ignored, and `seed` drives the backoff jitter.
    pub fn new(query: Query, mut options: QueryOptions, pace: Pace, seed: u64) -> Self {
        options.max_wait = Some(pace.wait);
        Self { query, options, poller: Poller::new(pace, seed), due: None }
    }

    /// Resumes from the index of an earlier response.
    #[must_use]
    pub fn resume(self, index: u64) -> Self {
        Self { poller: self.poller.resume(index), ..self }
    }

    /// Returns the next response, after any pending delay. Its rows may be new although its index is not, after a restore or a change of
    /// the token's permissions. Cancel safe: the index advances only when a response is returned.
    ///
    /// # Errors
    /// The query failed. Call again to retry; the next query does not block.
    pub async fn next(&mut self, reader: &dyn ports::Reader) -> Result<QueryResponse, RequestError> {
        if let Some(due) = self.due {
            tokio::time::sleep_until(due).await;
        }
        let started = Instant::now();
        let options = QueryOptions { min_index: self.poller.after(), ..self.options.clone() };
        reader.will_follow(&self.query, &options);
        let result = reader.query(self.query.clone(), options).await;
        let now = Instant::now();
        let pause = match &result {
            Ok(response) => self.poller.answered(response.meta.index, now - started).pause,
            Err(_) => self.poller.failed(),
        };
        self.due = (!pause.is_zero()).then(|| now + pause);
        result
    }

    /// Records that processing the last response failed, so that it is fetched again after a backoff.
    pub fn failed(&mut self) {
        self.due = Some(Instant::now() + self.poller.failed());
    }

    /// Makes the next query non-blocking.
    pub fn restart(&mut self) {
        self.poller.restart();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Script;
    use std::time::Duration;
    use types::query::QueryResult;

    #[tokio::test(start_paused = true)]
    async fn a_restart_a_restored_state_and_failures_are_survived() {
        let (row, lost) = (|index| Ok((index, QueryResult::Kv(None))), || Err(RequestError::NoLeader));
        let script = Script::new([row(7), row(7), lost(), lost(), row(7), row(3), row(9)]);
        let second = Duration::from_secs(1);
        let pace = Pace { wait: second * 60, pause: second * 4, pause_max: second * 30, gap: Duration::ZERO };
        let mut follower = Follower::new(Query::CaRoots, QueryOptions::default(), pace, 1);
        let mut updates = Vec::new();
        for _ in 0..7 {
            updates.push(follower.next(&script).await.map(|response| response.meta.index).ok());
        }
        assert_eq!(updates, [Some(7), Some(7), None, None, Some(7), Some(3), Some(9)]);
        let requests = script.asked();
        assert_eq!(requests.iter().map(|(_, after)| *after).collect::<Vec<_>>(), [0, 7, 7, 0, 0, 7, 3]);
        let times: Vec<u64> = requests.iter().map(|(at, _)| at.as_secs()).collect();
        assert!((63..=64).contains(&times[3]) && (69..=72).contains(&times[4]), "{times:?}");
        assert!(size_of::<Follower>() <= 512, "{} bytes", size_of::<Follower>());
    }
}
