//! Events that no write should notice: orderly stops and transfers, and a broken link between the leader and one follower.

use crate::{healing::heal, host::PRIMARY, load::set, world::World};
use futures_util::future::join_all;
use rand::{RngExt, seq::IndexedRandom};
use rpc::{Reader as _, Writer as _};
use runtime::{RngSeed, Shutdown};
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};
use types::{
    Tenancy,
    query::{Query, QueryOptions},
};

/// The longest that a request may take.
const REQUEST_BOUND: Duration = Duration::from_secs(2);
/// The time in which a follower must notice whether it can reach the leader.
const NOTICE_BOUND: Duration = Duration::from_secs(4);
const WRITERS_PER_AGENT: usize = 3;

#[derive(Clone, Copy, Debug)]
enum Event {
    Terminate,
    Leave,
    Transfer,
}

pub fn leader(world: &World) -> usize {
    let id = world.leader(PRIMARY).expect("it is healed").id();
    world.find(|host| host.id == id)[0]
}

async fn write(world: &World, at: usize) {
    let (agent, token) = (world.agent(at).expect("it runs"), world.token());
    match timeout(REQUEST_BOUND, agent.service().submit(None, &token, set("key", "x"))).await {
        Ok(Ok(_)) => {}
        failed => world.journal.fail(format!("a write through {} got {failed:?}", world.name(at))),
    }
}

async fn read(world: &World, at: usize) {
    let agent = world.agent(at).expect("it runs");
    let query = Query::KvGet { tenancy: Tenancy::default(), key: "key".into() };
    let options = QueryOptions { token: world.token(), ..QueryOptions::default() };
    match timeout(REQUEST_BOUND, agent.service().query(query, options)).await {
        Ok(Ok(_)) => {}
        failed => world.journal.fail(format!("a read through {} got {failed:?}", world.name(at))),
    }
}

/// Writes through each of `hosts` until `end`, and waits for the last responses.
async fn keep_writing(world: &World, hosts: &[usize], seed: RngSeed, end: &Shutdown) {
    let writer = async |(number, at): (usize, &usize)| {
        let mut rng = seed.fork(&format!("writer {at} {number}"));
        while end.sleep(Duration::from_micros(rng.random_range(1..20_000))).await {
            write(world, *at).await;
        }
    };
    join_all(hosts.iter().cycle().take(hosts.len() * WRITERS_PER_AGENT).enumerate().map(writer)).await;
}

/// Stops servers and transfers leadership while every agent takes writes.
pub async fn across_stops(world: &Arc<World>, rng: &mut impl RngExt) {
    for event in [Event::Terminate, Event::Transfer, Event::Terminate, Event::Leave] {
        let any = *world.servers(PRIMARY).choose(rng).expect("servers");
        let at = if rng.random() { leader(world) } else { any };
        world.note(&format!("{event:?} at {}, while {} leads", world.name(at), world.name(leader(world))));
        let (agent, seed) = (world.agent(at).expect("it is healed"), RngSeed::fixed(rng.random()));
        let (closing, end) = (Shutdown::new(), Shutdown::new());
        let prepare = async {
            sleep(Duration::from_millis(rng.random_range(100..300))).await;
            match event {
                Event::Terminate => agent.hand_over().await,
                Event::Leave => agent.leave_gracefully().await,
                Event::Transfer => {
                    let leader = world.leader(PRIMARY).expect("it is healed");
                    leader.transfer_leader(None).await.expect("a transfer");
                }
            }
            closing.trigger();
        };
        let own = [at];
        let stop = async {
            // As the HTTP API does, the agent's own callers end first.
            tokio::join!(biased; prepare, keep_writing(world, &own, seed, &closing));
            if !matches!(event, Event::Transfer) {
                world.stop(at).await;
            }
            sleep(Duration::from_millis(300)).await;
            end.trigger();
        };
        let others: Vec<_> = world.all().into_iter().filter(|other| *other != at).collect();
        tokio::join!(biased; stop, keep_writing(world, &others, seed, &end));
        heal(world).await;
    }
}

/// Drops one direction between the leader and each follower in turn, and then only the follower's own connections. Every agent must go on serving writes and linearizable reads.
pub async fn across_one_way_cuts(world: &Arc<World>, rng: &mut impl RngExt) {
    let followers = world.servers(PRIMARY);
    for (&follower, hears_leader) in
        followers.iter().flat_map(|follower| [(follower, false), (follower, true)])
    {
        let (from, to) = (world.ip(leader(world)), world.ip(follower));
        if from == to {
            continue;
        }
        if hears_leader {
            world.note(&format!("firewall from {to} to {from}"));
            world.net.firewall(to, from);
            // Heartbeats still arrive, so only a lost call shows the fault.
            let (agent, token) = (world.agent(follower).expect("it runs"), world.token());
            let _lost = agent.service().submit(None, &token, set("key", "x")).await;
        } else {
            let link = if rng.random() { (from, to) } else { (to, from) };
            world.note(&format!("cut {link:?}"));
            world.net.cut(&[link]);
        }
        sleep(NOTICE_BOUND).await;
        for _ in 0..20 {
            join_all(world.all().into_iter().map(|at| write(world, at))).await;
            join_all(world.all().into_iter().map(|at| read(world, at))).await;
            sleep(Duration::from_millis(rng.random_range(0..2000))).await;
        }
        heal(world).await;
        // Until this follower has noticed that, it cannot relay for the next.
        sleep(NOTICE_BOUND).await;
    }
}
