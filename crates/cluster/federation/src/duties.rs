//! The leader's federation tasks: publishing the local mesh gateways and, in a secondary datacenter, replicating from the primary.

use crate::{
    acl::AclReplicator,
    guard::{Expected, Guard},
    prefixes,
    replicate::{Kind, published, same_instances},
    status::Status,
    tenancies::TenancyReplicator,
};
use rand::RngExt;
use rpc::{Datacenters, Follower, Pace, Reader, Writer};
use runtime::{RngSeed, Tasks, WallClock};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use types::{
    DatacenterName, RequestError, SecretToken, Str, Tenancy,
    command::Command,
    query::{Query, QueryOptions, QueryResponse, QueryResult},
    record::{CheckServiceNode, FederationState, ServiceKind},
};

/// Wait time of blocking queries to the primary. A longer wait saves nothing and delays detecting a dead connection.
const REPLICATION_WAIT: Duration = Duration::from_secs(30);
/// Interval at which the local gateways are compared with the published state, even without a change.
const PUBLISH_WAIT: Duration = Duration::from_secs(15);
/// Backoff and rate limit of the blocking queries. Each task overrides `wait`.
const PACE: Pace = Pace {
    wait: REPLICATION_WAIT,
    pause: Duration::from_secs(1),
    pause_max: Duration::from_secs(10),
    gap: Duration::from_secs(1),
};
/// Interval at which the primary deletes the federation states of departed datacenters.
const PRUNE_INTERVAL: Duration = Duration::from_secs(3600);
/// How long to wait for a write to the primary to replicate back before repeating it.
const REPUBLISH_DELAY: Duration = Duration::from_secs(10);

/// Federation settings of this datacenter.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// The local datacenter.
    pub datacenter: DatacenterName,
    /// The primary datacenter.
    pub primary: DatacenterName,
    /// Token for requests to the primary.
    pub token: SecretToken,
    /// Whether ACLs are enabled and therefore replicated.
    pub acl: bool,
}

impl Settings {
    /// Whether this is the primary datacenter.
    pub fn is_primary(&self) -> bool {
        self.datacenter == self.primary
    }
}

/// Dependencies of the federation tasks.
pub struct Deps {
    /// Submits writes.
    pub submit: Arc<dyn Writer>,
    /// Runs queries.
    pub query: Arc<dyn Reader>,
    /// The known datacenters.
    pub datacenters: Arc<Datacenters>,
    /// `Some(term)` while this server leads.
    pub leadership: watch::Receiver<Option<u64>>,
    /// Wall time.
    pub clock: Arc<dyn WallClock>,
    /// Seed for random number generators.
    pub seed: RngSeed,
    /// Owner of the spawned tasks.
    pub tasks: Tasks,
    /// Receives replication status updates.
    pub status: Status,
}

/// Starts the federation tasks, which run only while this server is the leader.
pub fn start(settings: Settings, mut deps: Deps, expected: Expected) {
    let (query, submit, status) = (deps.query.clone(), deps.submit.clone(), deps.status.clone());
    let guard = Arc::new(Guard { settings: settings.clone(), query, submit, expected, status });
    deps.submit = guard.clone();
    let tasks = deps.tasks.clone();
    tasks.spawn_critical("federation duties", async move {
        let stop = deps.tasks.shutdown().clone();
        let mut leadership = deps.leadership.clone();
        let duties = Duties { settings, deps };
        loop {
            let is_leader = leadership.borrow_and_update().is_some();
            let work = async {
                if is_leader {
                    duties.run(&guard).await;
                } else {
                    std::future::pending::<()>().await;
                }
            };
            // Cancelling the work is safe: submitted writes complete on their own, and the next leader does a full comparison.
            tokio::select! {
                biased;
                () = stop.wait() => return,
                changed = leadership.changed() => if changed.is_err() { return },
                () = work => {}
            }
            duties.deps.status.clear();
        }
    });
}

struct Duties {
    settings: Settings,
    deps: Deps,
}

impl Duties {
    async fn run(&self, guard: &Guard) {
        if self.settings.is_primary() {
            tokio::join!(self.publish(), self.prune());
        } else {
            let tenancies = self.tenancies();
            let [entries, states, acl, namespaces] =
                Kind::GLOBAL.map(|kind| self.replicate(kind, &tenancies));
            let acl = async {
                if self.settings.acl {
                    acl.await;
                }
            };
            tokio::join!(
                self.publish(),
                guard.watch(),
                namespaces,
                entries,
                states,
                acl,
                prefixes::replicate(&self.settings, &self.deps)
            );
        }
    }

    fn tenancies(&self) -> TenancyReplicator {
        let Settings { primary, token, .. } = self.settings.clone();
        TenancyReplicator::new(self.deps.query.clone(), self.deps.submit.clone(), primary, token)
    }

    fn options(&self, datacenter: Option<&DatacenterName>) -> QueryOptions {
        let token = self.settings.token.clone();
        QueryOptions { datacenter: datacenter.cloned(), token, ..QueryOptions::default() }
    }

    /// Runs a non-blocking query in the local datacenter.
    async fn query_local(&self, query: Query) -> Result<QueryResponse, RequestError> {
        self.deps.query.query(query, self.options(None)).await
    }

    fn follower(&self, query: Query, datacenter: Option<&DatacenterName>, wait: Duration) -> Follower {
        let seed = self.deps.seed.fork(&format!("federation {query:?}")).random();
        Follower::new(query, self.options(datacenter), Pace { wait, ..PACE }, seed)
    }

    async fn replicate(&self, kind: Kind, tenancies: &TenancyReplicator) {
        let mut primary = self.follower(kind.query(), Some(&self.settings.primary), REPLICATION_WAIT);
        let status = &self.deps.status;
        loop {
            match self.replicate_once(kind, &mut primary, tenancies).await {
                Ok(index) => {
                    if status.succeeded(kind, index) {
                        tracing::info!(kind = kind.as_str(), index, primary = %self.settings.primary, "replication works again");
                    }
                }
                Err(error) => {
                    let failures = status.failed(kind, Str::from(error.to_string()));
                    if failures == 1 {
                        tracing::warn!(kind = kind.as_str(), primary = %self.settings.primary, %error, "replication from the primary datacenter failed, trying again");
                    } else {
                        tracing::debug!(kind = kind.as_str(), failures, %error, "replication from the primary datacenter failed again");
                    }
                }
            }
        }
    }

    /// Runs one round, and returns the primary's index up to which this datacenter is in sync.
    async fn replicate_once(
        &self,
        kind: Kind,
        primary: &mut Follower,
        tenancies: &TenancyReplicator,
    ) -> Result<u64, RequestError> {
        let response = primary.next(&*self.deps.query).await.map_err(|error| match error {
            // An older server answers `Malformed` to a query that it cannot decode.
            RequestError::Malformed(_) if kind == Kind::Tenancies => RequestError::Refused(Str::new_static(
                "the primary datacenter runs a release that does not replicate partitions and namespaces: upgrade its servers",
            )),
            other => other,
        })?;
        // Compare also at an unchanged index, which a restore into new servers can reuse.
        self.apply_remote(kind, &response.result, tenancies).await.inspect_err(|_error| primary.failed())?;
        Ok(response.meta.index)
    }

    async fn apply_remote(
        &self,
        kind: Kind,
        remote: &QueryResult,
        tenancies: &TenancyReplicator,
    ) -> Result<(), RequestError> {
        if kind == Kind::Tenancies {
            return tenancies.sync().await;
        }
        if let QueryResult::Acl(remote) = remote {
            let (query, submit) = (&*self.deps.query, tenancies);
            let (primary, token) = (&self.settings.primary, &self.settings.token);
            return AclReplicator { query, submit, primary, token }.sync(remote).await;
        }
        let local = self.query_local(kind.query()).await?;
        let commands = kind.plan(&local.result, remote).ok_or_else(|| {
            RequestError::Malformed("unexpected response type from the primary datacenter".into())
        })?;
        if let Some(all) = crate::replicate::joined(&commands) {
            match tenancies.submit(None, &self.settings.token, all).await {
                // An entry that an older server cannot read must not hold back the others.
                Err(RequestError::Refused(why)) => {
                    tracing::debug!(%why, "replicating config entries in several steps");
                }
                done => return done.map(drop),
            }
        }
        for command in commands {
            tenancies.submit(None, &self.settings.token, command).await?;
        }
        Ok(())
    }

    /// Publishes this datacenter's mesh gateways to the primary.
    async fn publish(&self) {
        let kind = Query::KindHealth { tenancy: Tenancy::default(), kind: ServiceKind::MeshGateway };
        let (mut gateways, mut failures) = (self.follower(kind, None, PUBLISH_WAIT), 0);
        let mut sent: Option<(Vec<CheckServiceNode>, Instant)> = None;
        loop {
            let done = match gateways.next(&*self.deps.query).await {
                // Attempt to publish the gateways even if they are unchanged, because the previous write may not have been replicated back
                // from the primary.
                Ok(update) => {
                    let done = self.publish_once(update, &mut sent).await;
                    done.inspect_err(|_error| gateways.failed())
                }
                Err(error) => Err(error),
            };
            match done {
                Ok(()) => {
                    if std::mem::take(&mut failures) > 0 {
                        tracing::info!(primary = %self.settings.primary, "resumed publishing mesh gateways to the primary datacenter");
                    }
                }
                Err(error) => {
                    failures += 1;
                    sent = None;
                    if failures == 1 {
                        tracing::warn!(primary = %self.settings.primary, %error, "failed to publish mesh gateways to the primary datacenter, trying again");
                    }
                }
            }
        }
    }

    async fn publish_once(
        &self,
        found: QueryResponse,
        sent: &mut Option<(Vec<CheckServiceNode>, Instant)>,
    ) -> Result<(), RequestError> {
        let QueryResult::ServiceHealth(rows) = found.result else { return Ok(()) };
        let gateways = published(&rows);
        let own = Query::FederationState { datacenter: self.settings.datacenter.clone() };
        let stored = match self.query_local(own).await?.result {
            QueryResult::FederationState(stored) => stored,
            _ => None,
        };
        if stored.is_some_and(|s| same_instances(&s.mesh_gateways, &gateways)) {
            *sent = None;
            return Ok(());
        }
        if sent
            .as_ref()
            .is_some_and(|(rows, at)| same_instances(rows, &gateways) && at.elapsed() < REPUBLISH_DELAY)
        {
            return Ok(());
        }
        let state = Box::new(FederationState {
            datacenter: self.settings.datacenter.clone(),
            mesh_gateways: gateways.clone(),
            updated_at_ms: self.deps.clock.unix_ms(),
            ..FederationState::default()
        });
        self.deps.submit.submit(None, &self.settings.token, Command::FederationStateSet { state }).await?;
        *sent = Some((gateways, Instant::now()));
        Ok(())
    }

    /// Deletes the federation states of datacenters whose servers have not been seen for days.
    async fn prune(&self) {
        loop {
            sleep(PRUNE_INTERVAL).await;
            let known = self.deps.datacenters.by_distance();
            let Ok(response) = self.query_local(Query::FederationStates).await else {
                continue;
            };
            let QueryResult::FederationStates(states) = response.result else { continue };
            for state in states.iter().filter(|s| !known.iter().any(|dc| dc.folded() == s.key())) {
                let datacenter = state.datacenter.clone();
                tracing::info!(%datacenter, "deleting the federation state of a datacenter with no known servers");
                let command = Command::FederationStateDelete { datacenter };
                if let Err(error) = self.deps.submit.submit(None, &self.settings.token, command).await {
                    tracing::warn!(%error, "failed to delete the federation state of a datacenter, trying again in an hour");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;
    use rpc::Script;
    use runtime::{BoxFuture, Shutdown, TestClock};
    use types::{
        command::CommandResponse,
        entry::{ConfigEntry, EntryKind},
    };

    /// Records the submitted commands.
    #[derive(Default)]
    struct Written(Mutex<Vec<Command>>);

    impl Writer for Written {
        fn submit(
            &self,
            _datacenter: Option<&str>,
            _token: &SecretToken,
            command: Command,
        ) -> BoxFuture<'_, Result<(u64, CommandResponse), RequestError>> {
            self.0.lock().push(command);
            Box::pin(async { Ok((1, CommandResponse::Ok)) })
        }
    }

    fn duties(script: &Arc<Script>, written: &Arc<Written>) -> Duties {
        let seed = RngSeed::fixed(1);
        let deps = Deps {
            submit: written.clone(),
            query: script.clone(),
            datacenters: Arc::new(Datacenters::new("dc2".into(), seed)),
            leadership: watch::channel(None).1,
            clock: Arc::new(TestClock::at(0)),
            seed,
            tasks: Tasks::new(Shutdown::new()),
            status: Status::default(),
        };
        let settings = Settings {
            datacenter: "dc2".into(),
            primary: "dc1".into(),
            token: SecretToken::default(),
            acl: false,
        };
        Duties { settings, deps }
    }

    #[tokio::test(start_paused = true)]
    async fn replication_survives_failures_and_a_restore() {
        let has = |index, name: &str| {
            let entry = Arc::new(ConfigEntry::new(EntryKind::ServiceDefaults, name));
            Ok((index, QueryResult::ConfigEntries(vec![entry])))
        };
        // The mock's responses, in order. Each replication round queries the primary datacenter first, then the local one.
        let lines = [
            has(9, "a"),
            has(1, "old"),
            Err(RequestError::DatacenterUnreachable),
            has(9, "a"),
            has(2, "a"),
            has(4, "b"),
            has(2, "a"),
        ];
        let (script, written) = (Arc::new(Script::new(lines)), Arc::new(Written::default()));
        let duties = duties(&script, &written);
        let tenancies = duties.tenancies();
        tokio::select! {
            () = duties.replicate(Kind::ConfigEntries, &tenancies) => {}
            indexes = script.played() => assert_eq!(indexes, [0, 0, 9, 0, 0, 9, 0, 4]),
        }
        assert_eq!(written.0.lock().len(), 2, "twice there was a difference");
        let (_, status) = duties.deps.status.all().remove(0);
        assert_eq!((status.index, status.is_healthy()), (4, true));
    }

    #[tokio::test(start_paused = true)]
    async fn gateways_are_published_once_and_retried_after_a_failure() {
        let gateways = |index| Ok((index, QueryResult::ServiceHealth(Vec::new())));
        let stored = |state| Ok((1, QueryResult::FederationState(state)));
        let lines = [
            gateways(9),
            stored(None),
            Err(RequestError::NoLeader),
            gateways(9),
            stored(None),
            gateways(4),
            stored(Some(Arc::default())),
        ];
        let (script, written) = (Arc::new(Script::new(lines)), Arc::new(Written::default()));
        let duties = duties(&script, &written);
        tokio::select! {
            () = duties.publish() => {}
            indexes = script.played() => assert_eq!(indexes, [0, 0, 9, 0, 0, 9, 0, 4]),
        }
        assert_eq!(written.0.lock().len(), 2);
    }
}
