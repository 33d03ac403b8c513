//! From a registration to the configuration of its proxy.

use crate::{
    built_in,
    gateway::{api_gateway, ingress, mesh_gateway, terminating},
    input::{AgentContext, Input, InputSource, Inputs, Proxy, ProxyKind},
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

/// What is known about the configuration of a proxy.
#[derive(Clone, Debug, Default)]
pub struct Configured {
    /// What it depends on, and has to be followed.
    pub asked: HashSet<Input>,
    /// The service that it speaks for: to be configured, it has to be allowed to write that. `None` until it is registered.
    pub service: Option<Str>,
    /// Everything, as soon as the proxy could work with it.
    pub resources: Option<Resources>,
    /// Why it never will, unless its registration changes.
    pub unfit: Option<String>,
}

/// Makes the configuration of a proxy from what is known.
pub fn configure(around: &AgentContext, proxy: &Proxy, known: &dyn InputSource) -> Configured {
    let mut inputs = Inputs::new(known, proxy.version);
    let mut out = Configured::default();
    if let Some(registered) = registered(&inputs, proxy) {
        inputs.locate(proxy, &registered);
        out.service =
            Some(service_config::merge::configured_by(&registered).unwrap_or(&registered.service).into());
        let defaults = inputs.shared(&proxy.tenancy, EntryKind::ProxyDefaults);
        let traced = defaults.as_ref().and_then(|found| Traced::new(around, found, &registered, proxy));
        let (registered, tracing) = (&*registered, traced.as_ref());
        match (&registered.kind, &registered.proxy) {
            (ServiceKind::ConnectProxy, Some(settings)) => {
                out.resources = sidecar(around, &inputs, registered, settings, proxy, tracing);
            }
            (ServiceKind::IngressGateway, _) => {
                out.resources = ingress(around, &inputs, registered, proxy, tracing);
            }
            (ServiceKind::TerminatingGateway, _) => {
                out.resources = terminating(around, &inputs, registered, proxy, tracing);
            }
            (ServiceKind::ApiGateway, _) => {
                out.resources = api_gateway(around, &inputs, registered, proxy, tracing);
            }
            (ServiceKind::MeshGateway, _) => {
                out.resources = mesh_gateway(around, &inputs, registered, proxy, tracing);
            }
            (kind, _) => {
                let kind = if kind.as_str().is_empty() { "an ordinary service" } else { kind.as_str() };
                out.unfit =
                    Some(format!("{:?} is {kind}, which is not configured by this server yet", proxy.id));
            }
        }
        // Without the defaults, a reconnecting proxy would briefly lose its tracing and drain its listeners twice.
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
    out.asked = inputs.into_asked();
    out
}

fn registered(inputs: &Inputs<'_>, proxy: &Proxy) -> Option<Arc<NodeService>> {
    if let Some(given) = &proxy.given {
        let entries = [EntryKind::ProxyDefaults, EntryKind::ServiceDefaults]
            .map(|kind| inputs.shared(&proxy.tenancy, kind));
        let [all, own] = entries;
        let (all, own) = (all?, own?);
        let rows = [&*all, &*own].into_iter().flat_map(|result| match result {
            QueryResult::ConfigEntries(rows) => rows.clone(),
            _ => Vec::new(),
        });
        let rows: Vec<_> = rows.collect();
        let merged = service_config::merge::merged(&service_config::View::new(&rows, &proxy.tenancy), given);
        return Some(merged.map_or_else(|| given.clone(), Arc::new));
    }
    let (tenancy, node) = (proxy.tenancy.clone(), proxy.node.clone());
    let services = Query::NodeServices { tenancy, peer: Default::default(), node };
    match &*inputs.read(Query::Merged(Box::new(services)))? {
        QueryResult::NodeServices(Some((_, services))) => find(services, &proxy.id).cloned(),
        _ => None,
    }
}

/// The service with this ID. Servers sort a node's services by folded ID; any other order only costs a scan.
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
