//! Scripted scenarios that start from a healthy cluster. Most simulation runs finish with one of them.

use crate::{
    check::{Mark, get},
    healing::{heal, health},
    host::{HostClock, PRIMARY, ip},
    load::set,
    net::HostState,
    world::World,
};
use futures_util::future::join_all;
use praetor::Agent;
use raft::storage::MemFiles;
use rand::RngExt;
use rpc::{Reader as _, Writer as _};
use runtime::Shutdown;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout};
use types::{
    RequestError, Tenancy,
    command::{AutopilotConfig, Command},
    query::{Consistency, Query, QueryOptions, QueryResult},
};

/// How long a watcher may miss a change after its server has gone silent.
const WATCH_BOUND: Duration = Duration::from_secs(15);
const UPGRADE_BOUND: Duration = Duration::from_secs(120);
const KEY: &str = "situation";
/// Host index of the server that belongs to a second cluster.
const NEIGHBOR: usize = 15;
/// In every scenario, the first three hosts are servers and the next two are clients.
const SERVERS: usize = 3;
const HOSTS: usize = 5;

fn agents(world: &World) -> Vec<Arc<Agent>> {
    world.all().into_iter().filter_map(|at| world.agent(at)).collect()
}

/// Writes the key through `agent`, and returns the index once every running server has applied it.
async fn write(world: &World, agent: &Agent, value: &str) -> Option<u64> {
    let token = world.token();
    let written = timeout(WATCH_BOUND, async {
        loop {
            match agent.service().submit(None, &token, set(KEY, value)).await {
                Ok((index, _)) => {
                    join_all(world.rafts(PRIMARY).iter().map(|server| server.wait_applied(index))).await;
                    return index;
                }
                Err(_) => sleep(Duration::from_millis(100)).await,
            }
        }
    });
    let index = written.await.ok();
    if index.is_none() {
        world.journal.fail(format!("{value:?} cannot be written"));
    }
    index
}

async fn read(
    world: &World,
    agent: &Agent,
    consistency: Consistency,
    after: u64,
) -> Result<Option<String>, RequestError> {
    let (max_wait, token) = (Some(Duration::from_secs(300)), world.token());
    let options = QueryOptions { consistency, min_index: after, max_wait, token, ..QueryOptions::default() };
    let answer =
        agent.service().query(Query::KvGet { tenancy: Tenancy::default(), key: KEY.into() }, options).await?;
    let QueryResult::Kv(entry) = answer.result else { panic!("not a key") };
    Ok(entry.map(|entry| String::from_utf8_lossy(&entry.value).into_owned()))
}

/// Checks that blocking queries on client agents see the next write after a server hangs without closing its connections.
pub async fn silent_server(world: &Arc<World>, rng: &mut impl RngExt) {
    let (up, at) = (agents(world), rng.random_range(0..SERVERS));
    let survivor = &up[(at + 1) % SERVERS];
    let Some((index, ..)) =
        write(world, survivor, "old").await.and(survivor.raft()).and_then(|raft| get(&raft.state(), KEY))
    else {
        return;
    };
    let (quiet, modes) =
        (Duration::from_secs(rng.random_range(1..30)), [Consistency::Default, Consistency::Stale]);
    let watchers =
        (SERVERS..HOSTS).flat_map(|client| modes.map(|mode| (client, mode))).map(|(client, mode)| {
            let agent = &up[client];
            async move {
                match timeout(quiet + WATCH_BOUND, read(world, agent, mode, index)).await {
                    Ok(Ok(Some(value))) if value == "new" => {}
                    other => {
                        world
                            .journal
                            .fail(format!("a {mode:?} watcher on {} got {other:?}", world.name(client)));
                    }
                }
            }
        });
    let silence = async {
        sleep(quiet).await;
        world.crash(at, HostState::Silent, rng);
        write(world, survivor, "new").await
    };
    tokio::join!(join_all(watchers), silence);
    heal(world).await;
}

/// Crashes all servers, then restarts one with an empty disk before the others. A stale read must return the earlier data or an error.
pub async fn empty_restart(world: &Arc<World>, rng: &mut impl RngExt) {
    if write(world, &agents(world)[0], "kept").await.is_none() {
        return;
    }
    // Let the commit index reach the disk, or a stale read may miss the last writes before the crash.
    sleep(Duration::from_secs(1)).await;
    let at = rng.random_range(0..SERVERS);
    (0..SERVERS).for_each(|at| world.crash(at, HostState::Gone, rng));
    world.lose_disk(at);
    world.start(at).await;
    let (others_return, end) =
        (Duration::from_secs(rng.random_range(2..10)), Instant::now() + Duration::from_secs(15));
    let readers = [at, SERVERS, SERVERS + 1].map(|host| async move {
        let Some(agent) = world.agent(host) else { return };
        // Join the client to the wiped server explicitly, because it cannot discover that server while the others are down.
        let _ = agent.gossip().join(&[ip(at).to_string()]).await;
        while Instant::now() < end {
            match read(world, &agent, Consistency::Stale, 0).await {
                Ok(value) if value.as_deref() != Some("kept") => {
                    return world.journal.fail(format!("a stale read on {} got {value:?}", world.name(host)));
                }
                _ => sleep(Duration::from_millis(20)).await,
            }
        }
    });
    let others = async {
        sleep(others_return).await;
        heal(world).await;
    };
    tokio::join!(join_all(readers), others);
}

/// Each server restarts at a new address, as the pods of a StatefulSet do. Afterwards every server answers reads and writes.
pub async fn new_addresses(world: &Arc<World>, rng: &mut impl RngExt) {
    let first = rng.random_range(0..SERVERS);
    for at in (0..SERVERS).map(|n| (first + n) % SERVERS) {
        world.crash(at, HostState::Silent, rng);
        world.readdress(at);
        sleep(Duration::from_millis(rng.random_range(0..2500))).await;
        world.start(at).await;
        sleep(Duration::from_millis(rng.random_range(0..1000))).await;
    }
    heal(world).await;
    for (at, server) in agents(world).iter().enumerate().take(SERVERS) {
        let value = world.name(at);
        if write(world, server, &value).await.is_some() {
            let got = read(world, server, Consistency::Default, 0).await;
            if got != Ok(Some(value)) {
                world.journal.fail(format!("a read on {} got {got:?}", world.name(at)));
            }
        }
    }
}

/// A second cluster has the same datacenter name and gossip key. Operators join the clusters, and an agent of the second cluster takes over
/// a client's address.
pub async fn neighbor(world: &Arc<World>, rng: &mut impl RngExt) {
    let other = async |at: usize, settings: String| {
        let settings = format!(
            "node_name = \"other-{at}\"\nnode_id = \"11111111-0000-0000-0000-{at:012x}\"\n{settings}"
        );
        let started =
            world.start_with(at, &settings, MemFiles::new(), HostClock::new(world.since), Shutdown::new());
        started
            .await
            .inspect_err(|error| world.journal.fail(format!("other-{at} does not start: {error}")))
            .ok()
    };
    let Some(server) = other(NEIGHBOR, "server = true\nbootstrap = true".into()).await else { return };
    if let Some(raft) = server.raft() {
        let _ = timeout(WATCH_BOUND, raft.cluster_id().wait_for(Option::is_some)).await;
    }
    let at = rng.random_range(SERVERS..HOSTS);
    match rng.random_range(0..3) {
        0 => world.leave(at).await,
        1 => world.crash(at, HostState::Gone, rng),
        _ => world.crash(at, HostState::Silent, rng),
    }
    sleep(Duration::from_secs(rng.random_range(1..15))).await;
    let Some(client) = other(at, format!("retry_join = [\"{}\"]", ip(NEIGHBOR))).await else { return };
    // Wait long enough for every member to contact the reused address.
    sleep(Duration::from_secs(45)).await;
    let (ours, theirs) = (agents(world), [server, client]);
    for _ in 0..4 {
        let pair = [&ours[rng.random_range(0..ours.len())], &theirs[rng.random_range(0..2)]];
        let from = rng.random_range(0..2);
        let to = pair[1 - from].gossip().local_member();
        if pair[from].gossip().join(&[to.addr.to_string()]).await.is_ok() {
            world.journal.fail(format!("{} joined {}", pair[from].gossip().local_member().name, to.name));
        }
    }
    sleep(Duration::from_secs(5)).await;
    for agent in ours.iter().chain(&theirs) {
        let (own, members) = (agent.gossip().local_member().name, agent.gossip().members());
        let is_other = own.starts_with("other");
        if let Some(member) = members.iter().find(|m| m.name.starts_with("other") != is_other) {
            world.journal.fail(format!("{own} lists {}", member.name));
        }
        let peers = agent.raft().map(|raft| raft.membership().servers.len());
        if peers.is_some_and(|peers| peers != if is_other { 1 } else { SERVERS })
            || (is_other && members.len() != 2)
        {
            world.journal.fail(format!("{own} has {peers:?} Raft peers and {} members", members.len()));
        }
    }
    for agent in theirs {
        agent.stop().await;
    }
    heal(world).await;
}

/// A client agent fails silently. The catalog must mark that node, and no other, as failed.
pub async fn silent_client(world: &Arc<World>, rng: &mut impl RngExt) {
    let at = rng.random_range(SERVERS..HOSTS);
    world.crash(at, HostState::Silent, rng);
    let seen = timeout(Duration::from_secs(60), async {
        loop {
            if let Some(leader) = world.leader(PRIMARY) {
                let status = |at| health(&leader.state(), &world.name(at));
                if let Some(other) = (0..HOSTS).find(|o| *o != at && status(*o).as_deref() != Some("passing"))
                {
                    return Err(format!(
                        "serfHealth of {} failed with {}",
                        world.name(other),
                        world.name(at)
                    ));
                }
                if status(at).as_deref() == Some("critical") {
                    return Ok(());
                }
            }
            sleep(Duration::from_millis(100)).await;
        }
    });
    let late = |_| Err(format!("serfHealth of {} is not critical a minute after its end", world.name(at)));
    if let Err(text) = seen.await.unwrap_or_else(late) {
        world.journal.fail(text);
    }
}

/// Three servers of a newer version replace all voters, and no write fails meanwhile.
pub async fn automated_upgrade(world: &Arc<World>) {
    let (client, token) = (agents(world)[SERVERS].clone(), world.token());
    let config = AutopilotConfig { upgrade_version_tag: "version".into(), ..AutopilotConfig::default() };
    let mut command = Command::AutopilotSet { config, cas: None };
    let (mut newer, start) = (BTreeSet::new(), Instant::now());
    while start.elapsed() < UPGRADE_BOUND {
        if let Err(error) = client.service().submit(None, &token, command).await {
            return world.journal.fail(format!("a write failed during the upgrade: {error}"));
        }
        command = set(KEY, "upgrade");
        if newer.len() < SERVERS {
            let at = world.add(format!("u{}", newer.len()), PRIMARY, Some(0));
            world.host(at, |host| host.version = 2);
            newer.insert(world.host(at, |host| host.id));
            world.start(at).await;
        }
        let voters = |raft: raft::RaftHandle| {
            raft.membership().servers.iter().filter(|s| s.voter).map(|s| s.id).collect::<BTreeSet<_>>()
        };
        if world.leader(PRIMARY).map(voters).as_ref() == Some(&newer) {
            return world.journal.mark(Mark::Upgraded);
        }
        sleep(Duration::from_millis(20)).await;
    }
    world.journal.fail("the newer servers did not take over".into());
}
