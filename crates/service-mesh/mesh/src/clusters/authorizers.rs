//! The clusters of external authorizers that are mesh services.

use super::Clusters;
use crate::{kind::Kind, resources::Resources, settings::Settings, upstream};
use service_config::{
    View,
    chain::{Chain, EntryIndex, Node, Request, compile},
};
use types::{Str, Tenancy, entry::EntryKind, query::QueryResult, record::Upstream};

impl Clusters<'_> {
    /// Adds each authorizer's cluster under the name that its filter uses, unless an upstream or a route has done so. If one of `upstreams`
    /// names the authorizer, its datacenter, protocol, connect timeout and gateway mode apply.
    pub(crate) fn add_authorizers(&self, out: &mut Resources, upstreams: &[Upstream]) {
        for service in out.extensions().authorizer_services() {
            if out.has_cluster(&service.cluster) {
                continue;
            }
            let named = upstreams.iter().find(|upstream| {
                upstream.destination_name.eq_ignore_ascii_case(&service.name)
                    && upstream::owner(upstream, self.tenancy) == service.tenancy
                    && upstream.destination_peer.is_empty()
                    && upstream.destination_type != "prepared_query"
            });
            match self.resolver_chain(&service.tenancy, &service.name, named) {
                Some(Ok(chain)) => {
                    if let Some(Node::Resolver(resolver)) = chain.nodes.get(&chain.start) {
                        self.add_resolver(out, &chain, resolver, &service.cluster, &Settings::default());
                    }
                }
                Some(Err(why)) => out.report(Kind::Cluster, &format!("authorizer {}", service.name), why),
                None => {}
            }
        }
    }

    /// Compiles a discovery chain without routers and splitters, which do not apply to the calls of a filter. `None` until it is loaded.
    fn resolver_chain(
        &self,
        owner: &Tenancy,
        service: &Str,
        upstream: Option<&Upstream>,
    ) -> Option<Result<Chain, String>> {
        let answer = self.inputs.chain_parts(owner, service)?;
        let QueryResult::Chain(parts) = &*answer else { return None };
        let mut entries = parts.entries.clone();
        entries
            .retain(|entry| !matches!(entry.kind(), EntryKind::ServiceRouter | EntryKind::ServiceSplitter));
        let datacenter = upstream.map(|upstream| &upstream.datacenter).filter(|name| !name.is_empty());
        let request = Request {
            service,
            datacenter: datacenter.unwrap_or(&self.agent.datacenter),
            trust_domain: &parts.trust_domain,
            overrides: &upstream.map(upstream::overrides).unwrap_or_default(),
        };
        let chain = compile(&View::new(&EntryIndex::new(&entries), owner), &request);
        Some(chain.map(|chain| self.name_peer_targets(chain)).map_err(String::from))
    }
}
