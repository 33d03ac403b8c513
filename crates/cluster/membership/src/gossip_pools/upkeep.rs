//! Keeps a server's gossip pool for one partition in sync with the other servers.
//!
//! The servers join each other in this pool only once it has a client agent. Until then, the pool runs no timers and sends nothing.

use super::lan::shares_a_key;
use crate::members::{
    Members,
    partitions::{FALLBACK_TAG, admit, has_pools, is_server, lacks_pools, node_name},
};
use crate::server_tags::HISTORY_TAGS;
use futures_util::future::join_all;
use gossip_driver::GossipHandle;
use poll::Backoff;
use raft::RaftHandle;
use runtime::Tasks;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use types::{
    Str,
    member::{Member, MemberStatus, PARTITION_TAG},
};

const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// Timeout of a request to another server.
const TIMEOUT: Duration = Duration::from_secs(3);
/// How long the default pool keeps a client that has moved to its partition's pool.
/// If it were removed sooner, gossip still in flight would revive the member.
const REMOVE_AFTER: Duration = Duration::from_secs(5);

/// The membership data from the default gossip pool that is needed to maintain the per-partition pools.
#[derive(Clone, Default, PartialEq)]
pub(super) struct DefaultPool {
    /// The other servers, in any state.
    servers: Vec<Member>,
    /// The failed or departed members that are clients of a non-default partition.
    gone: Vec<Member>,
    /// Whether any server lacks support for per-partition gossip pools.
    pub(super) fallback: bool,
    /// This server's [`HISTORY_TAGS`].
    history: Vec<(Str, Str)>,
}

impl DefaultPool {
    pub(super) fn of(members: &[Member], own_name: &str) -> Self {
        let gone = |m: &&Member| {
            matches!(m.status, MemberStatus::Failed | MemberStatus::Left) && !m.tag(PARTITION_TAG).is_empty()
        };
        let own_tags = members.iter().filter(|m| m.name == own_name).flat_map(|m| m.tags.clone());
        Self {
            servers: members.iter().filter(|m| is_server(m) && m.name != own_name).cloned().collect(),
            gone: members.iter().filter(gone).cloned().collect(),
            fallback: members.iter().any(lacks_pools),
            history: own_tags.filter(|(key, _)| HISTORY_TAGS.contains(&key.as_str())).collect(),
        }
    }

    /// Returns this server's gossip tags for a partition's pool: `tags`, with `FALLBACK_TAG` set or cleared, and with its history.
    pub(super) fn tags(&self, mut tags: BTreeMap<Str, Str>) -> BTreeMap<Str, Str> {
        tags.remove(FALLBACK_TAG);
        tags.extend(self.history.iter().cloned());
        tags.extend(self.fallback.then(|| (FALLBACK_TAG.into(), "1".into())));
        tags
    }

    fn peers(&self) -> Vec<Member> {
        self.servers.iter().filter(|m| m.status == MemberStatus::Alive && has_pools(m)).cloned().collect()
    }
}

pub(super) struct Upkeep {
    pub(super) pool: GossipHandle,
    pub(super) members: Members,
    pub(super) raft: RaftHandle,
}

impl Upkeep {
    pub(super) fn start(self, default: watch::Receiver<DefaultPool>, tasks: &Tasks) {
        tasks.spawn_cancellable("partition pool", async move { self.run(default).await });
    }

    fn partition(&self) -> &str {
        self.pool.partition().unwrap_or_default()
    }

    async fn run(self, mut default: watch::Receiver<DefaultPool>) {
        let (mut changes, mut synced, mut backoff) = (self.pool.member_changes(), false, RETRY);
        let mut moved_at = BTreeMap::new();
        loop {
            changes.mark_unchanged();
            let (peers, tags) = {
                let default = default.borrow_and_update();
                (default.peers(), default.tags(self.pool.local_member().tags))
            };
            if let Err(error) = self.pool.set_tags(tags).await {
                tracing::warn!(partition = self.partition(), %error, "failed to update the gossip tags");
            }
            if !synced && !peers.is_empty() && self.sync(&peers, backoff.delay() == RETRY.max).await {
                synced = true;
                self.members.set_synced(&self.pool).await;
            }
            let has_clients = self.pool.members().iter().any(|m| self.is_living_client(m));
            let connected = !has_clients || self.connect(&peers).await;
            let done =
                self.remove_stale(&default, &mut moved_at).await && connected && (synced || peers.is_empty());
            backoff.record(done);
            tokio::select! {
                changed = default.changed() => if changed.is_err() { return },
                Ok(()) = changes.changed() => {}
                () = tokio::time::sleep(backoff.delay()), if !done => {}
            }
        }
    }

    fn is_living_client(&self, member: &Member) -> bool {
        member.status == MemberStatus::Alive && admit(self.partition(), member)
    }

    /// Fetches this pool's clients from the other servers. Returns whether the sync succeeded.
    async fn sync(&self, peers: &[Member], overdue: bool) -> bool {
        let peek = |peer: &Member| {
            let target = peer.addr.to_string();
            async move { timeout(TIMEOUT, self.pool.peek(&target, false)).await.ok()?.ok() }
        };
        let answers = join_all(peers.iter().map(peek)).await;
        let (mut with_clients, mut clients, mut answered) = (Vec::new(), BTreeSet::new(), false);
        for (peer, answer) in peers.iter().zip(answers) {
            let Some(members) = answer else {
                if self.adopt_keys(peer).await {
                    return false;
                }
                continue;
            };
            answered = true;
            if members.iter().any(|m| m.status != MemberStatus::Left && admit(self.partition(), m)) {
                with_clients.push(peer.addr.to_string());
            }
            clients.extend(members.into_iter().filter(|m| self.is_living_client(m)).map(|m| m.name));
        }
        if !answered && overdue {
            tracing::warn!(
                partition = self.partition(),
                "no other server answers in the gossip pool; compare its keys with `praetor keyring -list`"
            );
        }
        if !with_clients.is_empty() {
            self.join(&with_clients).await;
        }
        for member in self.pool.members().iter() {
            clients.remove(&member.name);
        }
        answered && clients.is_empty()
    }

    /// Copies the encryption keys of this partition's pool from the server `peer`. A new server needs this if an operator has given the
    /// pool keys that differ from the default pool's.
    async fn adopt_keys(&self, peer: &Member) -> bool {
        let default = self.members.pool();
        let Some(shared) = default.keys().filter(|shared| shares_a_key(&self.pool, shared)) else {
            return false;
        };
        let Ok(Ok(theirs)) = timeout(TIMEOUT, default.keys_of_pool(peer.addr, self.partition())).await else {
            return false;
        };
        if shares_a_key(&default, &theirs) || theirs == shared {
            return false;
        }
        let partition = self.partition();
        match self.pool.set_keys(theirs).await {
            Ok(()) => tracing::info!(partition, server = %peer.name, "copied the partition's gossip keys"),
            Err(error) => tracing::error!(partition, %error, "failed to update the gossip keys"),
        }
        true
    }

    /// Joins the servers that are missing from the pool. Returns `true` if none was missing.
    async fn connect(&self, peers: &[Member]) -> bool {
        let members = self.pool.members();
        let missing =
            |peer: &&Member| !members.iter().any(|m| m.addr == peer.addr && m.status == MemberStatus::Alive);
        let targets: Vec<String> = peers.iter().filter(missing).map(|peer| peer.addr.to_string()).collect();
        if !targets.is_empty() {
            self.join(&targets).await;
        }
        targets.is_empty()
    }

    async fn join(&self, targets: &[String]) {
        if let Ok(Err(error)) = timeout(TIMEOUT, self.pool.join(targets)).await {
            tracing::debug!(partition = self.partition(), %error, "failed to join the other servers");
        }
    }

    /// Removes stale members. Servers that left the default pool are removed from this pool, and clients that moved to this pool are
    /// removed from the default pool. Returns whether nothing is left to do.
    async fn remove_stale(
        &self,
        default: &watch::Receiver<DefaultPool>,
        moved_at: &mut BTreeMap<Str, Instant>,
    ) -> bool {
        let members = self.pool.members();
        let (servers, moved): (Vec<Str>, Vec<Str>) = {
            let default = default.borrow();
            let has_left = |m: &&Member| {
                default.servers.iter().any(|s| s.status == MemberStatus::Left && s.name == node_name(m))
            };
            let failed = members.iter().filter(|m| m.status == MemberStatus::Failed && is_server(m));
            let is_here = |gone: &&Member| {
                let found = members.binary_search_by(|m| m.name.cmp(&gone.name));
                found.is_ok_and(|at| self.is_living_client(&members[at]))
            };
            let gone = default.gone.iter().filter(|m| !default.fallback && admit(self.partition(), m));
            (
                failed.filter(has_left).map(|m| m.name.clone()).collect(),
                gone.filter(is_here).map(|m| m.name.clone()).collect(),
            )
        };
        // Ignore errors: `force_leave` fails only if the member is already gone.
        for name in &servers {
            let _ = self.pool.force_leave(name, false).await;
        }
        *moved_at = moved
            .into_iter()
            .map(|name| (name.clone(), moved_at.remove(&name).unwrap_or_else(Instant::now)))
            .collect();
        // Only the leader removes moved clients from the default pool. If another server did, the leader might see the removal before
        // seeing the client in this pool, and would deregister the node.
        if self.raft.status_now().is_leader() {
            for (name, _) in moved_at.iter().filter(|(_, at)| at.elapsed() >= REMOVE_AFTER) {
                let _ = self.members.pool().force_leave(name, true).await;
            }
        }
        moved_at.is_empty()
    }
}
