//! Executes prepared queries: locally first, then at the failover targets.

use super::Service;
use std::sync::Arc;
use types::{
    DatacenterName, SecretToken, Str, codec,
    prepared::{Execute, ExecuteTarget, Executed, FailoverTarget, Location, PreparedQuery},
    query::{Query, QueryOptions, QueryResponse, QueryResult},
};

/// Maximum number of failover targets per execution. Further targets are ignored.
const FAILOVERS_MAX: usize = 32;

impl Service {
    /// Whether this agent performs the failover. Only a server of the originally queried datacenter does.
    pub(super) fn fails_over(&self, request: &Execute, options: &QueryOptions) -> bool {
        self.server.is_some()
            && self.is_own(options.datacenter.as_deref())
            && !request.explain
            && matches!(request.target, ExecuteTarget::Named(_))
    }

    /// Finishes a prepared query that ran locally. If it found no healthy instance and `fails_over` is set, tries the failover targets.
    pub(super) async fn executed(
        &self,
        request: Execute,
        options: QueryOptions,
        mut response: QueryResponse,
        fails_over: bool,
    ) -> QueryResponse {
        let QueryResult::Executed(found) = &mut response.result else { return response };
        if self.server.is_some() && self.is_own(options.datacenter.as_deref()) && found.datacenter.is_empty()
        {
            found.datacenter = self.config.datacenter.0.clone();
        }
        if fails_over && found.wants_failover() {
            self.fail_over(&request, &options, found).await;
        }
        // Remove the query's stored token: only the failover needs it, and anyone may execute the query.
        if let Some(query) = found.query.as_mut().filter(|query| !request.explain && !query.token.is_empty())
        {
            Arc::make_mut(query).token = SecretToken::default();
        }
        response
    }

    async fn fail_over(&self, request: &Execute, options: &QueryOptions, found: &mut Executed) {
        let Some(query) = found.query.clone() else { return };
        for target in self.failover_targets(&query) {
            found.failovers += 1;
            let remote_query = PreparedQuery::clone(&query);
            match self.query_target(request, options, remote_query, &target).await {
                Ok(Some(remote)) if !remote.nodes.is_empty() => {
                    // Instances that only a minimum keeps are the last resort, and the nearest of those win.
                    let has_healthy = remote.nodes.iter().any(|row| query.service.is_healthy(row));
                    if has_healthy || found.nodes.is_empty() {
                        found.nodes = remote.nodes;
                        found.sorted = false;
                        found.datacenter = remote.datacenter;
                        found.peer = target.peer;
                    }
                    if has_healthy {
                        return;
                    }
                }
                Ok(_) => {}
                Err(error) => {
                    tracing::debug!(datacenter = %target.datacenter, location = ?target.location(), %error, "skipping a failed failover target of a prepared query");
                }
            }
        }
    }

    async fn query_target(
        &self,
        request: &Execute,
        options: &QueryOptions,
        mut query: PreparedQuery,
        target: &FailoverTarget,
    ) -> Result<Option<Executed>, String> {
        let (home, location) = (query.service.tenancy(), target.location());
        let tenancy = location.tenancy(&home);
        query.service.set_location(Location::new(&tenancy, location.peer.clone()));
        // Clear `near`, because the failover target does not know that node.
        query.service.near = Str::default();
        let rendered = codec::encode(&query).map_err(|e| e.to_string())?;
        let rendered = if tenancy.partition() == home.partition() {
            ExecuteTarget::Rendered(rendered)
        } else {
            ExecuteTarget::Exported { query: rendered, consumer: Str::new(home.partition()) }
        };
        let request = Execute { near: Str::default(), target: rendered, ..request.clone() };
        let datacenter = Some(DatacenterName(target.datacenter.clone()))
            .filter(|dc| !dc.is_empty() && location.peer.is_empty());
        let options = QueryOptions { datacenter, ..options.clone() };
        let read = self.route_read(Query::Execute(Box::new(request)), options.clone());
        let mut response = Box::pin(read).await.map_err(|e| e.to_string())?;
        let QueryResult::Executed(found) = &mut response.result else { return Ok(None) };
        if found.datacenter.is_empty() {
            let own = &self.config.datacenter;
            found.datacenter = options.datacenter.as_ref().unwrap_or(own).0.clone();
        }
        Ok(Some(std::mem::take(&mut **found)))
    }

    /// Returns a query's explicit failover targets, or else the nearest and then the listed datacenters, without duplicates.
    fn failover_targets(&self, query: &PreparedQuery) -> Vec<FailoverTarget> {
        let failover = &query.service.failover;
        if let Some(targets) = failover.targets.as_ref().filter(|t| !t.is_empty()) {
            return targets.iter().take(FAILOVERS_MAX).cloned().collect();
        }
        let known = self.datacenters.by_distance();
        let others = known.get(1..).unwrap_or_default();
        let nearest = usize::try_from(failover.nearest_n).unwrap_or(0);
        let mut names: Vec<Str> = others.iter().take(nearest).map(|dc| dc.0.clone()).collect();
        for dc in failover.datacenters.iter().flatten() {
            let dc = types::names::fold(dc);
            if !others.iter().any(|o| o.folded() == dc) {
                tracing::debug!(datacenter = %dc, "skipping failover to an unknown datacenter");
            } else if !names.contains(&dc) {
                names.push(dc);
            }
        }
        let target = |datacenter| FailoverTarget { datacenter, ..FailoverTarget::default() };
        names.into_iter().take(FAILOVERS_MAX).map(target).collect()
    }
}
