//! Who may call a service, as filters in front of it.
//!
//! For requests the rules stand beside the routes, which a proxy takes over at once, also for connections that there are. The filter itself
//! has rules that allow nobody, for the time before.

pub(crate) use crate::plan::access::Chain;

use crate::{
    http::{Via, field, filter},
    input::{AgentContext, Inputs},
    json::{some, typed},
    jwt::Providers,
    peers::Peer,
    plan::access::{Access, METADATA_KEY},
    rbac::{Callers, forwarded_for},
    resources::Resources,
};
use entries::intentions;
use serde_json::{Value as Json, json};
use std::sync::Arc;
use types::{
    Str, Tenancy,
    entry::ConfigEntry,
    query::{IntentionsAbout, Query, QueryResult},
};

/// The filter of connections.
pub(crate) const CONNECTIONS: &str = "envoy.filters.network.rbac";
/// The filter of requests, and what routes say to it.
pub(crate) const REQUESTS: &str = "envoy.filters.http.rbac";

/// The filter with the `Access` of an API gateway's listener. Its own name keeps the rules of routes from replacing it.
pub(crate) const LISTENER_ACCESS: &str = "praetor.listener_access";

/// The access control of one filter chain.
pub(crate) struct Guard {
    plan: Access,
    /// The settings of an RBAC filter: its rules, and the shadow rules of a dry run.
    rbac: Json,
    /// The filters that verify tokens.
    tokens: Vec<Json>,
    trusted_hops: u32,
    /// How the rules identify callers.
    pub(crate) via: Via,
}

/// Asks for the intentions of a service.
pub(crate) fn intentions_for(
    inputs: &Inputs<'_>,
    tenancy: &Tenancy,
    service: &str,
) -> Option<Arc<QueryResult>> {
    let about = IntentionsAbout::Destination;
    inputs.read(Query::Intentions { tenancy: tenancy.clone(), about, names: vec![Str::new(service)] })
}

/// A mesh gateway's filter for one peer. It refuses a certificate with a second URI or with the header's separators in its URI, since
/// sidecars and applications read the caller from that header.
pub(crate) fn only_services_of(peer: &Peer) -> Json {
    let policy =
        json!({ "permissions": [{ "any": true }], "principals": [forwarded_for(&peer.services(), "")] });
    filter(REQUESTS, "http.rbac.v3.RBAC", json!({ "rules": { "policies": { "peer": policy } } }))
}

impl Guard {
    /// Made of the intentions of a service; adds clusters where keys of issuers are fetched. `None` while something is missing.
    pub(crate) fn for_chain(
        around: &AgentContext,
        inputs: &Inputs<'_>,
        tenancy: &Tenancy,
        chain: Chain<'_>,
        found: &[Arc<ConfigEntry>],
        out: &mut Resources,
    ) -> Option<Self> {
        let dry_run = intentions::dry_run(found);
        let jwts = |entries| intentions::required_jwts(entries).filter(|_| chain.http);
        let mut providers = Providers::load(around, inputs, tenancy, jwts(found), out)?;
        providers.extend(around, inputs, tenancy, jwts(dry_run.as_deref().unwrap_or_default()), true, out)?;
        let plan = |entries: &[Arc<ConfigEntry>]| {
            Access::new(chain, tenancy, around.default_allow, &providers.issuers, &intentions::all(entries))
        };
        let (plan, shadow) = (plan(found), dry_run.as_deref().map(plan));
        let mut rbac = some(json!({ "shadow_rules": shadow.map(|shadow| providers.writer.rules(&shadow)) }));
        rbac["rules"] = providers.writer.rules(&plan);
        let via = match chain.callers {
            Callers::Mesh { forwarded: [_, ..], .. } => Via::Gateway,
            Callers::Mesh { .. } | Callers::Peer(_) | Callers::Plaintext => Via::Direct,
        };
        Some(Self { plan, rbac, tokens: providers.filters(), trusted_hops: chain.trusted_hops, via })
    }

    /// Adds what the rules rely on to a finished filter chain: the trusted hops, and the plan for the built-in proxy.
    pub(crate) fn complete(&self, chain: &mut Json, connections_only: bool) {
        if connections_only {
            chain["metadata"] = json!({ "filter_metadata": { METADATA_KEY: self.plan } });
        }
        if self.trusted_hops == 0 {
            return;
        }
        let filters = chain.get_mut("filters").and_then(Json::as_array_mut).into_iter().flatten();
        let settings =
            filters.filter_map(|filter| field(filter, "typed_config", "typedConfig")?.as_object_mut());
        for manager in settings.filter(|settings| settings.contains_key("http_filters")) {
            // Without `use_remote_address`, Envoy takes the last address of the header at 0 hops.
            let edge = ["use_remote_address", "useRemoteAddress"]
                .iter()
                .any(|key| manager.get(*key) == Some(&Json::Bool(true)));
            manager.remove("xffNumTrustedHops");
            manager.insert("xff_num_trusted_hops".into(), (self.trusted_hops - u32::from(!edge)).into());
        }
    }

    /// The filter of a service whose requests are not looked at.
    pub(crate) fn of_connections(&self) -> Json {
        let mut settings = self.rbac.clone();
        settings["stat_prefix"] = "connect_authz".into();
        filter(CONNECTIONS, "network.rbac.v3.RBAC", settings)
    }

    /// Filters of a service whose routes have [`Guard::of_routes`].
    pub(crate) fn of_requests(&self) -> Vec<Json> {
        self.request_filters(json!({ "rules": {} }))
    }

    /// Filters that need nothing from the routes.
    pub(crate) fn alone(&self) -> Vec<Json> {
        self.request_filters(self.rbac.clone())
    }

    fn request_filters(&self, settings: Json) -> Vec<Json> {
        self.tokens.iter().cloned().chain([filter(REQUESTS, "http.rbac.v3.RBAC", settings)]).collect()
    }

    /// What routes say to the filters.
    pub(crate) fn of_routes(&self) -> Json {
        let message = "envoy.extensions.filters.http.rbac.v3.RBACPerRoute";
        json!({ REQUESTS: typed(message, json!({ "rbac": self.rbac })) })
    }
}
