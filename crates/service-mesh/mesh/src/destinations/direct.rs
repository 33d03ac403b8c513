//! Destinations that a transparent proxy connects to itself.

use crate::{
    clusters::write,
    endpoints::{self, Endpoint},
    plan::clusters::ClusterPlan,
    resources::Resources,
    settings::Settings,
    transparent::ORIGINAL,
    upstream::Upstreams,
};
use entries::intentions;
use serde_json::{Value as Json, json};
use service_config::{
    View,
    chain::{CONNECT_TIMEOUT_NS, effective_policy},
};
use std::collections::BTreeSet;
use types::{
    ServiceName, Str,
    entry::{Destination, DestinationPolicy},
    query::{IntentionsAbout, Query, QueryResult},
};

impl Upstreams<'_> {
    /// Whether intentions let the proxy's service connect. Nothing enforces permissions or tokens on this path, so they deny.
    pub(super) fn may_dial(&self, own: &str, destination: &str) -> bool {
        let tenancy = self.clusters.tenancy;
        let query = Query::Intentions {
            tenancy: tenancy.clone(),
            about: IntentionsAbout::Source,
            names: vec![Str::new(own)],
        };
        let found = self.clusters.inputs.read(query);
        let Some(QueryResult::ConfigEntries(found)) = found.as_deref() else { return false };
        let all = intentions::all(found);
        let first = all.iter().find(|i| i.is_to(tenancy, destination) && i.is_from(tenancy, own));
        first.map_or(self.clusters.around.default_allow, intentions::Intention::allows_connection)
    }

    /// The policy of a destination; empty until its entries are known.
    pub(super) fn policy(&self, service: &Str) -> DestinationPolicy {
        let tenancy = self.clusters.tenancy;
        let query = Query::Chain { tenancy: tenancy.clone(), service: ServiceName::from(service.clone()) };
        let found = self.clusters.inputs.read(query);
        let Some(QueryResult::Chain(parts)) = found.as_deref() else { return DestinationPolicy::default() };
        let view = View::new(&parts.entries, tenancy);
        effective_policy(view.proxy_defaults(), view.resolver(service), "")
    }

    /// Adds the cluster of one address, without TLS, and returns its name. The proxy resolves a host name itself.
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
        let mut plan = ClusterPlan::new(policy, protocol, &Settings::default());
        plan.connect_timeout.get_or_insert(CONNECT_TIMEOUT_NS);
        let mut value = write::upstream(&name, &plan);
        let found = vec![Endpoint::fixed(address.to_string(), destination.port)];
        endpoints::resolve_in_background(&mut value, &found);
        self.clusters.add_discovered(out, &name, value, Some(found));
        name.into()
    }
}

/// The route of a host that intentions deny.
pub(super) fn forbidden() -> Json {
    let body = json!({ "inline_string": "RBAC: access denied" });
    json!({ "match": { "prefix": "/" }, "direct_response": { "status": 403, "body": body } })
}

/// The virtual host that lets other requests on a destination's port leave the mesh, if the proxy allows that.
pub(super) fn other_hosts(out: &Resources) -> Option<Json> {
    let route = json!({ "match": { "prefix": "/" }, "route": { "cluster": ORIGINAL, "timeout": "0s" } });
    out.has_cluster(ORIGINAL).then(|| json!({ "name": ORIGINAL, "domains": ["*"], "routes": [route] }))
}

/// Limits a listener filter to some ports. It waits for the client's first bytes, which stalls protocols whose server speaks first.
pub(super) fn only_on(mut inspector: Json, ports: &BTreeSet<i64>) -> Json {
    let mut rules: Vec<Json> = ports
        .iter()
        .map(|port| json!({ "destination_port_range": { "start": port, "end": port + 1 } }))
        .collect();
    let wanted = if rules.len() == 1 { rules.remove(0) } else { json!({ "or_match": { "rules": rules } }) };
    inspector["filter_disabled"] = json!({ "not_match": wanted });
    inspector
}
