//! Keyring operations on the pools of this agent.

use super::{GossipPools, lan::shares_a_key};
use crate::members::partitions::has_pools;
use futures_util::{StreamExt as _, stream};
use gossip_driver::{GossipHandle, KeyringOp as DriverOp};
use rpc::message::{KeyringOp, KeyringPool};
use std::{collections::BTreeMap, time::Duration};
use types::{
    Str, Tenancy,
    member::{Member, MemberStatus},
};

/// Maximum number of partition pools queried concurrently.
const POOLS_AT_ONCE: usize = 64;
/// Timeout per pool, so that one partition cannot delay the whole response.
const POOL_TIMEOUT: Duration = Duration::from_secs(4);

impl GossipPools {
    /// Runs `op` in this agent's own LAN pool.
    pub async fn local_keyring(&self, datacenter: &str, op: &KeyringOp) -> KeyringPool {
        keyring_of(&self.members.pool(), datacenter, op, &[]).await
    }

    /// Runs the keyring operation `op` in a server's LAN pools. With `wan`, it also runs in the WAN pool, which counts as part of the
    /// default partition.
    ///
    /// `only` restricts the operation to one partition. Without `only`, a key change skips partitions that share no key with the default
    /// pool. Those were separated on purpose, and must not learn the default pool's new key.
    pub async fn keyring(
        &self,
        datacenter: &str,
        op: &KeyringOp,
        wan: bool,
        only: Option<&Tenancy>,
    ) -> Vec<KeyringPool> {
        let mut partitions = self.members.partition_pools();
        let shared = self.members.pool().keys();
        partitions.retain(|pool| match (only, &shared) {
            (Some(only), _) => pool.partition() == Some(only.partition()),
            (None, Some(shared)) => *op == KeyringOp::List || shares_a_key(pool, shared),
            (None, None) => false,
        });
        let mut out = Vec::new();
        if only.is_none_or(Tenancy::is_default) {
            if let Some(pool) = self.wan.as_ref().filter(|_| wan) {
                out.push(KeyringPool { wan: true, ..keyring_of(pool, datacenter, op, &[]).await });
            }
            out.push(self.local_keyring(datacenter, op).await);
        }
        // Take the server list from the default pool, because a partition's pool lists the other servers only once it has a client.
        let local = self.members.local();
        let servers: Vec<Member> =
            local.iter().filter(|m| m.status == MemberStatus::Alive && has_pools(m)).cloned().collect();
        let servers = servers.as_slice();
        let run = |pool: GossipHandle| async move {
            let answer = tokio::time::timeout(POOL_TIMEOUT, keyring_of(&pool, datacenter, op, servers)).await;
            answer.unwrap_or_else(|_elapsed| {
                let error = Str::new_static("not all members answered in time");
                let partition = pool.partition().map(Str::new);
                KeyringPool { datacenter: Str::new(datacenter), partition, error, ..KeyringPool::default() }
            })
        };
        out.extend(stream::iter(partitions).map(run).buffered(POOLS_AT_ONCE).collect::<Vec<_>>().await);
        out
    }
}

/// Runs a keyring operation on all members of `pool`, and on the additional members in `others`.
async fn keyring_of(pool: &GossipHandle, datacenter: &str, op: &KeyringOp, others: &[Member]) -> KeyringPool {
    let driver_op = match op {
        KeyringOp::List => DriverOp::List,
        KeyringOp::Install(key) => DriverOp::Install(key.expose().to_owned()),
        KeyringOp::Use(key) => DriverOp::Use(key.expose().to_owned()),
        KeyringOp::Remove(key) => DriverOp::Remove(key.expose().to_owned()),
    };
    let mut out = KeyringPool { datacenter: Str::new(datacenter), ..KeyringPool::default() };
    match pool.keyring_including(driver_op, others).await {
        Ok(answer) => {
            let count = |map: BTreeMap<String, usize>| {
                map.into_iter().map(|(k, n)| (Str::from(k), n as u64)).collect()
            };
            out.error = answer.failure().map(Str::from).unwrap_or_default();
            out.num_nodes = answer.num_nodes as u64;
            out.messages = answer.messages.into_iter().map(|(k, v)| (k, Str::from(v))).collect();
            out.keys = count(answer.keys);
            out.primary_keys = count(answer.primary_keys);
        }
        Err(e) => out.error = Str::from(e.to_string()),
    }
    KeyringPool { partition: pool.partition().map(Str::new), ..out }
}
