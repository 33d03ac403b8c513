//! Tests the catalog watcher against a fake agent, with paused time.

mod peering;

use super::*;
use crate::fallback::table::tests::{find, handler, lead};
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};
use tokio::sync::watch::Sender;

/// A fake agent with responses keyed by path and filter. A change wakes blocking queries.
struct Fake {
    answers: Mutex<HashMap<String, (u16, String)>>,
    index: Sender<u64>,
    reachable: AtomicBool,
    reconnected: AtomicUsize,
    requested: AtomicUsize,
}

impl AgentApi for Fake {
    fn get<'a>(
        &'a self,
        path: &'a str,
        query: &'a [(&'static str, String)],
        _limit: Duration,
    ) -> BoxFuture<'a, Result<Reply, String>> {
        Box::pin(async move {
            let value = |name| query.iter().find(|(n, _)| *n == name).map(|(_, v)| v.as_str());
            let index: u64 = value("index").unwrap_or("0").parse().unwrap();
            let mut now = self.index.subscribe();
            self.requested.fetch_add(1, Relaxed);
            if self.reachable.load(Relaxed) && index > 0 {
                let wait = value("wait").unwrap().trim_end_matches("ms").parse().unwrap();
                let moved = now.wait_for(|i| *i > index);
                let _ = tokio::time::timeout(Duration::from_millis(wait), moved).await;
            }
            if !self.reachable.load(Relaxed) {
                return Err("refused".to_owned());
            }
            let key = match (value("filter"), value("peer")) {
                (Some(filter), _) => format!("{path}?{filter}"),
                (_, Some(peer)) => format!("{path}?peer={peer}"),
                _ => path.to_owned(),
            };
            let index = *self.index.borrow();
            let (status, body) =
                self.answers.lock().get(&key).cloned().unwrap_or((500, "not built yet".to_owned()));
            Ok(Reply { status, index, body: body.into() })
        })
    }
    fn reconnected(&self) {
        self.reconnected.fetch_add(1, Relaxed);
    }
}

impl Fake {
    fn set(&self, path: &str, body: &str) {
        self.answers.lock().insert(path.to_owned(), (200, body.to_owned()));
        self.index.send_modify(|i| *i += 1);
    }
    fn reach(&self, yes: bool) {
        self.reachable.store(yes, Relaxed);
        self.index.send_modify(|i| *i += 1);
    }
}

fn start() -> (Arc<Fake>, Gateway, Tasks) {
    start_with(false)
}

fn start_with(has_routes: bool) -> (Arc<Fake>, Gateway, Tasks) {
    let fake = Arc::new(Fake {
        answers: Mutex::default(),
        index: Sender::new(1),
        reachable: AtomicBool::new(true),
        reconnected: AtomicUsize::new(0),
        requested: AtomicUsize::new(0),
    });
    fake.set("/v1/agent/self", r#"{"Config":{"Datacenter":"dc1"},"DebugConfig":{"DNSDomain":"consul."}}"#);
    fake.set("/v1/catalog/services", r#"{"consul":[],"web":["a"],"web-sidecar-proxy":[]}"#);
    fake.set(
        "/v1/health/service/consul",
        r#"[{"Node":{"Node":"s1","Address":"10.0.0.1"},"Service":{"Address":"","Port":8300},"Checks":null}]"#,
    );
    let seed = RngSeed::fixed(7);
    let (gateway, tasks) = (Gateway::default(), Tasks::new(Shutdown::new()));
    let watcher = CatalogWatcher::new(
        fake.clone(),
        gateway.metrics.clone(),
        true,
        BTreeSet::new(),
        tasks.clone(),
        seed,
    );
    let (published, shutdown) = (gateway.table.clone(), tasks.shutdown().clone());
    tasks.spawn("follower", async move {
        let publish = |table| {
            *published.lock() = Some(table);
            std::future::ready(Ok(()))
        };
        tokio::select! {
            () = watcher.run(has_routes, publish) => {}
            () = shutdown.wait() => {}
        }
    });
    (fake, gateway, tasks)
}

/// The watcher's published output.
#[derive(Default)]
struct Gateway {
    table: Arc<Mutex<Option<Table>>>,
    metrics: Arc<Metrics>,
}

impl Gateway {
    fn is_ready(&self) -> bool {
        self.table.lock().is_some()
    }

    fn with_table<T>(&self, look: impl FnOnce(&Table) -> Option<T>) -> Option<T> {
        self.table.lock().as_ref().and_then(look)
    }
}

fn hosts(gateway: &Gateway, name: &str) -> Option<Vec<String>> {
    gateway.with_table(|table| lead(table, name)).map(|(_, hosts)| hosts)
}

async fn until(what: &str, mut done: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(600);
    while !done() {
        assert!(Instant::now() < deadline, "in vain: {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

const ENDPOINTS: &str = r#"[
  {"Node":{"Address":"10.0.0.5"},"Service":{"Address":"10.0.0.7","Port":21000},"Checks":[{"Status":"passing"}]},
  {"Node":{"Address":"10.0.0.8"},"Service":{"Address":"","Port":21000},"Checks":[{"Status":"warning"}]},
  {"Node":{"Address":"10.0.0.9"},"Service":{"Address":"","Port":21000},"Checks":[{"Status":"critical"}]}]"#;

#[tokio::test(start_paused = true)]
async fn servers_first_then_services_then_other_datacenters() {
    let (fake, gateway, tasks) = start();
    until("servers", || hosts(&gateway, "s1.server.dc1.consul").is_some()).await;
    until("ready", || gateway.is_ready()).await;

    fake.set("/v1/health/connect/web", ENDPOINTS);
    fake.set("/v1/health/connect/web-sidecar-proxy", "[]");
    fake.set("/v1/connect/ca/roots", r#"{"TrustDomain":"ab.consul","Roots":[]}"#);
    let web = "web.default.dc1.internal.ab.consul";
    until("web", || hosts(&gateway, web).is_some()).await;
    assert_eq!(hosts(&gateway, web).unwrap(), ["10.0.0.7", "10.0.0.8"]);

    // Define a subset. The agent evaluates its filter, and `OnlyPassing` also excludes the instance that has a warning.
    fake.set("/v1/health/connect/web?Service.Meta.v == \"1\"", ENDPOINTS);
    fake.set(
        "/v1/config/service-resolver",
        r#"[{"Kind":"service-resolver","Name":"web","Subsets":{"v1":{"Filter":"Service.Meta.v == \"1\"","OnlyPassing":true}}}]"#,
    );
    let v1 = format!("v1.{web}");
    until("v1", || hosts(&gateway, &v1) == Some(vec!["10.0.0.7".to_owned()])).await;

    fake.set(
        "/v1/internal/federation-states/mesh-gateways",
        r#"{"dc1":[],"dc2":[
          {"Node":{},"Service":{"Address":"10.2.0.1","Port":1,"Meta":{"consul-wan-federation":"1"},
            "TaggedAddresses":{"wan":{"Address":"198.51.100.2","Port":9100}}},"Checks":[{"Status":"passing"}]},
          {"Node":{},"Service":{"Address":"10.2.0.2","Port":1},"Checks":[{"Status":"critical"}]}],"dc3":null}"#,
    );
    until("dc2", || hosts(&gateway, "server.dc2.consul").is_some()).await;
    assert_eq!(hosts(&gateway, "x.default.dc2.internal.ab.consul").unwrap(), ["198.51.100.2"]);
    assert_eq!(hosts(&gateway, "server.dc3.consul"), Some(vec![]));

    fake.set("/v1/catalog/services", "{}");
    until("web is gone", || hosts(&gateway, web).is_none()).await;
    tasks.shutdown().trigger();
    assert!(tasks.join(Duration::from_secs(1)).await);
}

#[tokio::test(start_paused = true)]
async fn the_last_table_is_kept_while_the_agent_is_down() {
    let (fake, gateway, _tasks) = start();
    until("ready", || gateway.is_ready()).await;
    fake.reach(false);
    until("it is noticed", || gateway.metrics.agent_away.load(Relaxed) == 1).await;
    let requested = fake.requested.load(Relaxed);
    tokio::time::sleep(Duration::from_secs(120)).await;
    let attempts = fake.requested.load(Relaxed) - requested;
    assert!((30..200).contains(&attempts), "five reads back off to 4-8 s: {attempts}");
    assert_eq!(hosts(&gateway, "server.dc1.consul").unwrap(), ["10.0.0.1"]);
    fake.set(
        "/v1/health/service/consul",
        r#"[{"Node":{"Node":"s2","Address":"10.0.0.2"},"Service":{"Port":8300}}]"#,
    );
    assert_eq!(fake.reconnected.load(Relaxed), 0);
    fake.reach(true);
    until("the new server", || hosts(&gateway, "server.dc1.consul") == Some(vec!["10.0.0.2".to_owned()]))
        .await;
    assert_eq!((fake.reconnected.load(Relaxed), gateway.metrics.agent_away.load(Relaxed)), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn more_services_than_connections_take_turns() {
    let (fake, gateway, _tasks) = start();
    let names: Vec<String> = (0..300).map(|n| format!("s{n}")).collect();
    let all: Vec<String> = names.iter().map(|n| format!("\"{n}\":[]")).collect();
    for n in &names {
        fake.set(&format!("/v1/health/connect/{n}"), ENDPOINTS);
    }
    fake.set("/v1/connect/ca/roots", r#"{"TrustDomain":"ab.consul"}"#);
    fake.set("/v1/catalog/services", &format!("{{{}}}", all.join(",")));
    until("all", || {
        names.iter().all(|n| hosts(&gateway, &format!("{n}.default.dc1.internal.ab.consul")).is_some())
    })
    .await;
    // A change to one service is seen quickly, although most queries are waiting for a connection.
    fake.set("/v1/health/connect/s299", "[]");
    let changed = Instant::now();
    until("the change", || {
        hosts(&gateway, "s299.default.dc1.internal.ab.consul").is_some_and(|h| h.is_empty())
    })
    .await;
    assert!(changed.elapsed() < Duration::from_secs(8), "{:?}", changed.elapsed());
}

#[tokio::test(start_paused = true)]
async fn failed_queries_do_not_replace_earlier_routes() {
    let (fake, gateway, _tasks) = start_with(true);
    for (path, body) in [
        ("/v1/connect/ca/roots", r#"{"TrustDomain":"ab.consul"}"#),
        ("/v1/config/service-resolver", "[]"),
        ("/v1/internal/federation-states/mesh-gateways", "{}"),
        ("/v1/health/connect/web-sidecar-proxy", "[]"),
        ("/v1/health/connect/web", ENDPOINTS),
    ] {
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert!(!gateway.is_ready(), "{path}");
        fake.set(path, body);
    }
    until("a table", || gateway.is_ready()).await;
}

#[tokio::test(start_paused = true)]
async fn there_is_no_table_while_the_servers_are_unreachable() {
    let (fake, gateway, _tasks) = start();
    fake.answers.lock().retain(|path, _| path == "/v1/agent/self");
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(!gateway.is_ready());
    fake.set("/v1/catalog/services", "{}");
    until("a table", || gateway.is_ready()).await;
}
