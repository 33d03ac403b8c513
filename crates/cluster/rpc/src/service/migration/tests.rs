use super::*;
use crate::{
    Consensus as _, Reader as _,
    migration::SEND_TIMEOUT,
    ports::ConsulServers,
    service::world::{World, put},
};
use parking_lot::Mutex;
use tokio::time::sleep;
use types::{Tenancy, command::CommandResponse, query::QueryOptions};

const LATENCY: Duration = Duration::from_millis(100);
const SLOW: &str = "/v1/kv/slow";

/// Answers each request with this status after [`LATENCY`], and records its token.
struct Consul(u16, Mutex<Vec<SecretToken>>);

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
            Ok(HttpReply { status: self.0, headers: Vec::new(), body: "rate limit exceeded".into() })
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
    let (world, consul) = (World::start().await, Arc::new(Consul(status, Mutex::default())));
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
