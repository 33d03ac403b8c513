use super::*;
use crate::{
    Consensus as _, Reader as _,
    migration::SEND_TIMEOUT,
    ports::ConsulServers,
    service::world::{World, key_op, put},
};
use parking_lot::Mutex;
use tokio::time::sleep;
use types::{
    Tenancy,
    acl::TokenWrite,
    changes::ChangesQuery,
    command::CommandResponse,
    query::{QueryOptions, TxnRead},
    txn::{KvVerb, RowVerb},
};

const LATENCY: Duration = Duration::from_millis(100);
const SLOW: &str = "/v1/kv/slow";

/// Answers each request with this status or error after [`LATENCY`], and records its token.
struct Consul(Result<u16, RequestError>, Mutex<Vec<SecretToken>>);

impl ConsulServers for Consul {
    fn send<'a>(
        &'a self,
        token: &'a SecretToken,
        call: &'a HttpCall,
        wait: Duration,
    ) -> BoxFuture<'a, Result<HttpReply, RequestError>> {
        self.1.lock().push(token.clone());
        Box::pin(async move {
            // The slowest attempt is the last one.
            let is_slow = call.path == SLOW && self.1.lock().len() == 19;
            sleep(if is_slow { SEND_TIMEOUT } else { LATENCY + wait }).await;
            Ok(HttpReply { status: self.0.clone()?, headers: Vec::new(), body: "rate limit exceeded".into() })
        })
    }

    /// No bridge runs.
    fn copied<'a>(
        &'a self,
        _: &'a SecretToken,
        _: &'a HttpCall,
        _: &'a HttpReply,
        _: &'a Store,
    ) -> BoxFuture<'a, ()> {
        Box::pin(std::future::pending())
    }
}

async fn start(status: u16) -> (World, Arc<Consul>) {
    start_with(Ok(status)).await
}

async fn start_with(answer: Result<u16, RequestError>) -> (World, Arc<Consul>) {
    let (world, consul) = (World::start().await, Arc::new(Consul(answer, Mutex::default())));
    for server in world.servers.values().flatten() {
        server
            .service
            .set_migration(Migration { bridge: SecretToken::new("bridge"), consul: Some(consul.clone()) });
    }
    (world, consul)
}

async fn ask(service: &Service, request: MigrationRequest) -> Result<MigrationAnswer, RequestError> {
    service.migrate(None, &SecretToken::new("caller"), request).await
}

fn call(effect: Effect) -> MigrationRequest {
    let (method, path) = ("PUT".into(), "/v1/kv/k".into());
    MigrationRequest::Forward(Box::new(HttpCall { method, path, query: "".into(), body: "".into(), effect }))
}

async fn begin(world: &World) {
    let begun = ask(&world.dc1(1).service, MigrationRequest::Finish { allow_loss: false }).await;
    assert_eq!(begun, Ok(MigrationAnswer::Phase(Phase::Finishing)));
}

async fn seal(world: &World) {
    world.dc1(0).consensus.propose(Command::Migration(MigrationCommand::Seal("r".into()))).await.unwrap();
}

/// Commits an empty snapshot, and returns whether that has ended the migration.
async fn commit(world: &World) -> bool {
    let data = catalog::snapshot::Writer::of_state(Store::new()).flatten().collect();
    let take_over = Command::Migration(MigrationCommand::TakeOver { id: "r".into(), chunks: 1 });
    world.dc1(0).consensus.propose(Command::RestoreChunk { id: "r".into(), at: 0, data }).await.unwrap();
    matches!(world.dc1(0).consensus.propose(take_over).await, Ok((_, CommandResponse::Ok)))
}

async fn take_over(world: &World, after: Duration) {
    sleep(after).await;
    seal(world).await;
    assert!(commit(world).await);
}

#[tokio::test(start_paused = true)]
async fn exactly_one_of_the_bridge_and_other_callers_may_write() {
    let (world, _) = start(200).await;
    let client = world.client([2, 1, 0]);
    let may = async |token| {
        let token = SecretToken::new(token);
        let query = Query::KvGet { tenancy: Tenancy::default(), key: "k".into() };
        let read =
            client.query(query, QueryOptions { token: token.clone(), ..QueryOptions::default() }).await;
        (read.is_ok(), client.submit(None, &token, put("k", 1)).await.is_ok())
    };
    assert_eq!(
        [may("bridge").await, may("other").await, may("").await],
        [(true, true), (false, false), (false, false)]
    );
    begin(&world).await;
    assert_eq!([may("bridge").await, may("other").await], [(true, false), (false, false)]);
    take_over(&world, Duration::ZERO).await;
    assert_eq!([may("bridge").await, may("other").await], [(true, false), (true, true)]);
}

#[tokio::test(start_paused = true)]
async fn no_answer_of_consul_counts_after_the_take_over() {
    let read = |blocks| Effect::Read { is_stale: false, blocks };
    for (effect, status, expected) in [
        (Effect::Write, 200, Err(RequestError::Unknown)),
        (Effect::Write, 500, Err(RequestError::Unknown)),
        (Effect::Write, 403, Ok(MigrationAnswer::NotForwarded)),
        (Effect::Write, 503, Ok(MigrationAnswer::NotForwarded)),
        (Effect::Renewal, 200, Ok(MigrationAnswer::NotForwarded)),
        (read(None), 200, Ok(MigrationAnswer::NotForwarded)),
        (read(Some(None)), 200, Ok(MigrationAnswer::NotForwarded)),
    ] {
        let (world, consul) = start(status).await;
        let (client, began) = (world.client([2, 1, 0]), Instant::now());
        begin(&world).await;
        let (answer, ()) = tokio::join!(ask(&client, call(effect)), take_over(&world, LATENCY / 2));
        assert_eq!(answer, expected, "{effect:?}");
        assert!(began.elapsed() < 2 * LATENCY, "{effect:?} has waited");
        assert_eq!(ask(&client, call(effect)).await, Ok(MigrationAnswer::NotForwarded));
        assert_eq!(*consul.1.lock(), [SecretToken::new("caller")]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_without_an_answer_is_repeated_after_the_take_over_only_if_it_was_not_sent() {
    for (error, expected) in [
        (RequestError::Unknown, Err(RequestError::Unknown)),
        (RequestError::NoServers, Ok(MigrationAnswer::NotForwarded)),
    ] {
        let (world, _) = start_with(Err(error)).await;
        begin(&world).await;
        let write = ask(&world.dc1(0).service, call(Effect::Write));
        assert_eq!(tokio::join!(write, take_over(&world, LATENCY / 2)).0, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn the_phase_is_read_again_after_a_failed_confirmation_of_the_leader() {
    let (world, _) = start(200).await;
    let (leader, token) = (&world.dc1(0).service, SecretToken::default());
    *world.dc1(0).consensus.read_error.lock() = Some(RequestError::NoLeader);
    let phase = leader.migrate_here(leader.server.as_ref().unwrap(), &token, MigrationRequest::Phase).await;
    assert_eq!(phase, Ok(MigrationAnswer::Phase(Phase::Forwarding)));
    assert_eq!(*world.dc1(0).consensus.read_error.lock(), None);
}

#[tokio::test(start_paused = true)]
async fn a_frozen_consul_holds_a_write_only_while_finishing() {
    let (world, _) = start(503).await;
    let (client, began) = (world.client([2, 1, 0]), Instant::now());
    let is_refused = async || matches!(ask(&client, call(Effect::Write)).await, Ok(MigrationAnswer::Forwarded(reply)) if reply.status == 503);
    assert!(is_refused().await && began.elapsed() < HELD_WRITE_INTERVAL);
    begin(&world).await;
    assert!(is_refused().await && began.elapsed() >= HELD_WRITE_TIMEOUT);
    let (answer, ()) =
        tokio::join!(ask(&client, call(Effect::Write)), take_over(&world, HELD_WRITE_TIMEOUT / 2));
    assert_eq!(answer, Ok(MigrationAnswer::NotForwarded));
}

/// Consul applies a write at the end of its latency. The snapshot is taken with the seal, so it has the write only if that comes later.
#[tokio::test(start_paused = true)]
async fn an_acknowledged_write_is_in_the_snapshot_that_takes_over() {
    let moments = [LATENCY / 4, LATENCY / 2, 2 * LATENCY, 3 * LATENCY];
    for (at, sealed) in moments.into_iter().enumerate() {
        for committed in moments.into_iter().skip(at + 1) {
            let (world, _) = start(200).await;
            let client = world.client([2, 1, 0]);
            begin(&world).await;
            let (answer, is_taken) = tokio::join!(ask(&client, call(Effect::Write)), async {
                sleep(sealed).await;
                seal(&world).await;
                sleep(committed.saturating_sub(sealed)).await;
                commit(&world).await
            });
            let expected = match (sealed < LATENCY, committed < LATENCY) {
                (true, true) => (false, true),
                (true, false) => (true, false),
                (false, _) => (true, true),
            };
            assert_eq!(
                (answer.is_ok(), is_taken),
                expected,
                "sealed at {sealed:?}, committed at {committed:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_from_another_datacenter_is_held_as_long_as_a_local_one() {
    let (world, _) = start(503).await;
    begin(&world).await;
    let (token, remote) = (SecretToken::new("caller"), &world.servers["dc2"][0].service);
    let held = async |effect| remote.migrate(Some("dc1"), &token, call(effect)).await;
    let late = HELD_WRITE_TIMEOUT.saturating_sub(HELD_WRITE_INTERVAL);
    let (write, renewal, ()) =
        tokio::join!(held(Effect::Write), held(Effect::Renewal), take_over(&world, late));
    assert_eq!([write, renewal], [const { Ok(MigrationAnswer::NotForwarded) }; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_write_that_is_held_to_the_end_has_a_known_outcome() {
    let (world, consul) = start(503).await;
    begin(&world).await;
    let (method, path) = ("PUT".into(), SLOW.into());
    let call = HttpCall { method, path, query: "".into(), body: "".into(), effect: Effect::Write };
    let (token, began) = (SecretToken::new("caller"), Instant::now());
    let answer = world.servers["dc2"][0]
        .service
        .migrate(Some("dc1"), &token, MigrationRequest::Forward(call.into()))
        .await;
    assert!(matches!(answer, Ok(MigrationAnswer::Forwarded(HttpReply { status: 503, .. }))), "{answer:?}");
    assert!(consul.1.lock().len() == 19 && began.elapsed() > HELD_WRITE_TIMEOUT + SEND_TIMEOUT / 2);
}

#[tokio::test(start_paused = true)]
async fn finish_does_not_begin_during_a_restore() {
    let (world, _) = start(200).await;
    let chunk = Command::RestoreChunk { id: "r".into(), at: 0, data: "".into() };
    world.dc1(0).consensus.propose(chunk).await.unwrap();
    let begun = ask(&world.dc1(1).service, MigrationRequest::Finish { allow_loss: false }).await;
    assert_eq!(begun, Err(RequestError::Refused(RESTORING.into())));
    world.dc1(0).consensus.propose(Command::RestoreAbort).await.unwrap();
    begin(&world).await;
}

fn node_op(verb: RowVerb) -> TxnOp {
    TxnOp::Node { verb, node: Box::default() }
}

#[test]
fn forwarding_leaves_logins_and_transactions_that_only_read_keys_to_consul_too() {
    let acl = |change| Command::Acl(Box::new(change));
    let token = |purpose| acl(AclCommand::TokenSet(TokenWrite { purpose, ..TokenWrite::default() }.into()));
    let txn = |op| Command::Txn { datacenter: "dc1".into(), ops: vec![op] };
    for (command, expected) in [
        (Command::Noop, [false; 2]),
        (put("k", 1), [true; 2]),
        (Command::Batch(vec![Command::Noop, put("k", 1)]), [true; 2]),
        (txn(key_op(KvVerb::Set)), [true; 2]),
        (txn(key_op(KvVerb::Get)), [false, true]),
        (txn(node_op(RowVerb::Set)), [false; 2]),
        (
            acl(AclCommand::Bootstrap { accessor: "a".into(), secret: SecretToken::new("s"), reset: None }),
            [false; 2],
        ),
        (acl(AclCommand::Logout { accessor: "a".into() }), [false, true]),
        (token(TokenPurpose::Login), [false, true]),
        (token(TokenPurpose::Create), [true; 2]),
        (acl(AclCommand::TokenDelete { accessor: "a".into() }), [true; 2]),
    ] {
        assert_eq!(
            [false, true].map(|forwards| is_owned_by_consul(&command, forwards)),
            expected,
            "{command:?}"
        );
    }
}

#[test]
fn keys_are_read_in_consul_in_every_form_of_query() {
    let key = Query::KvGet { tenancy: Tenancy::default(), key: "k".into() };
    for (query, op, expected) in
        [(key, key_op(KvVerb::Get), true), (Query::Usage, node_op(RowVerb::Get), false)]
    {
        for form in [
            Query::Txn(TxnRead(vec![op])),
            Query::Changes(
                ChangesQuery { listing: query.clone(), since: 1, epoch: None, relist: false }.into(),
            ),
            Query::Merged(query.clone().into()),
            Query::AllNamespaces { partition: "".into(), query: query.clone().into() },
            query,
        ] {
            assert_eq!(is_read_in_consul(&form), expected, "{form:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn servers_are_exempt_and_nobody_else_restores_once_finish_has_begun() {
    let (world, _) = start(200).await;
    let secret = AclCommand::ServerSecret(SecretToken::new("server"));
    world.dc1(0).consensus.propose(Command::Acl(secret.into())).await.unwrap();
    let service = &world.dc1(0).service;
    let check = |token, command| {
        service.check_owner(service.server.as_ref().unwrap(), &SecretToken::new(token), &command)
    };
    let restore = || Command::RestoreCommit { id: "r".into(), chunks: 1 };
    let refused = |why: &'static str| Err(RequestError::Refused(why.into()));

    assert_eq!(
        [check("server", put("k", 1)), check("other", Command::Noop), check("other", restore())],
        [const { Ok(()) }; 3]
    );
    let sessions = Query::Sessions { tenancy: Tenancy::default() };
    assert_eq!(
        service.check_reader(&world.dc1(0).hub.load(), &SecretToken::new("server"), &sessions),
        Ok(())
    );
    let node = types::command::Register { node: "new".into(), ..Default::default() };
    assert_eq!(check("other", Command::Register(node.into())), Err(service.forwarded()));

    begin(&world).await;
    assert_eq!([check("server", restore()), check("other", restore())], [Ok(()), refused(RESTORE_REFUSAL)]);
}

#[tokio::test(start_paused = true)]
async fn without_consuls_addresses_writes_are_refused_and_reads_answered() {
    let world = World::start().await;
    for server in world.servers.values().flatten() {
        server.service.set_migration(Migration { bridge: SecretToken::new("bridge"), consul: None });
    }
    let client = world.client([2, 1, 0]);
    let written = client.submit(None, &SecretToken::new("other"), put("k", 1)).await;
    assert_eq!(written.err(), Some(RequestError::Refused(REFUSAL.into())));
    let query = Query::KvGet { tenancy: Tenancy::default(), key: "k".into() };
    client.query(query, QueryOptions::default()).await.unwrap();
    assert_eq!(ask(&client, MigrationRequest::Phase).await, Ok(MigrationAnswer::Phase(Phase::Refusing)));
    assert_eq!(ask(&client, call(Effect::Write)).await, Ok(MigrationAnswer::NotForwarded));

    let service = &world.dc1(0).service;
    service.set_migration(Migration { bridge: SecretToken::default(), consul: None });
    assert_eq!(ask(service, MigrationRequest::Phase).await, Ok(MigrationAnswer::Phase(Phase::None)));
}

#[tokio::test(start_paused = true)]
async fn the_leader_is_woken_by_finish_and_says_why_it_takes_longer() {
    let (world, _) = start(200).await;
    let leader = &world.dc1(0).service;
    let began = leader.finish_began();
    leader.set_finish_delay(Some("no snapshot".into()));
    assert_eq!(ask(leader, MigrationRequest::Phase).await, Ok(MigrationAnswer::Phase(Phase::Forwarding)));
    assert!(!began.has_changed().unwrap());
    let answer = ask(leader, MigrationRequest::Finish { allow_loss: false }).await;
    assert_eq!(answer, Ok(MigrationAnswer::Retrying("no snapshot".into())));
    assert!(began.has_changed().unwrap());
}
