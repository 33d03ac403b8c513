//! The certificates of an API gateway that are not config entries: that from the mesh CA, and those that routes fetch over SDS.

use super::{Chains, Gateway, Port, hostnames::covering};
use crate::{http::server_names, input::AgentContext};
use proxy_plan::{Certificate, Chain, ChainMatch, Handler};
use std::collections::BTreeMap;
use types::{
    Str,
    entry::{GatewaySds, HttpRoute},
};

/// Returns the DNS names of the certificate from the mesh CA.
pub(super) fn hosts(agent: &AgentContext) -> Vec<Str> {
    let of_domain = |domain: &Str| {
        [format!("*.api-gateway.{domain}"), format!("*.api-gateway.{}.{domain}", agent.datacenter)]
    };
    agent.domains.iter().flat_map(of_domain).map(Str::from).collect()
}

fn sources(route: &HttpRoute) -> impl Iterator<Item = &GatewaySds> {
    route.rules.iter().flat_map(|rule| &rule.services).flat_map(|s| &s.tls).flat_map(|tls| &tls.sds)
}

impl Gateway<'_> {
    pub(super) fn has_route_certificates(&self) -> bool {
        self.referenced.http_routes().any(|(_, route, _)| sources(route).next().is_some())
            || self.referenced.tcp_routes().any(|(_, route)| route.services.iter().any(|s| s.tls.is_some()))
    }

    /// Returns the certificates that the port's routes name, by server name. `*` stands for all other names.
    fn route_certificates(&self, port: &Port<'_>) -> Result<BTreeMap<String, Certificate>, String> {
        let mut named = Vec::new();
        if port.listener.is_http() {
            for (entry, route, _) in self.referenced.http_routes().filter(|(_, _, accepted)| *accepted) {
                for sds in sources(route) {
                    for listener in self.parents(entry, &route.parents, port) {
                        let hosts = service_config::api_gateway::hosts(&listener.hostname, &route.hostnames);
                        named.extend(hosts.into_iter().map(|host| (host, sds)));
                    }
                }
            }
        } else {
            for (entry, route) in self.referenced.tcp_routes() {
                for sds in route.services.iter().flat_map(|s| &s.tls).flat_map(|tls| &tls.sds) {
                    named.extend(
                        self.server_names(entry, route, port).into_iter().map(|(name, _)| (name, sds)),
                    );
                }
            }
        }
        let inherited =
            [port.listener.tls.sds.as_ref(), self.body.tls.as_ref().and_then(|tls| tls.sds.as_ref())];
        let mut out = BTreeMap::new();
        for (name, sds) in named {
            let name = if name.is_empty() { "*".to_owned() } else { name };
            let mut clusters =
                [sds].into_iter().chain(inherited.into_iter().flatten()).map(|sds| &sds.cluster_name);
            let Some(cluster) = clusters.find(|cluster| !cluster.is_empty()) else {
                return Err(format!("{name}: TLS.SDS of its route has no ClusterName"));
            };
            let certificate = Certificate::Sds(cluster.clone(), sds.cert_resource.clone());
            if *out.entry(name.clone()).or_insert_with(|| certificate.clone()) != certificate {
                return Err(format!("{name}: its routes name different certificates in TLS.SDS"));
            }
        }
        Ok(out)
    }

    /// Gives each server name whose route has a certificate its own copy of the filter chain that would serve it.
    pub(super) fn with_route_certificates(
        &self,
        port: &Port<'_>,
        (prefix, mut chains): Chains,
    ) -> Result<Chains, String> {
        for (name, certificate) in self.route_certificates(port)? {
            let serves = |chain: &Chain, pattern: &str| match &chain.matches.server_names[..] {
                [] => pattern == "*",
                names => names.iter().any(|name| name == pattern),
            };
            let found =
                covering(&name).find_map(|pattern| chains.iter().position(|chain| serves(chain, &pattern)));
            let Some(at) = found.filter(|at| chains[*at].handler != Handler::Close) else { continue };
            let mut own = chains[at].clone();
            let Some(tls) = &mut own.tls else {
                return Err(format!(
                    "{name}: its route has TLS.SDS, but the listener does not terminate TLS"
                ));
            };
            tls.certificates = vec![certificate];
            let others = &mut chains[at].matches.server_names;
            if name == "*" || others[..] == [name.as_str()] {
                chains[at] = own;
            } else {
                others.retain(|other| *other != name);
                own.matches = ChainMatch { tls: own.matches.tls, ..server_names([&name]) };
                chains.push(own);
            }
        }
        Ok((prefix, chains))
    }
}
