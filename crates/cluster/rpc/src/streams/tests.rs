use super::{rounds::UNUSED_MAX, stream::LEASE, *};
use crate::{
    AccessConfig, Consensus as _,
    service::world::{HOLD, World, put},
};
use futures_util::{FutureExt as _, future::join_all};
use parking_lot::Mutex;
use proptest::prelude::*;
use runtime::Shutdown;
use tokio::time::{sleep, timeout};
use types::{
    PeerName, Str, Tenancy,
    acl::{AclCommand, AclGrants, AclLink, AclPolicy, AclToken, TokenWrite},
    changes::Rows,
    command::{Deregister, KvOp, Register},
    entry::{ConfigEntry, EntryBody, EntryKind},
    query::{GroupLookup, QueryResult, ServiceLookup},
    record::{HealthCheck, NodeService},
};

/// Long enough for every message to arrive.
const MOMENT: Duration = Duration::from_millis(10);
const WAIT: Duration = Duration::from_secs(60);

/// What has crossed the network.
#[derive(Clone, Copy, Default, PartialEq, Debug)]
struct Traffic {
    requests: usize,
    /// Responses with all rows of a query.
    listings: usize,
}

/// With the error of the next request, if it is to fail.
struct Counted(Arc<Service>, Mutex<Traffic>, Mutex<Option<RequestError>>);

impl Reader for Counted {
    fn query(
        &self,
        query: Query,
        options: QueryOptions,
    ) -> BoxFuture<'_, Result<QueryResponse, RequestError>> {
        self.1.lock().requests += 1;
        Box::pin(async move {
            self.2.lock().take().map_or(Ok(()), Err)?;
            let response = self.0.query(query, options).await?;
            let is_delta = matches!(&response.result, QueryResult::Changes(changes) if matches!(changes.rows, Rows::Delta { .. }));
            self.1.lock().listings += usize::from(!is_delta);
            Ok(response)
        })
    }
    fn query_now(&self, _: &Query, _: &QueryOptions) -> Option<Result<QueryResponse, RequestError>> {
        None
    }
    fn version_now(&self, _: &Query, _: &QueryOptions) -> Option<Version> {
        None
    }
}

/// A client agent of a follower, in a datacenter with ACLs.
struct Site {
    world: World,
    counted: Arc<Counted>,
    streams: Streams,
}

fn uuid(n: u8) -> Str {
    format!("b0000000-0000-4000-8000-0000000000{n:02x}").into()
}

fn root() -> SecretToken {
    SecretToken::new(uuid(1))
}

/// The token with the policy of [`grant`].
fn user() -> SecretToken {
    SecretToken::new(uuid(2))
}

const READS_ALL: &str = r#"service_prefix "" { policy = "read" } node_prefix "" { policy = "read" } key_prefix "" { policy = "read" }"#;
const READS_SOME: &str =
    r#"service "web" { policy = "read" } node "n0" { policy = "read" } key_prefix "a/1" { policy = "read" }"#;

fn grant(rules: &str, create: bool) -> Command {
    let policy =
        Box::new(AclPolicy { id: uuid(4), name: "user".into(), rules: rules.into(), ..AclPolicy::default() });
    Command::Acl(Box::new(AclCommand::PolicySet { policy, create }))
}

fn register(node: usize, name: &str, tag: &str, status: &str) -> Command {
    let (node, tags) = (format!("n{node}"), Some(vec![tag.into()]));
    let service = NodeService { id: "s".into(), service: name.into(), tags, ..NodeService::default() };
    let check = HealthCheck {
        node: node.as_str().into(),
        check_id: "c".into(),
        status: status.into(),
        ..HealthCheck::default()
    };
    Command::Register(Box::new(Register {
        node: node.into(),
        address: "10.0.0.1".into(),
        node_meta: Some([("rack".into(), tag.into())].into_iter().collect()),
        service: Some(Box::new(service)),
        checks: vec![check],
        ..Register::default()
    }))
}

fn health(name: &str, tags: &[&str], passing_only: bool) -> Query {
    let (tenancy, peer, tags) =
        (Tenancy::default(), PeerName::default(), tags.iter().map(Str::new).collect());
    Query::ServiceHealth {
        tenancy,
        peer,
        service: name.into(),
        lookup: ServiceLookup::Plain,
        tags,
        passing_only,
    }
}

fn web() -> Query {
    health("web", &[], false)
}

fn in_default_group(name: &str) -> Query {
    Query::GroupHealth(Box::new(GroupLookup { service: name.into(), ..GroupLookup::default() }))
}

fn as_user(consistency: Consistency) -> QueryOptions {
    QueryOptions { consistency, token: user(), ..QueryOptions::default() }
}

fn stale() -> QueryOptions {
    as_user(Consistency::Stale)
}

fn after(min_index: u64, consistency: Consistency) -> QueryOptions {
    QueryOptions { min_index, max_wait: Some(WAIT), ..as_user(consistency) }
}

fn rows(response: &QueryResponse) -> usize {
    response.result.row_ids().len()
}

fn agent(world: &World) -> (Arc<Counted>, Streams) {
    let client = world.client([1, 2, 0]);
    let counted = Arc::new(Counted(client.clone(), Mutex::default(), Mutex::default()));
    (counted.clone(), Streams::new(client.clone(), (counted, client), Tasks::new(Shutdown::new()), true))
}

impl Site {
    /// `web` has three instances.
    async fn start() -> Self {
        let world = World::start_with(AccessConfig { enabled: true, ..AccessConfig::default() }).await;
        let (counted, streams) = agent(&world);
        let bootstrap =
            Command::Acl(Box::new(AclCommand::Bootstrap { accessor: uuid(3), secret: root(), reset: None }));
        world.dc1(0).service.submit(None, &SecretToken::default(), bootstrap).await.unwrap();
        let site = Self { world, counted, streams };
        site.write(grant(READS_ALL, true)).await;
        let grants = AclGrants {
            policies: vec![AclLink { id: uuid(4), name: Str::default() }],
            ..AclGrants::default()
        };
        let token = AclToken { accessor: uuid(5), secret: user(), grants, ..AclToken::default() };
        site.write(Command::Acl(Box::new(AclCommand::TokenSet(Box::new(TokenWrite {
            token,
            ..TokenWrite::default()
        })))))
        .await;
        for node in 0..3 {
            site.write(register(node, "web", "v1", "passing")).await;
        }
        site
    }

    /// Writes at the leader, and returns before anything else has run.
    async fn write(&self, command: Command) -> u64 {
        self.world.dc1(0).service.submit(None, &root(), command).await.unwrap().0
    }

    /// Reads `web` until it has a stream, and returns its index.
    async fn follow(&self, options: QueryOptions) -> u64 {
        self.streams.query(web(), options.clone()).await.unwrap();
        let index = self.streams.query(web(), options).await.unwrap().meta.index;
        sleep(MOMENT).await;
        self.traffic();
        index
    }

    /// The traffic since the last call.
    fn traffic(&self) -> Traffic {
        std::mem::take(&mut self.counted.1.lock())
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_repeated_name_is_followed_and_only_while_it_is_used() {
    let site = Site::start().await;
    for query in [web(), health("none", &[], false), health("none", &[], false)] {
        site.streams.query(query, stale()).await.unwrap();
    }
    assert_eq!(site.streams.levels().streams, 0);
    site.streams.query(health("web", &["v1"], true), stale()).await.unwrap();
    sleep(UNUSED_MAX - MOMENT).await;
    assert_eq!((site.streams.levels().streams, site.world.dc1(1).hub.watchers()), (1, 1));
    sleep(2 * MOMENT).await;
    assert_eq!(
        (site.streams.levels(), site.world.dc1(1).hub.watchers()),
        (StreamLevels { streams: 0, bytes: 0 }, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn stale_reads_are_answered_without_asking_and_see_each_change() {
    let site = Site::start().await;
    site.follow(stale()).await;
    for round in 0..1000 {
        if round % 100 == 0 {
            site.write(register(3 + round / 100, "web", "v1", "passing")).await;
        }
        sleep(MOMENT).await;
        let response = site.streams.query_now(&web(), &stale()).unwrap().unwrap();
        assert!(rows(&response) == 4 + round / 100 && response.meta.last_contact < LEASE);
    }
    let Traffic { requests, listings } = site.traffic();
    assert!(requests <= 10 + 2 * 20 && listings == 0, "{requests} requests, {listings} listings");
}

#[tokio::test(start_paused = true)]
async fn a_stale_read_sees_a_write_through_the_same_agent() {
    let site = Site::start().await;
    site.follow(stale()).await;
    site.streams.submit(None, &root(), put("k", 0)).await.unwrap();
    assert!(site.streams.version_now(&web(), &stale()).is_some(), "a key is no service");
    site.streams.submit(None, &root(), register(3, "web", "v1", "passing")).await.unwrap();
    assert!(site.streams.version_now(&web(), &stale()).is_none());
    assert_eq!(rows(&site.streams.query(web(), stale()).await.unwrap()), 4);
}

#[tokio::test(start_paused = true)]
async fn concurrent_default_reads_share_a_confirmation_that_begins_after_them() {
    let (site, default) = (Site::start().await, || as_user(Consistency::Default));
    site.follow(default()).await;
    site.write(register(3, "web", "v1", "passing")).await;
    assert!(site.streams.query_now(&web(), &default()).is_none());
    let responses = join_all((0..100).map(|_| site.streams.query(web(), default()))).await;
    assert!(responses.iter().all(|response| rows(response.as_ref().unwrap()) == 4));
    assert_eq!(site.traffic(), Traffic { requests: 1, listings: 0 });
}

#[tokio::test(start_paused = true)]
async fn watchers_share_one_query_and_one_selection() {
    let site = Site::start().await;
    let (passing, mut index) = (health("web", &[], true), site.follow(as_user(Consistency::Default)).await);
    for (status, left) in [("critical", 2), ("passing", 3), ("warning", 2)] {
        let options = after(index, Consistency::Default);
        let watchers = join_all((0..100).map(|_| site.streams.query_shared(&passing, &options).unwrap()));
        let change = async {
            sleep(MOMENT).await;
            assert_eq!(site.world.dc1(1).hub.watchers(), 1);
            site.write(register(0, "web", "v1", status)).await
        };
        let (responses, written) = tokio::join!(watchers, change);
        let responses: Vec<_> = responses.into_iter().map(Result::unwrap).collect();
        assert!(
            responses
                .iter()
                .all(|one| one.meta.index == written && Arc::ptr_eq(&one.found, &responses[0].found))
        );
        assert_eq!(responses[0].found.result.row_ids().len(), left);
        index = written;
    }
    let Traffic { requests, listings } = site.traffic();
    assert!(requests <= 7 && listings == 0, "{requests} requests, {listings} listings");
    let begun = Instant::now();
    assert_eq!(
        site.streams.query(web(), after(index, Consistency::Default)).await.unwrap().meta.index,
        index
    );
    assert!((WAIT..WAIT * 9 / 8).contains(&begun.elapsed()));
}

#[tokio::test(start_paused = true)]
async fn a_busy_listing_that_nobody_reads_is_not_kept_current() {
    let site = Site::start().await;
    site.follow(stale()).await;
    for node in 3..103 {
        site.write(register(node, "web", "v1", "passing")).await;
        sleep(Duration::from_millis(1)).await;
    }
    assert!(site.traffic().requests < 5 && site.streams.query_now(&web(), &stale()).is_none());
    assert_eq!(rows(&site.streams.query(web(), stale()).await.unwrap()), 103);
    assert_eq!(site.traffic().listings, 0);
}

#[tokio::test(start_paused = true)]
async fn an_agent_notices_a_silent_server_and_resumes_on_another_without_listing() {
    let site = Site::start().await;
    let index = site.follow(stale()).await;
    site.world.silence(site.world.dc1(1));
    let written = site.write(register(3, "web", "v1", "passing")).await;
    sleep(LEASE).await;
    assert!(site.streams.query_now(&web(), &stale()).is_none());
    sleep(2 * HOLD).await;
    assert_eq!(
        site.streams.query(web(), after(index, Consistency::Stale)).await.unwrap().meta.index,
        written
    );
    assert_eq!(site.traffic().listings, 0);
}

#[tokio::test(start_paused = true)]
async fn a_watch_outlasts_a_silent_server_although_a_read_beside_it_fails() {
    for consistency in [Consistency::Stale, Consistency::Default] {
        let site = Site::start().await;
        let index = site.follow(stale()).await;
        let outage = async {
            sleep(2 * LEASE).await;
            site.world.silence(site.world.dc1(1));
            *site.counted.2.lock() = Some(RequestError::Transport { text: "timed out".into(), sent: true });
            let written = site.write(register(3, "web", "v1", "passing")).await;
            assert!(site.streams.query(web(), as_user(Consistency::Default)).await.is_err());
            written
        };
        let (watched, written) =
            tokio::join!(timeout(WAIT / 2, site.streams.query(web(), after(index, consistency))), outage);
        assert_eq!(watched.unwrap().unwrap().meta.index, written);
    }
}

#[tokio::test(start_paused = true)]
async fn the_index_of_an_empty_prefix_does_not_go_back() {
    let (site, query) =
        (Site::start().await, Query::KvList { tenancy: Tenancy::default(), prefix: "none/".into() });
    let first = site.write(put("a", 0)).await;
    assert_eq!(
        site.streams.query(query.clone(), after(first, Consistency::Default)).await.unwrap().meta.index,
        first
    );
    let second = site.write(put("b", 0)).await;
    assert_eq!(
        site.streams.query(query, after(second, Consistency::Default)).await.unwrap().meta.index,
        second
    );
}

#[tokio::test(start_paused = true)]
async fn without_servers_reads_fail_as_they_would_alone() {
    let site = Site::start().await;
    let index = site.follow(stale()).await;
    let watch = site.streams.query(web(), after(index, Consistency::Stale));
    let outage = async {
        sleep(2 * LEASE).await;
        (0..3).for_each(|n| site.world.kill(site.world.dc1(n)));
    };
    let (watched, ()) = tokio::join!(timeout(2 * HOLD, watch), outage);
    assert!(watched.unwrap().is_err());
    for options in [stale(), as_user(Consistency::Default)] {
        assert!(timeout(HOLD + LEASE, site.streams.query(web(), options)).await.unwrap().is_err());
    }
    site.traffic();
    sleep(WAIT).await;
    assert!(site.traffic().requests <= 1, "nothing is repeated");
}

#[tokio::test(start_paused = true)]
async fn without_a_leader_only_linearizable_reads_fail_and_the_distance_is_true() {
    let site = Site::start().await;
    let index = site.follow(stale()).await;
    let watch = async |consistency| {
        let begun = Instant::now();
        (
            site.streams.query(web(), after(index, consistency)).await.map(|response| response.meta.index),
            begun.elapsed() >= WAIT,
        )
    };
    let reads = async {
        sleep(2 * LEASE).await;
        site.world.elect("dc1", None);
        (0..3).for_each(|n| site.world.cut_off(site.world.dc1(n)));
        let lost = Instant::now();
        while lost.elapsed() < WAIT / 2 {
            sleep(LEASE / 4).await;
            let (least, read) = (lost.elapsed(), site.streams.query(web(), stale()));
            let meta = timeout(LEASE, read).await.unwrap().unwrap().meta;
            assert!(
                meta.last_contact >= least && (!meta.known_leader || least < LEASE),
                "{meta:?} after {least:?}"
            );
        }
        site.streams.query(web(), QueryOptions { max_stale: Some(HOLD), ..stale() }).await.err()
    };
    let (default, stale, bounded) =
        tokio::join!(watch(Consistency::Default), watch(Consistency::Stale), reads);
    assert_eq!(
        (default, stale, bounded),
        ((Err(RequestError::NoLeader), false), (Ok(index), true), Some(RequestError::NoLeader))
    );
}

#[tokio::test(start_paused = true)]
async fn a_lagging_server_without_a_leader_takes_no_rows_back() {
    let site = Site::start().await;
    site.world.cut_off(site.world.dc1(2));
    site.write(register(3, "web", "v1", "passing")).await;
    let (index, proxy) = (site.follow(stale()).await, site.streams.for_rows());
    site.world.elect("dc1", None);
    site.counted.0.servers.set(&[site.world.dc1(2).at]);
    site.world.kill(site.world.dc1(1));
    let lookups = async {
        for _ in 0..30 {
            sleep(LEASE).await;
            site.streams.query(web(), stale()).await.unwrap();
        }
    };
    let (watched, ()) =
        tokio::join!(timeout(WAIT / 2, proxy.query(web(), after(index, Consistency::Stale))), lookups);
    assert!(watched.is_err(), "{watched:?}");
}

#[tokio::test(start_paused = true)]
async fn a_stream_lists_again_in_another_log() {
    let site = Site::start().await;
    site.follow(as_user(Consistency::Default)).await;
    site.world.dc1(1).hub.set_log_id("recovered");
    for listings in [1, 0] {
        site.streams.query(web(), as_user(Consistency::Default)).await.unwrap();
        assert_eq!(site.traffic().listings, listings);
    }
}

#[tokio::test(start_paused = true)]
async fn a_thousand_agents_resume_on_another_server_without_listing() {
    let site = Site::start().await;
    let index = site.follow(stale()).await;
    let agents = Vec::from_iter((0..1000).map(|_| agent(&site.world)));
    let options = after(index, Consistency::Default);
    let watches = join_all(agents.iter().map(|(_, streams)| streams.query(web(), options.clone())));
    let restart = async {
        sleep(2 * LEASE).await;
        assert!(site.world.dc1(1).hub.watchers() >= agents.len());
        site.world.kill(site.world.dc1(1));
        site.write(register(3, "web", "v1", "passing")).await
    };
    let (watched, written) = tokio::join!(watches, restart);
    for (response, (counted, _)) in watched.into_iter().map(Result::unwrap).zip(&agents) {
        assert_eq!((rows(&response), response.meta.index, counted.1.lock().listings), (4, written, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_token_loses_its_rows_with_its_permissions() {
    let site = Site::start().await;
    let index = site.follow(stale()).await;
    site.follow(QueryOptions { token: root(), ..stale() }).await;
    let proxy = site.streams.for_rows();
    let watch_during = async |command| {
        let change = async {
            sleep(MOMENT).await;
            site.write(command).await;
        };
        let watch = timeout(2 * MOMENT, proxy.query(web(), after(index, Consistency::Default)));
        tokio::join!(watch, change)
            .0
            .unwrap()
            .map(|response| (rows(&response), response.meta.filtered_by_acls))
    };
    assert_eq!(watch_during(grant(READS_SOME, false)).await, Ok((1, true)));
    assert_eq!(
        rows(&site.streams.query_now(&web(), &QueryOptions { token: root(), ..stale() }).unwrap().unwrap()),
        3
    );
    assert!(matches!(watch_during(grant("", false)).await, Err(RequestError::PermissionDenied(_))));
    assert_eq!(watch_during(grant(READS_ALL, false)).await, Ok((3, false)));
    site.write(Command::Acl(Box::new(AclCommand::TokenDelete { accessor: uuid(5) }))).await;
    sleep(MOMENT).await;
    assert!(site.streams.query_now(&web(), &stale()).is_none());
    assert!(matches!(site.streams.query(web(), stale()).await, Err(RequestError::PermissionDenied(_))));
}

/// Whether DNS finds `name`, with the second lookup that it makes if the first finds nothing.
async fn resolves(dns: &dyn Reader, name: &str) -> bool {
    for query in [health(name, &[], false), in_default_group(name)] {
        let response = match dns.query_now(&query, &stale()) {
            Some(response) => response,
            None => dns.query(query, stale()).await,
        };
        if rows(&response.unwrap()) > 0 {
            return true;
        }
    }
    false
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_missing_names_reaches_no_server_unless_a_group_may_have_them() {
    let site = Site::start().await;
    let dns = site.streams.for_dns();
    for n in 0..5000 {
        assert!(!resolves(&*dns, &format!("none-{}", n % 2000)).await);
    }
    assert!(site.traffic().requests <= 5 && site.streams.levels().streams == 1);
    site.write(register(3, "None-7", "v1", "passing")).await;
    sleep(MOMENT).await;
    assert!(resolves(&*dns, "none-7").await && !resolves(&*dns, "none-8").await);
    assert_eq!(site.traffic().listings, 1);

    let mut group = ConfigEntry::new(EntryKind::SamenessGroup, "all");
    let EntryBody::SamenessGroup(body) = &mut group.body else { panic!("no group") };
    (body.default_for_failover, body.include_local) = (true, true);
    body.members.push(Default::default());
    body.members[0].peer = "other".into();
    site.write(Command::ConfigEntrySet { entry: Box::new(group), cas: None }).await;
    sleep(MOMENT).await;
    site.traffic();
    for n in 0..10 {
        assert!(!resolves(&*dns, &format!("none-{}", 10 + n % 2)).await);
    }
    assert_eq!((site.traffic().requests, site.streams.levels().streams), (20, 0));
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_watches_leaves_room_for_others() {
    let site = Site::start().await;
    let (governor, streams) = (site.counted.0.governor(), &site.streams);
    let watch = |host: u8, name: String| {
        let options = QueryOptions { max_wait: Some(MOMENT), ..after(u64::MAX, Consistency::Stale) };
        let request = overload::Request::new(Some([10, 0, 0, host].into()), Str::default());
        governor
            .serve(request, async move { streams.query(health(&name, &[], false), options).await.unwrap() })
    };
    join_all((0..4200).map(|n| watch(1, format!("s{n}")))).await;
    assert_eq!(streams.levels(), StreamLevels { streams: 4096, bytes: 64 << 20 });
    watch(2, "web".into()).await;
    assert_eq!(streams.levels().streams, 4097);
}

#[test]
fn rows_that_do_not_fit_are_not_followed() {
    let table = Table::new(0);
    let key = |name| Key { listing: health(name, &[], false), datacenter: None, token: user() };
    assert!(table.join(&key("a"), true).is_some() && table.join(&key("b"), true).is_some());
    assert!(table.resize(&key("a"), 20 << 20, true) && !table.resize(&key("b"), 5 << 20, true));
    assert!(table.resize(&key("a"), 30 << 20, false) && !table.resize(&key("a"), 32 << 20, false));
    table.mark_unfit(&key("a"));
    table.remove(&key("a"));
    table.mark_asked(&key("a"));
    assert!(
        table.join(&key("a"), true).is_none()
            && table.levels() == StreamLevels { streams: 1, bytes: 16 << 10 }
    );
}

const NAMES: [&str; 3] = ["web", "Web", "db"];

fn step() -> impl Strategy<Value = Option<Command>> {
    let pick = |all: &'static [&'static str]| prop::sample::select(all);
    let key = || pick(&["a/1", "a/2", "a/1/x", "b"]);
    let kv = |op| Some(Command::Kv { tenancy: Tenancy::default(), op });
    prop_oneof![
        5 => (0..4_usize, pick(&NAMES), pick(&["v1", "V2"]), pick(&["passing", "warning", "critical"]))
            .prop_map(|(node, name, tag, status)| Some(register(node, name, tag, status))),
        2 => (0..4).prop_map(|n| Some(Command::Deregister(Deregister { node: format!("n{n}").into(), ..Deregister::default() }))),
        3 => (key(), 0..3_u64).prop_map(|(key, flags)| Some(put(key, flags))),
        1 => key().prop_map(move |key| kv(KvOp::Delete { key: key.into() })),
        1 => Just(Some(Command::ReapTombstones { up_to: u64::MAX })),
        1 => pick(&[READS_ALL, READS_SOME]).prop_map(|rules| Some(grant(rules, false))),
        // The agent moves to another server.
        1 => Just(None),
    ]
}

fn reads() -> Vec<(Query, QueryOptions)> {
    let (tenancy, plain) = (Tenancy::default, || as_user(Consistency::Default));
    let catalog = |lookup| Query::ServiceNodes {
        tenancy: tenancy(),
        peer: PeerName::default(),
        service: "db".into(),
        lookup,
        tags: vec!["v2".into()],
    };
    vec![
        (web(), plain()),
        (health("web", &["v1"], true), plain()),
        (health("db", &[], false), QueryOptions { node_meta: vec![("rack".into(), "v1".into())], ..plain() }),
        (web(), QueryOptions { filter: Some(r#"Node.Node != "n1""#.into()), ..plain() }),
        (catalog(ServiceLookup::Plain), QueryOptions { filter: Some(r#"Node != "n0""#.into()), ..plain() }),
        (catalog(ServiceLookup::Connect), plain()),
        (Query::KvList { tenancy: tenancy(), prefix: "a/".into() }, plain()),
        (Query::KvKeys { tenancy: tenancy(), prefix: "a/".into(), separator: "/".into() }, plain()),
    ]
}

#[tokio::test(start_paused = true)]
async fn a_blocking_query_is_denied_only_if_the_leader_denies_it() {
    let site = Site::start().await;
    for rules in [READS_ALL, READS_SOME, ""] {
        site.write(grant(rules, false)).await;
        sleep(MOMENT).await;
        for (query, options) in reads() {
            let options = QueryOptions { min_index: 1, max_wait: Some(MOMENT), ..options };
            let expected = site.world.dc1(0).service.query(query.clone(), options.clone()).await;
            let response = site.streams.query(query.clone(), options).await;
            assert_eq!(response.err(), expected.err(), "{query:?} with {rules:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    #[test]
    fn an_agent_answers_as_the_leader_does(steps in prop::collection::vec((step(), 0..8_u8), 1..30)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let site = Site::start().await;
            let (leader, dns) = (&site.world.dc1(0).service, site.streams.for_dns());
            // Reaping raises the index of a prefix without waking anyone.
            let is_reaped = steps.iter().any(|(command, _)| matches!(command, Some(Command::ReapTombstones { .. })));
            for (command, reader) in steps {
                match command {
                    Some(reap @ Command::ReapTombstones { .. }) => drop(site.world.dc1(0).consensus.propose(reap).await),
                    Some(command) => drop(site.write(command).await),
                    None => site.counted.0.servers.rebalance(),
                }
                // Some changes go unread, a default read follows its write at once, and a stale one after a moment.
                let consistency = match reader {
                    0 | 1 => continue,
                    2..=4 => Consistency::Default,
                    _ => sleep(MOMENT).map(|()| Consistency::Stale).await,
                };
                for (query, options) in reads() {
                    let expected = leader.query(query.clone(), options.clone()).await.unwrap();
                    let response = site.streams.for_rows().query(query.clone(), QueryOptions { consistency, ..options.clone() }).await.unwrap();
                    assert_eq!(response.result, expected.result, "{query:?}");
                    assert!(response.meta.index == expected.meta.index || (consistency == Consistency::Stale && is_reaped) || is_empty(&expected.result), "{query:?}");
                    let options = QueryOptions { consistency, ..options };
                    let shared = site.streams.query(query.clone(), options).await.unwrap();
                    assert!(shared.meta.index == expected.meta.index || consistency == Consistency::Stale, "{query:?}");
                    assert_eq!((shared.meta.filtered_by_acls, shared.result), (expected.meta.filtered_by_acls, expected.result), "{query:?}");
                }
                for name in ["web", "db", "none"].into_iter().filter(|_| consistency == Consistency::Stale) {
                    let expected = leader.query(health(name, &[], false), stale()).await.unwrap();
                    assert_eq!(resolves(&*dns, name).await, rows(&expected) > 0, "{name}");
                }
            }
        });
    }
}
