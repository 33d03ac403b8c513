//! Inbound access control for a service.
//!
//! HTTP access rules are part of the routes, so changes also apply to open connections.

pub(crate) use crate::plan::access::{Callers, Chain};

use crate::{
    http::{self, Via},
    input::{AgentContext, Inputs},
    jwt::Providers,
    plan::access,
    resources::Resources,
};
use entries::intentions;
use proxy_plan::{Filter, ForwardedFor, Http};
use std::sync::Arc;
use types::{
    Tenancy,
    entry::{ConfigEntry, Mesh},
};

/// The access control of one filter chain.
pub(crate) struct Guard {
    pub(crate) plan: Box<proxy_plan::Guard>,
    /// The JWT verification filter.
    pub(crate) tokens: Option<Filter>,
    pub(crate) trusted_hops: u32,
    /// How the rules identify callers.
    via: Via,
}

impl Guard {
    /// Builds a filter chain's access rules from intentions, and adds JWKS clusters. `None` until all inputs have been fetched.
    pub(crate) fn for_chain(
        agent: &AgentContext,
        inputs: &Inputs<'_>,
        tenancy: &Tenancy,
        chain: Chain<'_>,
        found: &[Arc<ConfigEntry>],
        out: &mut Resources,
    ) -> Option<Self> {
        let dry_run = intentions::dry_run(found);
        let jwts = |entries| intentions::required_jwts(entries).filter(|_| chain.http);
        let mut providers = Providers::load(agent, inputs, tenancy, jwts(found), out)?;
        providers.extend(agent, inputs, tenancy, jwts(dry_run.as_deref().unwrap_or_default()), true, out)?;
        let plan = |entries: &[Arc<ConfigEntry>]| {
            access::of_service(
                chain,
                tenancy,
                agent.default_allow,
                &providers.issuers,
                &intentions::all(entries),
            )
        };
        let plan = Box::new(proxy_plan::Guard { rules: plan(found), dry_run: dry_run.as_deref().map(plan) });
        let via = match chain.callers {
            Callers::Mesh { forwarded: [_, ..], .. } => Via::Gateway,
            Callers::Mesh { .. } | Callers::Peer(_) | Callers::Plaintext => Via::Direct,
        };
        Some(Self { plan, tokens: providers.filter(), trusted_hops: chain.trusted_hops, via })
    }

    /// Configures an HTTP filter chain to enforce the intentions set on its virtual hosts. Call it before adding other filters.
    pub(crate) fn protect(&self, http: &mut Http, mesh: Option<&Mesh>) {
        http::accept_from_mesh(http, mesh, self.via);
        http.forwarded_for = (self.trusted_hops > 0).then_some(ForwardedFor::Trust(self.trusted_hops));
        http.filters.extend(self.tokens.iter().cloned().chain([Filter::Intentions]));
    }
}

#[cfg(test)]
mod tests;
