//! Reads for tests of those who follow an answer.

use crate::ports;
use runtime::BoxFuture;
use std::{collections::VecDeque, time::Duration};
use tokio::{sync::watch, time::Instant};
use types::{
    RequestError,
    query::{Query, QueryMeta, QueryOptions, QueryResponse, QueryResult},
};

type Line = Result<(u64, QueryResult), RequestError>;

struct State {
    lines: VecDeque<Line>,
    asked: Vec<(Duration, u64)>,
}

/// Answers what a test has written down, in order. An index that was asked for comes when the wait is over, every other one at once.
/// After the last line nothing is answered any more.
pub struct Script {
    begun: Instant,
    lines: usize,
    state: watch::Sender<State>,
}

impl Script {
    /// An index and a result, or an error, for each question.
    pub fn new(lines: impl IntoIterator<Item = Line>) -> Self {
        let state = State { lines: lines.into_iter().collect(), asked: Vec::new() };
        Self { begun: Instant::now(), lines: state.lines.len(), state: watch::Sender::new(state) }
    }

    /// When it was asked, and after which index.
    pub fn asked(&self) -> Vec<(Duration, u64)> {
        self.state.borrow().asked.clone()
    }

    /// Waits until somebody asks beyond the last line, and so has made something of all of them; the indexes that were asked after.
    pub async fn played(&self) -> Vec<u64> {
        let mut state = self.state.subscribe();
        // The sender lives as long as self, so this cannot fail.
        let _ = state.wait_for(|state| state.asked.len() > self.lines).await;
        self.asked().into_iter().map(|(_, after)| after).collect()
    }
}

impl ports::Reader for Script {
    fn query(&self, _: Query, options: QueryOptions) -> BoxFuture<'_, Result<QueryResponse, RequestError>> {
        let mut line = None;
        self.state.send_modify(|state| {
            state.asked.push((self.begun.elapsed(), options.min_index));
            line = state.lines.pop_front();
        });
        Box::pin(async move {
            let Some(line) = line else { return std::future::pending().await };
            let (index, result) = line?;
            if index == options.min_index {
                tokio::time::sleep(options.max_wait.unwrap_or_default()).await;
            }
            Ok(QueryResponse { meta: QueryMeta { index, ..QueryMeta::default() }, result })
        })
    }

    fn query_now(&self, _: &Query, _: &QueryOptions) -> Option<Result<QueryResponse, RequestError>> {
        None
    }

    fn version_now(&self, _: &Query, _: &QueryOptions) -> Option<crate::Version> {
        None
    }
}
