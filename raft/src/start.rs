//! Opening: snapshot, log, then openraft.

use crate::{
    Observer, RaftConfig, RaftStatus, StartError, Timing, Transport,
    caller::Caller,
    candidacy::Candidacy,
    catch_up::CatchUps,
    cluster::Cluster,
    disk::Disks,
    log_clock::LogClock,
    machine::{Machine, Raft, SnapshotRule},
    network::Network,
    newer::Newer,
    opened::{Opened, Ready},
    peer_log_state::PeerLogState,
    round_trips::RoundTrips,
    shared::Shared,
    status,
    storage::Storage,
    type_config::{Runtime, Vote, index, term},
    write_gate::WriteGate,
};
use openraft::{Config, RaftLogReader, SnapshotPolicy, storage::RaftLogStorage};
use rand::Rng;
use runtime::{RngSeed, Shutdown, Tasks, WallClock};
use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};
use tokio::sync::{Semaphore, watch};

/// Entries in one message to a follower. Bytes are bounded where entries are read.
const MESSAGE_ENTRIES: u64 = 1024;
/// Leases that a read waits for a majority at most. On a far line a heartbeat may be on its way when the read comes, and only the
/// one after it counts; a leader that is replaced meanwhile hears of it and ends the wait.
const CONFIRM_LEASES: u32 = 3;
/// A snapshot that comes this many thresholds late is made even if the last one is recent.
const LATE: u64 = 8;
/// Committed batches that may wait behind a slow entry. Beyond that, openraft's core waits too, and sends and answers no heartbeat.
const UNAPPLIED_BATCHES_MAX: u64 = 262_144;

fn openraft_config(config: &RaftConfig, timing: &Timing) -> Result<Config, StartError> {
    let ms = |d: Duration| d.as_millis() as u64;
    Config {
        cluster_name: "praetor".into(),
        heartbeat_interval: ms(timing.heartbeat),
        election_timeout_min: ms(timing.election_min),
        election_timeout_max: ms(timing.election_max),
        max_payload_entries: MESSAGE_ENTRIES,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_threshold),
        // See `retention`.
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: config.trailing_logs.max(1),
        install_snapshot_timeout: 60_000,
        enable_pre_vote: Some(config.prevote),
        // A restarted leader stands for election like anyone else: only then is what it applied known to be everything.
        enable_leader_restore: Some(false),
        backoff: Some("50ms 100ms 200ms ...500ms".into()),
        // See `Candidacy`.
        enable_elect: false,
        api_channel_size: Some(16_384),
        state_machine_channel_size: Some(UNAPPLIED_BATCHES_MAX),
        ..Config::default()
    }
    .validate()
    .map_err(|e| StartError::Config(e.to_string()))
}

/// Opens everything on `storage`.
pub(crate) async fn start(
    config: RaftConfig,
    storage: Storage,
    transport: Arc<dyn Transport>,
    observer: Arc<dyn Observer>,
    clock: Arc<dyn WallClock>,
    seed: RngSeed,
    tasks: Tasks,
) -> Result<(Shared, RaftStatus), StartError> {
    let timing = config.validate()?;
    let inline = storage.is_inline();
    let raft_config = Arc::new(openraft_config(&config, &timing)?);
    let opening = (config.clone(), storage.clone());
    let open = move || Opened::find(&opening.0, &opening.1);
    let opened = if inline {
        open()?
    } else {
        tokio::task::spawn_blocking(open).await.map_err(|e| StartError::Raft(e.to_string()))??
    };
    let Ready { mut log, snapshots, newest, pristine: pristine_start, disk_guard, identity } =
        opened.start(&config, &storage, &tasks).await?;
    let snapshot = newest.as_ref().and_then(|(meta, ..)| meta.last_log_id);
    // The vote is lost with the log. A leader of an earlier term could not append after the snapshot.
    let (known, io) =
        (snapshot.as_ref().map_or(0, term), |source| StartError::Io { path: storage.dir.clone(), source });
    if log.read_vote().await.map_err(io)?.map_or(0, |vote| vote.leader_id.term) < known {
        log.save_vote(&Vote::new(known, config.id)).await.map_err(io)?;
    }
    let clock = Arc::new(LogClock::new(clock));
    clock.resume(&log, index(snapshot.as_ref()));
    let newer = Arc::new(Newer::new(config.format));
    let rule = SnapshotRule {
        interval: config.snapshot_interval,
        entries: config.snapshot_threshold.saturating_mul(LATE),
    };
    let (machine, published) = {
        let newer = newer.clone();
        Machine::new(newest, log.clone(), snapshots.clone(), observer, rule, newer, inline)
    };
    // Set once, before any entry is applied.
    let _ = published.clock.set(clock.clone());
    let trips = Arc::new(RoundTrips::new(timing));
    let peer_logs = Arc::new(PeerLogState::default());
    let cluster = Arc::new(Cluster::new(storage, identity));
    let caller = Arc::new(Caller::new(config.id, transport, cluster.clone()));
    let candidacy = Arc::new(Candidacy::new(seed.fork("candidacy").next_u64()));
    let catch_ups = Arc::new(CatchUps::default());
    let network = Network {
        caller: caller.clone(),
        trips: trips.clone(),
        request_limit: timing.election_max,
        peer_logs: peer_logs.clone(),
        candidacy: candidacy.clone(),
        log: log.clone(),
        published: published.clone(),
        inline,
        silent: Arc::default(),
        transfers: Arc::default(),
        catch_ups: catch_ups.clone(),
    };
    let seed = seed.fork("raft").next_u64();
    let raft = Runtime::scope(seed, Raft::new(config.id, raft_config, network, log.clone(), machine))
        .await
        .map_err(|e| StartError::Raft(e.to_string()))?;
    // Set once, just made.
    let _ = candidacy.raft.set(raft.clone());
    candidacy.set_eligible(disk_guard.is_complete());
    let server_metrics = raft.server_metrics();
    let shared = Shared {
        id: config.id,
        log,
        published,
        server_metrics,
        caller,
        cluster,
        clock,
        candidacy,
        disks: Disks::default(),
        catch_ups,
        purge_requests: watch::Sender::new(0),
        writes: WriteGate::default(),
        admitted_until: parking_lot::Mutex::default(),
        refused_votes: parking_lot::Mutex::default(),
        snapshots,
        receiving: tokio::sync::Mutex::new(None),
        heard: status::Heard::default(),
        lag: parking_lot::Mutex::default(),
        has_state: tokio::sync::SetOnce::new(),
        proposals: Semaphore::new(config.proposals_max),
        propose_limit: config.propose_limit,
        read_limit: config.read_limit,
        confirm_limit: (timing.election_max * CONFIRM_LEASES).min(config.read_limit),
        lease: timing.election_max,
        inline,
        pristine_start,
        disk_guard,
        newer,
        handing_over: AtomicBool::new(false),
        is_leaving: AtomicBool::new(false),
        askers: parking_lot::Mutex::default(),
        trips,
        peer_logs,
        stop: Shutdown::new(),
        relay: runtime::Relay::start(&tasks),
        tasks,
        raft,
    };
    let status = status::of(&shared);
    Ok((shared, status))
}
