//! A scripted `Reader` for testing blocking query loops.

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
    requests: Vec<(Duration, u64)>,
}

/// A mock reader that returns scripted responses in order. If a response's index equals the query's `min_index`, the query first blocks for
/// its wait time. Once the responses run out, queries block forever.
pub struct Script {
    begun: Instant,
    lines: usize,
    state: watch::Sender<State>,
}

impl Script {
    /// Creates a mock reader that answers each query with the next item of `lines`: an index and a result, or an error.
    pub fn new(lines: impl IntoIterator<Item = Line>) -> Self {
        let state = State { lines: lines.into_iter().collect(), requests: Vec::new() };
        Self { begun: Instant::now(), lines: state.lines.len(), state: watch::Sender::new(state) }
    }

    /// Returns the time and `min_index` of each query so far.
    pub fn asked(&self) -> Vec<(Duration, u64)> {
        self.state.borrow().requests.clone()
    }

    /// Waits until the caller has consumed every scripted response and queried again. Returns each query's `min_index`.
    pub async fn played(&self) -> Vec<u64> {
        let mut state = self.state.subscribe();
        // The sender lives as long as self, so this cannot fail.
        let _ = state.wait_for(|state| state.requests.len() > self.lines).await;
        self.asked().into_iter().map(|(_, after)| after).collect()
    }
}

impl ports::Reader for Script {
    fn query(&self, _: Query, options: QueryOptions) -> BoxFuture<'_, Result<QueryResponse, RequestError>> {
        let mut line = None;
        self.state.send_modify(|state| {
            state.requests.push((self.begun.elapsed(), options.min_index));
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
