//! The workload: simulated applications send many kinds of commands through every agent, and check the responses.

#[path = "load/changes.rs"]
mod changes;
#[path = "load/entries.rs"]
mod entries;
#[path = "load/external.rs"]
pub mod external;
#[path = "load/history.rs"]
mod history;

use crate::{
    check::{Done, Event, Mark, REGISTER},
    host::{PRIMARY, SECONDARY},
    nemesis::PAUSE_MAX,
    shape::Kind,
    truth_among_faults::current_state,
    world::World,
};
use praetor::Agent;
use rand::{RngExt, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;
use rpc::{Authority as _, Reader as _, Writer as _};
use runtime::Shutdown;
use serde_json::json;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};
use types::{
    DatacenterName, Opaque, Outcome, RequestError, SecretToken, Str, Tenancy,
    acl::{AclAnswer, AclCommand, AclPolicy, AclQuery, AclToken, TokenPurpose, TokenWrite},
    ca::{CaRequest, CaUpdate},
    command::{Command, CommandResponse, KvOp, Register},
    definition::ServiceDefinition,
    entry::EntryKind,
    kv_replica::{ReplicaCommand, ReplicaOp},
    query::{Consistency, Query, QueryOptions, QueryResult},
    record::{KvEntry, Session},
    txn::{KvVerb, TxnOp},
};

/// A TTL that outlasts the run.
const LONG_TTL: Duration = Duration::from_secs(1800);
/// The size of a large KV value. It takes over 2 s to transmit on about half of the throttled links.
const LARGE_BYTES: usize = 500_000;
const MAX_STALE: Duration = Duration::from_secs(1);
/// A stale read must see all writes older than this: [`MAX_STALE`], plus 5 s of follower lag, plus 1 s of message delay.
const STALE_BOUND: Duration = Duration::from_secs(7);

pub fn set(key: &str, value: &str) -> Command {
    kv(KvOp::Set { key: Str::new(key), value: value.to_owned().into(), flags: 0 })
}

fn kv(op: KvOp) -> Command {
    Command::Kv { tenancy: Tenancy::default(), op }
}

fn txn_set(key: &str, value: &str) -> TxnOp {
    TxnOp::Kv {
        tenancy: Tenancy::default(),
        verb: KvVerb::Set,
        key: key.into(),
        value: value.to_owned().into(),
        flags: 0,
        index: 0,
        session: Str::default(),
    }
}

pub fn lock(key: &str, session: &Str) -> Command {
    kv(KvOp::Lock { key: key.into(), value: session.to_string().into(), flags: 0, session: session.clone() })
}

/// Creates `session` on a node that is never deregistered.
pub fn create(session: Session) -> Command {
    let node = Register { node: "locks".into(), address: "10.9.9.9".into(), ..Register::default() };
    let session = Session { node: "locks".into(), ..session };
    Command::Batch(vec![Command::Register(Box::new(node)), Command::SessionCreate(Box::new(session))])
}

/// The KV prefix that the secondary datacenter replicates.
pub const SHARED: &str = "shared/";

pub fn replicate_shared() -> Command {
    let op = ReplicaOp::Enable { overwrite: false };
    Command::KvReplica(Box::new(ReplicaCommand { tenancy: Tenancy::default(), prefix: SHARED.into(), op }))
}

fn destroy(id: &Str) -> Command {
    Command::SessionDestroy { tenancy: Tenancy::default(), id: id.clone() }
}

pub struct Application {
    world: Arc<World>,
    number: usize,
    rng: ChaCha8Rng,
    sequence: u64,
    /// The highest index that a read of the register has returned.
    seen: u64,
    /// Keys of acknowledged writes, with the time of acknowledgement.
    written: Vec<(String, Instant)>,
    /// The session that may hold the lock.
    session: Option<Str>,
    /// Tokens created by this application, and whether each is known to be deleted.
    tokens: Vec<(Str, bool)>,
    /// Keys with a TTL, and the time until which each must exist.
    leases: Vec<(String, Instant)>,
    leaf: Option<(String, i64)>,
    has_rotated: bool,
    last_large: Instant,
    replicas: [changes::Replica; 2],
    /// The versions of the shared register key that this simulated client has read.
    versions: Vec<Arc<KvEntry>>,
}

impl Application {
    pub fn new(world: Arc<World>, number: usize, rng: ChaCha8Rng) -> Self {
        let (tokens, leases, last_large) = (Vec::new(), Vec::new(), Instant::now());
        Self {
            world,
            number,
            rng,
            sequence: 0,
            seen: 0,
            written: Vec::new(),
            session: None,
            tokens,
            leases,
            leaf: None,
            has_rotated: false,
            last_large,
            replicas: changes::replicas(number),
            versions: Vec::new(),
        }
    }

    /// Sends requests until `end`, mostly to the application's local agent.
    pub async fn run(mut self, end: Shutdown) {
        let world = self.world.clone();
        while !end.is_triggered() {
            sleep(Duration::from_millis(self.rng.random_range(10..200))).await;
            let _running = world.load.read().await;
            let all = world.all();
            let at = if self.rng.random() { self.number } else { self.rng.random_range(0..all.len()) };
            let Some(agent) = world.agent(at % all.len()) else { continue };
            self.sequence += 1;
            let is_large_due = world.shape.has(Kind::SlowLinks) && self.last_large.elapsed().as_secs() >= 4;
            match self.rng.random_range(0..28) {
                _ if self.number == 0 && is_large_due => self.write_large(&agent).await,
                _ if self.number == 1 && agent.raft().is_some_and(raft::RaftHandle::is_stalled) => {
                    self.read_while_catching_up(&agent).await;
                }
                0..=4 => self.write(&agent).await,
                5..=9 => self.read(&agent).await,
                10 => self.take_lock(&agent).await,
                11 => self.change_service(&agent).await,
                12 => self.write_lease(&agent).await,
                13 => self.read_lease(&agent).await,
                14 => self.delay_lock(&agent).await,
                15 if self.sequence.is_multiple_of(2) => self.change_entries(&agent).await,
                15 => self.change_entry(&agent).await,
                16 if world.shape.has_acls => self.change_acls(&agent).await,
                17 if world.shape.has_acls => self.read_deleted_token(&agent).await,
                18 if world.shape.has_certificates => self.use_certificates(&agent).await,
                20..=22 => self.read_stale(&agent).await,
                23 | 24 => self.follow_changes(&agent).await,
                25 => self.use_history(&agent).await,
                26 => self.act_as_checker(&agent).await,
                27 if world.shape.secondary_servers > 0 => self.change_replica(&agent).await,
                _ => self.release_lock(&agent).await,
            }
        }
    }

    fn name(&self, prefix: &str) -> String {
        format!("{prefix}/{}/{}", self.number, self.sequence)
    }

    fn uuid(&self, kind: u8) -> Str {
        format!("{kind:08x}-0000-4000-8000-{:04x}{:08x}", self.number, self.sequence).into()
    }

    async fn submit(&self, agent: &Agent, command: Command) -> Result<(u64, CommandResponse), RequestError> {
        let result = agent.streams().submit(Some(PRIMARY), &self.world.token(), command).await;
        match &result {
            Err(error) if error.outcome() != Outcome::NotApplied => {
                self.world.journal.mark(Mark::UnknownOutcome);
            }
            Err(RequestError::Refused(why)) if why.contains("disk") => {
                self.world.journal.mark(Mark::RefusedForDisk);
            }
            _ => {}
        }
        result
    }

    fn options(&self, datacenter: &str) -> QueryOptions {
        let (datacenter, token) = (Some(DatacenterName::new(datacenter)), self.world.token());
        QueryOptions { datacenter, token, ..QueryOptions::default() }
    }

    fn record(&self, start: Instant, done: Done) {
        self.world.journal.event(Event { start, end: Instant::now(), done });
    }

    async fn write(&mut self, agent: &Agent) {
        let (start, name) = (Instant::now(), self.name("w"));
        let command = if self.rng.random() {
            Command::Batch(vec![set(&name, "x"), set(REGISTER, &name)])
        } else {
            Command::Txn {
                datacenter: PRIMARY.into(),
                ops: vec![txn_set(&name, "x"), txn_set(REGISTER, &name)],
            }
        };
        let done = match self.submit(agent, command).await {
            Ok((_, CommandResponse::Txn(answer))) if !answer.errors.is_empty() => {
                return self
                    .world
                    .journal
                    .fail(format!("a transaction that cannot fail did: {:?}", answer.errors));
            }
            Ok((index, _)) => {
                self.written.push((name.clone(), Instant::now()));
                Done::Write { name, index: Some(index) }
            }
            Err(error) if error.outcome() == Outcome::NotApplied => Done::Refused { name },
            Err(_) => Done::Write { name, index: None },
        };
        self.record(start, done);
    }

    async fn write_large(&mut self, agent: &Agent) {
        let key = format!("large/{}", self.rng.random_range(0..2));
        let _ = self.submit(agent, set(&key, &"x".repeat(LARGE_BYTES))).await;
        self.last_large = Instant::now();
    }

    async fn read(&mut self, agent: &Agent) {
        let (start, is_blocking) = (Instant::now(), self.rng.random_bool(0.3));
        let options = QueryOptions {
            consistency: if self.rng.random() { Consistency::Default } else { Consistency::Consistent },
            min_index: if is_blocking { self.seen } else { 0 },
            max_wait: is_blocking.then(|| Duration::from_millis(300)),
            ..self.options(PRIMARY)
        };
        // A client agent answers a listing from its stream.
        let (tenancy, key) = (Tenancy::default(), Str::new(REGISTER));
        let query = if self.sequence.is_multiple_of(2) {
            Query::KvGet { tenancy, key }
        } else {
            Query::KvList { tenancy, prefix: key }
        };
        let Ok(answer) = agent.streams().query(query, options).await else { return };
        let entry = match answer.result {
            QueryResult::Kv(entry) => entry,
            QueryResult::KvList(rows) => rows.first().cloned(),
            other => panic!("no keys: {other:?}"),
        };
        let Some(entry) = entry else {
            return self.record(start, Done::Read { index: 0, value: String::new() });
        };
        if answer.meta.index < self.seen {
            let Self { number, seen, .. } = self;
            self.world
                .journal
                .fail(format!("application {number} saw index {} after {seen}", answer.meta.index));
        }
        // The index of a listing also rises when tombstones are reaped.
        self.seen = if self.sequence.is_multiple_of(2) {
            answer.meta.index
        } else {
            self.seen.max(entry.index.modify)
        };
        let value = String::from_utf8_lossy(&entry.value).into_owned();
        self.record(start, Done::Read { index: entry.index.modify, value });
        self.versions.push(entry);
    }

    /// Reads from a server that passes reads on because it lags, in the hope of seeing it return to its own state.
    async fn read_while_catching_up(&self, agent: &Agent) {
        let options = QueryOptions { consistency: Consistency::Stale, ..self.options(PRIMARY) };
        let query = Query::KvKeys { tenancy: Tenancy::default(), prefix: "w/".into(), separator: "/".into() };
        let (end, mut seen) = (Instant::now() + Duration::from_secs(3), 0);
        while Instant::now() < end {
            let Ok(answer) = agent.streams().query(query.clone(), options.clone()).await else { return };
            let hears_leader = answer.meta.known_leader && answer.meta.last_contact < Duration::from_secs(1);
            if !hears_leader || !self.world.is_running(agent) {
                return;
            }
            if answer.meta.index < seen {
                // A leader without a working quorum cannot say how far the server must catch up.
                if current_state(&self.world).await.is_none() {
                    return;
                }
                let (name, index) = (agent.gossip().local_member().name, answer.meta.index);
                return self
                    .world
                    .journal
                    .fail(format!("stale reads of {name} went back from {seen} to {index}"));
            }
            seen = answer.meta.index;
            sleep(Duration::from_millis(10)).await;
        }
    }

    async fn read_stale(&self, agent: &Agent) {
        // Add the longest host pause to the staleness bound,
        // because a resumed server mistakes the heartbeats queued meanwhile for recent ones.
        let paused = if self.world.shape.has(Kind::Pause) { PAUSE_MAX } else { Duration::ZERO };
        let is_old = |(_, at): &&(String, Instant)| at.elapsed() >= STALE_BOUND + paused;
        let Some((key, at)) = self.written.iter().rfind(is_old) else { return };
        let (age, options) = (at.elapsed(), self.options(PRIMARY));
        let options = QueryOptions { consistency: Consistency::Stale, max_stale: Some(MAX_STALE), ..options };
        let tenancy = Tenancy::default();
        let query = if self.sequence.is_multiple_of(2) {
            Query::KvGet { tenancy, key: key.as_str().into() }
        } else {
            Query::KvKeys { tenancy, prefix: format!("w/{}/", self.number).into(), separator: Str::default() }
        };
        let misses = |found: QueryResult| {
            found == QueryResult::Kv(None)
                || matches!(found, QueryResult::KvKeys(keys) if !keys.contains(&key.into()))
        };
        match agent.streams().query(query, options).await.map(|answer| misses(answer.result)) {
            Ok(true) => {
                let name = agent.gossip().local_member().name;
                self.world.journal.fail(format!("a stale read through {name} misses {key} after {age:?}"));
            }
            Ok(false) => self.world.journal.mark(Mark::StaleRead),
            Err(_) => {}
        }
    }

    /// Acquires the shared lock with a new session, if it is free, and releases it.
    async fn take_lock(&mut self, agent: &Agent) {
        let session = Str::from(self.name("s"));
        if self.session.is_none()
            && self.submit(agent, create(Session { id: session.clone(), ..Session::default() })).await.is_ok()
        {
            let start = Instant::now();
            if let Ok((index, CommandResponse::Bool(true))) = self.submit(agent, lock("lock", &session)).await
            {
                self.record(start, Done::Locked { session: session.clone(), index });
                sleep(Duration::from_millis(20)).await;
            }
            self.record(Instant::now(), Done::Released { session: session.clone() });
            self.session = Some(session);
        }
        self.release_lock(agent).await;
    }

    async fn release_lock(&mut self, agent: &Agent) {
        if let Some(session) = &self.session
            && self.submit(agent, destroy(session)).await.is_ok()
        {
            self.session = None;
        }
    }

    /// Destroys a session with a lock delay, then tries to acquire its lock with a TTL session that is left to expire.
    async fn delay_lock(&mut self, agent: &Agent) {
        let (key, delay) = (self.name("delayed"), Duration::from_secs(2));
        let session = |suffix| Session {
            id: format!("{key}/{suffix}").into(),
            lock_delay_ns: delay.as_nanos() as u64,
            ttl: "10s".into(),
            ttl_ns: 10_000_000_000,
            ..Session::default()
        };
        let (first, second) = (session("first"), session("second"));
        let (id, next, start) = (first.id.clone(), second.id.clone(), Instant::now());
        for command in [create(first), create(second), lock(&key, &id), destroy(&id)] {
            if !matches!(self.submit(agent, command).await, Ok((_, answer)) if answer != CommandResponse::Bool(false))
            {
                return;
            }
        }
        self.world.journal.delayed_lock(&key);
        match self.submit(agent, lock(&key, &next)).await {
            Ok((_, CommandResponse::Bool(true))) if start.elapsed() < delay => {
                self.world.journal.fail(format!("the lock delay of {key} ended after {:?}", start.elapsed()));
            }
            Ok((_, CommandResponse::Bool(false))) => self.world.journal.mark(Mark::LockDelayed),
            _ => {}
        }
    }

    async fn write_lease(&mut self, agent: &Agent) {
        let short = Duration::from_secs(self.rng.random_range(1..10));
        let (prefix, ttl) = if self.rng.random_bool(0.2) { ("long", LONG_TTL) } else { ("short", short) };
        let (key, start) = (self.name(prefix), Instant::now());
        let write = Box::new(KvOp::Set { key: key.as_str().into(), value: "x".into(), flags: 0 });
        if self.submit(agent, kv(KvOp::WithTtl { ttl_ms: ttl.as_millis() as u64, write })).await.is_ok() {
            // Subtract a small margin from the TTL, because expiry deadlines are rounded to whole milliseconds.
            self.leases.push((key, start + ttl - Duration::from_millis(5)));
        }
    }

    async fn read_lease(&mut self, agent: &Agent) {
        let Some((key, until)) = self.leases.choose(&mut self.rng).cloned() else { return };
        let query = Query::KvGet { tenancy: Tenancy::default(), key: key.as_str().into() };
        let answer = agent.service().query(query, self.options(PRIMARY)).await;
        if let Ok(QueryResult::Kv(None)) = answer.map(|answer| answer.result) {
            self.leases.retain(|(other, _)| *other != key);
            match until.checked_duration_since(Instant::now()) {
                Some(early) => self.world.journal.fail(format!("{key} expired {early:?} early")),
                None => self.world.journal.mark(Mark::KeyExpired),
            }
        }
    }

    /// Changes a local service. Errors are ignored, because the catalog must converge on the agent's state either way.
    async fn change_service(&mut self, agent: &Agent) {
        let id = format!("api-{}", self.rng.random_range(0..4));
        if self.rng.random() {
            let port = self.rng.random_range(1..60_000);
            let service = ServiceDefinition { name: id.into(), port, ..ServiceDefinition::default() };
            let _ =
                agent.local().register_service(service, checks::Source::Api, true, self.world.token()).await;
        } else {
            let _ = agent.local().deregister_service(id.as_str()).await;
        }
    }

    async fn change_replica(&mut self, agent: &Agent) {
        let key = format!("{SHARED}{}", self.rng.random_range(0..6));
        let _ = match self.rng.random_range(0..4) {
            0 => agent.service().submit(Some(SECONDARY), &self.world.token(), replicate_shared()).await,
            1 => self.submit(agent, kv(KvOp::Delete { key: key.into() })).await,
            _ => self.submit(agent, set(&key, &self.name("v"))).await,
        };
    }

    async fn change_entry(&mut self, agent: &Agent) {
        let name = format!("api-{}", self.rng.random_range(0..4));
        let entry = match self.rng.random_range(0..3) {
            0 => json!({ "Kind": "service-defaults", "Name": name, "Meta": { "writer": self.name("e") } }),
            1 => {
                json!({ "Kind": "service-intentions", "Name": name, "Sources": [{ "Name": "web", "Action": "allow" }] })
            }
            _ => {
                let (tenancy, kind) = (Tenancy::default(), EntryKind::ServiceDefaults);
                let _ = self
                    .submit(agent, Command::ConfigEntryDelete { tenancy, kind, name: name.into(), cas: None })
                    .await;
                return;
            }
        };
        let entry = Box::new(api::entry::decode(&entry).expect("a valid entry"));
        let _ = self.submit(agent, Command::ConfigEntrySet { entry, cas: None }).await;
    }

    async fn change_acls(&mut self, agent: &Agent) {
        let acl = |command| Command::Acl(Box::new(command));
        let living = self.tokens.iter().position(|(_, is_deleted)| !is_deleted);
        match (self.rng.random_range(0..5), living) {
            (0, _) => {
                let name = self.name("policy").replace('/', "-").into();
                let policy = Box::new(AclPolicy { id: self.uuid(1), name, ..AclPolicy::default() });
                let _ = self.submit(agent, acl(AclCommand::PolicySet { policy, create: true })).await;
            }
            (1 | 2, Some(at)) => {
                let accessor = self.tokens[at].0.clone();
                let deleted =
                    self.submit(agent, acl(AclCommand::TokenDelete { accessor: accessor.clone() })).await;
                if let Ok((_, CommandResponse::Ok)) = deleted {
                    self.tokens[at].1 = true;
                    self.world.journal.token_deleted(PRIMARY, &accessor);
                }
            }
            _ => {
                let accessor = self.uuid(2);
                let token = AclToken {
                    accessor: accessor.clone(),
                    secret: SecretToken::new(self.uuid(3)),
                    ..AclToken::default()
                };
                let write = Box::new(TokenWrite { token, purpose: TokenPurpose::Create, ttl_ns: 0 });
                if self.submit(agent, acl(AclCommand::TokenSet(write))).await.is_ok() {
                    self.tokens.push((accessor, false));
                }
            }
        }
    }

    /// Checks that a deleted token never reappears in a datacenter.
    async fn read_deleted_token(&mut self, agent: &Agent) {
        let datacenter = *self.world.datacenters().choose(&mut self.rng).expect("a datacenter");
        for (accessor, _) in self.tokens.iter().rev().take(3) {
            let query = Query::Acl(AclQuery::Token { accessor: accessor.clone() });
            let answer = agent.service().query(query, self.options(datacenter)).await;
            if let Ok(QueryResult::Acl(AclAnswer::Tokens(found))) = answer.map(|answer| answer.result) {
                self.world.journal.token_read(datacenter, accessor, !found.is_empty());
            }
        }
    }

    /// Checks that the most recently issued leaf certificate verifies against this agent's CA roots. The first simulated client also
    /// rotates the CA, once per run.
    async fn use_certificates(&mut self, agent: &Agent) {
        let (token, journal) = (self.world.token(), &self.world.journal);
        if self.number == 0 && !self.has_rotated && self.world.since.elapsed().as_secs() > 10 {
            let config = Opaque::from_json(&json!({ "PrivateKeyType": "ec", "PrivateKeyBits": 256 }));
            let update = CaUpdate { provider: "consul".into(), config, force_without_cross_signing: false };
            let rotated =
                agent.service().authority(Some(PRIMARY), &token, CaRequest::Configure(update)).await;
            self.has_rotated = !matches!(&rotated, Err(error) if error.outcome() == Outcome::NotApplied);
            if rotated.is_ok() {
                journal.mark(Mark::CaRotated);
            }
        }
        let options =
            QueryOptions { consistency: Consistency::Stale, token: token.clone(), ..QueryOptions::default() };
        let roots = agent.service().query(Query::CaRoots, options).await.map(|answer| answer.result);
        if let (Some((pem, at)), Ok(QueryResult::CaRoots(roots))) = (&self.leaf, roots)
            && !roots.roots.is_empty()
        {
            match connect_ca::verify_chain(pem, roots.roots.iter().map(|root| root.root_cert.as_str()), *at) {
                Ok(()) => journal.mark(Mark::LeafVerified),
                Err(_) => {
                    journal.fail(format!("a leaf does not verify on {}", agent.gossip().local_member().name));
                }
            }
        }
        let service = format!("api-{}", self.rng.random_range(0..4));
        if let Ok((leaf, _)) =
            agent.leaves().get(&Tenancy::default(), &service, &token, 0, Duration::ZERO).await
        {
            // Pick a verification time at which the whole chain is valid despite clock skew.
            self.leaf = Some((leaf.cert.cert_pem.to_string(), leaf.cert.valid_after + 24 * 3600));
        }
    }
}
