//! Follows an answer: asks, waits for a newer one, and asks again, through restarts, restored states and failures.

use crate::{ports, replica::Replica};
use poll::{Pace, Poller};
use tokio::time::Instant;
use types::{
    RequestError,
    query::{Query, QueryOptions, QueryResponse},
};

/// One answer that is kept current. It asks when [`Follower::next`] is called and holds nothing between two calls but the question
/// and its [`Replica`], so one task may have thousands of them, or each a task of its own.
#[derive(Debug)]
pub struct Follower {
    query: Query,
    options: QueryOptions,
    poller: Poller,
    replica: Replica,
    /// When the next question may be asked.
    due: Option<Instant>,
}

/// An answer.
#[derive(Clone, PartialEq, Debug)]
pub struct Update {
    /// The whole answer, also when nothing is new.
    pub response: QueryResponse,
    /// The index has changed. If not, the wait ran out, or the permissions of the token changed the result.
    pub changed: bool,
}

impl Follower {
    /// At the start. Index and wait of the `options` do not count; the `seed` spreads pauses among many.
    pub fn new(query: Query, mut options: QueryOptions, pace: Pace, seed: u64) -> Self {
        options.max_wait = Some(pace.wait);
        Self { query, options, poller: Poller::new(pace, seed), replica: Replica::default(), due: None }
    }

    /// Goes on after an answer that is known already.
    #[must_use]
    pub fn resume(self, index: u64) -> Self {
        Self { poller: self.poller.resume(index), ..self }
    }

    /// The next answer, after the pause that belongs before it. Cancel safe: nothing that was not handed out counts as seen.
    ///
    /// # Errors
    /// Those of the question. The caller says what it has to say and calls again; the next answer is news.
    pub async fn next(&mut self, port: &dyn ports::Reader) -> Result<Update, RequestError> {
        if let Some(due) = self.due {
            tokio::time::sleep_until(due).await;
        }
        let asked = Instant::now();
        let options = QueryOptions { min_index: self.poller.after(), ..self.options.clone() };
        let answer = self.replica.query(port, &self.query, options).await;
        let now = Instant::now();
        let (told, pause) = match answer {
            Ok(response) => {
                let heard = self.poller.answered(response.meta.index, now - asked);
                (Ok(Update { response, changed: heard.changed }), heard.pause)
            }
            Err(error) => (Err(error), self.poller.failed()),
        };
        self.due = (!pause.is_zero()).then(|| now + pause);
        told
    }

    /// What was made of the last answer failed: it is asked for again, after a pause as for a failed question.
    pub fn failed(&mut self) {
        self.due = Some(Instant::now() + self.poller.failed());
    }

    /// Has the next question answered without waiting for news; its answer is news.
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
        let mut told = Vec::new();
        for _ in 0..7 {
            told.push(follower.next(&script).await.map(|t| (t.response.meta.index, t.changed)).ok());
        }
        let seen = [
            Some((7, true)),
            Some((7, false)),
            None,
            None,
            Some((7, true)),
            Some((3, true)),
            Some((9, true)),
        ];
        assert_eq!(told, seen);
        let asked = script.asked();
        assert_eq!(asked.iter().map(|(_, after)| *after).collect::<Vec<_>>(), [0, 7, 7, 0, 0, 7, 3]);
        let times: Vec<u64> = asked.iter().map(|(at, _)| at.as_secs()).collect();
        assert!((63..=64).contains(&times[3]) && (69..=72).contains(&times[4]), "{times:?}");
        assert!(size_of::<Follower>() <= 512, "{} bytes", size_of::<Follower>());
    }
}
