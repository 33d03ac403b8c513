//! Leadership transfers under load.

use super::{World, recover, set};
use futures_util::future::join_all;
use rand::{RngExt, seq::IndexedRandom};
use runtime::RngSeed;
use std::time::Duration;
use tokio::time::sleep;
use types::RequestError;

/// Transfers leadership again and again while writes are in flight, and stops the former leader at once. Each write must have a known
/// outcome.
pub async fn under_load(seed: u64) -> Vec<String> {
    let root = RngSeed::fixed(seed);
    let mut rng = root.fork("events");
    let world = World::started(seed, if rng.random_bool(0.25) { 5 } else { 3 }).await;
    world.up()[0].bootstrap(world.everyone()).await.unwrap();
    recover(&world).await;
    let writer = async |number: usize| {
        let mut rng = root.fork(&format!("writer {number}"));
        loop {
            sleep(Duration::from_micros(rng.random_range(1..5000))).await;
            let Some(leader) = world.leader() else { continue };
            if leader.propose(set("key", "x")).await == Err(RequestError::Unknown) {
                world.journal.fail(format!("a write has an unknown outcome: {:?}", leader.status_now()));
            }
        }
    };
    let operator = async {
        for _ in 0..8 {
            world.net.weather(0.0, rng.random_range(1..20));
            sleep(Duration::from_millis(rng.random_range(100..300))).await;
            let target = world.ids().choose(&mut rng).copied().filter(|_| rng.random());
            let leader = world.leader().unwrap();
            match leader.transfer_leader(target).await {
                Err(error) => world.journal.fail(format!("a transfer to {target:?} failed: {error}")),
                Ok(()) if target == Some(leader.id()) => {}
                Ok(()) => {
                    let at = world.ids().iter().position(|id| *id == leader.id()).unwrap();
                    world.crash(at, &mut rng);
                    world.start(at).await;
                    recover(&world).await;
                }
            }
        }
    };
    tokio::select! {
        biased;
        () = operator => {}
        _ = join_all((0..8).map(writer)) => {}
    }
    world.journal.failures()
}
