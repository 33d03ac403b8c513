use crate::{
    Reader as _, Service, Writer as _,
    service::world::{HOLD, World, put},
};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use types::{
    RequestError, SecretToken, Tenancy,
    query::{Consistency, Query, QueryOptions},
};

const WAIT: Duration = Duration::from_secs(300);

async fn write(world: &World, leader: usize, flags: u64) -> u64 {
    world.dc1(leader).service.submit(None, &SecretToken::default(), put("k", flags)).await.unwrap().0
}

fn after(min_index: u64, consistency: Consistency) -> QueryOptions {
    QueryOptions { min_index, consistency, max_wait: Some(WAIT), ..QueryOptions::default() }
}

async fn watch(service: &Service, options: QueryOptions) -> Result<u64, RequestError> {
    let query = Query::KvGet { tenancy: Tenancy::default(), key: "k".into() };
    Ok(service.query(query, options).await?.meta.index)
}

#[tokio::test(start_paused = true)]
async fn a_watch_leaves_a_server_that_is_silent_or_cut_off_within_15_seconds() {
    for consistency in [Consistency::Stale, Consistency::Default] {
        for (fault, remote) in [(0, false), (0, true), (1, false), (1, true)] {
            let world = World::start().await;
            let mut options = after(write(&world, 0, 1).await, consistency);
            let mut agent = world.client([1, 2, 0]);
            if remote {
                (agent, options.datacenter) = (world.dc2(0).service.clone(), Some("dc1".into()));
                agent.datacenters.get("dc1").unwrap().servers.replace(world.dc1(0).at, world.dc1(1).at);
            }
            let change = async {
                sleep(Duration::from_secs(40)).await;
                assert_eq!(world.dc1(1).hub.watchers(), 1);
                [World::silence, World::cut_off][fault](&world, world.dc1(1));
                (write(&world, 0, 2).await, Instant::now())
            };
            let (seen, (written, at)) = tokio::join!(watch(&agent, options), change);
            assert_eq!(seen, Ok(written), "{consistency:?} {fault} {remote}");
            assert!(
                at.elapsed() < Duration::from_secs(15),
                "{consistency:?} {fault} {remote}: {:?}",
                at.elapsed()
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn watches_outlive_a_change_of_the_leader() {
    let world = World::start().await;
    let options = after(write(&world, 0, 1).await, Consistency::Default);
    let change = async {
        sleep(3 * HOLD).await;
        world.elect("dc1", None);
        sleep(Duration::from_secs(1)).await;
        world.elect("dc1", Some(2));
        write(&world, 2, 2).await
    };
    let [old, other] = [0, 1].map(|n| watch(&world.dc1(n).service, options.clone()));
    let (old, other, written) = tokio::join!(old, other, change);
    assert_eq!((old, other), (Ok(written), Ok(written)));
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_is_cut_off_does_not_say_that_nothing_changed() {
    // With the 2 s wait, the query ends before the server notices that it is cut off.
    for wait in [Duration::from_secs(2), WAIT] {
        for max_stale in [None, Some(Duration::from_millis(500))] {
            let world = World::start().await;
            let consistency = if max_stale.is_some() { Consistency::Stale } else { Consistency::Consistent };
            let first = write(&world, 0, 1).await;
            let options = QueryOptions { max_wait: Some(wait), max_stale, ..after(first, consistency) };
            let change = async {
                sleep(Duration::from_secs(1)).await;
                world.cut_off(world.dc1(1));
                write(&world, 0, 2).await;
                Instant::now()
            };
            let (seen, at) = tokio::join!(watch(&world.dc1(1).service, options), change);
            assert_eq!(seen, Err(RequestError::NoLeader));
            assert!(at.elapsed() < Duration::from_secs(15), "{:?}", at.elapsed());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn without_any_leader_a_stale_watch_stays_and_another_one_fails() {
    let world = World::start().await;
    let (first, client, begun) = (write(&world, 0, 1).await, world.client([1, 2, 0]), Instant::now());
    let outage = async {
        sleep(Duration::from_secs(1)).await;
        world.elect("dc1", None);
        (0..3).for_each(|n| world.cut_off(world.dc1(n)));
    };
    let timed = async |consistency| (watch(&client, after(first, consistency)).await, begun.elapsed());
    let (stale, default, ()) = tokio::join!(timed(Consistency::Stale), timed(Consistency::Default), outage);
    assert!(stale.0 == Ok(first) && stale.1 >= WAIT, "{stale:?}");
    assert!(default.0 == Err(RequestError::NoLeader) && default.1 < 4 * HOLD, "{default:?}");
}
