//! Merges central config entries into this agent's proxy and gateway registrations for API responses.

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

/// A snapshot of the config entries that apply to a set of services.
pub(super) struct Central {
    entries: EntryIndex,
    lists: Vec<List>,
}

impl Central {
    /// Loads the config entries for `services`, from local state on a server or from the cache on a client agent.
    ///
    /// It waits up to `first_fetch` for an empty cache to fill, then continues without defaults. `watch` enables [`Self::changed`].
    pub(super) async fn read(
        ctx: &Ctx<'_>,
        services: impl Iterator<Item = &Arc<NodeService>>,
        first_fetch: Duration,
        watch: bool,
    ) -> Self {
        let configurable = services.filter(|service| merge::configured_by(service).is_some());
        let tenancies: BTreeSet<Tenancy> =
            configurable.flat_map(|s| [s.tenancy.clone(), s.tenancy.node_scope()]).collect();
        let kinds = [EntryKind::ProxyDefaults, EntryKind::ServiceDefaults];
        let queries = tenancies.iter().flat_map(|tenancy| {
            kinds.map(|kind| Query::ConfigEntries { tenancy: tenancy.clone(), kind: Some(kind) })
        });
        // Use stale reads, because an agent must list its own services even when there is no leader.
        let options =
            QueryOptions { consistency: Consistency::Stale, token: ctx.token(), ..QueryOptions::default() };
        let lookups = queries.map(async |query| {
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
        let (entries, lists): (Vec<_>, Vec<_>) = join_all(lookups).await.into_iter().unzip();
        Self { entries: EntryIndex::new(&entries.concat()), lists: lists.into_iter().flatten().collect() }
    }

    /// Returns the service with central defaults merged in.
    pub(super) fn fill(&self, service: Arc<NodeService>) -> Arc<NodeService> {
        match merge::displayed(&View::new(&self.entries, &service.tenancy), &service) {
            Some(mut merged) => {
                // Clear `centrally_configured` on the upstreams, because only catalog responses set it.
                let upstreams = merged.proxy.iter_mut().flat_map(|proxy| &mut proxy.upstreams);
                upstreams.for_each(|upstream| upstream.centrally_configured = false);
                Arc::new(merged)
            }
            None => service,
        }
    }

    /// Waits until any of the entries may have changed.
    pub(super) async fn changed(mut self) {
        if self.lists.is_empty() {
            return std::future::pending().await;
        }
        select_all(self.lists.iter_mut().map(|list| Box::pin(list.changed()))).await;
    }
}
