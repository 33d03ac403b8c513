use super::*;
use crate::replicate::Kind;
use catalog::{ApplyCtx, ChangeSet, Store, run_query};
use parking_lot::Mutex;
use runtime::BoxFuture;
use types::{
    Tenancy,
    command::CommandResponse,
    query::{QueryMeta, QueryResponse},
};

/// The states of two datacenters, and the amount of data that the last round transferred.
#[derive(Default)]
struct Pair {
    primary: Mutex<Store>,
    secondary: Mutex<Store>,
    frames: Mutex<Vec<usize>>,
    entries: Mutex<Vec<usize>>,
}

fn apply(store: &Mutex<Store>, command: &Command) -> (u64, CommandResponse) {
    let mut store = store.lock();
    let index = store.index() + 1;
    (index, store.apply(&ApplyCtx { index, proposed_at_ms: 0 }, command, &mut ChangeSet::default()))
}

impl rpc::Reader for Pair {
    fn query(
        &self,
        query: Query,
        options: QueryOptions,
    ) -> BoxFuture<'_, Result<QueryResponse, RequestError>> {
        let store = if options.datacenter.is_some() { &self.primary } else { &self.secondary };
        let (result, index) = run_query(&store.lock(), &query, &[]);
        if options.datacenter.is_some() {
            self.frames.lock().extend([encoded_size(&query), encoded_size(&result)]);
        }
        Box::pin(std::future::ready(Ok(QueryResponse {
            meta: QueryMeta { index, ..QueryMeta::default() },
            result,
        })))
    }
    fn query_now(&self, _: &Query, _: &QueryOptions) -> Option<Result<QueryResponse, RequestError>> {
        None
    }
    fn version_now(&self, _: &Query, _: &QueryOptions) -> Option<rpc::Version> {
        None
    }
}

impl rpc::Writer for Pair {
    fn submit(
        &self,
        _: Option<&str>,
        _: &SecretToken,
        command: Command,
    ) -> BoxFuture<'_, Result<(u64, CommandResponse), RequestError>> {
        self.entries.lock().push(encoded_size(&command));
        Box::pin(std::future::ready(Ok(apply(&self.secondary, &command))))
    }
}

impl Pair {
    fn change(&self, rows: AclReplica) {
        apply(&self.primary, &Command::Acl(Box::new(AclCommand::Replicate(Box::new(rows)))));
    }

    async fn sync(&self, remote: &AclAnswer) -> Result<(), RequestError> {
        self.frames.lock().clear();
        self.entries.lock().clear();
        AclReplicator { query: self, submit: self, primary: &"dc1".into(), token: &SecretToken::default() }
            .sync(remote)
            .await
    }

    /// Runs one round, after which both datacenters must have the same rows.
    async fn round(&self, watched: &Query) {
        self.sync(&read(&self.primary, watched)).await.unwrap();
        assert_eq!(read(&self.secondary, &Kind::Acl.query()), read(&self.primary, &Kind::Acl.query()));
    }

    fn accessor(&self, secret: &str) -> Option<Str> {
        self.secondary.lock().acl_token_by_secret(secret).map(|token| token.accessor.clone())
    }
}

fn read(store: &Mutex<Store>, query: &Query) -> AclAnswer {
    let (QueryResult::Acl(answer), _) = run_query(&store.lock(), query, &[]) else { panic!("{query:?}") };
    answer
}

/// Builds a policy, a role and a token for each (ID, name) pair. The name is also the token's secret.
fn rows(pairs: &[(&str, &str)]) -> AclReplica {
    let mut rows = AclReplica::default();
    for &(id, name) in pairs {
        rows.policies.push(AclPolicy { id: id.into(), name: name.into(), ..AclPolicy::default() });
        rows.roles.push(AclRole { id: id.into(), name: name.into(), ..AclRole::default() });
        rows.tokens.push(AclToken {
            accessor: id.into(),
            secret: SecretToken::new(name),
            ..AclToken::default()
        });
    }
    rows
}

#[tokio::test]
async fn reused_and_swapped_names_and_secrets_resolve_with_either_protocol() {
    for watched in [Kind::Acl.query(), Kind::Acl.query().older().unwrap()] {
        let pair = Pair::default();
        pair.change(rows(&[("1", "a"), ("2", "b"), ("4", "c")]));
        pair.round(&watched).await;
        let after = [("1", "b"), ("2", "a"), ("3", "c")];
        *pair.primary.lock() = Store::new();
        pair.change(rows(&after));
        pair.round(&watched).await;
        assert_eq!(pair.entries.lock().len(), 1, "a small change is atomic");
        for (wanted, name) in after {
            assert_eq!(pair.accessor(name).as_deref(), Some(wanted));
            let (tenancy, id) = (Tenancy::default, Str::default);
            let policy = Query::Acl(AclQuery::Policy { tenancy: tenancy(), id: id(), name: name.into() });
            assert!(
                matches!(read(&pair.secondary, &policy), AclAnswer::Policies(rows) if rows[0].id == wanted)
            );
            let role = Query::Acl(AclQuery::Role { tenancy: tenancy(), id: id(), name: name.into() });
            assert!(matches!(read(&pair.secondary, &role), AclAnswer::Roles(rows) if rows[0].id == wanted));
        }
        pair.round(&watched).await;
        assert!(pair.entries.lock().is_empty());
    }
}

#[tokio::test]
async fn only_changes_travel_in_bounded_frames_and_entries() {
    let (pair, watched) = (Pair::default(), Kind::Acl.query());
    let ids: Vec<_> = (0..6000).map(|n| n.to_string()).collect();
    let mut many = rows(&ids.iter().map(|id| (id.as_str(), id.as_str())).collect::<Vec<_>>());
    many.policies.iter_mut().take(10).for_each(|policy| policy.rules = " ".repeat(400 << 10).into());
    pair.change(many);
    pair.round(&watched).await;
    assert!(pair.frames.lock().iter().all(|bytes| *bytes < 2 << 20));
    assert!(pair.entries.lock().iter().all(|bytes| *bytes < 1 << 20));

    pair.change(AclReplica { tokens_gone: vec!["7".into()], ..rows(&[("77", "renamed")]) });
    pair.round(&watched).await;
    assert!(pair.frames.lock().iter().sum::<usize>() < 20 << 10);
    assert_eq!((pair.accessor("7"), pair.accessor("renamed")), (None, Some("77".into())));

    *pair.primary.lock() = Store::new();
    pair.round(&watched).await;
}

#[tokio::test]
async fn redacted_tokens_are_an_error_and_deletions_still_apply() {
    let pair = Pair::default();
    pair.change(rows(&[("1", "a"), ("2", "b")]));
    pair.round(&Kind::Acl.query()).await;
    let error = pair.sync(&AclAnswer::Replica(Box::new(rows(&[("1", HIDDEN)])))).await.unwrap_err();
    assert!(error.to_string().contains("acl:write"));
    assert_eq!(["a", "b", HIDDEN].map(|secret| pair.accessor(secret)), [Some("1".into()), None, None]);
}
