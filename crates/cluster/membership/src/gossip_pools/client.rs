//! The pools of a client agent outside the default partition.
//!
//! The client normally gossips only in its partition's pool. While the datacenter has an older server without partition pools, the client
//! also joins the default pool as a fallback. It leaves the default pool once every live server has accepted the client into the
//! partition's pool.

use super::lan::Lan;
use crate::members::{
    Members,
    partitions::{FALLBACK_TAG, is_server, lacks_pools},
};
use futures_util::{StreamExt as _, stream};
use gossip_driver::{DriverConfig, GossipHandle, JoinError, MemberEvent, Participation, StartError};
use parking_lot::Mutex;
use poll::Backoff;
use rand::{RngExt, seq::SliceRandom as _};
use runtime::Tasks;
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tokio::sync::mpsc;
use types::{
    Str,
    member::{Member, MemberStatus},
};

/// Backoff between attempts to reach the servers.
const RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(8));
/// Maximum number of concurrent joins. Also limits how many members remembered from the previous run are tried per attempt.
const TARGETS_AT_ONCE: usize = 8;

pub(super) struct PartitionClient {
    lan: Lan,
    members: Members,
    own: GossipHandle,
    /// Discovers the default pool's servers without joining that pool.
    observer: GossipHandle,
    /// The default pool's tasks, while this client is a member of that pool. The lock is held while joining or leaving a pool.
    fallback: tokio::sync::Mutex<Option<Tasks>>,
    /// The targets of the last successful join.
    targets: Mutex<Vec<String>>,
}

/// Builds the default pool's settings, with a separate file for the saved member list. The usual file, `local.snapshot`, belongs to the
/// partition's pool, because an older release reads that file after a rollback.
fn default_pool(lan: &Lan, own: &GossipHandle, participation: Participation) -> DriverConfig {
    let snapshot_file = lan.config.snapshot_file.as_ref().map(|file| file.with_file_name("default.snapshot"));
    DriverConfig { snapshot_file, keyring: own.keys(), participation, ..lan.config.clone() }
}

fn addresses<'a>(members: impl Iterator<Item = &'a Member>) -> Vec<String> {
    members.map(|m| m.addr.to_string()).collect()
}

fn live_servers(members: &[Member]) -> impl Iterator<Item = &Member> {
    members.iter().filter(|m| is_server(m) && m.status == MemberStatus::Alive)
}

impl PartitionClient {
    pub(super) fn start(
        lan: Lan,
        partition: &str,
    ) -> Result<(Arc<Self>, Members, mpsc::Receiver<MemberEvent>), StartError> {
        let tasks = lan.tasks.clone();
        let (partition, participation) = (Some(Str::new(partition)), Participation::ManualRejoin);
        let (own, pool_events) =
            lan.start(DriverConfig { partition, participation, ..lan.config.clone() }, &tasks)?;
        let config = DriverConfig { keyring_file: None, ..default_pool(&lan, &own, Participation::Observer) };
        let (observer, _) = lan.start(config, &tasks)?;
        let (members, events) = Members::new(own.clone());
        members.attach(&own, pool_events, &tasks);
        let (fallback, targets) = Default::default();
        let this = Arc::new(Self { lan, members: members.clone(), own, observer, fallback, targets });
        let client = this.clone();
        tasks.spawn_cancellable("partition pool", async move { client.run().await });
        Ok((this, members, events))
    }

    /// Returns the gossip pool of this client's partition, even while the client has fallen back to the default pool.
    pub(super) fn partition_pool(&self) -> &GossipHandle {
        &self.own
    }

    /// Returns the default partition's gossip pool if this client is currently a member of it.
    fn default_pool(&self) -> Option<GossipHandle> {
        Some(self.members.pool()).filter(|pool| pool.partition().is_none())
    }

    /// Whether the partition's pool has servers, and none of them requires the fallback to the default pool.
    fn is_served(&self) -> bool {
        let members = self.own.members();
        live_servers(&members).map(|m| m.tag(FALLBACK_TAG).is_empty()).min() == Some(true)
    }

    fn is_leaving(&self) -> bool {
        self.own.local_member().status != MemberStatus::Alive
    }

    /// Joins the cluster through `targets`, and returns the number of successful joins. A target may be a server, or a client in this
    /// partition or the default partition.
    pub(super) async fn join(&self, targets: &[String]) -> Result<usize, JoinError> {
        // Try this client's own cluster first.
        let mut joined = self.join_all(targets.to_vec(), false).await;
        if joined.is_err() || live_servers(&self.members.local()).next().is_none() {
            joined = self.join_all(targets.to_vec(), true).await;
        }
        let joined = joined?;
        *self.targets.lock() = targets.to_vec();
        Ok(joined)
    }

    /// Joins all `targets`. With `may_move`, this client may switch to a different cluster if its current cluster has no live server.
    async fn join_all(&self, targets: Vec<String>, may_move: bool) -> Result<usize, JoinError> {
        let attempts = stream::iter(targets).map(|target| self.join_one(target, may_move));
        let results: Vec<_> = attempts.buffer_unordered(TARGETS_AT_ONCE).collect().await;
        match results.iter().flatten().sum::<usize>() {
            0 => Err(JoinError {
                failures: results.into_iter().filter_map(Result::err).flat_map(|e| e.failures).collect(),
            }),
            joined => Ok(joined),
        }
    }

    async fn join_one(&self, target: String, may_move: bool) -> Result<usize, JoinError> {
        let targets = std::slice::from_ref(&target);
        if let Some(pool) = self.default_pool() {
            return join(&pool, targets, may_move).await;
        }
        let joined = join(&self.own, targets, may_move).await;
        if self.is_served() {
            return joined;
        }
        copy_keys(&self.own, &self.observer).await;
        let Ok(seen) = self.observer.peek(&target, true).await else { return joined };
        if seen.iter().any(lacks_pools) {
            return join(&self.enter_default_pool().await?, targets, may_move).await;
        }
        let servers = addresses(live_servers(&seen));
        if servers.is_empty() {
            return joined;
        }
        join(&self.own, &servers, may_move).await.map_err(|mut error| {
            error.failures.push(format!(
                "No server accepts this agent in partition {:?}: check that it exists, does not have DisableGossip and uses this gossip key",
                self.own.partition().unwrap_or_default()
            ));
            error
        })
    }

    async fn enter_default_pool(&self) -> Result<GossipHandle, JoinError> {
        let failed =
            |why: String| JoinError { failures: vec![format!("Failed to join the default pool: {why}")] };
        let mut fallback = self.fallback.lock().await;
        if self.is_leaving() {
            return Err(failed("this agent has left".to_owned()));
        }
        if fallback.is_none() {
            let tasks = self.lan.tasks.child();
            let config = default_pool(&self.lan, &self.own, Participation::ManualRejoin);
            let (pool, events) = self.lan.start(config, &tasks).map_err(|e| failed(e.to_string()))?;
            tracing::info!(
                "a server has no gossip pools for partitions: using the default pool until it is upgraded"
            );
            self.members.attach(&pool, events, &tasks);
            self.members.set_pool(pool);
            *fallback = Some(tasks);
        }
        Ok(self.members.pool())
    }

    async fn leave_default_pool(&self) {
        let mut fallback = self.fallback.lock().await;
        let Some(tasks) = fallback.take() else { return };
        let pool = self.members.pool();
        self.members.set_pool(self.own.clone());
        pool.leave().await;
        tasks.shutdown().trigger();
        tracing::info!(partition = self.own.partition(), "moved to the gossip pool of the partition");
    }

    /// Leaves the partition's pool and the default pool.
    pub(super) async fn leave(&self) {
        let _no_change_of_pools = self.fallback.lock().await;
        let default = async {
            if let Some(pool) = self.default_pool() {
                pool.leave().await;
            }
        };
        tokio::join!(self.own.leave(), default);
    }

    /// Keeps this client agent in a gossip pool with the servers. It uses the default pool instead of its partition's pool only while a
    /// server requires that.
    async fn run(&self) {
        let mut rng = self.lan.seed.fork("partition pool");
        let mut former = [self.observer.rejoin_targets(), self.own.rejoin_targets()].concat();
        let (mut changes, mut backoff) = (self.members.changes(), RETRY);
        while !self.is_leaving() {
            changes.mark_unchanged();
            if self.settle().await {
                backoff.reset();
                // Also wake on a timeout, because keyring changes send no notification.
                let _ = tokio::time::timeout(RETRY.max, changes.changed()).await;
                continue;
            }
            former.shuffle(&mut rng);
            let targets = self.candidates(&former);
            if let Err(error) = self.join_all(targets, false).await {
                tracing::debug!(%error, "no server found in the gossip pool");
            }
            tokio::time::sleep(backoff.advance().mul_f64(rng.random_range(0.5..1.0))).await;
        }
    }

    /// Moves this client from the default pool to its partition's pool, if all servers support that. Returns whether it is now in the right
    /// pool.
    async fn settle(&self) -> bool {
        let Some(pool) = self.default_pool() else { return self.is_served() };
        copy_keys(&pool, &self.own).await;
        let members = pool.members();
        if members.iter().any(lacks_pools) {
            return true;
        }
        let servers = addresses(live_servers(&members));
        let moved = self.own.join(&servers).await == Ok(servers.len()) && self.is_served();
        if moved {
            self.leave_default_pool().await;
        }
        moved
    }

    /// Returns the join targets for finding servers. Other clients are tried only while no server is known, so that a server outage
    /// does not make all clients sync with each other.
    fn candidates(&self, former: &[SocketAddr]) -> Vec<String> {
        let members = self.members.local();
        if self.default_pool().is_some() && live_servers(&members).next().is_some() {
            return Vec::new();
        }
        let mut targets =
            addresses(members.iter().filter(|m| is_server(m) && m.status != MemberStatus::Left));
        if targets.is_empty() {
            targets.extend(former.iter().take(TARGETS_AT_ONCE).map(SocketAddr::to_string));
        }
        targets.extend(self.targets.lock().iter().cloned());
        targets.sort_unstable();
        targets.dedup();
        targets
    }
}

async fn join(pool: &GossipHandle, targets: &[String], may_move: bool) -> Result<usize, JoinError> {
    if may_move { pool.join(targets).await } else { pool.rejoin(targets).await }
}

async fn copy_keys(from: &GossipHandle, to: &GossipHandle) {
    if let Some(keys) = from.keys()
        && let Err(error) = to.set_keys(keys).await
    {
        tracing::error!(%error, "failed to update the gossip keys");
    }
}
