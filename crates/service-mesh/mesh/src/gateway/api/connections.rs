//! The TCP listeners of an API gateway.

use super::{Chains, Gateway, Port, Serving};
use crate::{
    clusters,
    http::{self, tcp_proxy},
    kind::Kind,
    resources::Resources,
    settings::Settings,
};
use proxy_plan::{Chain, ChainMatch, Handler};
use service_config::{
    api_gateway::{Externals, server_names},
    chain::Node,
};
use std::collections::BTreeMap;
use types::entry::{ConfigEntry, TcpService};

impl Gateway<'_> {
    /// The handler of a listener with one route.
    pub(super) fn connections(
        &self,
        out: &mut Resources,
        port: &Port<'_>,
    ) -> Result<Option<Serving>, String> {
        let routes = self.referenced.tcp_routes().filter(|(_, route)| route.server_names.is_empty());
        let bound: Vec<_> = routes.filter(|(e, r)| self.is_bound(e, &r.parents, port)).collect();
        let (entry, route) = match bound[..] {
            [] => return Ok(None),
            [one] => one,
            _ => return Err("several tcp-routes want this listener".to_owned()),
        };
        let Some(service) = route.services.first() else { return Ok(None) };
        let handler = self.to_service(out, entry, service)?;
        Ok(handler.map(|handler| (service.name.name.to_string(), handler, "tcp")))
    }

    /// A filter chain for each server name. A name that cannot be served is closed, and does not fall to a wider route.
    pub(super) fn passthrough(&self, out: &mut Resources, port: &Port<'_>) -> Option<Chains> {
        let mut by_name = BTreeMap::<String, Option<Handler>>::new();
        for (entry, route) in self.referenced.tcp_routes().filter(|(e, r)| self.is_bound(e, &r.parents, port))
        {
            let Some(service) = route.services.first() else { continue };
            let handler = self.to_service(out, entry, service).unwrap_or_else(|why| {
                out.report(Kind::Listener, &port.listener.name, why);
                None
            });
            for name in server_names(port.listener, &route.server_names) {
                by_name
                    .entry(name)
                    .and_modify(|conflicted| *conflicted = None)
                    .or_insert_with(|| handler.clone());
            }
        }
        let chain = |(name, handler): (String, Option<Handler>)| {
            let names = http::server_names(Some(name).filter(|name| !name.is_empty()));
            Chain {
                matches: ChainMatch { tls: true, ..names },
                ..http::chain(handler.unwrap_or(Handler::Close))
            }
        };
        let chains: Vec<Chain> = by_name.into_iter().map(chain).collect();
        (!chains.is_empty()).then(|| ("tls".to_owned(), chains))
    }

    /// Adds the clusters of a route's service and returns the handler that leads there; `None` until its entries are known.
    fn to_service(
        &self,
        out: &mut Resources,
        route: &ConfigEntry,
        TcpService { name: service, port, .. }: &TcpService,
    ) -> Result<Option<Handler>, String> {
        if let Some(external) = Externals::of(route).get(service) {
            // The gateway closes a connection to a cluster that does not exist.
            let cluster = self.add_external(out, route, external);
            return Ok(Some(tcp_proxy(&format!("upstream.external.{}", external.name), &cluster, self.logs)));
        }
        let owner = service.owner(&route.tenancy);
        let Some(chain) = self.chain_to(&route.tenancy, service, *port).transpose()? else { return Ok(None) };
        self.clusters.add_all(out, &chain, &Settings::default());
        let Some(Node::Resolver(resolver)) = chain.nodes.get(&chain.start) else {
            return Err(format!("{service} speaks {}, which a tcp-route does not route", chain.protocol));
        };
        let host = [service.as_str(), owner.namespace(), owner.partition(), &chain.datacenter].join(".");
        Ok(Some(clusters::tcp_handler(&chain, resolver, &format!("upstream.{host}"), self.logs)))
    }
}
