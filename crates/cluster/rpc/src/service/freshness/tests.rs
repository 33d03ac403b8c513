use crate::{
    AccessConfig, Reader as _, Service, Writer as _,
    service::world::{HOLD, World, put},
};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};
use types::{
    RequestError, SecretToken, Tenancy,
    acl::AclCommand,
    command::Command,
    query::{Consistency, Query, QueryOptions, QueryResult},
};

fn key() -> Query {
    Query::KvGet { tenancy: Tenancy::default(), key: "k".into() }
}

fn stale(datacenter: Option<&str>) -> QueryOptions {
    QueryOptions {
        consistency: Consistency::Stale,
        datacenter: datacenter.map(Into::into),
        ..QueryOptions::default()
    }
}

async fn finds(service: &Service, datacenter: Option<&str>) -> Result<bool, RequestError> {
    Ok(matches!(service.query(key(), stale(datacenter)).await?.result, QueryResult::Kv(Some(_))))
}

/// Restarts the second server of `dc1` without state, and makes it the first one that other agents try.
fn wipe(world: &World) -> Arc<Service> {
    let empty = world.dc1(1);
    world.wipe(empty);
    empty.service.servers.set(&[0, 1, 2].map(|n| world.dc1(n).at));
    for list in [&*empty.service.servers, &world.dc2(0).service.datacenters.get("dc1").unwrap().servers] {
        list.replace(world.dc1(0).at, empty.at);
    }
    empty.service.clone()
}

#[tokio::test]
async fn a_stale_snapshot_comes_from_a_server_with_state() {
    let (world, token) = (World::start().await, SecretToken::default());
    let (index, _) = world.dc1(0).service.submit(None, &token, put("k", 1)).await.unwrap();
    let agents = [wipe(&world), world.client([1, 2, 0])];
    for agent in &agents {
        assert_eq!(agent.open_snapshot(None, true, token.clone()).await.unwrap().index, index);
    }
    [0, 2].into_iter().for_each(|n| world.wipe(world.dc1(n)));
    for agent in &agents {
        assert_eq!(agent.open_snapshot(None, true, token.clone()).await, Err(RequestError::NoLeader));
    }
}

#[tokio::test(start_paused = true)]
async fn a_stale_read_gets_the_data_or_an_error() {
    let world = World::start().await;
    world.dc1(0).service.submit(None, &SecretToken::default(), put("k", 1)).await.unwrap();
    world.elect("dc1", None);
    let (empty, client, remote) = (wipe(&world), world.client([1, 2, 0]), world.dc2(0).service.clone());
    assert!(
        empty.query_now(&key(), &stale(None)).is_none() && empty.version_now(&key(), &stale(None)).is_none()
    );
    // During its startup period, an empty server holds the read while it waits for its own copy of the state.
    assert!(Instant::now() < empty.startup_end);
    assert_eq!(finds(&empty, None).await, Ok(true));
    assert!(Instant::now() >= empty.startup_end);
    let agents = [(&empty, None), (&client, None), (&remote, Some("dc1"))];
    for (agent, datacenter) in agents {
        let begun = Instant::now();
        assert_eq!(finds(agent, datacenter).await, Ok(true));
        assert!(begun.elapsed() < Duration::from_secs(1));
    }
    assert_eq!(empty.as_server().query(key(), stale(None)).await, Err(RequestError::NoLeader));
    [0, 2].into_iter().for_each(|n| world.wipe(world.dc1(n)));
    for (agent, datacenter) in agents {
        assert_eq!(finds(agent, datacenter).await, Err(RequestError::NoLeader));
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_its_disk_keeps_from_following_passes_reads_on() {
    let world = World::start().await;
    let stalled = world.dc1(1);
    stalled.service.servers.set(&[0, 1, 2].map(|n| world.dc1(n).at));
    world.cut_off(stalled);
    *stalled.consensus.is_stalled.lock() = true;
    world.dc1(0).service.submit(None, &SecretToken::default(), put("k", 1)).await.unwrap();
    assert!(stalled.service.query_now(&key(), &stale(None)).is_none());
    for agent in [stalled.service.clone(), world.client([1, 2, 0])] {
        assert_eq!(finds(&agent, None).await, Ok(true));
        let read = agent.query(key(), QueryOptions::default()).await.unwrap();
        assert!(matches!(read.result, QueryResult::Kv(Some(_))));
    }
}

#[tokio::test(start_paused = true)]
async fn stale_reads_do_not_go_back_when_a_server_stops_passing_them_on() {
    let world = World::start().await;
    let (lagging, isolated) = (world.dc1(1), world.dc1(2));
    lagging.service.servers.set(&[0, 2].map(|n| world.dc1(n).at));
    lagging.service.servers.replace(world.dc1(0).at, isolated.at);
    [lagging, isolated].into_iter().for_each(|server| world.cut_off(server));
    world.dc1(0).service.submit(None, &SecretToken::default(), put("k", 1)).await.unwrap();
    *lagging.consensus.is_stalled.lock() = true;
    assert_eq!(finds(&lagging.service, None).await, Ok(true), "the leader answers");
    *lagging.consensus.is_stalled.lock() = false;
    assert!(lagging.service.query_now(&key(), &stale(None)).is_none());
    let catches_up = async {
        sleep(Duration::from_millis(500)).await;
        lagging.hub.replace(world.dc1(0).hub.load().clone());
    };
    assert_eq!(tokio::join!(finds(&lagging.service, None), catches_up).0, Ok(true));
    assert!(lagging.service.query_now(&key(), &stale(None)).is_some());
}

#[tokio::test(start_paused = true)]
async fn a_server_that_cannot_catch_up_answers_stale_reads_again() {
    let world = World::start().await;
    let lagging = world.dc1(1);
    lagging.service.servers.set(&[world.dc1(0).at]);
    world.cut_off(lagging);
    world.dc1(0).service.submit(None, &SecretToken::default(), put("k", 1)).await.unwrap();
    // The second time, the leader has been silent for long.
    for delay in [super::OVERTAKE_TIMEOUT, Duration::ZERO] {
        *lagging.consensus.is_stalled.lock() = true;
        assert_eq!(finds(&lagging.service, None).await, Ok(true));
        *lagging.consensus.is_stalled.lock() = false;
        let begun = Instant::now();
        assert_eq!(finds(&lagging.service, None).await, Ok(false));
        assert_eq!(begun.elapsed(), delay);
    }
}

#[tokio::test(start_paused = true)]
async fn a_held_stale_read_is_answered_as_soon_as_the_server_has_state() {
    let world = World::start().await;
    world.dc1(0).service.submit(None, &SecretToken::default(), put("k", 1)).await.unwrap();
    let (empty, begun) = (wipe(&world), Instant::now());
    let catches_up = async {
        sleep(HOLD / 4).await;
        world.dc1(1).hub.replace(world.dc1(0).hub.load().clone());
        world.dc1(1).consensus.empty.send_replace(false);
    };
    assert_eq!(tokio::join!(finds(&empty, None), catches_up).0, Ok(true));
    assert_eq!(begun.elapsed(), HOLD / 4);
}

#[tokio::test(start_paused = true)]
async fn a_server_without_state_calls_no_token_unknown() {
    let world = World::start_with(AccessConfig { enabled: true, ..AccessConfig::default() }).await;
    let [accessor, secret] = [1, 2].map(|n| format!("b0000000-0000-4000-8000-00000000000{n}"));
    let token = SecretToken::new(secret);
    let bootstrap =
        AclCommand::Bootstrap { accessor: accessor.clone().into(), secret: token.clone(), reset: None };
    world
        .dc1(0)
        .service
        .submit(None, &SecretToken::default(), Command::Acl(Box::new(bootstrap)))
        .await
        .unwrap();
    let empty = wipe(&world);
    assert_eq!(empty.identify(&token).await.unwrap().accessor.as_str(), accessor);
    [0, 2].into_iter().for_each(|n| world.wipe(world.dc1(n)));
    assert_eq!(empty.identify(&token).await.err(), Some(RequestError::NoLeader));
    assert_eq!(empty.token_tenancy(&token).await, Err(RequestError::NoLeader));
    assert_eq!(empty.stale_raft_configuration(None, &token).await, Err(RequestError::NoLeader));
}

#[tokio::test(start_paused = true)]
async fn a_read_on_a_follower_does_not_wait_for_a_leader_that_was_replaced() {
    let (world, begun) = (World::start().await, Instant::now());
    world.silence(world.dc1(0));
    let elected = async {
        sleep(Duration::from_secs(1)).await;
        world.elect("dc1", Some(2));
    };
    tokio::join!(world.dc1(1).service.query(key(), QueryOptions::default()), elected).0.unwrap();
    assert!(begun.elapsed() < HOLD / 2);
}

#[tokio::test(start_paused = true)]
async fn an_acknowledged_write_implies_a_reported_leader() {
    let (world, token) = (World::start().await, SecretToken::default());
    for n in [0, 1] {
        let (server, readiness) = world.unready(n);
        server.as_server().submit(None, &token, put("own", 1)).await.unwrap();
        assert_eq!(server.submit(None, &token, put("k", 1)).await, Err(RequestError::NoLeader));
        let write = async {
            server.submit(None, &token, put("k", 1)).await.unwrap();
            server.status(None).await.unwrap().leader
        };
        let ready = async {
            sleep(HOLD / 2).await;
            readiness.set_ready();
        };
        assert_eq!(tokio::join!(write, ready).0, Some(world.dc1(0).at));
    }
}
