//! Replicates KV prefixes from the primary datacenter to a secondary, with one change query per prefix.

mod plan;

use crate::{
    duties::{Deps, Settings},
    replicate::Kind,
    status::{Replication, Status},
};
use rand::RngExt as _;
use rpc::{Pace, Poller, Reader, Writer};
use runtime::{Shutdown, WallClock};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};
use types::{
    RequestError, Str,
    changes::{Changes, ChangesQuery, Rows},
    command::{Command, CommandResponse},
    kv_replica::{Position, ReplicaCommand, ReplicaOp, ReplicaPrefix, ReplicaWrite},
    query::{Consistency, Query, QueryOptions, QueryResponse, QueryResult},
};

const LIST_INTERVAL: Duration = Duration::from_secs(1);
/// The pacing of the change queries. An idle prefix syncs once per `wait`, which therefore bounds its reported replication lag.
const PACE: Pace = Pace {
    wait: Duration::from_secs(10),
    pause: Duration::from_secs(1),
    pause_max: Duration::from_secs(10),
    gap: Duration::from_millis(20),
};
/// How often an idle prefix's replication position is stored. The next leader computes the replication lag from that position.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(60);

/// The replication task of one prefix, which stops when this is dropped.
struct Running {
    status: Status,
    stop: Shutdown,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.stop.trigger();
    }
}

/// Runs a task for each prefix, and reports the worst status among them.
pub(crate) async fn replicate(settings: &Settings, deps: &Deps) {
    let options = QueryOptions {
        consistency: Consistency::Stale,
        token: settings.token.clone(),
        ..QueryOptions::default()
    };
    let (mut running, mut is_used) = (BTreeMap::new(), false);
    loop {
        if let Ok(QueryResponse { result: QueryResult::KvReplicas(rows), .. }) =
            deps.query.query(Kind::Keys.query(), options.clone()).await
        {
            let mut earlier = std::mem::take(&mut running);
            for row in rows {
                let key = (row.tenancy.clone(), row.prefix.clone(), row.created);
                let task = earlier.remove(&key).unwrap_or_else(|| start(settings, deps, row));
                running.insert(key, task);
            }
        }
        is_used |= !running.is_empty();
        if is_used {
            deps.status.set(
                Kind::Keys,
                worst(running.values().flat_map(|task| task.status.all()).map(|(_, one)| one).collect()),
            );
        }
        sleep(LIST_INTERVAL).await;
    }
}

fn worst(all: Vec<Replication>) -> Replication {
    let index = all.iter().map(|one| one.index).min().unwrap_or(0);
    let succeeded = all.iter().map(|one| one.succeeded).min().unwrap_or_else(|| Some(Instant::now()));
    Replication { index, succeeded, ..all.into_iter().max_by_key(|one| one.failures).unwrap_or_default() }
}

fn start(settings: &Settings, deps: &Deps, row: ReplicaPrefix) -> Running {
    let running = Running { status: Status::default(), stop: deps.tasks.shutdown().child() };
    // The replication lag starts at the age of the stored replication position, or at zero for a new prefix.
    let age = Duration::from_millis(
        row.position.map_or(0, |position| deps.clock.unix_ms().saturating_sub(position.time_ms)),
    );
    let index = row.position.map_or(0, |position| position.index);
    running.status.set(
        Kind::Keys,
        Replication { index, succeeded: Instant::now().checked_sub(age), ..Replication::default() },
    );
    let poller = Poller::new(PACE, deps.seed.fork(&format!("prefix {}", row.created)).random());
    let replicator = Replicator {
        settings: settings.clone(),
        reader: deps.query.clone(),
        writer: deps.submit.clone(),
        clock: deps.clock.clone(),
        query: ChangesQuery::new(Query::KvList { tenancy: row.tenancy.clone(), prefix: row.prefix.clone() }),
        row,
        next_checkpoint: Instant::now(),
    };
    let (status, stop) = (running.status.clone(), running.stop.clone());
    deps.tasks.spawn("prefix replication", async move {
        stop.race(replicator.run(poller, &status)).await;
    });
    running
}

struct Replicator {
    settings: Settings,
    reader: Arc<dyn Reader>,
    writer: Arc<dyn Writer>,
    clock: Arc<dyn WallClock>,
    row: ReplicaPrefix,
    query: ChangesQuery,
    next_checkpoint: Instant,
}

fn unexpected() -> RequestError {
    RequestError::Malformed("the response does not fit the request".into())
}

impl Replicator {
    /// Replicates one KV prefix. After any error, it compares all keys again, because a write may have been partly applied or the primary
    /// may have lost data while recovering from an outage.
    async fn run(mut self, mut poller: Poller, status: &Status) {
        let (tenancy, prefix) = (self.row.tenancy.clone(), self.row.prefix.clone());
        loop {
            let started = Instant::now();
            self.query.since = poller.after();
            let pause = match self.sync().await {
                Ok(index) => {
                    if status.succeeded(Kind::Keys, index) {
                        tracing::info!(?tenancy, %prefix, "prefix replication works again");
                    }
                    poller.answered(index, started.elapsed()).pause
                }
                Err(error) => {
                    if status.failed(Kind::Keys, Str::from(format!("prefix {prefix:?}: {error}"))) == 1 {
                        tracing::warn!(?tenancy, %prefix, %error, "prefix replication failed, trying again");
                    }
                    poller.failed()
                }
            };
            sleep(pause).await;
        }
    }

    fn options(&self) -> QueryOptions {
        QueryOptions { token: self.settings.token.clone(), ..QueryOptions::default() }
    }

    /// Waits for changes to the KV prefix in the primary datacenter and applies them locally. Returns the primary's index.
    async fn sync(&mut self) -> Result<u64, RequestError> {
        if self.query.since == 0 {
            // Read the local replica's revision before querying the primary. The revision is the fencing token for the write, so that stale
            // data cannot overwrite newer data.
            self.row.revision = self.stored_revision().await?;
        }
        let datacenter = Some(self.settings.primary.clone());
        let options = QueryOptions {
            datacenter,
            min_index: self.query.since,
            max_wait: Some(PACE.wait),
            ..self.options()
        };
        let QueryResponse { meta, result } =
            self.reader.query(Query::Changes(Box::new(self.query.clone())), options).await?;
        // Reject a filtered listing, because keys that the token cannot read would look deleted.
        if meta.filtered_by_acls {
            return Err(RequestError::Refused(
                "the replication token lacks key:read on some of its keys".into(),
            ));
        }
        let position = Position { index: meta.index, time_ms: self.clock.unix_ms() };
        let Changes { epoch, rows, .. } = self.query.interpret(result, meta.index);
        self.query.epoch = Some(epoch);
        let writes = match rows {
            Rows::Delta { changed: QueryResult::KvList(changed), deleted } => {
                plan::from_delta(&changed, deleted)
            }
            Rows::Full { rows: QueryResult::KvList(primary), .. } => {
                let local = self.reader.query(self.query.listing.clone(), self.options()).await?;
                let QueryResult::KvList(local) = local.result else { return Err(unexpected()) };
                plan::from_listings(&local, &primary)
            }
            _ => return Err(unexpected()),
        };
        if !writes.is_empty() || Instant::now() >= self.next_checkpoint {
            self.store(writes, position).await?;
        }
        Ok(meta.index)
    }

    async fn stored_revision(&self) -> Result<u64, RequestError> {
        let response =
            self.reader.query(Query::KvReplicas(Some(self.row.tenancy.clone())), self.options()).await?;
        let QueryResult::KvReplicas(rows) = response.result else { return Err(unexpected()) };
        let stored = rows.iter().find(|row| row.prefix == self.row.prefix);
        stored
            .map(|row| row.revision)
            .ok_or_else(|| RequestError::Refused("it is no longer replicated".into()))
    }

    async fn store(&mut self, writes: Vec<ReplicaWrite>, position: Position) -> Result<(), RequestError> {
        let mut batches = plan::batches(writes).into_iter();
        while let Some(writes) = batches.next() {
            let ReplicaPrefix { tenancy, prefix, revision, .. } = self.row.clone();
            let op =
                ReplicaOp::Apply { revision, writes, position: (batches.len() == 0).then_some(position) };
            let command = Command::KvReplica(Box::new(ReplicaCommand { tenancy, prefix, op }));
            let (_, CommandResponse::Number(revision)) =
                self.writer.submit(None, &self.settings.token, command).await?
            else {
                return Err(unexpected());
            };
            self.row.revision = revision;
        }
        self.next_checkpoint = Instant::now() + CHECKPOINT_INTERVAL;
        Ok(())
    }
}
