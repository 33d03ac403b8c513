//! What configuration entries say of the proxies and gateways of this agent, which are shown filled up with it.

use crate::{agent_cache::defaults::List, context::Ctx};
use futures_util::future::{join_all, select_all};
use service_config::{View, chain::EntryIndex, merge};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use types::{
    Tenancy,
    entry::EntryKind,
    query::{Consistency, Query, QueryOptions, QueryResponse, QueryResult},
    record::NodeService,
};

/// Entries that say something of some services, as they were a moment ago.
pub(super) struct Central {
    entries: EntryIndex,
    lists: Vec<List>,
}

impl Central {
    /// Reads the entries about these services: a server from its state, a client agent from its cache. Until that is filled, which a
    /// request waits for at most `first_fetch`, services are shown as they were registered. `watch` enables [`Self::changed`].
    pub(super) async fn read(
        ctx: &Ctx<'_>,
        services: impl Iterator<Item = &Arc<NodeService>>,
        first_fetch: Duration,
        watch: bool,
    ) -> Self {
        let concerned = services.filter(|service| merge::configured_by(service).is_some());
        let owners: BTreeSet<Tenancy> =
            concerned.flat_map(|s| [s.tenancy.clone(), s.tenancy.node_scope()]).collect();
        let kinds = [EntryKind::ProxyDefaults, EntryKind::ServiceDefaults];
        let queries = owners.iter().flat_map(|tenancy| {
            kinds.map(|kind| Query::ConfigEntries { tenancy: tenancy.clone(), kind: Some(kind) })
        });
        // Any server will do, also while none leads: an agent answers for its own services.
        let options =
            QueryOptions { consistency: Consistency::Stale, token: ctx.token(), ..QueryOptions::default() };
        let answers = queries.map(async |query| {
            let local = || match ctx.server.query.query_now(&query, &options)? {
                Ok(QueryResponse { result: QueryResult::ConfigEntries(found), .. }) => Some(found),
                _ => Some(Vec::new()),
            };
            if !watch && let Some(found) = local() {
                return (found, None);
            }
            let mut list = ctx.server.agent_cache.defaults.list(ctx.server, &query, &options);
            let cached = list.entries(first_fetch).await;
            (local().unwrap_or(cached), Some(list))
        });
        let (entries, lists): (Vec<_>, Vec<_>) = join_all(answers).await.into_iter().unzip();
        Self { entries: EntryIndex::new(&entries.concat()), lists: lists.into_iter().flatten().collect() }
    }

    /// A service as its proxy is configured.
    pub(super) fn fill(&self, service: Arc<NodeService>) -> Arc<NodeService> {
        match merge::displayed(&View::new(&self.entries, &service.tenancy), &service) {
            Some(mut merged) => {
                // Only the catalog tells which upstreams nobody registered.
                let upstreams = merged.proxy.iter_mut().flat_map(|proxy| &mut proxy.upstreams);
                upstreams.for_each(|upstream| upstream.centrally_configured = false);
                Arc::new(merged)
            }
            None => service,
        }
    }

    /// Waits until one of the entries may be another one.
    pub(super) async fn changed(mut self) {
        if self.lists.is_empty() {
            return std::future::pending().await;
        }
        select_all(self.lists.iter_mut().map(|list| Box::pin(list.changed()))).await;
    }
}
