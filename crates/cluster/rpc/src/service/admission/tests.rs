use crate::{
    Reader as _, Writer as _,
    envelope::{Body, Envelope},
    message::{Request, Response},
    server::{Handler as _, Origin, Standing},
    service::world::{World, put},
};
use types::{
    RequestError, SecretToken, Tenancy,
    acl::AclQuery,
    command::Command,
    entry::{ConfigEntry, Decimal, EntryBody, EntryKind, RequestLimit, RequestRates},
    error::text::{OVERLOADED, retry_seconds},
    external::{ExternalCommand, ExternalOp, ExternalQuery},
    query::{Query, QueryOptions, QueryResult},
};

/// Stores a `control-plane-request-limit` entry that allows one read and one write per 100 s.
async fn limit(service: &crate::Service, mode: &str) {
    let rates = RequestRates { read_rate: Decimal(100), write_rate: Decimal(100), ..Default::default() };
    let limit = RequestLimit { mode: mode.into(), rates, ..RequestLimit::default() };
    let body = EntryBody::RequestLimit(Box::new(limit));
    let entry = Box::new(ConfigEntry { body, ..ConfigEntry::new(EntryKind::RequestLimit, "global") });
    service
        .submit(None, &SecretToken::default(), Command::ConfigEntrySet { entry, cas: None })
        .await
        .unwrap();
}

fn read(query: Query) -> Envelope {
    Envelope::read(query, QueryOptions::default())
}

fn key() -> Query {
    Query::KvGet { tenancy: Tenancy::default(), key: "k".into() }
}

#[tokio::test(start_paused = true)]
async fn a_write_is_counted_once_and_the_entry_can_always_be_changed() {
    let world = World::start().await;
    let (client, token) = (world.client([1, 2, 0]), SecretToken::default());
    limit(&client, "enforcing").await;
    client.submit(None, &token, put("k", 1)).await.unwrap();
    let refused = client.submit(None, &token, put("k", 2)).await.unwrap_err();
    let RequestError::RateLimited(text) = &refused else { panic!("{refused}") };
    assert!(text.contains(OVERLOADED), "older agents answer 429 to this text");
    assert_eq!(retry_seconds(text), Some(100));
    assert_eq!(world.dc1(0).consensus.proposed.lock().len(), 2, "the agent tries no other server");
    // The leader does not count requests that followers forward.
    for n in [1, 2, 1] {
        world.dc1(n).service.submit(None, &token, put("k", 3)).await.unwrap();
    }
    for mode in ["permissive", "disabled"] {
        limit(&client, mode).await;
        for flags in 0..3 {
            client.submit(None, &token, put("k", flags)).await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_rate_limit_entry_with_priority_replaces_the_configured_limit() {
    use crate::limits::{Mode, Rates};
    use types::entry::{RateLimit, ServerRates};
    let world = World::start().await;
    let (client, token, leader) = (world.client([0, 1, 2]), SecretToken::default(), &world.dc1(0).service);
    let set = |priority, write_rate| {
        let config = Some(ServerRates { priority, write_rate, ..Default::default() });
        let body = EntryBody::RateLimit(Box::new(RateLimit { config, ..Default::default() }));
        let entry = Box::new(ConfigEntry { body, ..ConfigEntry::new(EntryKind::RateLimit, "global") });
        client.submit(None, &token, Command::ConfigEntrySet { entry, cas: None })
    };
    set(false, Some(Decimal(0))).await.unwrap();
    client.submit(None, &token, put("k", 1)).await.unwrap();

    set(true, Some(Decimal::ONE)).await.unwrap();
    leader.limits().set(Rates { mode: Mode::Enforcing, write: Some(0.0), ..Rates::default() });
    client.submit(None, &token, put("k", 2)).await.unwrap();
    let refused = client.submit(None, &token, put("k", 3)).await.unwrap_err();
    assert!(matches!(refused, RequestError::RateLimited(_)), "{refused}");
    client.query(key(), QueryOptions::default()).await.unwrap();

    // An operator can change the entry even while it admits no write.
    set(true, Some(Decimal(0))).await.unwrap();
    set(true, None).await.unwrap();
    client.submit(None, &token, put("k", 4)).await.unwrap();
    set(false, None).await.unwrap();
    assert!(leader.admit(true, tokio::time::Instant::now()).is_err());
}

#[tokio::test(start_paused = true)]
async fn only_what_servers_send_is_exempt() {
    let world = World::start().await;
    let service = &world.dc1(0).service;
    service.servers.set(&[world.dc1(1).at]);
    limit(service, "enforcing").await;
    let renew = || Envelope::bare(None, Body::RenewSession { tenancy: Tenancy::default(), id: "s".into() });
    let remote = || Envelope { datacenter: Some("dc1".into()), ..read(key()) };
    let (near, far, other) = (world.dc1(1).at.ip(), world.dc2(1).at.ip(), [127, 0, 9, 9].into());
    for (address, standing, request, exempt) in [
        (other, Standing::Server, read(key()), true),
        (near, Standing::Unverified, renew(), true),
        (far, Standing::Unverified, remote(), true),
        (near, Standing::Unverified, read(key()), false),
        (near, Standing::Client, renew(), false),
        (far, Standing::Client, remote(), false),
        (other, Standing::Unverified, remote(), false),
        (other, Standing::Unverified, renew(), false),
        (other, Standing::Client, read(Query::Acl(AclQuery::Resolve)), true),
        (other, Standing::Client, read(Query::Autopilot), true),
    ] {
        let origin = Origin { address, standing };
        let _first = service.handle_from(origin, request.clone()).await;
        let second = service.handle_from(origin, request.clone()).await;
        assert_eq!(!matches!(second, Err(RequestError::RateLimited(_))), exempt, "{origin:?} {request:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn older_agents_are_not_sent_a_kind_that_they_cannot_decode() {
    let world = World::start().await;
    let service = &world.dc1(0).service;
    limit(service, "permissive").await;
    let count = |result| if let QueryResult::ConfigEntries(rows) = result { rows.len() } else { panic!() };
    let list = Query::ConfigEntries { tenancy: Tenancy::default(), kind: None };
    let everywhere = Query::AllNamespaces { partition: "default".into(), query: Box::new(list.clone()) };
    for query in [Query::AllConfigEntries, list, everywhere] {
        let released = Request::Query { query: query.clone(), options: QueryOptions::default() };
        let Ok(Response::Query(older)) = service.handle(released.into()).await else { panic!("{query:?}") };
        assert_eq!(count(older.result), 0);
        let options = QueryOptions { datacenter: Some("dc1".into()), ..QueryOptions::default() };
        for asker in [&world.client([1, 2, 0]), &world.dc2(0).service] {
            assert_eq!(count(asker.query(query.clone(), options.clone()).await.unwrap().result), 1);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_checker_of_external_nodes_is_never_limited() {
    let world = World::start().await;
    let client = world.client([0, 1, 2]);
    limit(&client, "enforcing").await;
    for _ in 0..3 {
        let share = ExternalQuery::Assigned { partition: "default".into(), checker: "c".into(), known: None };
        client.query(Query::External(share), QueryOptions::default()).await.unwrap();
        let op = ExternalOp::Report { checker: "c".into(), results: Vec::new() };
        let report = Command::External(Box::new(ExternalCommand { partition: "default".into(), op }));
        client.submit(None, &SecretToken::default(), report).await.unwrap();
    }
    let token = SecretToken::default();
    client.submit(None, &token, put("k", 1)).await.unwrap();
    let release = ExternalCommand { partition: "default".into(), op: ExternalOp::Release };
    // A release changes health, so it first uses up the caller's reserve.
    let mut limited = 0;
    for _ in 0..200 {
        let answer = client.submit(None, &token, Command::External(Box::new(release.clone()))).await;
        limited += usize::from(matches!(answer, Err(RequestError::RateLimited(_))));
    }
    assert!((1..200).contains(&limited), "{limited}");
}
