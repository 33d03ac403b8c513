//! Tests of transfers over low-bandwidth links.

use super::{
    Restore, Service,
    world::{HOLD, World},
};
use crate::{CallError, Reader as _, Writer as _};
use bytes::Bytes;
use futures_util::future::join_all;
use rand::Rng as _;
use runtime::RngSeed;
use std::{pin::pin, sync::Arc, time::Duration};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};
use types::{
    RequestError, SecretToken, Tenancy,
    command::{Command, KvOp},
    query::{Query, QueryOptions, QueryResult},
};

/// One Mbit/s, in bytes per second.
const MBIT: usize = 125_000;
const VALUE_BYTES: usize = 500_000;
const SECOND: Duration = Duration::from_secs(1);

/// A write of a value that does not compress.
fn large_write(n: usize) -> Command {
    let mut value = vec![0; VALUE_BYTES];
    RngSeed::fixed(n as u64).fork("value").fill_bytes(&mut value);
    let op = KvOp::Set { key: format!("large/{n}").into(), value: value.into(), flags: 0 };
    Command::Kv { tenancy: Tenancy::default(), op }
}

async fn world_with(values: usize) -> World {
    let world = World::start().await;
    for n in 0..values {
        world.dc1(0).service.submit(None, &SecretToken::default(), large_write(n)).await.unwrap();
    }
    world
}

/// Lists the keys under `large/` in `dc1` through `agent`, and returns their count.
async fn list(agent: &Service) -> Result<usize, RequestError> {
    let query = Query::KvList { tenancy: Tenancy::default(), prefix: "large/".into() };
    let options = QueryOptions { datacenter: Some("dc1".into()), ..QueryOptions::default() };
    let QueryResult::KvList(rows) = agent.query(query, options).await?.result else { panic!("not keys") };
    Ok(rows.len())
}

/// Runs `transfer` while repeating `small`. Returns the transfer's result and the worst latency of `small`, even if unfinished.
async fn beside<T>(transfer: impl Future<Output = T>, small: impl AsyncFn()) -> (T, Duration) {
    let (mut transfer, mut longest, mut waiting) = (pin!(transfer), Duration::ZERO, None);
    let repeat = async {
        loop {
            sleep(SECOND / 3).await;
            let begun = *waiting.insert(Instant::now());
            small().await;
            (longest, waiting) = (longest.max(begun.elapsed()), None);
        }
    };
    let result = tokio::select! {
        result = &mut transfer => result,
        never = repeat => never,
    };
    (result, longest.max(waiting.map_or(Duration::ZERO, |begun| begun.elapsed())))
}

async fn status(agent: &Service) {
    agent.status(Some("dc1")).await.unwrap();
}

#[derive(Clone, Copy, Debug)]
enum Path {
    /// The slow link is between a client and the leader.
    Direct,
    /// The slow link is between the client's server and the leader.
    Follower,
    /// The slow link is between the client's datacenter and `dc1`.
    Datacenter,
}

fn agent_behind(world: &World, path: Path, rate: usize) -> Arc<Service> {
    let slow = if matches!(path, Path::Datacenter) { 0..3 } else { 0..1 };
    for n in slow {
        world.throttle(world.dc1(n), rate, false);
    }
    match path {
        Path::Direct => world.client([0, 1, 2]),
        Path::Follower => world.client([1, 2, 0]),
        Path::Datacenter => world.client_of("dc2", [0, 1, 2]),
    }
}

#[tokio::test(start_paused = true)]
async fn a_transfer_that_advances_completes_and_delays_no_other_request() {
    for path in [Path::Direct, Path::Follower, Path::Datacenter] {
        for rate in [MBIT / 2, 3 * MBIT] {
            let world = world_with(8).await;
            let (agent, token) = (agent_behind(&world, path, rate), SecretToken::default());
            let transfers = async {
                // Together these writes take longer than any write timeout.
                let writes = join_all((8..14).map(|n| agent.submit(Some("dc1"), &token, large_write(n))));
                for written in writes.await {
                    written.unwrap_or_else(|error| panic!("{path:?} {rate}: {error}"));
                }
                join_all([list(&agent), list(&agent)]).await
            };
            let (listed, delay) = beside(transfers, async || status(&agent).await).await;
            assert_eq!(listed, [Ok(14), Ok(14)], "{path:?} {rate}");
            // A new connection sends up to twice its initial window before it has measured the link.
            let first_window = Duration::from_secs_f64(f64::from(32 << 10) / rate as f64);
            assert!(delay < first_window + SECOND / 4, "{path:?} {rate}: {delay:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_is_saved_and_restored_beside_other_requests() {
    for path in [Path::Direct, Path::Datacenter] {
        let world = world_with(10).await;
        let (agent, token) = (agent_behind(&world, path, MBIT), SecretToken::default());
        let (state, _) =
            catalog::snapshot::Writer::measured(catalog::Store::clone(&world.dc1(0).hub.load())).unwrap();
        let state = Bytes::from(state.flatten().collect::<Vec<u8>>());
        let (sender, chunks) = mpsc::channel(1);
        let source = async move {
            for chunk in state.chunks(Restore::CHUNK_BYTES) {
                sender.send(state.slice_ref(chunk)).await?;
            }
            Ok::<_, mpsc::error::SendError<Bytes>>(state.len().div_ceil(Restore::CHUNK_BYTES))
        };
        let restore = Restore::new(&*agent, Some("dc1"), &token, "r".into()).run(chunks, source);
        let (chunks, delay) = beside(restore, async || status(&agent).await).await;
        assert!(delay < SECOND / 2, "{path:?}: {delay:?}");
        // The exact number of Raft proposals shows that no snapshot chunk was sent twice.
        assert_eq!(world.dc1(0).consensus.proposed.lock().len(), 10 + chunks.unwrap() + 1);

        // Use a snapshot small enough to fit in the channel. Tokio's paused clock does not advance while a blocking thread waits to send a
        // chunk.
        let world = world_with(1).await;
        let agent = agent_behind(&world, path, MBIT / 16);
        let save = async {
            let id = agent.open_snapshot(Some("dc1".into()), false, token.clone()).await.unwrap().id;
            let mut saved = 0;
            while let Some(piece) = agent.snapshot_piece(id).await.unwrap() {
                saved += piece.len();
            }
            saved
        };
        assert!(beside(save, async || status(&agent).await).await.0 > VALUE_BYTES);
    }
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_response_frees_the_line() {
    let world = world_with(8).await;
    let agent = agent_behind(&world, Path::Direct, MBIT);
    timeout(2 * SECOND, list(&agent)).await.unwrap_err();
    let begun = Instant::now();
    assert_eq!(list(&agent).await, Ok(8));
    assert!(begun.elapsed() < 36 * SECOND, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_transfer_that_stalls_fails_within_the_usual_time() {
    for path in [Path::Direct, Path::Datacenter] {
        let world = world_with(8).await;
        let lines = [0, 1, 2].map(|n| world.throttle(world.dc1(n), MBIT, false));
        let agent = if matches!(path, Path::Direct) {
            world.client([0, 1, 2])
        } else {
            world.client_of("dc2", [0, 1, 2])
        };
        let stall = async {
            sleep(20 * SECOND).await;
            lines.iter().for_each(|line| line.rate.send_modify(|rate| *rate = 0));
            Instant::now()
        };
        let (listed, stalled) = tokio::join!(list(&agent), stall);
        listed.unwrap_err();
        assert!(stalled.elapsed() < HOLD + SECOND, "{path:?}: {:?}", stalled.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn the_transfers_of_others_do_not_prolong_a_request_that_gets_no_response() {
    let world = world_with(16).await;
    let agent = agent_behind(&world, Path::Direct, MBIT);
    let unanswered = async {
        sleep(SECOND).await;
        *world.dc1(0).consensus.mute.lock() = true;
        let begun = Instant::now();
        (agent.submit(None, &SecretToken::default(), large_write(0)).await, begun.elapsed())
    };
    let (listed, (written, waited)) = tokio::join!(list(&agent), unanswered);
    assert_eq!((listed, written), (Ok(16), Err(RequestError::Unknown)));
    assert!(waited < 36 * SECOND, "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn a_line_is_filled_whatever_its_latency_and_after_it_changes() {
    let world = world_with(24).await;
    let (line, agent) = (world.throttle(world.dc1(0), MBIT, false), world.client([0, 1, 2]));
    for (mbit, latency_ms) in [(1000, 1), (4, 1), (20, 150), (50, 40), (8, 5), (1, 150), (5, 300)] {
        line.rate.send_replace(mbit * MBIT);
        *line.latency.lock() = Duration::from_millis(latency_ms);
        let (begun, rtt) = (Instant::now(), Duration::from_millis(2 * latency_ms));
        let (listed, delay) = beside(list(&agent), async || status(&agent).await).await;
        assert_eq!(listed, Ok(24));
        let ideal = Duration::from_secs_f64((24 * VALUE_BYTES) as f64 / (mbit * MBIT) as f64);
        assert!(
            begun.elapsed() < ideal.mul_f64(1.25) + 16 * rtt + SECOND / 4,
            "{mbit}: {:?}",
            begun.elapsed()
        );
        assert!(delay < 3 * rtt + SECOND / 4, "{mbit}: {delay:?}");
        sleep(2 * SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn requests_survive_a_line_that_slows_down_during_a_transfer() {
    let world = world_with(24).await;
    let (line, agent) = (world.throttle(world.dc1(0), 200 * MBIT, false), world.client([0, 1, 2]));
    *line.latency.lock() = Duration::from_millis(1);
    let slow_down = async {
        sleep(SECOND / 4).await;
        line.rate.send_replace(MBIT);
    };
    let ((listed, delay), ()) = tokio::join!(beside(list(&agent), async || status(&agent).await), slow_down);
    assert_eq!(listed, Ok(24));
    assert!(delay > SECOND / 10 && delay < HOLD, "{delay:?}");
}

#[tokio::test(start_paused = true)]
async fn transfers_with_a_server_of_an_earlier_release_complete() {
    let world = world_with(12).await;
    world.throttle(world.dc1(0), 2 * MBIT, true);
    let agent = world.client([0, 1, 2]);
    let (listed, delay) = beside(list(&agent), async || status(&agent).await).await;
    assert_eq!(listed, Ok(12));
    assert!(delay > HOLD, "the response was fragmented");
    agent.submit(None, &SecretToken::default(), large_write(12)).await.unwrap();
}

/// The mock consensus layer answers each Raft request by echoing it.
#[tokio::test(start_paused = true)]
async fn a_large_raft_request_outlasts_its_limit_and_delays_no_heartbeat() {
    for (rate, bytes, is_older) in [
        (MBIT, 512 << 10, false),
        (MBIT, 5 << 20, false),
        (3 * MBIT, 5 << 20, false),
        (MBIT, 512 << 10, true),
    ] {
        let world = World::start().await;
        let line = world.throttle(world.dc1(1), rate, is_older);
        let (pool, to) = (&world.dc1(0).service.pool, world.dc1(1).at);
        let heartbeat = async || drop(pool.call_raft(to, "beat".into(), SECOND / 4).await.unwrap());
        let request = Bytes::from(vec![7; bytes]);
        let (response, _) = beside(pool.call_raft(to, request.clone(), SECOND), heartbeat).await;
        assert!(response == Ok(request.clone()), "{rate} {bytes} {is_older}: {:?}", response.map(drop));
        if is_older {
            continue;
        }
        let stall = async {
            sleep(2 * SECOND).await;
            line.rate.send_replace(0);
            Instant::now()
        };
        let (response, stalled) = tokio::join!(pool.call_raft(to, request, SECOND), stall);
        assert_eq!(response.map(drop), Err(CallError::Timeout));
        assert!(stalled.elapsed() < SECOND + SECOND / 10, "{:?}", stalled.elapsed());
    }
}
