//! Forming the first Raft configuration, once.
//!
//! With `bootstrap` (or `-dev`) a server alone is enough. With `bootstrap_expect = n`, servers wait until gossip shows n
//! of them that all expect n. The one with the lowest id then asks every one
//! for a promise to take part in exactly this set, and only with all promises does it write the configuration. Two
//! overlapping sets can therefore never both form: the server in both would have promised twice.
//!
//! Either way, a server first tries its `retry_join`, and forms no cluster while any server that it finds has data, whatever that
//! one's settings are.

use crate::{Members, Settings};
use faults::Fault;
use futures_util::future::join_all;
use raft::{BootstrapError, Peer, RaftHandle, ServerId};
use rpc::{
    Consensus, Pool,
    message::{Request, Response},
};
use runtime::{Shutdown, Tasks};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;
use types::{
    Str,
    member::{MemberStatus, ServerInfo},
};

/// Patience with one server during bootstrap.
const CALL_LIMIT: Duration = Duration::from_secs(2);
/// Time from the first promise in which the configuration must be written; far below what a promise holds.
const PROMISE_USE_LIMIT: Duration = Duration::from_secs(5);

/// How long nobody leads a new cluster before its servers are asked for their promises again.
const PROMISE_AGAIN: Duration = Duration::from_secs(2);

/// Pause between attempts to form a cluster.
const PAUSE: Duration = Duration::from_millis(250);
/// The longest wait for the first attempt of `retry_join`, whose addresses may not respond at all.
const FIRST_JOIN_LIMIT: Duration = Duration::from_secs(15);
/// The same for a server that expects others. It has joined them, and waits only for joins that run at the same time.
const OTHER_JOINS_LIMIT: Duration = Duration::from_secs(3);

/// Forms the first cluster, unless this server is added to one before.
pub struct Bootstrap {
    /// This server's log.
    pub raft: RaftHandle,
    /// Holds its promise.
    pub consensus: Arc<dyn Consensus>,
    /// Connections to the other servers.
    pub pool: Pool,
    /// The LAN pool.
    pub members: Members,
    /// Triggered when the first attempt of `retry_join` has ended.
    pub tried_to_join: Shutdown,
}

impl Bootstrap {
    /// Runs it in a task, which ends when this server belongs to a cluster.
    pub fn start(self, settings: &Settings, tasks: &Tasks) {
        let (settings, shutdown) = (settings.clone(), tasks.shutdown().clone());
        tasks.spawn("bootstrap", async move {
            tokio::select! {
                () = shutdown.wait() => {}
                () = async { self.run(&settings).await; self.resume(&settings).await } => {}
            }
        });
    }

    async fn run(&self, settings: &Settings) {
        let (Some(server), own_id) = (&settings.server, self.raft.id().0) else { return };
        let limit = if server.bootstrap { FIRST_JOIN_LIMIT } else { OTHER_JOINS_LIMIT };
        let _ = tokio::time::timeout(limit, self.tried_to_join.wait()).await;
        let (mut changes, mut holders, mut last_mistake) =
            (self.members.changes(), BTreeSet::new(), String::new());
        while !self.raft.is_initialized() {
            changes.mark_unchanged();
            let servers = self.members.servers(&settings.datacenter);
            let (own, others): (Vec<_>, Vec<_>) =
                servers.iter().partition(|s| s.name == settings.node_name.0);
            let is_first =
                self.are_empty(&others, &mut holders).await || faults::on(Fault::BootstrapBesideData);
            let plan = match own.first() {
                _ if !is_first => Plan::Wait,
                Some(own) if server.bootstrap => {
                    Plan::Propose(vec![(own_id, Peer { name: own.name.clone(), addr: own.rpc_addr })])
                }
                _ => plan(own_id, server.bootstrap_expect, &servers),
            };
            match plan {
                Plan::Mistake(text) if text != last_mistake => {
                    tracing::error!(error = text, "failed to bootstrap the cluster");
                    last_mistake = text;
                }
                Plan::Wait | Plan::Mistake(_) => {}
                Plan::Propose(set) => {
                    let peers: Vec<_> = set.iter().map(|(_, p)| format!("{}={}", p.name, p.addr)).collect();
                    match propose(&self.raft, &*self.consensus, &self.pool, own_id, set).await {
                        Ok(true) => {
                            let peers = peers.join(" ");
                            return tracing::info!(
                                peers,
                                "found expected number of peers, cluster bootstrapped"
                            );
                        }
                        Ok(false) => tracing::debug!(
                            "a server has promised to bootstrap with others, waiting to be added"
                        ),
                        Err(error) => tracing::warn!(%error, "failed to bootstrap the cluster, trying again"),
                    }
                }
            }
            tokio::select! {
                Ok(()) = changes.changed() => {}
                () = tokio::time::sleep(PAUSE) => {}
            }
        }
    }

    /// Renews the promises until the new cluster commits an entry. A server that restarts before then has forgotten its promise, and
    /// its empty disk keeps it from voting. While no other member has a log, nothing was decided that such a vote could harm.
    async fn resume(&self, settings: &Settings) {
        loop {
            tokio::time::sleep(PROMISE_AGAIN).await;
            let status = self.raft.status_now();
            let ids: Vec<u128> = status.membership.servers.iter().map(|server| server.id.0).collect();
            if status.commit > 0 || ids.first() != Some(&self.raft.id().0) {
                return;
            }
            let servers = self.members.servers(&settings.datacenter);
            let is_member =
                |s: &&ServerInfo| s.id.parse::<ServerId>().is_ok_and(|id| ids[1..].contains(&id.0));
            let others: Vec<_> =
                servers.iter().filter(|s| s.status == MemberStatus::Alive).filter(is_member).collect();
            if others.len() + 1 != ids.len() || !self.are_empty(&others, &mut BTreeSet::new()).await {
                continue;
            }
            self.raft.resume_bootstrap(self.raft.id());
            let request = Request::PromiseBootstrap { servers: ids };
            let promise = |s: &&ServerInfo| {
                tokio::time::timeout(CALL_LIMIT, self.pool.call(s.rpc_addr, None, &request))
            };
            // What fails is repeated.
            join_all(others.iter().map(promise)).await;
        }
    }

    /// Whether every live server of `others` says that it has no data, and no failed one had any. `holders` remembers those with data.
    async fn are_empty(&self, others: &[&ServerInfo], holders: &mut BTreeSet<Str>) -> bool {
        holders.retain(|name| others.iter().any(|s| s.name == *name && s.status != MemberStatus::Left));
        let ask = async |server: &&ServerInfo| {
            let request = Request::Status { datacenter: None };
            match tokio::time::timeout(CALL_LIMIT, self.pool.call(server.rpc_addr, None, &request)).await {
                Ok(Ok(Response::Status(status))) => Some((server.name.clone(), !status.peers.is_empty())),
                _ => None,
            }
        };
        let answers = join_all(others.iter().filter(|s| s.status == MemberStatus::Alive).map(ask)).await;
        for (name, has_data) in answers.iter().flatten() {
            if !has_data {
                holders.remove(name);
            } else if holders.insert(name.clone()) {
                tracing::info!(server = %name, "another server has Raft data: not bootstrapping, waiting to be added");
            }
        }
        holders.is_empty() && answers.iter().all(Option::is_some)
    }
}

/// What a look at the members says.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Plan {
    /// Not enough servers, or not our turn.
    Wait,
    /// A mistake that someone must mend; the text says which.
    Mistake(String),
    /// These servers form the cluster; this one proposes it.
    Propose(Vec<(u128, Peer)>),
}

/// Decides from the alive servers (this one among them). Pure.
pub(crate) fn plan(own_id: u128, expect: u32, servers: &[ServerInfo]) -> Plan {
    let alive: Vec<_> =
        servers.iter().filter(|s| s.status == MemberStatus::Alive && !s.read_replica).collect();
    if let Some(other) = alive.iter().find(|s| s.bootstrap) {
        return Plan::Mistake(format!(
            "server {} has bootstrap = true; all servers of a datacenter use bootstrap_expect, or one alone uses bootstrap",
            other.name
        ));
    }
    // A server without an expectation joins what the others form.
    if let Some(other) = alive.iter().find(|s| s.expect != 0 && s.expect != expect) {
        return Plan::Mistake(format!(
            "server {} has bootstrap_expect = {}, this one {expect}: all servers must agree",
            other.name, other.expect
        ));
    }
    let mut set = BTreeMap::new();
    for s in alive.iter().filter(|s| s.expect == expect) {
        let Ok(id) = s.id.parse::<ServerId>() else { continue };
        if set.insert(id.0, Peer { name: s.name.clone(), addr: s.rpc_addr }).is_some() {
            return Plan::Mistake(format!(
                "two servers have the node id {id}; each needs its own (remove node-id from one data directory)"
            ));
        }
    }
    if set.len() < expect as usize || set.keys().next() != Some(&own_id) {
        return Plan::Wait;
    }
    Plan::Propose(set.into_iter().collect())
}

/// Tries once to form the cluster that [`plan`] proposed. `Ok(false)`: someone already belongs to a cluster or has promised
/// another set; look again later.
///
/// # Errors
/// A text for the log: who did not answer, or what raft said.
async fn propose(
    raft: &RaftHandle,
    consensus: &dyn Consensus,
    pool: &Pool,
    own_id: u128,
    set: Vec<(u128, Peer)>,
) -> Result<bool, String> {
    let ids: Vec<u128> = set.iter().map(|(id, _)| *id).collect();
    let call = async |peer: &Peer, request: Request| {
        tokio::time::timeout(CALL_LIMIT, pool.call(peer.addr, None, &request))
            .await
            .map_err(|_elapsed| format!("server {} at {} does not answer", peer.name, peer.addr))?
            .map_err(|e| format!("server {} at {}: {e}", peer.name, peer.addr))
    };
    let first_promise = Instant::now();
    if !consensus.promise_bootstrap(&ids) {
        return Ok(false);
    }
    for (_, peer) in set.iter().filter(|(id, _)| *id != own_id) {
        match call(peer, Request::PromiseBootstrap { servers: ids.clone() }).await? {
            Response::Promise(true) => {}
            _ => return Ok(false),
        }
    }
    if first_promise.elapsed() > PROMISE_USE_LIMIT {
        return Ok(false);
    }
    let voters = set.iter().map(|(id, peer)| (ServerId(*id), peer.clone())).collect();
    raft.bootstrap(voters).await.map_err(|e| e.to_string())?;
    Ok(true)
}

/// A cluster of this server alone.
///
/// # Errors
/// What raft said.
pub async fn alone(
    raft: &RaftHandle,
    own_id: u128,
    name: &str,
    addr: std::net::SocketAddr,
) -> Result<(), BootstrapError> {
    let voters = [(ServerId(own_id), Peer { name: Str::new(name), addr })].into();
    raft.bootstrap(voters).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::DatacenterName;

    fn server(n: u8, expect: u32) -> ServerInfo {
        ServerInfo {
            name: Str::from(format!("s{n}")),
            id: Str::from(ServerId(u128::from(n)).to_string()),
            datacenter: DatacenterName::new("dc1"),
            rpc_addr: ([127, 0, 0, n], 8300).into(),
            expect,
            bootstrap: false,
            read_replica: false,
            build: Str::default(),
            status: MemberStatus::Alive,
        }
    }

    #[test]
    fn waits_for_all_and_only_the_lowest_proposes() {
        let two = [server(1, 3), server(2, 3)];
        assert_eq!(plan(1, 3, &two), Plan::Wait);
        let three = [server(3, 3), server(1, 3), server(2, 3)];
        assert!(matches!(plan(1, 3, &three), Plan::Propose(set) if set.len() == 3));
        assert_eq!(plan(2, 3, &three), Plan::Wait);
        let mut failed = three.clone();
        failed[0].status = MemberStatus::Failed;
        assert_eq!(plan(1, 3, &failed), Plan::Wait);
    }

    #[test]
    fn mistakes_are_named() {
        let mut s = [server(1, 3), server(2, 5), server(3, 3)];
        assert!(matches!(plan(1, 3, &s), Plan::Mistake(t) if t.contains("s2") && t.contains("5")));
        s[1] = server(2, 3);
        s[1].id = s[0].id.clone();
        assert!(matches!(plan(1, 3, &s), Plan::Mistake(t) if t.contains("node id")));
        s[1] = server(2, 0);
        s[1].bootstrap = true;
        assert!(matches!(plan(1, 3, &s), Plan::Mistake(t) if t.contains("bootstrap")));
    }
}
