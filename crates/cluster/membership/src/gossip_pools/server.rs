//! A server's per-partition gossip pools, which start and stop as partitions are created and deleted.

use super::{
    lan::Lan,
    upkeep::{DefaultPool, Upkeep},
};
use crate::members::{Members, partitions::SERVER_SUFFIX};
use gossip_driver::{GossipHandle, Keyring, StartError};
use raft::RaftHandle;
use rpc::{AsServer, Follower, Pace};
use runtime::Tasks;
use std::{collections::BTreeMap, path::PathBuf, time::Duration};
use tokio::sync::watch;
use types::{
    Str,
    names::DEFAULT,
    query::{Consistency, PartitionDetails, Query, QueryOptions, QueryResult},
};

/// Maximum number of partitions with a pool. The oldest partitions have priority.
const POOLS_MAX: usize = 1024;
/// Delay before a pool that failed to start is tried again.
const RETRY: Duration = Duration::from_secs(10);
/// How often to poll the default pool's keyring for changes while some server does not run per-partition gossip pools.
const KEYS_INTERVAL: Duration = Duration::from_millis(500);
const PACE: Pace = Pace {
    wait: Duration::from_secs(300),
    pause: Duration::from_millis(100),
    pause_max: Duration::from_secs(2),
    gap: Duration::ZERO,
};

/// Maps each partition to its creation index, or to `None` if the partition should have no pool.
type Wanted = BTreeMap<Str, Option<u64>>;

fn wanted(partitions: &[PartitionDetails]) -> Wanted {
    let mut partitions: Vec<_> = partitions.iter().filter(|p| p.row.name != DEFAULT).collect();
    partitions.sort_by_key(|p| (p.disable_gossip, p.row.index.create));
    let entry = |(at, p): (usize, &PartitionDetails)| {
        (p.row.name.clone(), (!p.disable_gossip && at < POOLS_MAX).then_some(p.row.index.create))
    };
    partitions.into_iter().enumerate().map(entry).collect()
}

struct Pools {
    lan: Lan,
    members: Members,
    /// The directory that has one subdirectory for each partition's gossip pool.
    partitions_dir: Option<PathBuf>,
    raft: RaftHandle,
    default: watch::Sender<DefaultPool>,
    /// Maps each partition to the creation index and tasks of its running pool, or to `None` if it should have no pool.
    current: BTreeMap<Str, Option<(u64, Tasks)>>,
    /// The default pool's encryption keys at the last check. They are tracked only while some server does not run per-partition gossip
    /// pools.
    keys: Option<Keyring>,
}

/// Keeps a pool running for each partition, until the agent stops.
pub(super) fn start(
    lan: Lan,
    partitions_dir: Option<PathBuf>,
    members: Members,
    raft: RaftHandle,
    state: AsServer,
) {
    let tasks = lan.tasks.clone();
    let stop = tasks.shutdown().clone();
    let default = watch::Sender::default();
    let pools = Pools { lan, members, partitions_dir, raft, default, current: BTreeMap::new(), keys: None };
    tasks.spawn_critical("partition pools", async move {
        stop.race(pools.run(state)).await;
    });
}

impl Pools {
    async fn run(mut self, state: AsServer) {
        let options = QueryOptions { consistency: Consistency::Stale, ..QueryOptions::default() };
        let mut follower = Follower::new(Query::PartitionDetails { name: None }, options, PACE, 0);
        let (mut changes, mut target) = (self.members.changes(), Wanted::new());
        loop {
            changes.mark_unchanged();
            self.observe_default().await;
            let applied = self.apply(&target).await;
            tokio::select! {
                update = follower.next(&state) => match update.map(|response| response.result) {
                    Ok(QueryResult::PartitionDetails(partitions)) if wanted(&partitions) != target => {
                        target = wanted(&partitions);
                        for p in partitions.iter().filter(|p| !p.disable_gossip && target.get(&p.row.name) == Some(&None)) {
                            tracing::error!(partition = %p.row.name, "no gossip pool for this partition: the limit is {POOLS_MAX} pools; set DisableGossip on partitions without client agents");
                        }
                    }
                    Ok(_) => {}
                    Err(error) => tracing::debug!(%error, "failed to read the partitions"),
                },
                Ok(()) = changes.changed() => {}
                () = tokio::time::sleep(KEYS_INTERVAL), if self.keys.is_some() => {}
                () = tokio::time::sleep(RETRY), if !applied => {}
            }
        }
    }

    async fn observe_default(&mut self) {
        let own = self.members.pool();
        let seen = DefaultPool::of(&own.members(), &own.local_member().name);
        // Copy changes of the default pool's keys to the partition pools. A server that runs no partition pools rotates only the default
        // pool's keys.
        let keys = own.keys().filter(|_| seen.fallback);
        self.default.send_if_modified(|before| std::mem::replace(before, seen.clone()) != seen);
        if let (Some(before), Some(now)) = (std::mem::replace(&mut self.keys, keys.clone()), keys)
            && before != now
        {
            for pool in self.members.partition_pools() {
                if pool.keys().as_ref() == Some(&before)
                    && let Err(error) = pool.set_keys(now.clone()).await
                {
                    tracing::error!(partition = pool.partition(), %error, "failed to update the gossip keys");
                }
            }
        }
    }

    /// Stops and starts pools to match `target`. Returns whether all wanted pools are running.
    async fn apply(&mut self, target: &Wanted) -> bool {
        let outdated = |(name, pool): &(&Str, &Option<(u64, Tasks)>)| {
            target.get(*name) != Some(&pool.as_ref().map(|(index, _)| *index))
        };
        let outdated: Vec<Str> = self.current.iter().filter(outdated).map(|(name, _)| name.clone()).collect();
        for name in outdated {
            self.stop(&name);
        }
        for (name, index) in target {
            if self.current.contains_key(name) {
                continue;
            }
            let Some(index) = *index else {
                self.members.set_partition(name.clone(), None);
                self.current.insert(name.clone(), None);
                continue;
            };
            match self.start(name, index) {
                Ok(tasks) => drop(self.current.insert(name.clone(), Some((index, tasks)))),
                Err(error) => tracing::error!(partition = %name, %error, "failed to start the gossip pool"),
            }
            // Yield between pools, because starting a pool does blocking file writes.
            tokio::task::yield_now().await;
        }
        self.current.len() == target.len()
    }

    /// Returns the directory of a partition's pool. Its name includes the creation index, so that a recreated partition does not inherit
    /// old keys, even during log replay.
    fn directory(&self, partition: &str, index: u64) -> Option<PathBuf> {
        Some(self.partitions_dir.as_ref()?.join(format!("{partition}.{index}")))
    }

    fn start(&self, partition: &Str, index: u64) -> Result<Tasks, StartError> {
        let (default, directory) = (self.members.pool(), self.directory(partition, index));
        let mut config = self.lan.config.clone();
        config.partition = Some(partition.clone());
        config.name = Str::from(format!("{}{SERVER_SUFFIX}", config.name));
        config.tags = self.default.borrow().tags(config.tags);
        let moved = |file: Option<PathBuf>| Some(directory.as_ref()?.join(file?.file_name()?));
        config.keyring_file = moved(config.keyring_file);
        config.snapshot_file = moved(config.snapshot_file);
        let has_file = config.keyring_file.as_ref().is_some_and(|file| file.exists());
        config.keyring = default.keys().filter(|_| !has_file);
        let tasks = self.lan.tasks.child();
        let (pool, events): (GossipHandle, _) = self.lan.start(config, &tasks)?;
        self.members.set_partition(partition.clone(), Some(pool.clone()));
        self.members.attach_partition(&pool, events, &tasks);
        let upkeep = Upkeep { pool, members: self.members.clone(), raft: self.raft.clone() };
        upkeep.start(self.default.subscribe(), &tasks);
        Ok(tasks)
    }

    fn stop(&mut self, partition: &str) {
        self.members.remove_partition(partition);
        let Some(Some((index, tasks))) = self.current.remove(partition) else { return };
        tasks.shutdown().trigger();
        tracing::info!(partition, "stopped the gossip pool");
        if let Some(directory) = self.directory(partition, index)
            && let Err(error) = std::fs::remove_dir_all(&directory)
        {
            tracing::warn!(path = %directory.display(), %error, "failed to remove the files of a gossip pool");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use types::record::{Partition, RaftIndex};

    #[test]
    fn the_oldest_partitions_with_gossip_get_the_pools() {
        let partition = |name: String, create: usize, disable_gossip| {
            let index = RaftIndex { create: create as u64, modify: 0 };
            PartitionDetails {
                row: Arc::new(Partition { name: name.into(), index, ..Partition::default() }),
                disable_gossip,
            }
        };
        let mut all: Vec<_> =
            (0..=POOLS_MAX).rev().map(|n| partition(format!("p{n}"), n + 3, false)).collect();
        all.extend([partition("default".into(), 1, false), partition("quiet".into(), 2, true)]);
        let wanted = wanted(&all);
        assert_eq!(wanted.values().flatten().count(), POOLS_MAX);
        assert_eq!((wanted.get("default"), wanted["quiet"], wanted["p0"]), (None, None, Some(3)));
        assert_eq!(wanted[format!("p{POOLS_MAX}").as_str()], None);
    }
}
