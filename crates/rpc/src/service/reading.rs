//! Reads: from the state of this server once it is fresh enough, or from another one.

use super::{ServerSide, Service, formats, routing::unexpected};
use crate::{
    blocking::{Found, blocking_query, is_narrowed, run, version},
    consensus::Consensus,
    envelope::Envelope,
    message::{Request, Response},
    ports::{self, Version},
};
use catalog::{Store, topics_of};
use runtime::BoxFuture;
use std::{net::SocketAddr, time::Duration};
use tokio::time::Instant;
use types::{
    RequestError,
    query::{Consistency, Query, QueryMeta, QueryOptions, QueryResponse},
};

impl ports::Reader for Service {
    fn query(
        &self,
        query: Query,
        options: QueryOptions,
    ) -> BoxFuture<'_, Result<QueryResponse, RequestError>> {
        // Each path has its own future, which keeps the many parked local reads small.
        if let Query::Execute(asked) = query {
            Box::pin(async move {
                let fails_over = self.fails_over(&asked, &options);
                let response = self.route_read(Query::Execute(asked.clone()), options.clone()).await?;
                Ok(self.executed(*asked, options, response, fails_over).await)
            })
        } else {
            self.route_read(query, options)
        }
    }

    fn query_now(
        &self,
        query: &Query,
        options: &QueryOptions,
    ) -> Option<Result<QueryResponse, RequestError>> {
        // What is executed may need other datacenters.
        if matches!(query, Query::Execute(_)) {
            return None;
        }
        let server = self.readable_now(options)?;
        let store = server.hub.load();
        let found = self.caller(server, &store, query, options);
        let found = found.and_then(|caller| run(&store, query, options, &caller));
        Some(found.map(|found| response(&*server.consensus, found, options.consistency)))
    }

    fn version_now(&self, query: &Query, options: &QueryOptions) -> Option<Version> {
        if matches!(query, Query::Execute(_)) {
            return None;
        }
        let server = self.readable_now(options)?;
        let store = server.hub.load();
        // A token that is refused has no version of anything.
        let caller = self.caller(server, &store, query, options).ok()?;
        let mut topics = topics_of(query, is_narrowed(options) || !caller.rights.allows_everything());
        topics.extend(acl::exports::topics(&caller, query).iter().cloned());
        Some(Version { state: version(&store, &topics), rights: caller.rights.id() })
    }
}

impl Service {
    pub(super) fn route_read(
        &self,
        query: Query,
        options: QueryOptions,
    ) -> BoxFuture<'_, Result<QueryResponse, RequestError>> {
        let remote = match &self.server {
            None => None,
            Some(server) => match self.place(options.datacenter.as_deref()) {
                Ok(None) if Self::passes_on(server, &options) => {
                    return Box::pin(self.read_from_leader(server, query, options));
                }
                Ok(None) if self.needs_primary(server, &options.token) => {
                    return Box::pin(self.query_with_primary_token(server, query, options));
                }
                Ok(None) => return Box::pin(self.read_with_retry(server, query, options)),
                Ok(remote) => remote,
                Err(e) => return Box::pin(std::future::ready(Err(e))),
            },
        };
        Box::pin(async move {
            let ask = async |read: Envelope| match &remote {
                None => self.ask_any_server(read).await,
                Some(remote) => self.ask_remote(remote, read).await,
            };
            let older = query.older().map(|older| (older, options.clone()));
            let answer = match (ask(Envelope::read(query, options)).await, older) {
                // So answers a server that does not know the question.
                (Err(RequestError::Malformed(_)), Some((older, options))) => {
                    ask(Envelope::read(older, options)).await.map(formats::newer)
                }
                (answer, _) => answer,
            };
            let answer = answer?;
            if let Response::Query(r) = answer { Ok(r) } else { Err(unexpected(&answer)) }
        })
    }

    /// Answers from the state of this server. An `async fn` would store its arguments twice in each parked query.
    pub(super) fn read_with_retry(
        &self,
        server: &ServerSide,
        query: Query,
        options: QueryOptions,
    ) -> impl Future<Output = Result<QueryResponse, RequestError>> {
        let now = Instant::now();
        let (hold, deadline) = (now + self.config.hold, now + self.wait(&options));
        async move {
            loop {
                match self.read_local(server, &query, &options, deadline, hold).await {
                    Err(e) if e.is_transient() && !matches!(e, RequestError::Overloaded) => {}
                    other => return other,
                }
                self.wait_for_leader(hold.max(deadline.min(hold + self.config.hold))).await?;
            }
        }
    }

    /// Time that a blocking query may park, with up to a sixteenth of jitter so that many do not return at once.
    pub(super) fn wait(&self, options: &QueryOptions) -> Duration {
        if options.min_index == 0 {
            return Duration::ZERO;
        }
        let wait = self.config.wait(options.max_wait);
        let sixteenth = u64::try_from(wait.as_millis() / 16).unwrap_or(0);
        wait + Duration::from_millis(rand::Rng::random_range(&mut *self.jitter.lock(), 0..=sixteenth))
    }

    /// The leader confirms a read point; this server answers once it has applied it.
    pub(super) async fn reach_point_of(
        &self,
        server: &ServerSide,
        leader: Option<SocketAddr>,
        hold: Instant,
    ) -> Result<(), RequestError> {
        let leader = leader.ok_or(RequestError::NoLeader)?;
        let asked = Box::pin(self.call_within(leader, &Request::ReadPoint, hold));
        let Response::ReadPoint(point) = asked.await? else {
            return Err(RequestError::Malformed("read point".into()));
        };
        let applied = tokio::time::timeout_at(hold, server.consensus.wait_applied(point)).await;
        applied.map_err(|_elapsed| RequestError::NoLeader)?.then_some(()).ok_or(RequestError::ShuttingDown)
    }

    /// Waits until this server has every write that was acknowledged before.
    pub(super) async fn reach_read_point(
        &self,
        server: &ServerSide,
        hold: Instant,
    ) -> Result<(), RequestError> {
        let leadership = server.consensus.leadership();
        if leadership.is_leader {
            let point = tokio::time::timeout_at(hold, server.consensus.read_point());
            return point.await.map_err(|_elapsed| RequestError::NoLeader)?.map(|_point| ());
        }
        self.reach_point_of(server, leadership.leader, hold).await
    }

    pub(super) async fn read_local(
        &self,
        server: &ServerSide,
        query: &Query,
        options: &QueryOptions,
        deadline: Instant,
        hold: Instant,
    ) -> Result<QueryResponse, RequestError> {
        let consensus = &*server.consensus;
        let too_stale = options.max_stale.is_some_and(|max| consensus.last_contact() > max);
        let consistency = match options.consistency {
            _ if too_stale => Consistency::Default,
            Consistency::Default if faults::on(faults::Fault::StaleReadByDefault) => Consistency::Stale,
            asked @ (Consistency::Default | Consistency::Consistent | Consistency::Stale) => asked,
        };
        let mut leads = None;
        if consistency != Consistency::Stale {
            let leadership = consensus.leadership();
            if leadership.is_leader {
                tokio::time::timeout_at(hold, consensus.read_point())
                    .await
                    .map_err(|_elapsed| RequestError::NoLeader)??;
                leads = Some((leadership.term, consensus.leadership_changes()));
            } else {
                self.reach_point_of(server, leadership.leader, hold).await?;
            }
        }
        let rights = |store: &Store| self.caller(server, store, query, options);
        let found = blocking_query(&server.hub, query, options, deadline, leads, &rights).await?;
        Ok(response(consensus, found, consistency))
    }

    /// The local state, if it is fresh enough for these options without waiting.
    pub(super) fn readable_now(&self, options: &QueryOptions) -> Option<&ServerSide> {
        let server = self.server.as_ref()?;
        if options.min_index > 0
            || !self.is_own(options.datacenter.as_deref())
            || self.needs_primary(server, &options.token)
        {
            return None;
        }
        match options.consistency {
            Consistency::Stale => match options.max_stale {
                Some(max) if server.consensus.last_contact() > max => None,
                _ => Some(server),
            },
            Consistency::Default | Consistency::Consistent => {
                let point = server.consensus.read_point_now()?;
                (server.hub.applied() >= point).then_some(server)
            }
        }
    }
}

fn response(consensus: &dyn Consensus, found: Found, consistency: Consistency) -> QueryResponse {
    let leadership = consensus.leadership();
    let meta = QueryMeta {
        index: found.index.max(1),
        known_leader: leadership.leader.is_some(),
        last_contact: if consistency == Consistency::Stale {
            consensus.last_contact()
        } else {
            Duration::ZERO
        },
        consistency,
        filtered_by_acls: found.filtered,
        rights: found.rights,
    };
    QueryResponse { meta, result: found.result }
}

#[cfg(test)]
mod tests;
