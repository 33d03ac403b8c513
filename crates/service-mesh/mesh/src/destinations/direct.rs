//! Destinations that a transparent proxy dials directly, without a gateway.

use crate::{
    clusters::add_upstream,
    endpoints::{Endpoint, Resolve},
    plan::{
        clusters,
        routes::{catch_all, to_cluster},
    },
    resources::Resources,
    routes,
    settings::Settings,
    transparent::ORIGINAL,
    upstream::Upstreams,
};
use entries::intentions;
use proxy_plan::{Action, Forward, Route, VirtualHost, defaults::CONNECT_TIMEOUT};
use service_config::{View, chain::effective_policy};
use std::time::Duration;
use types::{
    Str,
    entry::{Destination, DestinationPolicy},
    query::{IntentionsAbout, QueryResult},
};

impl Upstreams<'_> {
    /// Whether intentions allow the proxy's service to connect. An intention with permissions or a JWT requirement counts as a deny,
    /// because neither can be enforced here.
    pub(super) fn may_dial(&self, own: &str, destination: &str) -> bool {
        let tenancy = self.clusters.tenancy;
        let found = self.clusters.inputs.intentions(tenancy, IntentionsAbout::Source, own);
        let Some(QueryResult::ConfigEntries(found)) = found.as_deref() else { return false };
        let all = intentions::all(found);
        let first = all.iter().find(|i| i.is_to(tenancy, destination) && i.is_from(tenancy, own));
        first.map_or(self.clusters.agent.default_allow, intentions::Intention::allows_connection)
    }

    /// The traffic policy of an external destination; empty until its config entries have been fetched.
    pub(super) fn policy(&self, service: &Str) -> DestinationPolicy {
        let tenancy = self.clusters.tenancy;
        let found = self.clusters.inputs.chain_parts(tenancy, service);
        let Some(QueryResult::Chain(parts)) = found.as_deref() else { return DestinationPolicy::default() };
        let view = View::new(&parts.entries, tenancy);
        effective_policy(view.proxy_defaults(), view.resolver(service), "")
    }

    /// Adds a plaintext cluster for one address of an external destination, and returns its name. The proxy resolves host names.
    pub(super) fn add_direct_destination(
        &self,
        out: &mut Resources,
        service: &Str,
        address: &Str,
        destination: &Destination,
        protocol: &str,
        policy: &DestinationPolicy,
    ) -> Str {
        let name = format!("direct~{service}~{}", address.replace(':', "-"));
        let mut plan = clusters::of_policy(&name, policy, protocol, &Settings::default());
        plan.connect_timeout.get_or_insert(CONNECT_TIMEOUT);
        let found = vec![Endpoint::fixed(address.to_string(), destination.port)];
        add_upstream(out, plan, Some(found), Resolve::IN_BACKGROUND);
        name.into()
    }
}

/// A route that responds with 403, for hosts that intentions deny.
pub(super) fn forbidden() -> Route {
    Route { action: Action::Respond(403, "RBAC: access denied".into()), ..Route::default() }
}

/// Builds the catch-all virtual host for a port that external destinations use. It passes requests for other hosts through to their
/// original address. `None` if the proxy may call only mesh destinations.
pub(super) fn other_hosts(out: &Resources) -> Option<VirtualHost> {
    let route = catch_all(Forward { timeout: Some(Duration::ZERO), ..to_cluster(ORIGINAL, None) });
    out.has_cluster(ORIGINAL).then(|| routes::any_host(ORIGINAL, vec![route]))
}
