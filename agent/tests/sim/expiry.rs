//! Deadlines in wall time: tokens and versions in the KV history are deleted on time, whatever has happened to the log clock.

use crate::{
    healing::heal,
    host::{HostClock, PRIMARY},
    load::set,
    nemesis::restore,
    net::HostState,
    world::{HOUR_MS, World},
};
use catalog::{Store, run_query};
use rand::{RngExt, seq::IndexedRandom};
use rpc::Writer as _;
use runtime::WallClock as _;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, sleep_until};
use types::{
    SecretToken, Str, Tenancy,
    acl::{AclCommand, AclToken, TokenPurpose, TokenWrite},
    command::{Command, KvOp},
    kv_history::{HistoryCommand, HistoryQuery, HistoryRows, Retention},
    query::{Query, QueryResult},
};

/// The shortest TTL that a token can have, with a margin.
const SHORT: Duration = Duration::from_secs(61);
/// A TTL that outlasts the run, but not a clock step of an hour.
const LONG: Duration = Duration::from_secs(1800);
/// The time in which a leader deletes what has expired.
const DELETION_BOUND: Duration = Duration::from_secs(7);
const IDLE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
enum Event {
    Outage,
    LeaderChange,
    Restore,
    /// The clocks of all servers are an hour ahead for a while.
    ClockStep,
}

/// Something that a datacenter must keep until `deadline`, and then delete.
struct Expiring {
    datacenter: &'static str,
    item: Item,
    deadline: Instant,
}

#[derive(Clone, Debug)]
enum Item {
    Token(Str),
    /// The past versions under a prefix.
    History(Str),
}

impl Item {
    fn is_in(&self, state: &Store) -> bool {
        match self {
            Self::Token(accessor) => state.acl_token(accessor).is_some(),
            Self::History(prefix) => {
                let rows = run_query(state, &Query::KvHistory(HistoryQuery::Prefixes(None)), &[]).0;
                let QueryResult::KvHistory(HistoryRows::Prefixes(rows)) = rows else { panic!("{rows:?}") };
                rows.iter().any(|row| row.prefix == *prefix && row.next_expiry_ms.is_some())
            }
        }
    }
}

pub async fn on_time(world: &Arc<World>, rng: &mut impl RngExt) {
    let mut items = Vec::new();
    for &datacenter in world.datacenters() {
        // While a key has a TTL, the log clock is never reset to wall time.
        if rng.random_bool(0.8) {
            let write = Box::new(KvOp::Set { key: "lease".into(), value: "x".into(), flags: 0 });
            let op = KvOp::WithTtl { ttl_ms: LONG.as_millis() as u64, write };
            submit(world, datacenter, Command::Kv { tenancy: Tenancy::default(), op }).await;
        }
    }
    create(world, LONG, &mut items).await;
    for _ in 0..2 {
        create(world, SHORT, &mut items).await;
        let events = [Event::Outage, Event::Outage, Event::LeaderChange, Event::Restore, Event::ClockStep];
        cause(world, *events.choose(rng).expect("events"), rng).await;
        heal(world).await;
        sleep(DELETION_BOUND).await;
        verify(world, &items);
    }
    // What is created after the events must expire on time as well.
    create(world, SHORT, &mut items).await;
    let deadline = Instant::now() + SHORT;
    for at in [deadline - DELETION_BOUND, deadline + DELETION_BOUND] {
        sleep_until(at).await;
        verify(world, &items);
    }
    stays_idle(world).await;
}

async fn submit(world: &World, datacenter: &str, command: Command) {
    let agent = world.agent(world.servers(datacenter)[0]).expect("it is healed");
    if let Err(error) = agent.service().submit(None, &world.token(), command).await {
        world.journal.fail(format!("a write in {datacenter} failed: {error}"));
    }
}

/// Creates a global token, and in each datacenter a local token and a past version of a key.
async fn create(world: &World, ttl: Duration, items: &mut Vec<Expiring>) {
    let deadline = Instant::now() + ttl;
    let expires_at_ms = Some(HostClock::new(world.since).unix_ms() + ttl.as_millis() as u64);
    let token = async |datacenter, local, number: usize| {
        let uuid = |kind: u8| Str::from(format!("{kind:08x}-0000-4000-8000-{number:012x}"));
        let (accessor, secret) = (uuid(2), SecretToken::new(uuid(3)));
        let token = AclToken { accessor, secret, local, expires_at_ms, ..AclToken::default() };
        let write = Box::new(TokenWrite { token, purpose: TokenPurpose::Create, ttl_ns: 0 });
        submit(world, datacenter, Command::Acl(Box::new(AclCommand::TokenSet(write)))).await;
        Item::Token(uuid(2))
    };
    let global = token(PRIMARY, false, items.len() + 1000).await;
    for &datacenter in world.datacenters() {
        let local = token(datacenter, true, items.len()).await;
        let prefix = Str::from(format!("versions-{}/", items.len()));
        let retention = Retention { versions: 10, age_ms: ttl.as_millis() as u64, bytes: 20_000 };
        let enable =
            HistoryCommand::Enable { tenancy: Tenancy::default(), prefix: prefix.clone(), retention };
        let key = format!("{prefix}key");
        for command in [set(&key, "old"), Command::KvHistory(Box::new(enable)), set(&key, "new")] {
            submit(world, datacenter, command).await;
        }
        let created = [global.clone(), local, Item::History(prefix)];
        items.extend(created.map(|item| Expiring { datacenter, item, deadline }));
    }
}

async fn cause(world: &Arc<World>, event: Event, rng: &mut impl RngExt) {
    let datacenter = *world.datacenters().choose(rng).expect("a datacenter");
    let (servers, duration) = (world.servers(datacenter), Duration::from_secs(rng.random_range(10..90)));
    world.note(&format!("{event:?} in {datacenter}"));
    match event {
        Event::Outage => {
            servers.iter().for_each(|at| world.crash(*at, HostState::Gone, rng));
            sleep(duration).await;
        }
        Event::LeaderChange => {
            let leader = world.leader(datacenter).map(|raft| raft.id());
            for at in world.find(|host| Some(host.id) == leader) {
                world.crash(at, HostState::Gone, rng);
            }
        }
        Event::Restore => restore(world).await,
        Event::ClockStep => {
            servers.iter().for_each(|at| world.host(*at, |host| host.clock.set_error(HOUR_MS, 0.0)));
            sleep(duration).await;
        }
    }
}

fn verify(world: &World, items: &[Expiring]) {
    let now = Instant::now();
    for Expiring { datacenter, item, deadline } in items {
        let Some(leader) = world.leader(datacenter) else {
            return world.journal.fail(format!("{datacenter} has no leader"));
        };
        let exists = item.is_in(&leader.state());
        if exists && now >= *deadline + DELETION_BOUND {
            world.journal.fail(format!("{item:?} is in {datacenter} {:?} after it expired", now - *deadline));
        } else if !exists && now < *deadline {
            world.journal.fail(format!("{item:?} is gone from {datacenter} {:?} early", *deadline - now));
        }
    }
}

/// Checks that no leader keeps proposing a deletion that has no effect.
async fn stays_idle(world: &World) {
    let last_log = |datacenter| world.leader(datacenter).map_or(0, |raft| raft.status_now().last_log);
    let before: Vec<_> = world.datacenters().iter().map(|name| (*name, last_log(*name))).collect();
    sleep(IDLE).await;
    for (datacenter, index) in before {
        let entries = last_log(datacenter).saturating_sub(index);
        if entries >= IDLE.as_secs() {
            world.journal.fail(format!("the idle {datacenter} logged {entries} entries in {IDLE:?}"));
        }
    }
}
