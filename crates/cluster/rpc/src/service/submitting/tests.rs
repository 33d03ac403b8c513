use crate::{
    Writer,
    service::world::{World, put},
};
use std::time::Duration;
use tokio::time::sleep;
use types::{
    Outcome, RequestError, SecretToken,
    command::{Command, CommandResponse},
    external::{ExternalCommand, ExternalOp},
};

fn proposals(world: &World, datacenter: &str) -> Vec<usize> {
    world.servers[datacenter].iter().map(|s| s.consensus.proposed.lock().len()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_write_reaches_the_leader_once_from_everywhere() {
    let (world, token) = (World::start().await, SecretToken::default());
    let client = world.client([2, 1, 0]);
    let askers = [&world.dc1(0).service, &world.dc1(1).service, &world.dc2(2).service, &client];
    for (n, asker) in askers.into_iter().enumerate() {
        let done = asker.submit(Some("dc1"), &token, put("k", 1)).await;
        assert_eq!(done, Ok((n as u64 + 1, CommandResponse::Ok)));
    }
    assert_eq!(proposals(&world, "dc1"), [4, 0, 0]);
    // Global data is written in the primary, whichever datacenter receives the request.
    let global = Command::FederationStateDelete { datacenter: "dc3".into() };
    world.dc2(1).service.submit(None, &token, global).await.unwrap();
    assert_eq!((proposals(&world, "dc1"), proposals(&world, "dc2")), (vec![5, 0, 0], vec![0, 0, 0]));
}

#[tokio::test(start_paused = true)]
async fn a_refusal_is_an_error_and_the_last_word() {
    let (world, token) = (World::start().await, SecretToken::default());
    for asker in [&world.dc1(0).service, &world.dc1(1).service, &world.client([1, 0, 2])] {
        let refused = asker.submit(None, &token, Command::SessionCreate(Box::default())).await;
        assert!(matches!(refused, Err(RequestError::Refused(_))), "{refused:?}");
    }
    assert_eq!(proposals(&world, "dc1"), [3, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn servers_that_take_each_other_for_the_leader_do_not_pass_a_write_on_for_ever() {
    let (world, token) = (World::start().await, SecretToken::default());
    world.elect("dc1", None);
    world.mislead(world.dc1(1), world.dc1(2).at);
    world.mislead(world.dc1(2), world.dc1(1).at);
    let lost = world.dc1(1).service.submit(None, &token, put("k", 1)).await.unwrap_err();
    assert_eq!(lost.outcome(), Outcome::NotApplied, "{lost:?}");
    let elected = async {
        sleep(Duration::from_secs(1)).await;
        world.elect("dc1", Some(0));
    };
    tokio::join!(world.dc1(1).service.submit(None, &token, put("k", 1)), elected).0.unwrap();
    assert_eq!(proposals(&world, "dc1"), [1, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_write_whose_leader_ends_is_unknown_and_not_repeated() {
    for through_client in [false, true] {
        let (world, token) = (World::start().await, SecretToken::default());
        let client = world.client([1, 0, 2]);
        let asker = if through_client { &client } else { &world.dc1(1).service };
        *world.dc1(0).consensus.mute.lock() = true;
        let ends = async {
            sleep(Duration::from_secs(1)).await;
            world.elect("dc1", Some(2));
            world.kill(world.dc1(0));
        };
        let (lost, ()) = tokio::join!(asker.submit(None, &token, put("k", 1)), ends);
        assert_eq!(lost, Err(RequestError::Unknown));
        assert_eq!(proposals(&world, "dc1"), [1, 0, 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn no_rewrite_makes_a_nested_write_undecodable() {
    use types::{
        codec,
        kv_history::{HistoryCommand, Retention},
    };
    let world = World::start().await;
    let client = world.client([0, 1, 2]);
    let token = SecretToken::default();
    let enable = HistoryCommand::Enable {
        tenancy: types::Tenancy::default(),
        prefix: "k".into(),
        retention: Retention::default(),
    };
    client.submit(None, &token, Command::KvHistory(Box::new(enable))).await.unwrap();
    let mut command = put("k", 1);
    for depth in 1..=4 {
        command = Command::Batch(vec![command]);
        assert_eq!(client.submit(None, &token, command.clone()).await.is_ok(), depth <= 2);
    }
    for proposed in world.dc1(0).consensus.proposed.lock().iter() {
        codec::decode::<Command>(&codec::encode(proposed).unwrap()).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_checkers_report_passes_a_follower_that_sees_an_older_server() {
    let (world, token) = (World::start().await, SecretToken::default());
    let follower = world.dc1(1);
    *follower.consensus.format_refusal.lock() = Some("s4 is older".into());
    let submit = |op| {
        let command = ExternalCommand { partition: Default::default(), op };
        follower.service.submit(None, &token, Command::External(Box::new(command)))
    };
    assert_eq!(submit(ExternalOp::Release).await, Err(RequestError::Refused("s4 is older".into())));
    assert_eq!(proposals(&world, "dc1"), [0, 0, 0]);

    let report = submit(ExternalOp::Report { checker: "c1".into(), results: Vec::new() }).await;
    assert_eq!(proposals(&world, "dc1"), [1, 0, 0], "{report:?}");
}

#[tokio::test(start_paused = true)]
async fn every_agent_that_forwards_limits_the_values_that_one_caller_awaits() {
    use types::txn::{KvVerb, TxnOp};
    let op = |verb| TxnOp::Kv {
        tenancy: types::Tenancy::default(),
        verb,
        key: "k".into(),
        value: bytes::Bytes::new(),
        flags: 0,
        index: 0,
        session: types::Str::default(),
    };
    for (verb, count, passed) in [(KvVerb::GetTree, 1, 4), (KvVerb::Get, 100, 5), (KvVerb::GetOrEmpty, 1, 8)]
    {
        for asker in 0..3 {
            let (world, token) = (World::start().await, SecretToken::default());
            let asker =
                &[world.client([0, 1, 2]), world.dc1(1).service.clone(), world.dc2(0).service.clone()][asker];
            *world.dc1(0).consensus.mute.lock() = true;
            let ops = Vec::from_iter(std::iter::repeat_n(op(verb.clone()), count).chain([op(KvVerb::Set)]));
            let write = |n: usize| {
                let command = Command::Txn { datacenter: "dc1".into(), ops: ops.clone() };
                let write = asker.submit(Some(["dc1", "DC1"][n % 2]), &token, command);
                let request = overload::Request::new(Some([10, 0, 0, 1].into()), types::Str::default());
                tokio::time::timeout(Duration::from_secs(3), asker.governor().serve(request, write))
            };
            let results = futures_util::future::join_all((0..8).map(write)).await;
            let refused =
                results.iter().filter(|result| matches!(result, Ok(Err(RequestError::RateLimited(_)))));
            assert_eq!((proposals(&world, "dc1")[0], refused.count()), (passed, 8 - passed), "{verb:?}");
        }
    }
}
