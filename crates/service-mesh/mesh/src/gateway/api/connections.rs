//! The TCP listeners of an API gateway.

use super::{Chains, Gateway, Port};
use crate::{
    clusters,
    http::{self, tcp_proxy},
    kind::Kind,
    resources::Resources,
};
use proxy_plan::{Chain, ChainMatch, Handler};
use service_config::{
    api_gateway::{Externals, server_names},
    chain::Node,
};
use std::collections::{BTreeMap, BTreeSet};
use types::entry::{ConfigEntry, TcpRoute, TcpService};

impl Gateway<'_> {
    /// The filter chains of a TCP listener that sends all connections to a single TCP route, without SNI matching.
    pub(super) fn connections(&self, out: &mut Resources, port: &Port<'_>) -> Result<Option<Chains>, String> {
        let routes = self.referenced.tcp_routes().filter(|(_, route)| route.server_names.is_empty());
        let bound: Vec<_> = routes.filter(|(e, r)| self.is_bound(e, &r.parents, port)).collect();
        let (entry, route) = match bound[..] {
            [] => return Ok(None),
            [one] => one,
            _ => return Err("several tcp-routes are bound to this listener".to_owned()),
        };
        let Some(service) = route.services.first() else { return Ok(None) };
        let handler = self.to_service(out, entry, service)?;
        handler
            .map(|handler| self.secured(out, port, (service.name.name.to_string(), handler, "tcp")))
            .transpose()
    }

    /// Returns the server names that a route matches on a port, each with whether TLS is passed through.
    pub(super) fn server_names(
        &self,
        entry: &ConfigEntry,
        route: &TcpRoute,
        port: &Port<'_>,
    ) -> BTreeSet<(String, bool)> {
        let mut all = BTreeSet::new();
        for listener in self.parents(entry, &route.parents, port) {
            let names = server_names(listener, &route.parents, &route.server_names);
            all.extend(names.into_iter().map(|name| (name, listener.tls.passthrough)));
        }
        all
    }

    pub(super) fn routes_by_sni(&self, port: &Port<'_>) -> bool {
        let mut names =
            self.referenced.tcp_routes().flat_map(|(entry, route)| self.server_names(entry, route, port));
        port.merged.iter().any(|listener| listener.tls.passthrough) || names.any(|(name, _)| !name.is_empty())
    }

    /// Builds a filter chain per SNI. An SNI that cannot be served gets a rejecting chain, so that it does not match a broader route.
    pub(super) fn chains_by_server_name(
        &self,
        out: &mut Resources,
        port: &Port<'_>,
    ) -> Result<Option<Chains>, String> {
        let mut by_name = BTreeMap::<String, Option<(Handler, bool)>>::new();
        for (entry, route) in self.referenced.tcp_routes() {
            let names = self.server_names(entry, route, port);
            let Some(service) = route.services.first().filter(|_| !names.is_empty()) else { continue };
            let handler = self.to_service(out, entry, service).unwrap_or_else(|why| {
                out.report(Kind::Listener, &port.listener.name, why);
                None
            });
            for (name, is_passthrough) in names {
                by_name
                    .entry(name)
                    .and_modify(|conflicted| *conflicted = None)
                    .or_insert_with(|| handler.clone().map(|handler| (handler, is_passthrough)));
            }
        }
        let terminates = by_name.values().flatten().any(|(_, is_passthrough)| !is_passthrough);
        let certificates = self.add_certificates(out, port.merged.iter().copied().filter(|_| terminates))?;
        let mut chains = Vec::new();
        for (name, served) in by_name {
            let chain = match served {
                Some((handler, true)) => http::chain(handler),
                Some((handler, false)) => self.terminating(port, certificates.clone(), handler, "tcp"),
                None => http::chain(Handler::Close),
            };
            let names = http::server_names(Some(name).filter(|name| !name.is_empty()));
            chains.push(Chain { matches: ChainMatch { tls: true, ..names }, ..chain });
        }
        Ok((!chains.is_empty()).then(|| ("tls".to_owned(), chains)))
    }

    /// Adds the clusters of a route's service and returns its handler, or `None` until its entries are loaded.
    fn to_service(
        &self,
        out: &mut Resources,
        route: &ConfigEntry,
        TcpService { name: service, port, .. }: &TcpService,
    ) -> Result<Option<Handler>, String> {
        if let Some(external) = Externals::of(route).get(service) {
            // An unresolved external service gets a cluster name that does not exist, so the gateway closes its connections.
            let cluster = self.add_external(out, route, external);
            return Ok(Some(tcp_proxy(&format!("upstream.external.{}", external.name), &cluster, self.logs)));
        }
        let owner = service.owner(&route.tenancy);
        let Some(chain) = self.chain_to(&route.tenancy, service, *port).transpose()? else { return Ok(None) };
        self.clusters.add_all(out, &chain, &self.limits(&[]));
        let Some(Node::Resolver(resolver)) = chain.nodes.get(&chain.start) else {
            return Err(format!("{service} speaks {}, which a tcp-route does not route", chain.protocol));
        };
        let host = [service.as_str(), owner.namespace(), owner.partition(), &chain.datacenter].join(".");
        Ok(Some(clusters::tcp_handler(&chain, resolver, &format!("upstream.{host}"), self.logs)))
    }
}
