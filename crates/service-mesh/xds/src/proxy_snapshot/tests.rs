use super::*;
use crate::{Agent, watches::WatchSet};
use rpc::Script;
use runtime::{BoxFuture, Shutdown, Tasks};
use types::{
    Tenancy,
    ca::ServiceLeaf,
    prepared::{Execute, ExecuteTarget, Executed},
    query::{Query, QueryResult},
    record::NodeService,
};

/// A fake agent that issues leaf certificates only if no extra host names are requested.
struct NoHosts;

impl Agent for NoHosts {
    fn leaf<'a>(
        &'a self,
        _: &'a Tenancy,
        _: &'a str,
        hosts: &'a [Str],
        _: &'a SecretToken,
        min_index: u64,
        _: Duration,
    ) -> BoxFuture<'a, Result<Arc<ServiceLeaf>, RequestError>> {
        let mut leaf = ServiceLeaf::default();
        leaf.cert.index = 1;
        Box::pin(async move {
            match (hosts, min_index) {
                ([], 0) => Ok(Arc::new(leaf)),
                ([], _) => std::future::pending().await,
                _ => Err(RequestError::Refused("too many names".into())),
            }
        })
    }
    fn exposed_checks(&self, _: &Tenancy, _: &str) -> mesh::ExposedChecks {
        Default::default()
    }
    fn registrations(&self) -> watch::Receiver<u64> {
        watch::channel(0).1
    }
    fn strict(&self) -> watch::Receiver<bool> {
        watch::channel(false).1
    }
    fn is_registered<'a>(
        &'a self,
        _: &'a SecretToken,
        _: &'a Proxy,
    ) -> BoxFuture<'a, Result<bool, RequestError>> {
        Box::pin(async { Ok(true) })
    }
    fn authorize_service<'a>(
        &'a self,
        _: &'a SecretToken,
        _: &'a Tenancy,
        _: &'a str,
    ) -> BoxFuture<'a, Result<(), RequestError>> {
        Box::pin(async { Ok(()) })
    }
}

fn watches(script: &Arc<Script>) -> Arc<WatchSet> {
    WatchSet::new(script.clone(), Arc::new(NoHosts), "n1".into(), &Tasks::new(Shutdown::new()), 1)
}

fn follow(script: &Arc<Script>, ask: &Input) -> (Subscription, Arc<Subscriber>) {
    let watches = watches(script);
    let changed = Subscriber::new("own".into());
    (watches.follow(&SecretToken::default(), ask, &changed), changed)
}

fn read(query: Query) -> Input {
    Input::Read { datacenter: None, query, filter: Str::default() }
}

/// Counts how often a proxy is woken until nothing happens for an hour.
async fn wakes(subscriber: &Subscriber) -> usize {
    let mut count = 0;
    while tokio::time::timeout(Duration::from_secs(3600), subscriber.changed.notified()).await.is_ok() {
        count += 1;
    }
    count
}

#[tokio::test(start_paused = true)]
async fn a_prepared_query_is_polled_although_its_index_stays() {
    let found = |dc: &str| {
        Ok((7, QueryResult::Executed(Box::new(Executed { datacenter: dc.into(), ..Default::default() }))))
    };
    let script = Arc::new(Script::new(["dc1", "dc1", "dc2"].map(found)));
    let query = Query::Execute(Box::new(Execute::new(ExecuteTarget::Named("q".into()))));
    let (_following, changed) = follow(&script, &read(query));
    assert_eq!(wakes(&changed).await, 2);
    assert_eq!(script.asked(), [0, 10, 20, 30].map(|at| (Duration::from_secs(at), 0)));
}

#[tokio::test(start_paused = true)]
async fn a_proxy_is_woken_by_its_own_registration_only() {
    let lines = [&[("own", 1)][..], &[("own", 1), ("other", 1)], &[("own", 2)], &[]].map(|services| {
        let row =
            |&(id, port): &(&str, i64)| Arc::new(NodeService { id: id.into(), port, ..Default::default() });
        // Responses without an index make the watch pause between queries.
        Ok((0, QueryResult::NodeServices(Some((Arc::default(), services.iter().map(row).collect())))))
    });
    let script = Script::new(lines);
    let query =
        Query::NodeServices { tenancy: Tenancy::default(), peer: Default::default(), node: "n1".into() };
    let (_following, changed) = follow(&Arc::new(script), &read(query));
    assert_eq!(wakes(&changed).await, 3);
}

#[tokio::test(start_paused = true)]
async fn a_refused_leaf_falls_back_to_the_previous_one_of_the_same_service() {
    let leaf = |service: &str, hosts: Vec<Str>| Input::Leaf {
        tenancy: Tenancy::default(),
        service: service.into(),
        hosts,
    };
    let (new, other) = (leaf("gw", vec!["a".into()]), leaf("other", vec!["a".into()]));
    let mut inputs = Subscriptions::default();
    for ask in [leaf("gw", Vec::new()), new.clone(), other.clone()] {
        let (following, subscriber) = follow(&Arc::new(Script::new([])), &ask);
        subscriber.changed.notified().await;
        inputs.0.insert(following.input(), (following, Some(Instant::now())));
    }
    assert!(inputs.get(&new).is_some() && inputs.get(&other).is_none());
    assert_eq!(inputs.0[&new].0.leaf_error().as_deref(), Some("too many names"));
    inputs.mark_settled();
    assert_eq!(inputs.awaited(), None);
}

#[tokio::test(start_paused = true)]
async fn a_peering_query_that_cannot_succeed_has_no_rows() {
    use types::peering::{PeeringQuery, PeeringRows};
    let bundles = |rows| QueryResult::Peering(PeeringRows::TrustBundles(rows));
    let query = Query::Peering(PeeringQuery::TrustBundles { partition: "default".into(), service: None });
    for (error, left) in [
        (RequestError::PermissionDenied("no".into()), 0),
        (RequestError::Malformed("unknown variant".into()), 0),
        (RequestError::NoServers, 1),
    ] {
        let script = Script::new([Ok((1, bundles(vec![Arc::default()]))), Err(error)]);
        let (following, changed) = follow(&Arc::new(script), &read(query.clone()));
        wakes(&changed).await;
        let expected = bundles(vec![Arc::default(); left]);
        assert!(matches!(following.answer(), Some(InputValue::Read(rows)) if *rows == expected));
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_lingers_for_the_same_token_and_then_ends() {
    let script = Arc::new(Script::new([Ok((7, QueryResult::Kv(None)))]));
    let (watches, subscriber) = (watches(&script), Subscriber::new("own".into()));
    let follow = |token| watches.follow(&SecretToken::new(token), &read(Query::CaRoots), &subscriber);
    let first = follow("a");
    assert_eq!(script.played().await, [0, 7]);
    watches.linger(vec![first]);
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert!(follow("a").answer().is_some() && follow("b").answer().is_none());
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(follow("a").answer().is_none());
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(Arc::strong_count(&watches), 1, "no task is left");
}

#[tokio::test(start_paused = true)]
async fn a_refresh_does_not_wait_for_a_blocked_query_or_a_failing_watch() {
    let entries = |count| {
        let entry = Arc::new(types::entry::ConfigEntry::new(types::entry::EntryKind::Mesh, "mesh"));
        QueryResult::ConfigEntries(vec![entry; count])
    };
    // The second query blocks, as if the news of a write were still on its way.
    let lines = [Ok((7, entries(0))), Ok((7, entries(0))), Ok((8, entries(1))), Err(RequestError::NoServers)];
    let script = Arc::new(Script::new(lines));
    let (following, subscriber) =
        follow(&script, &read(Query::ConfigEntries { tenancy: Tenancy::default(), kind: None }));
    subscriber.changed.notified().await;
    assert!(!subscriber.has_new_entries.load(SeqCst));
    let begun = Instant::now();
    following.refresh().unwrap().await;
    assert!(matches!(following.answer(), Some(InputValue::Read(rows)) if *rows == entries(1)));
    assert!(subscriber.has_new_entries.load(SeqCst));
    following.refresh().unwrap().await;
    assert_eq!(begun.elapsed(), Duration::ZERO);
    assert_eq!(Vec::from_iter(script.asked().iter().map(|(_, index)| *index)), [0, 7, 0, 8]);
}
