//! Replaces the history of the primary datacenter, while a change query, a client's stream, a watch and a secondary follow a prefix of keys.
//!
//! The followers are suspended until the new log has passed their indexes, so that an index alone tells them nothing. Afterwards each must
//! have what a fresh listing has. The exception is a secondary whose primary is another cluster: it must delete nothing until it is told to.

use crate::{
    healing::{await_that, heal},
    host::{self, PRIMARY, SECONDARY},
    load::{SHARED, replicate_shared, set},
    nemesis::restore_from,
    net::HostState,
    world::World,
};
use catalog::{Store, run_query};
use parking_lot::Mutex;
use raft::{RaftHandle, Server};
use rand::{RngExt, seq::IndexedRandom};
use rpc::{Follower, Pace, Reader as _};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};
use types::{
    Str, Tenancy,
    changes::{Changes, ChangesQuery, Rows},
    command::{Command, KvOp},
    primary::PrimaryCommand,
    query::{Consistency, Query, QueryOptions, QueryResult},
};

const PACE: Pace = Pace {
    wait: Duration::from_secs(300),
    pause: Duration::from_secs(1),
    pause_max: Duration::from_secs(10),
    gap: Duration::ZERO,
};
/// From the end of the faults until a stream and a watch are current. It is far less than the wait of the watch.
const CURRENT_BOUND: Duration = Duration::from_secs(30);
/// For how long a secondary is watched while it must hold deletions.
const HOLD: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Event {
    Restore,
    RestoreIntoNewServers,
    /// From the log of a server that has missed the last writes.
    Recovery,
    NewServers,
}

const EVENTS: [Event; 4] = [Event::Restore, Event::RestoreIntoNewServers, Event::Recovery, Event::NewServers];

type Keys = BTreeMap<Str, Vec<u8>>;

fn listing() -> Query {
    Query::KvList { tenancy: Tenancy::default(), prefix: SHARED.into() }
}

fn keys(result: &QueryResult) -> Keys {
    let QueryResult::KvList(rows) = result else { panic!("{result:?}") };
    rows.iter().map(|row| (row.key.clone(), row.value.to_vec())).collect()
}

fn stored(server: &RaftHandle) -> Keys {
    keys(&run_query(&server.state(), &listing(), &[]).0)
}

fn options(world: &World, consistency: Consistency) -> QueryOptions {
    QueryOptions { token: world.token(), consistency, ..QueryOptions::default() }
}

/// Waits for a leader of the primary that has initialized its state.
async fn leader(world: &World) -> RaftHandle {
    let ready = || world.leader(PRIMARY).filter(|leader| !leader.state().trust_domain().is_empty());
    await_that(world, "no leader", async || ready().is_none().then(String::new)).await;
    ready().unwrap_or_else(|| panic!("{:?}", world.journal.failures()))
}

async fn change_keys(world: &World, rng: &mut impl RngExt) {
    for _ in 0..rng.random_range(3..8) {
        let key = format!("{SHARED}{}", rng.random_range(0..12));
        let command = if rng.random_bool(0.75) {
            set(&key, &rng.random::<u32>().to_string())
        } else {
            Command::Kv { tenancy: Tenancy::default(), op: KvOp::Delete { key: key.into() } }
        };
        let _ = leader(world).await.propose(command).await;
    }
}

/// The rows that a client of a change query maintains.
struct Mirror {
    query: ChangesQuery,
    rows: QueryResult,
}

impl Mirror {
    async fn update(&mut self, world: &World, at: usize) -> Option<Keys> {
        let (agent, request) = (world.agent(at)?, Query::Changes(Box::new(self.query.clone())));
        let response = agent.service().query(request, options(world, Consistency::Default)).await.ok()?;
        let Changes { epoch, rows, .. } = self.query.interpret(response.result, response.meta.index);
        (self.query.since, self.query.epoch) = (response.meta.index, Some(epoch));
        match rows {
            Rows::Full { rows, .. } => self.rows = rows,
            Rows::Delta { changed, deleted } => self.rows.apply_delta(changed, deleted).expect("keys"),
            Rows::ListAgain(gap) => panic!("no rows despite relist: {gap}"),
        }
        Some(keys(&self.rows))
    }
}

async fn watch(world: &World, at: usize, seen: &Mutex<Keys>) {
    let agent = world.agent(at).expect("it runs");
    let mut follower = Follower::new(listing(), options(world, Consistency::Default), PACE, 1);
    loop {
        if let Ok(update) = follower.next(agent.streams()).await {
            *seen.lock() = keys(&update.result);
        }
    }
}

/// Compares the followers on the client `at` with the leader. Nothing is written meanwhile.
async fn compare_client(world: &World, at: usize, copy: &mut Mirror, watched: &Mutex<Keys>) {
    let (expected, agent, begun) =
        (stored(&leader(world).await), world.agent(at).expect("it runs"), Instant::now());
    let read = async |consistency| {
        let response = agent.streams().query(listing(), options(world, consistency)).await;
        response.ok().map(|response| keys(&response.result))
    };
    loop {
        // The first two are linearizable, so they may fail but never be wrong.
        let found = [
            ("the copy of a change query", true, copy.update(world, at).await),
            ("a default read of the stream", true, read(Consistency::Default).await),
            ("a stale read of the stream", false, read(Consistency::Stale).await),
            ("the watch", false, Some(watched.lock().clone())),
        ];
        let mut wrong = found.iter().filter(|(.., keys)| keys.as_ref() != Some(&expected)).peekable();
        if wrong.peek().is_none() {
            return;
        }
        let is_late = begun.elapsed() > CURRENT_BOUND;
        if let Some((what, _, keys)) =
            wrong.find(|(_, is_linear, keys)| is_late || (*is_linear && keys.is_some()))
        {
            return world.journal.fail(format!("{what} has {keys:?} instead of {expected:?}"));
        }
        sleep(Duration::from_millis(200)).await;
    }
}

async fn await_replica(world: &World) {
    await_that(world, "the replicated prefix differs", async || {
        let [replica, original] = [SECONDARY, PRIMARY].map(|name| world.leader(name).as_ref().map(stored));
        (replica.is_none() || replica != original).then(|| format!("{replica:?} instead of {original:?}"))
    })
    .await;
}

/// Checks that the secondary keeps every key, and then accepts the new primary.
async fn hold_and_accept(world: &World, before: &Keys) {
    sleep(HOLD).await;
    let secondary = world.leader(SECONDARY).expect("it is healed");
    if let Some(key) = before.keys().find(|key| !stored(&secondary).contains_key(*key)) {
        return world.journal.fail(format!("another primary has deleted {key} in the secondary"));
    }
    let accept = PrimaryCommand::Accept(leader(world).await.state().trust_domain());
    secondary.propose(Command::Primary(accept)).await.expect("the secondary works");
}

/// Stops the primary's servers, and empties the disks of all but `kept`.
fn lose_servers(world: &World, kept: Option<usize>, rng: &mut impl RngExt) {
    for at in world.servers(PRIMARY) {
        world.crash(at, HostState::Silent, rng);
        if Some(at) != kept {
            world.lose_disk(at);
        }
        world.host(at, |host| host.expect = if kept.is_some() { 0 } else { world.shape.servers });
    }
    world.journal.forget_log(PRIMARY);
}

async fn replace_history(
    world: &Arc<World>,
    event: Event,
    backup: Store,
    (lagging, member): (usize, Server),
    rng: &mut impl RngExt,
) {
    let old_index = leader(world).await.state().index();
    match event {
        Event::Restore => {}
        Event::RestoreIntoNewServers | Event::NewServers => lose_servers(world, None, rng),
        Event::Recovery => {
            lose_servers(world, Some(lagging), rng);
            let storage = host::storage(&world.disk(lagging), Duration::ZERO);
            raft::recovery::rewrite(world.host(lagging, |host| host.id), &storage, &[member])
                .expect("a recovery");
        }
    }
    for at in world.servers(PRIMARY).into_iter().filter(|at| world.agent(*at).is_none()) {
        world.start(at).await;
    }
    if matches!(event, Event::Restore | Event::RestoreIntoNewServers) {
        restore_from(world, &leader(world).await, backup).await;
    }
    if rng.random() {
        change_keys(world, rng).await;
    }
    while leader(world).await.state().index() <= old_index {
        let _ = leader(world).await.propose(set("elsewhere", "x")).await;
    }
}

/// Causes a few events that replace the history, and compares every follower with the primary after each.
pub async fn across_histories(world: &Arc<World>, rng: &mut impl RngExt) {
    let client = world.find(|host| !host.is_server)[0];
    let (watched, secondary) = (Mutex::default(), world.leader(SECONDARY).expect("it is healed"));
    let mut copy = Mirror { query: ChangesQuery::new(listing()), rows: QueryResult::KvList(Vec::new()) };
    secondary.propose(replicate_shared()).await.expect("the secondary works");
    // The secondary knows its primary by the trust domain.
    let domain = leader(world).await.state().trust_domain();
    await_that(world, "no CA", async || (secondary.state().trust_domain() != domain).then(String::new)).await;
    let events = async {
        for _ in 0..3 {
            let event = *EVENTS.choose(rng).expect("events");
            change_keys(world, rng).await;
            let leading = leader(world).await;
            let backup = (*leading.state()).clone();
            let is_follower = |at: &usize| world.host(*at, |host| host.id) != leading.id();
            let lagging = world.servers(PRIMARY).into_iter().find(is_follower).expect("a follower");
            let member =
                leading.membership().get(world.host(lagging, |host| host.id)).expect("a member").clone();
            if event == Event::Recovery {
                world.crash(lagging, HostState::Gone, rng);
            }
            change_keys(world, rng).await;
            compare_client(world, client, &mut copy, &watched).await;
            await_replica(world).await;

            world.note(&format!("{event:?}"));
            let replicated = stored(&secondary);
            for at in [client, world.servers(SECONDARY)[0]] {
                world.net.pause(world.ip(at), true);
            }
            replace_history(world, event, backup, (lagging, member), rng).await;
            heal(world).await;
            compare_client(world, client, &mut copy, &watched).await;
            if event == Event::NewServers {
                hold_and_accept(world, &replicated).await;
            }
            if !world.journal.failures().is_empty() {
                return;
            }
            await_replica(world).await;
        }
    };
    tokio::select! {
        biased;
        () = watch(world, client, &watched) => {}
        () = events => {}
    }
}
