use crate::{
    AccessConfig, ServiceConfig,
    envelope::Envelope,
    facts::tests::samples,
    server::Handler as _,
    service::world::{self, HOLD, World},
};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use types::{
    Outcome, RequestError, SecretToken, Tenancy,
    command::Command,
    external::{ExternalCommand, ExternalOp},
    query::{Query, QueryOptions},
};

#[tokio::test(start_paused = true)]
async fn what_the_leader_answers_reaches_it_from_everywhere() {
    let world = World::start().await;
    let (client, token) = (world.client([1, 2, 0]), SecretToken::default());
    for asker in [&world.dc1(0).service, &world.dc1(2).service, &world.dc2(1).service, &client] {
        assert_eq!(asker.raft_configuration(Some("dc1"), &SecretToken::default()).await.unwrap().index, 9);
        asker.remove_server(Some("dc1"), &SecretToken::default(), 5).await.unwrap();
        let session = asker.renew_session(Some("DC1"), &token, Tenancy::default(), "s".into());
        assert_eq!(session.await, Ok(None));
        let there = asker.status(Some("dc2")).await.unwrap();
        assert_eq!(there.leader, Some(world.dc2(0).at));
        assert_eq!(asker.datacenters().await.unwrap().len(), 2);
        assert_eq!(asker.status(Some("dc3")).await, Err(RequestError::NoPathToDatacenter));
    }
    assert_eq!(*world.dc1(0).consensus.changes.lock(), [Some(5); 4]);
    assert!((1..3).all(|n| world.dc1(n).consensus.changes.lock().is_empty()));
}

#[tokio::test(start_paused = true)]
async fn a_request_waits_for_a_leader_but_not_for_ever() {
    let world = World::start().await;
    world.elect("dc1", None);
    let begun = Instant::now();
    let service = &world.dc1(1).service;
    assert_eq!(service.remove_server(None, &SecretToken::default(), 5).await, Err(RequestError::NoLeader));
    assert!(begun.elapsed() <= HOLD);
    let elected = async {
        sleep(Duration::from_secs(2)).await;
        world.elect("dc1", Some(2));
    };
    let nobody = SecretToken::default();
    let (removed, ()) = tokio::join!(service.remove_server(None, &nobody, 5), elected);
    removed.unwrap();
    assert_eq!(world.dc1(2).consensus.changes.lock().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_stopping_agent_waits_for_neither_a_leader_nor_a_server() {
    use crate::{Reader as _, Writer as _};
    for (is_client, stops_after) in [(false, 0), (false, 1), (true, 0), (true, 1)] {
        let world = World::start().await;
        world.elect("dc1", None);
        let service = if is_client { world.client([0, 1, 2]) } else { world.dc1(1).service.clone() };
        if is_client {
            (0..3).for_each(|n| world.kill(world.dc1(n)));
        }
        let (token, begun) = (SecretToken::default(), Instant::now());
        let (write, removal, read, ()) = tokio::join!(
            service.submit(None, &token, world::put("key", 0)),
            service.remove_server(None, &token, 5),
            service.query(Query::CaRoots, QueryOptions::default()),
            async {
                sleep(Duration::from_secs(stops_after)).await;
                service.pool.shutdown().trigger();
            }
        );
        let (errors, case) = ([write.err(), removal.err(), read.err()], (is_client, stops_after));
        assert_eq!(errors, [const { Some(RequestError::ShuttingDown) }; 3], "{case:?}");
        assert!(begun.elapsed() < Duration::from_millis(1000 * stops_after + 200), "{case:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_what_is_harmless_is_asked_again_when_a_server_ends() {
    for repeatable in [false, true] {
        let world = World::start().await;
        let client = world.client([0, 1, 2]);
        *world.dc1(0).consensus.mute.lock() = true;
        let ends = async {
            sleep(Duration::from_secs(1)).await;
            world.elect("dc1", Some(1));
            world.kill(world.dc1(0));
        };
        if repeatable {
            let token = SecretToken::default();
            let renewed = client.renew_session(None, &token, Tenancy::default(), "s".into());
            assert_eq!(tokio::join!(renewed, ends).0, Ok(None));
        } else {
            let nobody = SecretToken::default();
            let error = tokio::join!(client.remove_server(None, &nobody, 5), ends).0.unwrap_err();
            assert_eq!(error.outcome(), Outcome::Unknown);
            assert!(world.dc1(1).consensus.changes.lock().is_empty());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_blocking_query_outlives_its_server_and_ends_on_time() {
    let world = World::start().await;
    let (client, begun, wait) = (world.client([1, 2, 0]), Instant::now(), Duration::from_secs(60));
    let query = Query::KvGet { tenancy: Tenancy::default(), key: "k".into() };
    let options = QueryOptions { min_index: 1, max_wait: Some(wait), ..QueryOptions::default() };
    let ends = async {
        sleep(4 * HOLD).await;
        world.kill(world.dc1(1));
    };
    tokio::join!(crate::Reader::query(&*client, query, options), ends).0.unwrap();
    assert!((wait..wait + wait / 8).contains(&begun.elapsed()), "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_datacenter_that_is_gone_is_not_asked_for_long() {
    let world = World::start().await;
    (0..3).for_each(|n| world.kill(world.dc2(n)));
    let service = &world.dc1(0).service;
    for _ in 0..3 {
        assert_eq!(
            service.autopilot(Some("dc2"), &SecretToken::default()).await,
            Err(RequestError::DatacenterUnreachable)
        );
    }
    assert!(!service.datacenters.get("dc2").unwrap().reach().is_reachable());
}

#[test]
fn a_client_agent_outlasts_its_servers_wait_for_another_datacenter() {
    for hold in [1, 7, 60].map(Duration::from_secs) {
        let config = ServiceConfig { hold, ..world::config("dc1", AccessConfig::default()) };
        for (name, request) in samples() {
            let facts = Envelope::from(request).body.facts();
            assert!(
                facts.server_timeout(&config, true) > facts.remote_timeout(&config),
                "{name} with {hold:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_agent_keeps_its_server_when_another_datacenter_hangs() {
    let world = World::start().await;
    let (client, token) = (world.client([1, 2, 0]), SecretToken::default());
    client.remove_server(Some("dc2"), &token, 5).await.unwrap();
    (0..3).for_each(|n| world.silence(world.dc2(n)));
    let begun = Instant::now();
    assert_eq!(client.remove_server(Some("dc2"), &token, 5).await, Err(RequestError::Unknown));
    assert!(begun.elapsed() > HOLD + HOLD / 8, "the wait must exceed a local timeout: {:?}", begun.elapsed());
    assert_eq!(client.servers.pick(), Some(world.dc1(1).at));
}

/// The client agent uses either the hung leader or a follower that forwards to it.
#[tokio::test(start_paused = true)]
async fn a_hung_leader_fails_a_local_request_at_the_hold_timeout() {
    for (order, datacenter) in [([0, 1, 2], None), ([0, 1, 2], Some("DC1")), ([1, 2, 0], None)] {
        let world = World::start().await;
        let (client, begun) = (world.client(order), Instant::now());
        *world.dc1(0).consensus.mute.lock() = true;
        let removed = client.remove_server(datacenter, &SecretToken::default(), 5).await;
        assert_eq!(removed, Err(RequestError::Unknown));
        assert!((HOLD..HOLD + HOLD / 4).contains(&begun.elapsed()), "{order:?}: {:?}", begun.elapsed());
        // The follower may be cut off from the leader, so the agent moves on from it too.
        assert_eq!(client.servers.pick(), Some(world.dc1(order[1]).at));
    }
}

#[tokio::test]
async fn who_waits_for_a_change_holds_little() {
    let world = World::start().await;
    let query = Query::KvGet { tenancy: Tenancy::default(), key: "k".into() };
    let read = Envelope::read(query, QueryOptions { min_index: 1, ..QueryOptions::default() });
    let waiting = world.dc1(0).service.handle(read);
    assert!(size_of_val(&*waiting) <= 64, "{} bytes beside the read itself", size_of_val(&*waiting));
}

#[tokio::test(start_paused = true)]
async fn a_server_lists_its_raft_peers_without_a_leader_if_the_read_is_stale() {
    let world = World::start().await;
    world.elect("dc1", None);
    let (service, token) = (&world.dc1(1).service, SecretToken::default());
    assert_eq!(service.raft_configuration(None, &token).await, Err(RequestError::NoLeader));
    assert_eq!(service.stale_raft_configuration(None, &token).await.unwrap().index, 9);
}

#[tokio::test(start_paused = true)]
async fn a_query_without_a_fallback_skips_a_server_that_cannot_decode_it() {
    let world = World::start().await;
    let client = world.client([0, 1, 2]);
    *world.dc1(0).consensus.read_error.lock() = Some(RequestError::Malformed("unknown variant".into()));
    crate::Reader::query(&*client, Query::KvReplicas(None), QueryOptions::default()).await.unwrap();
    assert_eq!(client.servers.pick(), Some(world.dc1(1).at));
}

#[tokio::test(start_paused = true)]
async fn a_checker_report_skips_a_server_that_cannot_decode_it() {
    let world = World::start().await;
    let client = world.client([0, 1, 2]);
    *world.dc1(0).consensus.write_error.lock() = Some(RequestError::Malformed("unknown variant".into()));
    let op = ExternalOp::Report { checker: "c".into(), results: Vec::new() };
    let report = Command::External(Box::new(ExternalCommand { partition: "default".into(), op }));
    crate::Writer::submit(&*client, None, &SecretToken::default(), report).await.unwrap();
    assert_eq!(client.servers.pick(), Some(world.dc1(1).at));
}
