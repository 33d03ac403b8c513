use crate::{
    Reader as _, Writer,
    service::world::{World, put},
};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};
use types::{
    RequestError, SecretToken, Tenancy,
    changes::ChangesQuery,
    query::{Consistency, Query, QueryOptions, QueryResult},
};

fn key(key: &str) -> Query {
    Query::KvGet { tenancy: Tenancy::default(), key: key.into() }
}

fn of_dc1() -> QueryOptions {
    QueryOptions { datacenter: Some("dc1".into()), ..QueryOptions::default() }
}

#[tokio::test(start_paused = true)]
async fn a_read_finds_every_write_that_was_answered() {
    let (world, token) = (World::start().await, SecretToken::default());
    let client = world.client([2, 1, 0]);
    for (n, asker) in
        [&world.dc1(0).service, &world.dc1(1).service, &world.dc2(2).service, &client].into_iter().enumerate()
    {
        let name = format!("k{n}");
        world.dc1(0).service.submit(None, &token, put(&name, 1)).await.unwrap();
        let found = asker.query(key(&name), of_dc1()).await.unwrap();
        assert!(matches!(found.result, QueryResult::Kv(Some(_))), "{found:?}");
        assert_eq!((found.meta.index, found.meta.known_leader), (n as u64 + 1, true));
    }
    world.elect("dc1", None);
    for asker in [&world.dc1(1).service, &client] {
        let stale = QueryOptions { consistency: Consistency::Stale, ..of_dc1() };
        assert!(!asker.query(key("k1"), stale).await.unwrap().meta.known_leader);
        assert_eq!(asker.query(key("k1"), of_dc1()).await.unwrap_err(), RequestError::NoLeader);
    }
}

#[tokio::test(start_paused = true)]
async fn a_blocked_read_ends_with_a_change_its_time_or_another_state() {
    let (world, token) = (World::start().await, SecretToken::default());
    let client = world.client([2, 1, 0]);
    let first = world.dc1(0).service.submit(None, &token, put("k", 1)).await.unwrap().0;
    let askers = [&world.dc1(0).service, &world.dc1(1).service, &world.dc2(2).service, &client];
    let after = |min_index| QueryOptions { min_index, max_wait: Some(Duration::from_secs(60)), ..of_dc1() };

    let waiting = askers.map(|asker| asker.query(key("k"), after(first)));
    let write = async {
        sleep(Duration::from_secs(20)).await;
        world.dc1(1).service.submit(None, &token, put("k", 2)).await.unwrap().0
    };
    let [a, b, c, d] = waiting;
    let (a, b, c, d, second) = tokio::join!(a, b, c, d, write);
    for answer in [a, b, c, d] {
        assert_eq!(answer.unwrap().meta.index, second);
    }
    for asker in askers {
        let begun = Instant::now();
        let same = asker.query(key("k"), after(second)).await.unwrap();
        assert_eq!(same.meta.index, second);
        assert!((60..65).contains(&begun.elapsed().as_secs()), "{:?}", begun.elapsed());
    }
    // A restore wakes the query, although the restored index is lower than the query's index.
    let hub = &world.dc1(2).hub;
    let restore = async {
        sleep(Duration::from_secs(1)).await;
        hub.replace(Arc::new(catalog::Store::new()));
    };
    let stale = QueryOptions { consistency: Consistency::Stale, ..after(second + 7) };
    let answer = tokio::join!(client.query(key("k"), stale), restore).0.unwrap();
    assert!(answer.meta.index < second);
}

#[tokio::test(start_paused = true)]
async fn a_follower_reads_while_the_log_ends_in_a_membership_change() {
    let world = World::start().await;
    world.dc1(0).service.submit(None, &SecretToken::default(), put("k", 1)).await.unwrap();
    world.dc1(0).consensus.change_membership();
    let found = world.dc1(1).service.query(key("k"), of_dc1()).await.unwrap();
    assert!(matches!(found.result, QueryResult::Kv(Some(_))), "{found:?}");
}

#[tokio::test(start_paused = true)]
async fn a_parked_read_is_small_and_gives_up_its_subscription() {
    let world = World::start().await;
    let server = world.dc1(0);
    let (min_index, _) = server.service.submit(None, &SecretToken::default(), put("k", 1)).await.unwrap();
    let mut parked = server.service.query(key("k"), QueryOptions { min_index, ..of_dc1() });
    assert!(size_of_val(&*parked) <= 1536, "{} bytes", size_of_val(&*parked));
    assert!(tokio::time::timeout(Duration::from_secs(1), &mut parked).await.is_err());
    assert_eq!(server.hub.watchers(), 1);
    drop(parked);
    assert_eq!(server.hub.watchers(), 0);
}

#[tokio::test(start_paused = true)]
async fn parked_reads_hold_no_rows_and_return_them_at_their_deadline() {
    let (world, token) = (World::start().await, SecretToken::default());
    let server = &world.dc1(0).service;
    let (min_index, _) = server.submit(None, &token, put("k", 1)).await.unwrap();
    let first = server.query(key("k"), of_dc1()).await.unwrap();
    let QueryResult::Kv(Some(row)) = &first.result else { panic!("{first:?}") };
    let (mut parked, mut references) = (Vec::new(), Vec::new());
    for n in 0..3 {
        // Write another key first, so that each read sees a new version of the state and cannot share an earlier read's result.
        server.submit(None, &token, put("other", n)).await.unwrap();
        let mut read = server.query(key("k"), QueryOptions { min_index, ..of_dc1() });
        assert!(tokio::time::timeout(Duration::from_secs(1), &mut read).await.is_err());
        parked.push(read);
        references.push(Arc::strong_count(row));
    }
    assert_eq!(references, [references[0]; 3]);
    for read in parked {
        assert_eq!(read.await.unwrap(), first);
    }
}

#[tokio::test(start_paused = true)]
async fn reads_of_the_local_state_share_their_rows() {
    let (world, token) = (World::start().await, SecretToken::default());
    let server = &world.dc1(1).service;
    let (min_index, _) = server.submit(None, &token, put("k", 1)).await.unwrap();
    let (query, options) = (key("k"), QueryOptions { min_index, ..of_dc1() });
    assert!(world.dc2(0).service.query_shared(&query, &options).is_none());
    assert!(world.client([0, 1, 2]).query_shared(&query, &options).is_none());

    let [a, b] = [(); 2].map(|()| server.query_shared(&query, &options).unwrap());
    let write = async {
        sleep(Duration::from_secs(1)).await;
        server.submit(None, &token, put("k", 2)).await.unwrap();
    };
    let (a, b, ()) = tokio::join!(a, b, write);
    let (a, b) = (a.unwrap(), b.unwrap());
    assert!(Arc::ptr_eq(&a.found, &b.found));
    assert_eq!(a.into_owned(), server.query(key("k"), of_dc1()).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_lagging_follower_catches_up_before_it_lists_again() {
    list_again(Some(0), Duration::from_secs(4)).await;
    list_again(None, Duration::from_secs(60)).await;
}

async fn list_again(leader: Option<usize>, lag: Duration) {
    let world = World::start().await;
    let follower = &world.dc1(1).service;
    let hub = &follower.server.as_ref().unwrap().hub;
    // Write twice: an empty state already reports index 1, so a follower that lacks only the first write would not appear to lag.
    follower.submit(None, &SecretToken::default(), put("first", 1)).await.unwrap();
    let before = Arc::clone(&hub.load());
    let (since, _) = follower.submit(None, &SecretToken::default(), put("k", 1)).await.unwrap();
    let after = Arc::clone(&hub.load());
    hub.replace(before);
    world.elect("dc1", leader);
    let catch_up = async {
        sleep(lag).await;
        hub.replace(after);
    };
    let listing = Query::KvList { tenancy: Tenancy::default(), prefix: "k".into() };
    let query = Query::Changes(Box::new(ChangesQuery { since, ..ChangesQuery::new(listing) }));
    let stale = QueryOptions { consistency: Consistency::Stale, min_index: since, ..QueryOptions::default() };
    let (response, ()) = tokio::join!(follower.query(query, stale), catch_up);
    assert_eq!(response.unwrap().meta.index, since);
}

#[tokio::test(start_paused = true)]
async fn a_change_query_ahead_of_the_log_sleeps_until_there_is_a_leader() {
    const OUTAGE: Duration = Duration::from_secs(62);
    let world = World::start().await;
    world.elect("dc1", None);
    let listing = Query::KvList { tenancy: Tenancy::default(), prefix: "k".into() };
    let query = Query::Changes(Box::new(ChangesQuery { since: 1000, ..ChangesQuery::new(listing) }));
    let stale = QueryOptions { consistency: Consistency::Stale, min_index: 1000, ..QueryOptions::default() };
    let mut response = world.dc1(1).service.query(query, stale);
    let mut wakeups = 0;
    let counted = std::future::poll_fn(|context| {
        wakeups += 1;
        response.as_mut().poll(context)
    });
    assert!(tokio::time::timeout(OUTAGE, counted).await.is_err());
    assert!(wakeups < OUTAGE.as_secs(), "{wakeups}");

    world.elect("dc1", Some(0));
    let listed = tokio::time::timeout(Duration::from_secs(1), response).await.unwrap().unwrap();
    assert!(listed.meta.index < 1000);
}
