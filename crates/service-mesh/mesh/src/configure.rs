//! Builds a proxy's configuration from its service registration.

use crate::{
    built_in,
    gateway::{api_gateway, ingress, mesh_gateway, terminating},
    input::{AgentContext, Input, InputSource, Inputs, Proxy, ProxyKind, entry_rows},
    planning::Planning,
    resources::Resources,
    sidecar::sidecar,
    tracing::Traced,
};
use std::{collections::HashSet, sync::Arc};
use types::{
    Str,
    entry::EntryKind,
    names::fold,
    query::{Query, QueryResult},
    record::{NodeService, ServiceKind},
};

/// The result of building a proxy's configuration.
#[derive(Clone, Debug, Default)]
pub struct Configured {
    /// The inputs that the configuration depends on, which the caller must watch.
    pub dependencies: HashSet<Input>,
    /// The service that the proxy represents, on which its token needs `service:write`. `None` until the proxy is registered.
    pub service: Option<Str>,
    /// The proxy's resources; `None` until all required inputs are available.
    pub resources: Option<Resources>,
    /// A configuration error that persists until the registration changes.
    pub config_error: Option<String>,
}

/// Builds a proxy's configuration from the currently available inputs.
pub fn configure(agent: &AgentContext, proxy: &Proxy, source: &dyn InputSource) -> Configured {
    let mut inputs = Inputs::new(source, proxy.version);
    let mut out = Configured::default();
    if let Some(registered) = registered(&inputs, proxy) {
        inputs.locate(proxy, &registered);
        out.service =
            Some(service_config::merge::configured_by(&registered).unwrap_or(&registered.service).into());
        let defaults = inputs.shared(&proxy.tenancy, EntryKind::ProxyDefaults);
        let traced = defaults.as_ref().and_then(|found| Traced::new(agent, found, &registered, proxy));
        let registered = &*registered;
        let planning = Planning {
            agent,
            inputs: &inputs,
            service: registered,
            requester: proxy,
            traced: traced.as_ref(),
        };
        match (&registered.kind, &registered.proxy) {
            (ServiceKind::ConnectProxy, Some(settings)) => out.resources = sidecar(planning, settings),
            (ServiceKind::IngressGateway, _) => out.resources = ingress(planning),
            (ServiceKind::TerminatingGateway, _) => out.resources = terminating(planning),
            (ServiceKind::ApiGateway, _) => out.resources = api_gateway(planning),
            (ServiceKind::MeshGateway, _) => out.resources = mesh_gateway(planning),
            (kind, _) => {
                let kind = if kind.as_str().is_empty() { "an ordinary service" } else { kind.as_str() };
                out.config_error =
                    Some(format!("{:?} is {kind}, not a supported proxy or gateway", proxy.id));
            }
        }
        // Send nothing until proxy-defaults has loaded. Otherwise a reconnecting proxy would briefly lose its tracing and drain its
        // listeners twice.
        out.resources = defaults.and(out.resources);
        if let Some(resources) = &mut out.resources {
            traced.into_iter().for_each(|traced| traced.add_cluster(resources));
            match proxy.kind {
                ProxyKind::Envoy => {}
                ProxyKind::TcpOnly => built_in::tcp_only::restrict(resources, registered),
                ProxyKind::Planned { .. } => resources.report_ignored(),
            }
        }
    }
    out.dependencies = inputs.into_dependencies();
    out
}

fn registered(inputs: &Inputs<'_>, proxy: &Proxy) -> Option<Arc<NodeService>> {
    if let Some(registration) = &proxy.given {
        let entries = [EntryKind::ProxyDefaults, EntryKind::ServiceDefaults]
            .map(|kind| inputs.shared(&proxy.tenancy, kind));
        let [proxy_defaults, service_defaults] = entries;
        let (proxy_defaults, service_defaults) = (proxy_defaults?, service_defaults?);
        let rows = [entry_rows(&proxy_defaults), entry_rows(&service_defaults)].concat();
        let merged =
            service_config::merge::merged(&service_config::View::new(&rows, &proxy.tenancy), registration);
        return Some(merged.map_or_else(|| registration.clone(), Arc::new));
    }
    let (tenancy, node) = (proxy.tenancy.clone(), proxy.node.clone());
    let services = Query::NodeServices { tenancy, peer: Default::default(), node };
    match &*inputs.read(Query::Merged(Box::new(services)))? {
        QueryResult::NodeServices(Some((_, services))) => find(services, &proxy.id).cloned(),
        _ => None,
    }
}

/// Finds a service by ID. Uses a binary search, since servers sort a node's services by case-folded ID, and falls back to a linear scan.
fn find<'a>(services: &'a [Arc<NodeService>], id: &str) -> Option<&'a Arc<NodeService>> {
    let folded = fold(id);
    let (before, from) = services.split_at(services.partition_point(|service| service.id.folded() < folded));
    from.iter().chain(before).find(|service| service.id.as_str() == id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registration_is_found_by_its_exact_id_in_any_order() {
        for ids in [["a", "B", "c", "d"], ["d", "c", "B", "a"]] {
            let services = ids.map(|id| Arc::new(NodeService { id: id.into(), ..NodeService::default() }));
            for id in ids {
                assert_eq!(find(&services, id).map(|service| service.id.as_str()), Some(id));
            }
            assert_eq!((find(&services, "b"), find(&services, "e")), (None, None));
        }
    }
}
