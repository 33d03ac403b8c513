//! The read path: serves queries from local state once it is fresh enough, or forwards them.

use super::{ServerSide, Service, callers, formats, freshness::CUT_OFF_AFTER, routing::unexpected};
use crate::{
    blocking::{Found, Freshness, blocking_query, is_narrowed, version},
    envelope::Envelope,
    evaluation::{Source, run_now},
    message::Response,
    ports::{self, Contact, SharedResponse, Version},
};
use catalog::{Store, topics_of};
use overload::current;
use runtime::BoxFuture;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};
use types::{
    RequestError,
    changes::ChangesQuery,
    query::{Consistency, Query, QueryMeta, QueryOptions, QueryResponse, QueryResult},
};

/// How long a change query with stale consistency waits for this server to catch up to the index that the client got from another server.
const LAG_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a waiting change query asks the leader again to confirm that this server has caught up. The interval is long, because
/// thousands of queries may be waiting on a partitioned server.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(5);

impl ports::Reader for Service {
    fn query(
        &self,
        query: Query,
        options: QueryOptions,
    ) -> BoxFuture<'_, Result<QueryResponse, RequestError>> {
        current::name(|| callers::name_of_query(&query));
        // Box each path separately, so that the futures of the many blocked local reads stay small.
        if let Query::Execute(execute) = query {
            Box::pin(async move {
                let fails_over = self.fails_over(&execute, &options);
                let response = self.route_read(Query::Execute(execute.clone()), options.clone()).await?;
                Ok(self.executed(*execute, options, response, fails_over).await)
            })
        } else {
            self.route_read(query, options)
        }
    }

    fn forwards(&self, options: &QueryOptions) -> bool {
        self.server.is_none() || !self.is_own(options.datacenter.as_deref())
    }

    fn query_shared<'a>(
        &'a self,
        query: &'a Query,
        options: &'a QueryOptions,
    ) -> Option<BoxFuture<'a, Result<SharedResponse, RequestError>>> {
        let server = self.server.as_ref().filter(|_| self.is_own(options.datacenter.as_deref()))?;
        if matches!(query, Query::Execute(_)) || self.detour(server, options).is_some() {
            return None;
        }
        current::name(|| callers::name_of_query(query));
        let (deadline, hold) = self.deadlines(server, options);
        Some(Box::pin(self.read_local(server, query, options, deadline, hold)))
    }

    fn query_now(
        &self,
        query: &Query,
        options: &QueryOptions,
    ) -> Option<Result<QueryResponse, RequestError>> {
        // A prepared query may fail over to other datacenters.
        if matches!(query, Query::Execute(_)) {
            return None;
        }
        let server = self.readable_now(options)?;
        let store = server.hub.load();
        current::name(|| callers::name_of_query(query));
        let found = self.caller(server, &store, query, options);
        let found = found
            .and_then(|caller| run_now(Source::Store(&store, &caller, server.hub.log_id()), query, options))
            .transpose()?;
        Some(found.map(|found| QueryResponse {
            meta: meta(server, &found, options.consistency),
            result: found.result,
        }))
    }

    fn version_now(&self, query: &Query, options: &QueryOptions) -> Option<Version> {
        if matches!(query, Query::Execute(_)) {
            return None;
        }
        let server = self.readable_now(options)?;
        current::name(|| callers::name_of_query(query));
        self.version_of(server, query, options)
    }

    fn contact_now(&self, _options: &QueryOptions) -> Option<Contact> {
        self.server.as_ref().map(|server| contact(server, Consistency::Stale))
    }
}

/// The reason why a server cannot answer a read for its own datacenter from local state alone.
enum Detour {
    /// The server has no state yet, or lags behind the leader.
    NoState,
    /// The server has stopped applying the log, or does not receive it.
    Leader,
    /// The server has only just stopped passing reads on.
    Behind,
    /// Only the primary datacenter can resolve the token.
    PrimaryToken,
}

impl Service {
    fn detour(&self, server: &ServerSide, options: &QueryOptions) -> Option<Detour> {
        // A server without current state forwards stale reads. It makes other reads wait for the state, unless it lags far behind the
        // leader.
        let may_leave = options.consistency == Consistency::Stale || server.consensus.is_stalled();
        if may_leave && self.lacks_state_for(server, &options.token) {
            Some(Detour::NoState)
        } else if self.forwards_reads(server, options) {
            Some(Detour::Leader)
        } else if self.may_go_back(server, options) {
            Some(Detour::Behind)
        } else {
            self.needs_primary(server, &options.token).then_some(Detour::PrimaryToken)
        }
    }

    pub(super) fn route_read(
        &self,
        query: Query,
        options: QueryOptions,
    ) -> BoxFuture<'_, Result<QueryResponse, RequestError>> {
        let remote = match &self.server {
            None => None,
            Some(server) => match self.remote_for(options.datacenter.as_deref()) {
                Ok(None) => match self.detour(server, &options) {
                    Some(Detour::NoState) if !server.has_state() && Instant::now() < self.startup_end => {
                        return Box::pin(async move {
                            self.await_state_at_startup(server).await;
                            self.route_read(query, options).await
                        });
                    }
                    Some(Detour::NoState) => None,
                    Some(Detour::Behind) => {
                        return Box::pin(async move {
                            self.overtake(server).await;
                            self.route_read(query, options).await
                        });
                    }
                    Some(Detour::Leader) => return Box::pin(self.read_from_leader(server, query, options)),
                    Some(Detour::PrimaryToken) => {
                        return Box::pin(self.query_with_primary_token(server, query, options));
                    }
                    None => return Box::pin(self.read_with_retry(server, query, options)),
                },
                Ok(remote) => remote,
                Err(e) => return Box::pin(std::future::ready(Err(e))),
            },
        };
        Box::pin(async move {
            let ask = async |read: Envelope| match &remote {
                None => self.call_any_server(read).await,
                Some(remote) => self.call_remote(remote, read).await,
            };
            let older = query.older().map(|older| (older, options.clone()));
            let answer = match (ask(Envelope::read(query, options)).await, older) {
                // An older server returns `Malformed` for a query that it does not know. Retry with the fallback query.
                (Err(RequestError::Malformed(_)), Some((older, options))) => {
                    ask(Envelope::read(older, options)).await.map(formats::newer)
                }
                (answer, _) => answer,
            };
            let answer = answer?;
            if remote.is_none() && self.server.is_some() {
                self.passed_on.count();
            }
            if let Response::Query(r) = answer { Ok(r) } else { Err(unexpected(&answer)) }
        })
    }

    /// Answers a read from local state. Not an `async fn`, whose future would store the arguments twice for each blocking query.
    pub(super) fn read_with_retry(
        &self,
        server: &ServerSide,
        query: Query,
        options: QueryOptions,
    ) -> impl Future<Output = Result<QueryResponse, RequestError>> {
        let (deadline, hold) = self.deadlines(server, &options);
        async move {
            let shared = self.read_local(server, &query, &options, deadline, hold).await?;
            // Before the rows are copied, so that those who wait share them.
            if !current::is_prepared(shared.bytes()) {
                Box::pin(current::prepare(shared.bytes(), || None::<()>)).await?;
            }
            Ok(shared.into_owned())
        }
    }

    /// Returns a local read's two deadlines: for waiting for a change, and for waiting for a leader.
    fn deadlines(&self, server: &ServerSide, options: &QueryOptions) -> (Instant, Instant) {
        let now = Instant::now();
        let (mut hold, deadline) = (now + self.config.hold, now + self.wait(options));
        if options.consistency == Consistency::Stale && !server.has_state() {
            // Give this server's internal watches longer to wait for its initial state. If they timed out, their backoff would delay them
            // further.
            hold +=
                options.max_wait.filter(|_| options.token == *self.access.own_token()).unwrap_or_default();
        }
        (deadline, hold)
    }

    /// Returns a blocking query's wait time, with up to a sixteenth of jitter so that queries do not all return together.
    pub(crate) fn wait(&self, options: &QueryOptions) -> Duration {
        if options.min_index == 0 {
            return Duration::ZERO;
        }
        let wait = self.config.wait(options.max_wait);
        let sixteenth = u64::try_from(wait.as_millis() / 16).unwrap_or(0);
        wait + Duration::from_millis(rand::RngExt::random_range(&mut *self.jitter.lock(), 0..=sixteenth))
    }

    pub(super) async fn read_local(
        &self,
        server: &ServerSide,
        query: &Query,
        options: &QueryOptions,
        deadline: Instant,
        hold: Instant,
    ) -> Result<SharedResponse, RequestError> {
        let consistency = match options.consistency {
            _ if server.answers_stale(options) => Consistency::Stale,
            Consistency::Consistent => Consistency::Consistent,
            Consistency::Default | Consistency::Stale => Consistency::Default,
        };
        if consistency != Consistency::Stale && !server.is_current() {
            Box::pin(self.catch_up(server, hold)).await?;
        }
        if let (Consistency::Stale, Query::Changes(query)) = (consistency, query) {
            let until = if options.max_stale.is_some() { hold } else { hold.max(deadline) };
            Box::pin(self.await_index(server, query, until)).await;
        }
        // A blocking query calls this to confirm that the local state is still fresh. The query can keep waiting through a leader change,
        // because only committed entries are applied.
        let confirm = move || -> BoxFuture<'_, Result<(), RequestError>> {
            Box::pin(async move {
                if server.answers_stale(options) {
                    return Ok(());
                }
                self.catch_up(server, Instant::now() + self.config.hold).await
            })
        };
        let is_bounded = options.consistency != Consistency::Stale || options.max_stale.is_some();
        let freshness = (options.min_index > 0 && is_bounded)
            .then(|| Freshness { doubts: self.doubts.subscribe(), confirm: &confirm });
        let rights = |store: &Store| self.caller(server, store, query, options);
        // Before the rows are read, so that they have at least this version.
        let is_kept = options.min_index == 0
            && matches!(query, Query::ServiceHealth { .. } | Query::ServiceNodes { .. });
        let version = is_kept.then(|| self.version_of(server, query, options)).flatten().map(Box::new);
        let found = blocking_query(&server.hub, query, options, deadline, freshness, &rights).await?;
        Ok(SharedResponse {
            meta: meta(server, &found, consistency),
            version: version.map(|version| *version),
            found,
        })
    }

    /// The version of `query` in the published state. `None` for a rejected token, so that its request cannot be served from a cache.
    fn version_of(&self, server: &ServerSide, query: &Query, options: &QueryOptions) -> Option<Version> {
        let store = server.hub.load();
        let caller = self.caller(server, &store, query, options).ok()?;
        let mut topics = topics_of(query, is_narrowed(options) || !caller.rights.allows_everything());
        topics.extend(acl::exports::topics(&caller, query).iter().cloned());
        Some(Version { state: version(&store, &topics), rights: caller.rights.id() })
    }

    /// Waits for this server to reach the index that a stale change query starts from. On timeout, the client is told to list again.
    async fn await_index(&self, server: &ServerSide, query: &ChangesQuery, until: Instant) {
        let entry = {
            let store = server.hub.load();
            store.index().saturating_add(query.since.saturating_sub(store.row_index()))
        };
        let give_up = async {
            sleep(LAG_TIMEOUT).await;
            // Before sending a full listing, wait for a leader to confirm that this server's state is current. A stale listing would make
            // failed instances look healthy again.
            if query.relist {
                let _ = timeout_at(until, self.await_confirmation(server, until)).await;
            }
        };
        tokio::select! {
            biased;
            _ = server.hub.wait_applied(entry) => {}
            () = give_up => {}
        }
    }

    /// Waits until a leader confirms that this server's state is up to date, or the server shuts down.
    async fn await_confirmation(&self, server: &ServerSide, until: Instant) {
        let mut leadership = server.consensus.leadership_changes();
        while self.reach_read_point(server, until).await.is_err_and(|error| error.is_transient()) {
            tokio::select! {
                biased;
                Ok(()) = leadership.changed() => {}
                () = sleep(CONFIRM_INTERVAL) => {}
            }
        }
    }

    /// Returns the local server, if its state is fresh enough for these options without waiting.
    pub(super) fn readable_now(&self, options: &QueryOptions) -> Option<&ServerSide> {
        let server = self.server.as_ref()?;
        if options.min_index > 0
            || !self.is_own(options.datacenter.as_deref())
            || self.needs_primary(server, &options.token)
            || server.consensus.is_stalled()
            || self.may_go_back(server, options)
        {
            return None;
        }
        match options.consistency {
            Consistency::Stale => server.answers_stale(options).then_some(server),
            Consistency::Default | Consistency::Consistent => server.is_current().then_some(server),
        }
    }
}

fn contact(server: &ServerSide, consistency: Consistency) -> Contact {
    let consensus = &server.consensus;
    let last_contact =
        if consistency == Consistency::Stale { consensus.last_contact() } else { Duration::ZERO };
    Contact {
        known_leader: consensus.leadership().leader.is_some() && last_contact <= CUT_OFF_AFTER,
        last_contact,
    }
}

/// Builds the metadata of a local response, and records its metrics.
fn meta(server: &ServerSide, found: &Found, consistency: Consistency) -> QueryMeta {
    if let (QueryResult::Changes(changes), Some(meter)) = (&found.result, &server.changes_meter) {
        meter.count(&changes.rows);
    }
    let Contact { known_leader, last_contact } = contact(server, consistency);
    QueryMeta {
        index: found.index.max(1),
        known_leader,
        last_contact,
        consistency,
        filtered_by_acls: found.filtered,
        rights: found.rights,
    }
}

#[cfg(test)]
mod tests;
