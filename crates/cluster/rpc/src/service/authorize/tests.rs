//! Tests the authorization of every RPC.

use crate::{
    AccessConfig, Reader as _, Writer as _,
    envelope::{Body, Envelope},
    facts::{Needs, tests::samples},
    message::DeskRequest,
    server::Handler as _,
    service::world::{World, put},
};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use types::{
    Denial, RequestError, SecretToken, Str, Tenancy,
    acl::{AclCommand, AclGrants, AclLink, AclPolicy, AclToken, NamespaceDefaults, TokenWrite},
    command::{Command, KvOp, Writer},
    login::LoginRequest,
    prepared::{Execute, ExecuteTarget, HIDDEN_TOKEN, PreparedQuery},
    query::{Query, QueryOptions, QueryResult},
    record::Namespace,
};

fn uuid(n: u8) -> Str {
    Str::from(format!("b0000000-0000-4000-8000-0000000000{n:02x}"))
}

/// Starts `dc1` with a default-deny policy. Also returns a management token and a token with unrelated permissions.
async fn secured() -> (World, [SecretToken; 2]) {
    let world = World::start_with(AccessConfig { enabled: true, ..AccessConfig::default() }).await;
    let [all, other] = [uuid(1), uuid(2)].map(SecretToken::new);
    let service = world.dc1(0).service.clone();
    let write = async |by: &SecretToken, command| {
        service.submit(None, by, Command::Acl(Box::new(command))).await.unwrap();
    };
    let bootstrap = AclCommand::Bootstrap { accessor: uuid(3), secret: all.clone(), reset: None };
    write(&SecretToken::default(), bootstrap).await;
    let rules = "key \"other\" { policy = \"write\" } agent \"other\" { policy = \"write\" }";
    let policy = AclPolicy { id: uuid(4), name: "other".into(), rules: rules.into(), ..AclPolicy::default() };
    write(&all, AclCommand::PolicySet { policy: Box::new(policy), create: true }).await;
    let grants =
        AclGrants { policies: vec![AclLink { id: uuid(4), name: Str::default() }], ..AclGrants::default() };
    let token = AclToken { accessor: uuid(5), secret: other.clone(), grants, ..AclToken::default() };
    write(&all, AclCommand::TokenSet(Box::new(TokenWrite { token, ..TokenWrite::default() }))).await;
    (world, [all, other])
}

#[tokio::test(start_paused = true)]
async fn every_request_requires_its_permission() {
    let (world, [all, other]) = secured().await;
    let unknown = SecretToken::new(uuid(9));
    for (name, request) in samples() {
        for (who, token) in [
            ("nobody", &SecretToken::default()),
            ("an unknown token", &unknown),
            ("another", &other),
            ("all", &all),
        ] {
            let mut envelope = Envelope::from(request.clone());
            (envelope.datacenter, envelope.token) = (None, token.clone());
            let open = match envelope.body.facts().needs {
                Needs::Open => true,
                // Renewing a nonexistent session reveals nothing, so it needs no permission.
                _ => matches!(envelope.body, Body::RenewSession { .. }),
            };
            // No user token may submit the leader's internal commands.
            let own = match &envelope.body {
                Body::Submit { command, .. } => command.facts().writer == Writer::Server,
                body => body.facts().needs == Needs::Server,
            };
            let answer = world.dc1(0).service.handle(envelope).await;
            let denied = matches!(answer, Err(RequestError::PermissionDenied(_)));
            assert_eq!(denied, own || (!open && who != "all"), "{name} by {who}: {answer:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn executing_or_explaining_a_query_does_not_reveal_its_token() {
    let (world, [all, other]) = secured().await;
    let service = &world.dc1(0).service;
    let mut query = PreparedQuery { id: uuid(6), token: all.clone(), ..PreparedQuery::default() };
    query.template.kind = "name_prefix_match".into();
    query.service.service = "web".into();
    service
        .submit(None, &all, Command::PreparedQuerySet { query: Box::new(query), create: true })
        .await
        .unwrap();
    let token_seen_by = async |token: &SecretToken, explain| -> Result<String, RequestError> {
        let execution = Execute { explain, ..Execute::new(ExecuteTarget::Named("any".into())) };
        let options = QueryOptions { token: token.clone(), ..QueryOptions::default() };
        let response = service.query(Query::Execute(Box::new(execution)), options).await?;
        let QueryResult::Executed(found) = response.result else { panic!("not an execution") };
        Ok(found.query.unwrap().token.expose().to_owned())
    };
    assert_eq!(token_seen_by(&other, false).await.unwrap(), "");
    assert!(matches!(token_seen_by(&other, true).await, Err(RequestError::PermissionDenied(_))));
    assert_eq!(token_seen_by(&all, true).await.unwrap(), all.expose());

    let rules = r#"query_prefix "" { policy = "write" }"#.into();
    let policy = Box::new(AclPolicy { id: uuid(4), name: "other".into(), rules, ..AclPolicy::default() });
    service
        .submit(None, &all, Command::Acl(Box::new(AclCommand::PolicySet { policy, create: false })))
        .await
        .unwrap();
    assert_eq!(token_seen_by(&other, true).await.unwrap(), HIDDEN_TOKEN);
}

#[tokio::test(start_paused = true)]
async fn a_secondary_without_replicated_tokens_resolves_them_in_the_primary() {
    let (world, [all, other]) = secured().await;
    let (primary, follower) = (&world.dc1(0).service, &world.dc2(1).service);
    let change = async |command| primary.submit(None, &all, Command::Acl(Box::new(command))).await.unwrap();
    let write = async |token, key| follower.submit(None, token, put(key, 0)).await;
    write(&other, "other").await.unwrap();
    assert!(matches!(write(&other, "a").await, Err(RequestError::PermissionDenied(_))));
    write(&all, "a").await.unwrap();
    let options = QueryOptions { token: all.clone(), ..QueryOptions::default() };
    follower.query(Query::Autopilot, options).await.unwrap();

    let local = SecretToken::new(uuid(6));
    let token = AclToken { accessor: uuid(7), secret: local.clone(), local: true, ..AclToken::default() };
    change(AclCommand::TokenSet(Box::new(TokenWrite { token, ..TokenWrite::default() }))).await;
    change(AclCommand::TokenDelete { accessor: uuid(5) }).await;
    assert_eq!(write(&local, "other").await, Err(acl::not_found()));
    assert_eq!(write(&other, "other").await, Err(acl::not_found()));

    world.servers["dc1"].iter().for_each(|server| world.kill(server));
    write(&all, "a").await.unwrap();
    assert!(
        write(&other, "other").await.unwrap_err().to_string().contains("primary datacenter is unreachable")
    );
}

#[tokio::test(start_paused = true)]
async fn a_local_token_never_leaves_its_datacenter() {
    let (world, [all, _]) = secured().await;
    let (server, local) = (world.dc1(1), SecretToken::new(uuid(6)));
    let token = AclToken { accessor: uuid(7), secret: local.clone(), local: true, ..AclToken::default() };
    let create = AclCommand::TokenSet(Box::new(TokenWrite { token, ..TokenWrite::default() }));
    server.service.submit(None, &all, Command::Acl(Box::new(create))).await.unwrap();
    let write = async |token| server.service.submit(Some("dc2"), token, put("a", 0)).await;
    let anonymous = SecretToken::default();
    let denial = write(&anonymous).await.unwrap_err();
    assert_ne!(denial, acl::not_found());
    assert_eq!(write(&local).await, Err(denial.clone()));

    // Without its state, the server cannot tell which tokens are local.
    world.wipe(server);
    assert_eq!(write(&local).await, Err(RequestError::NoLeader));
    assert_eq!(write(&anonymous).await, Err(denial));
}

#[tokio::test(start_paused = true)]
async fn a_blocking_query_is_refused_only_when_its_own_token_lost_access() {
    let delete = Command::Kv { tenancy: Tenancy::default(), op: KvOp::Delete { key: "other".into() } };
    for (policy, write, refused) in [(8, delete, false), (4, put("hidden", 1), true)] {
        let (world, [all, other]) = secured().await;
        let service = &world.dc1(0).service;
        service.submit(None, &all, put("hidden", 0)).await.unwrap();
        let (min_index, _) = service.submit(None, &all, put("other", 0)).await.unwrap();
        let list = Query::KvList { tenancy: Tenancy::default(), prefix: Str::default() };
        let waiting =
            service.query(list, QueryOptions { token: other, min_index, ..QueryOptions::default() });
        let policy = Box::new(AclPolicy { id: uuid(policy), name: "empty".into(), ..AclPolicy::default() });
        let change = Command::Acl(Box::new(AclCommand::PolicySet { policy, create: true }));
        let (answer, done) =
            tokio::join!(waiting, service.submit(None, &all, Command::Batch(vec![change, write])));
        done.unwrap();
        assert_eq!(answer.is_err(), refused, "{answer:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_blocking_query_returns_when_a_policy_change_changes_its_result() {
    let same_keys = "key \"other\" { policy = \"read\" }";
    for (rules, rows, early) in [(ALL_KEYS, Some(2), true), ("", None, true), (same_keys, Some(1), false)] {
        let (world, [all, other]) = secured().await;
        let change = policy(4, rules, false);
        let (found, seconds) = keys_after(&world, &world.dc1(0).service, [&all, &other], change).await;
        assert_eq!((found, seconds < 2), (rows, early), "{rules}");
    }
}

fn policy(n: u8, rules: &str, create: bool) -> Command {
    let name = if n == 4 { "other".into() } else { format!("p{n}").into() };
    let policy = AclPolicy { id: uuid(n), name, rules: rules.into(), ..AclPolicy::default() };
    Command::Acl(Box::new(AclCommand::PolicySet { policy: Box::new(policy), create }))
}

/// Runs a blocking KV list query, and submits `change` to the primary datacenter a second later. Returns the number of keys listed and the
/// elapsed seconds.
async fn keys_after(
    world: &World,
    reader: &crate::Service,
    [all, token]: [&SecretToken; 2],
    change: Command,
) -> (Option<usize>, u64) {
    reader.submit(None, all, put("hidden", 0)).await.unwrap();
    let (min_index, _) = reader.submit(None, all, put("other", 0)).await.unwrap();
    let list = Query::KvList { tenancy: Tenancy::default(), prefix: Str::default() };
    let waiting =
        reader.query(list, QueryOptions { token: token.clone(), min_index, ..QueryOptions::default() });
    let begun = Instant::now();
    let (answer, done) = tokio::join!(waiting, async {
        sleep(Duration::from_millis(1100)).await;
        world.dc1(0).service.submit(None, all, change).await
    });
    done.unwrap();
    let keys = answer.ok().map(|answer| match answer.result {
        QueryResult::KvList(rows) => rows.len(),
        other => panic!("{other:?}"),
    });
    (keys, begun.elapsed().as_secs())
}

const ALL_KEYS: &str = "key_prefix \"\" { policy = \"read\" }";

#[tokio::test(start_paused = true)]
async fn a_blocking_query_follows_the_defaults_of_its_namespace() {
    let (world, [all, other]) = secured().await;
    let service = &world.dc1(0).service;
    service.submit(None, &all, policy(20, ALL_KEYS, true)).await.unwrap();
    let link = AclLink { id: uuid(20), name: Str::default() };
    for (policies, keys) in [(vec![link], 2), (vec![], 1)] {
        let acls = Some(NamespaceDefaults { policies, roles: vec![] }.to_opaque());
        let row =
            Namespace { partition: "default".into(), name: "default".into(), acls, ..Namespace::default() };
        let change = Command::NamespaceSet(Box::new(row));
        assert_eq!(keys_after(&world, service, [&all, &other], change).await, (Some(keys), 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_blocking_query_follows_any_of_many_policies() {
    let (world, [all, _]) = secured().await;
    let service = &world.dc1(0).service;
    for n in 20..40 {
        service.submit(None, &all, policy(n, "", true)).await.unwrap();
    }
    let policies = (20..40).map(|n| AclLink { id: uuid(n), name: Str::default() }).collect();
    let (grants, secret) = (AclGrants { policies, ..AclGrants::default() }, SecretToken::new(uuid(11)));
    let token = AclToken { accessor: uuid(10), secret: secret.clone(), grants, ..AclToken::default() };
    let create = AclCommand::TokenSet(Box::new(TokenWrite { token, ..TokenWrite::default() }));
    service.submit(None, &all, Command::Acl(Box::new(create))).await.unwrap();
    assert_eq!(keys_after(&world, service, [&all, &secret], policy(39, ALL_KEYS, false)).await, (Some(2), 1));
}

#[tokio::test(start_paused = true)]
async fn a_blocking_query_follows_a_token_that_only_the_primary_has() {
    let delete = Command::Acl(Box::new(AclCommand::TokenDelete { accessor: uuid(5) }));
    for (change, keys) in
        [(policy(4, ALL_KEYS, false), Some(2)), (policy(4, "", false), None), (delete, None)]
    {
        let (world, [all, other]) = secured().await;
        assert_eq!(keys_after(&world, &world.dc2(1).service, [&all, &other], change).await, (keys, 2));
    }
}

#[tokio::test(start_paused = true)]
async fn deleting_a_token_with_an_upper_case_accessor_ends_its_blocking_queries() {
    let (world, [all, _]) = secured().await;
    let service = &world.dc1(0).service;
    let change = async |command| service.submit(None, &all, Command::Acl(Box::new(command))).await.unwrap();
    let (accessor, secret) = (Str::from(uuid(10).to_uppercase()), SecretToken::new(uuid(11)));
    let token = AclToken { accessor: accessor.clone(), secret: secret.clone(), ..AclToken::default() };
    let (min_index, _) =
        change(AclCommand::TokenSet(Box::new(TokenWrite { token, ..TokenWrite::default() }))).await;
    let list = Query::KvList { tenancy: Tenancy::default(), prefix: Str::default() };
    let waiting = service.query(list, QueryOptions { token: secret, min_index, ..QueryOptions::default() });
    let (answer, _) = tokio::join!(waiting, async {
        sleep(Duration::from_secs(1)).await;
        change(AclCommand::TokenDelete { accessor }).await
    });
    assert_eq!(answer, Err(acl::not_found()));
}

#[tokio::test(start_paused = true)]
async fn requests_fail_closed_until_the_server_tasks_are_set() {
    let (world, [all, _]) = secured().await;
    let service = world.starting_leader();
    let coordinates = async || service.desk(None, &all, DeskRequest::WanCoordinates).await.err();
    assert_eq!(coordinates().await, Some(RequestError::ShuttingDown));
    let method = LoginRequest::SetMethod(Box::default());
    assert_eq!(service.login(None, &all, method).await.err(), Some(RequestError::ShuttingDown));
    assert_eq!(service.federation(None, true, &all).await.err(), Some(RequestError::ShuttingDown));

    let reset = Some(world.dc1(0).hub.load().bootstrapped_at());
    let bootstrap = AclCommand::Bootstrap { accessor: uuid(6), secret: SecretToken::new(uuid(7)), reset };
    let refused = service.submit(None, &all, Command::Acl(Box::new(bootstrap))).await.unwrap_err();
    assert_eq!(Denial::of(&refused), Some(Denial::BootstrapClosed));

    service.set_server_tasks(world.dc1(0).consensus.clone());
    assert_eq!(coordinates().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_client_asks_once_for_the_namespace_of_a_token_and_keeps_it_without_servers() {
    let (world, [all, other]) = secured().await;
    let client = world.client([1, 2, 0]);
    assert_eq!(client.token_tenancy_now(&all), None);
    assert_eq!(client.token_tenancy(&all).await, Ok(Tenancy::default()));
    assert_eq!(client.token_tenancy_now(&all), Some(Tenancy::default()));
    world.servers["dc1"].iter().for_each(|server| world.kill(server));
    sleep(Duration::from_secs(3600)).await;
    assert_eq!(client.token_tenancy_now(&all), None);
    assert_eq!(client.token_tenancy(&all).await, Ok(Tenancy::default()));
    assert_eq!(client.token_tenancy_now(&all), Some(Tenancy::default()), "only one request waits");
    assert!(client.token_tenancy(&other).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_server_forgets_the_tenancy_of_a_deleted_token() {
    let (world, [all, other]) = secured().await;
    let service = &world.dc1(0).service;
    service.submit(None, &other, put("other", 0)).await.unwrap();
    assert_eq!(service.token_tenancy_now(&other), Some(Tenancy::default()));
    let delete = AclCommand::TokenDelete { accessor: uuid(5) };
    service.submit(None, &all, Command::Acl(Box::new(delete))).await.unwrap();
    assert_eq!(service.token_tenancy_now(&other), None);
}
