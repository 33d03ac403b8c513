//! The blocking-query driver: read, subscribe, look again, park.

pub use crate::evaluation::Found;

use crate::{
    evaluation::{Source, run},
    hub::{Subscription, ViewHub},
};
use acl::{Authorizer, Caller, exports, reads};
use catalog::{AclTopic, Store, Topic, wake_topics};
use runtime::BoxFuture;
use std::sync::Arc;
use tokio::{sync::watch, time::Instant};
use types::{
    RequestError, Str,
    acl::AclQuery,
    changes::Rows,
    error::text::RIGHTS_CHANGED,
    query::{Query, QueryOptions, QueryResult},
};

/// A token with more policies and roles than this subscribes to all of them, which bounds the size of a subscription.
const LINKED_TOPICS_MAX: usize = 8;

/// Resolves the token of a query against one version of the state.
pub type Rights<'a> = &'a (dyn Fn(&Store) -> Result<Caller, RequestError> + Send + Sync);

/// How a query that waits makes sure that the published state is still as fresh as it asks for.
pub struct Freshness<'a> {
    /// Notified while this server may be missing writes.
    pub doubts: watch::Receiver<()>,
    /// Brings the published state up to date.
    pub confirm: &'a (dyn Fn() -> BoxFuture<'a, Result<(), RequestError>> + Send + Sync),
}

/// Answers `query` from the published state, parking until its index passes `options.min_index` or `deadline` comes. The token
/// is authorized again at each look. A wait also ends when the token is deleted, or a change of its permissions changes the result.
///
/// With `freshness`, "nothing has changed" is confirmed before it is answered. Cancel safe.
///
/// # Errors
/// Those of the confirmation, [`RequestError::Overloaded`] when too many wait, [`RequestError::Filter`].
pub async fn blocking_query(
    hub: &ViewHub,
    query: &Query,
    options: &QueryOptions,
    deadline: Instant,
    mut freshness: Option<Freshness<'_>>,
    rights: Rights<'_>,
) -> Result<Arc<Found>, RequestError> {
    if options.min_index == 0 {
        return Box::pin(async {
            let store = hub.load().clone();
            run(Source::Store(&store, &rights(&store)?, hub.log_id()), query, options).await.map(Arc::new)
        })
        .await;
    }
    let mut progress =
        Progress { min_index: options.min_index, was_absent: false, restores: hub.restores(), rights: None };
    let (mut subscription, mut expired) = (None, false);
    loop {
        let found = Box::pin(progress.look(hub, query, options, rights, &mut subscription)).await?;
        let Some(subscription) = &subscription else { return Ok(found) };
        // Rows are read again at the deadline, so that a waiting query does not hold a copy. An absence takes no memory, and reading
        // it again would report the index of an unrelated write.
        let absence = is_absent(&found.result).then_some(found);
        loop {
            tokio::select! {
                // Changes first: a confirmation may have brought some.
                biased;
                () = subscription.changed() => break,
                () = tokio::time::sleep_until(deadline) => if std::mem::replace(&mut expired, true) {
                    return match absence {
                        Some(absence) => Ok(absence),
                        None => Box::pin(read_shared(hub, query, options, rights)).await,
                    };
                },
                () = doubted(&mut freshness) => {}
            }
            if let Some(freshness) = &freshness {
                (freshness.confirm)().await?;
            }
        }
    }
}

/// Runs the query on the published state, sharing the result with all that ask the same of this version.
async fn read_shared(
    hub: &ViewHub,
    query: &Query,
    options: &QueryOptions,
    rights: Rights<'_>,
) -> Result<Arc<Found>, RequestError> {
    let store = hub.load().clone();
    hub.shared().run((&store, hub.log_id()), query, options, &rights(&store)?).await
}

/// What a blocking query keeps between two looks at the state. Thousands wait at a time, so everything else stays out of its future.
struct Progress {
    min_index: u64,
    was_absent: bool,
    /// A restored state may have gone back; a query that waits for a higher index must then return.
    restores: u64,
    /// The permissions at the previous look.
    rights: Option<Arc<Authorizer>>,
}

impl Progress {
    /// Runs the query, sharing the result with all that ask the same of this version. Leaves a subscription if it has to wait.
    async fn look(
        &mut self,
        hub: &ViewHub,
        query: &Query,
        options: &QueryOptions,
        rights: Rights<'_>,
        subscription: &mut Option<Subscription>,
    ) -> Result<Arc<Found>, RequestError> {
        loop {
            *subscription = None;
            let (store, invalidations) = (hub.load().clone(), hub.invalidations());
            let caller = rights(&store)?;
            let found = hub.shared().run((&store, hub.log_id()), query, options, &caller).await?;
            let (result, index) = (&found.result, found.index);
            // Any change of any policy gives the permissions a new ID, so only the results tell whether this token is affected.
            if let Some(earlier) = self.rights.replace(caller.rights.clone())
                && earlier.id() != found.rights
                && let Some(seen) =
                    seen_by(hub, &store, query, options, &Caller { rights: earlier, ..caller.clone() })
                        .await?
                && seen.result != *result
            {
                // An empty list would say that there is nothing.
                return match found.filtered && is_empty(result) {
                    true => Err(RequestError::PermissionDenied(Str::new_static(RIGHTS_CHANGED))),
                    false => Ok(found),
                };
            }
            // A thing that stays absent keeps its watchers asleep although the table's index moves.
            let absent = is_absent(result);
            if absent && self.was_absent {
                self.min_index = self.min_index.max(index);
            }
            self.was_absent = absent;
            // The index of a change query is that of the whole state.
            let has_changed = if let QueryResult::Changes(changes) = result {
                !changes.is_unchanged()
            } else {
                index > self.min_index
            };
            if has_changed || hub.restores() != self.restores {
                return Ok(found);
            }
            let mut topics =
                wake_topics(&store, query, is_narrowed(options) || !caller.rights.allows_everything());
            if !caller.rights.allows_everything() {
                topics.extend(permission_topics(&caller));
                topics.extend(exports::topics(&caller, query).iter().cloned());
            }
            if matches!(query, Query::Acl(AclQuery::Own)) {
                topics.extend(wake_topics(&store, &reads::own_token(&caller), false));
            }
            *subscription = Some(hub.subscribe(&topics).ok_or(RequestError::Overloaded)?);
            let newest = hub.load();
            if (Arc::ptr_eq(&newest, &store) || version(&newest, &topics) == version(&store, &topics))
                && hub.invalidations() == invalidations
            {
                return Ok(found);
            }
        }
    }
}

/// The result for other permissions, or `None` if they do not allow the query.
async fn seen_by(
    hub: &ViewHub,
    store: &Arc<Store>,
    query: &Query,
    options: &QueryOptions,
    caller: &Caller,
) -> Result<Option<Arc<Found>>, RequestError> {
    match Box::pin(hub.shared().run((store, hub.log_id()), query, options, caller)).await {
        Err(shed @ RequestError::RateLimited(_)) => Err(shed),
        seen => Ok(seen.ok()),
    }
}

/// The topics that decide what a token permits: the token itself, its namespace, its policies and its roles.
fn permission_topics(caller: &Caller) -> impl Iterator<Item = Topic> {
    let (links, tables): (&[Str], &[AclTopic]) = match caller.rights.links() {
        links if links.len() <= LINKED_TOPICS_MAX => (links, &[]),
        _ => (&[], &[AclTopic::Policies, AclTopic::Roles]),
    };
    let linked = links.iter().cloned().map(AclTopic::Linked).chain(tables.iter().cloned());
    [Topic::Acl(AclTopic::token(&caller.accessor)), Topic::Namespace(caller.tenancy.clone())]
        .into_iter()
        .chain(linked.map(Topic::Acl))
}

/// Whether only some rows of an answer are wanted.
pub(crate) fn is_narrowed(options: &QueryOptions) -> bool {
    options.filter.is_some() || !options.node_meta.is_empty()
}

/// A number that moves whenever the answer over these topics may have changed.
pub(crate) fn version(store: &Arc<Store>, topics: &[Topic]) -> u64 {
    topics.iter().map(|t| store.topic_index(t)).max().unwrap_or(0)
}

pub(crate) fn is_empty(result: &QueryResult) -> bool {
    match result {
        QueryResult::Nodes(rows) => rows.is_empty(),
        QueryResult::Services(rows) => rows.is_empty(),
        QueryResult::ServiceNodes(rows) => rows.is_empty(),
        QueryResult::NodeServices(found) => found.is_none(),
        QueryResult::Checks(rows) => rows.is_empty(),
        QueryResult::ServiceHealth(rows) => rows.is_empty(),
        QueryResult::KvList(rows) => rows.is_empty(),
        QueryResult::KvKeys(rows) => rows.is_empty(),
        QueryResult::ConfigEntries(rows) => rows.is_empty(),
        QueryResult::Sessions(rows) => rows.is_empty(),
        QueryResult::Changes(changes) => matches!(&changes.rows, Rows::Full { rows, .. } if is_empty(rows)),
        QueryResult::Kv(_)
        | QueryResult::CaRoots(_)
        | QueryResult::Autopilot(..)
        | QueryResult::ByAddress { .. }
        | QueryResult::CaConfig(_)
        | QueryResult::NodeState(_)
        | QueryResult::VirtualIp(_)
        | QueryResult::ConfigEntry(_)
        | QueryResult::GatewayServices(_)
        | QueryResult::FederationStates(_)
        | QueryResult::FederationState(_)
        | QueryResult::Deadlines(_)
        | QueryResult::Txn(_)
        | QueryResult::KvHistory(_)
        | QueryResult::KvReplicas(_)
        | QueryResult::BelowMinimum(_)
        | QueryResult::External(_)
        | QueryResult::Partitions(_)
        | QueryResult::Namespaces(_)
        | QueryResult::Coordinates(_)
        | QueryResult::PreparedQueries(_)
        | QueryResult::Executed(_)
        | QueryResult::PartitionDetails(_)
        | QueryResult::Acl(_)
        | QueryResult::Chain(_)
        | QueryResult::Failing(_)
        | QueryResult::Peering(_)
        | QueryResult::ExportResources(_)
        | QueryResult::Tenancies { .. }
        | QueryResult::Usage(_)
        | QueryResult::Overview(_) => false,
    }
}

fn is_absent(result: &QueryResult) -> bool {
    match result {
        QueryResult::Kv(entry) => entry.is_none(),
        QueryResult::KvList(rows) => rows.is_empty(),
        QueryResult::ConfigEntry(entry) => entry.is_none(),
        QueryResult::ExportResources(stored) => stored.entry.is_none(),
        QueryResult::ConfigEntries(rows) => rows.is_empty(),
        QueryResult::Sessions(rows) => rows.is_empty(),
        QueryResult::Nodes(_)
        | QueryResult::Changes(_)
        | QueryResult::Services(_)
        | QueryResult::ServiceNodes(_)
        | QueryResult::NodeServices(_)
        | QueryResult::Checks(_)
        | QueryResult::ServiceHealth(_)
        | QueryResult::KvKeys(_)
        | QueryResult::CaRoots(_)
        | QueryResult::Autopilot(..)
        | QueryResult::ByAddress { .. }
        | QueryResult::CaConfig(_)
        | QueryResult::NodeState(_)
        | QueryResult::VirtualIp(_)
        | QueryResult::GatewayServices(_)
        | QueryResult::FederationStates(_)
        | QueryResult::FederationState(_)
        | QueryResult::Deadlines(_)
        | QueryResult::Txn(_)
        | QueryResult::KvHistory(_)
        | QueryResult::KvReplicas(_)
        | QueryResult::BelowMinimum(_)
        | QueryResult::External(_)
        | QueryResult::Partitions(_)
        | QueryResult::Namespaces(_)
        | QueryResult::Coordinates(_)
        | QueryResult::PreparedQueries(_)
        | QueryResult::Executed(_)
        | QueryResult::PartitionDetails(_)
        | QueryResult::Acl(_)
        | QueryResult::Chain(_)
        | QueryResult::Failing(_)
        | QueryResult::Peering(_)
        | QueryResult::Tenancies { .. }
        | QueryResult::Usage(_)
        | QueryResult::Overview(_) => false,
    }
}

async fn doubted(freshness: &mut Option<Freshness<'_>>) {
    if let Some(freshness) = freshness
        && freshness.doubts.changed().await.is_ok()
    {
        return;
    }
    std::future::pending::<()>().await;
}
