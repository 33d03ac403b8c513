use super::*;
use catalog::{ApplyCtx, ChangeSet, Store, run_query};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use types::{
    acl::{AclPolicy, AclReplica},
    command::KvOp,
    query::{QueryMeta, QueryResponse},
};

#[derive(Default)]
struct Pair {
    primary: parking_lot::Mutex<Store>,
    secondary: parking_lot::Mutex<Store>,
    primary_is_old: AtomicBool,
}

fn apply(store: &parking_lot::Mutex<Store>, command: &Command) -> (u64, CommandResponse) {
    let mut store = store.lock();
    let index = store.index() + 1;
    let answer = store.apply(&ApplyCtx { index, proposed_at_ms: 0 }, command, &mut ChangeSet::default());
    assert!(!matches!(answer, CommandResponse::Refused(_)), "{command:?}: {answer:?}");
    (index, answer)
}

impl Reader for Pair {
    fn query(
        &self,
        query: Query,
        options: QueryOptions,
    ) -> BoxFuture<'_, Result<QueryResponse, RequestError>> {
        let remote = options.datacenter.is_some();
        let (result, _) =
            run_query(&if remote { &self.primary } else { &self.secondary }.lock(), &query, &[]);
        Box::pin(std::future::ready(match remote && self.primary_is_old.load(Relaxed) {
            true => Err(RequestError::Malformed("unknown query".into())),
            false => Ok(QueryResponse { meta: QueryMeta::default(), result }),
        }))
    }
    fn query_now(&self, _: &Query, _: &QueryOptions) -> Option<Result<QueryResponse, RequestError>> {
        None
    }
    fn version_now(&self, _: &Query, _: &QueryOptions) -> Option<rpc::Version> {
        None
    }
}

impl Writer for Pair {
    fn submit(
        &self,
        _: Option<&str>,
        _: &SecretToken,
        command: Command,
    ) -> BoxFuture<'_, Result<(u64, CommandResponse), RequestError>> {
        Box::pin(std::future::ready(Ok(apply(&self.secondary, &command))))
    }
}

impl Pair {
    /// The secondary's rows, as `partition/namespace`.
    fn names(&self) -> Vec<String> {
        let table = Table::of(&run_query(&self.secondary.lock(), &Query::Tenancies, &[]).0).unwrap();
        table.rows.keys().map(|(partition, name)| format!("{partition}/{name}")).collect()
    }
}

fn pair() -> (Arc<Pair>, TenancyReplicator) {
    let pair = Arc::new(Pair::default());
    (pair.clone(), TenancyReplicator::new(pair.clone(), pair, "dc1".into(), SecretToken::default()))
}

fn partition(name: &str) -> Command {
    Command::PartitionSet(Box::new(Partition { name: name.into(), ..Partition::default() }))
}

fn namespace(partition: &str, name: &str) -> Command {
    let row = Namespace { partition: partition.into(), name: name.into(), ..Namespace::default() };
    Command::NamespaceSet(Box::new(row))
}

fn delete(partition: &str, name: &str) -> Command {
    Command::NamespaceDelete { partition: partition.into(), name: name.into() }
}

fn policy_in(namespace: &str) -> Command {
    let policy = AclPolicy { id: "p".into(), tenancy: Tenancy::new("", namespace), ..AclPolicy::default() };
    acl(AclReplica { policies: vec![policy], ..AclReplica::default() })
}

fn acl(rows: AclReplica) -> Command {
    Command::Acl(Box::new(AclCommand::Replicate(Box::new(rows))))
}

#[tokio::test]
async fn only_empty_replicated_rows_are_removed() {
    let (pair, replicator) = pair();
    for command in
        [partition("team"), namespace("team", "default"), namespace("team", "a"), namespace("team", "b")]
    {
        apply(&pair.primary, &command);
    }
    for command in [partition("own"), namespace("default", "own")] {
        apply(&pair.secondary, &command);
    }
    replicator.sync().await.unwrap();
    assert_eq!(pair.names(), ["default/own", "own/", "team/", "team/a", "team/b", "team/default"]);
    let settled = pair.secondary.lock().index();
    replicator.sync().await.unwrap();
    assert_eq!(pair.secondary.lock().index(), settled, "an unchanged primary causes no write");
    assert_eq!(pair.secondary.lock().format(), 3);

    let key = |op| Command::Kv { tenancy: Tenancy::new("team", "b"), op };
    apply(&pair.secondary, &key(KvOp::Set { key: "k".into(), value: "v".into(), flags: 0 }));
    for command in
        [delete("team", "a"), delete("team", "b"), Command::PartitionDelete { name: "team".into() }]
    {
        apply(&pair.primary, &command);
    }
    replicator.sync().await.unwrap();
    assert_eq!(pair.names(), ["default/own", "own/", "team/", "team/b"]);
    apply(&pair.secondary, &key(KvOp::Delete { key: "k".into() }));
    replicator.sync().await.unwrap();
    assert_eq!(pair.names(), ["default/own", "own/"]);
    assert_eq!(pair.secondary.lock().format(), 1);
}

#[tokio::test]
async fn a_namespace_arrives_before_its_contents_and_leaves_after_them() {
    let ((pair, replicator), token) = (pair(), SecretToken::default());
    apply(&pair.primary, &namespace("default", "shop"));
    replicator.submit(None, &token, policy_in("shop")).await.unwrap();
    let (QueryResult::Tenancies { namespaces, .. }, _) =
        run_query(&pair.secondary.lock(), &Query::Tenancies, &[])
    else {
        panic!("tenancies expected")
    };
    assert!(namespaces[0].index.create < pair.secondary.lock().acl_policy("p").unwrap().index.create);

    apply(&pair.primary, &delete("default", "shop"));
    replicator.sync().await.unwrap();
    assert_eq!(pair.names(), ["default/shop"]);
    let gone = acl(AclReplica { policies_gone: vec!["p".into()], ..AclReplica::default() });
    replicator.submit(None, &token, gone).await.unwrap();
    assert!(pair.names().is_empty());
}

#[tokio::test]
async fn an_older_primary_does_not_hold_up_other_replication() {
    let (pair, replicator) = pair();
    pair.primary_is_old.store(true, Relaxed);
    replicator.submit(None, &SecretToken::default(), policy_in("shop")).await.unwrap();
    assert!(pair.secondary.lock().acl_policy("p").is_some());
}

#[tokio::test]
async fn many_rows_keep_their_order_across_commands() {
    let (pair, replicator) = pair();
    let names = || (0..150).map(|n| format!("p{n}"));
    for name in names() {
        apply(&pair.primary, &partition(&name));
        apply(&pair.primary, &namespace(&name, "a"));
    }
    replicator.sync().await.unwrap();
    assert_eq!(pair.names().len(), 300);
    *pair.primary.lock() = Store::new();
    replicator.sync().await.unwrap();
    assert!(pair.names().is_empty());
}
