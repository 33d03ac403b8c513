//! The clusters of services outside the mesh. The gateway never presents its mesh certificate to them.

use super::{Gateway, backends::UNRESOLVED};
use crate::{
    clusters::add_upstream,
    endpoints::{Endpoint, Resolve},
    kind::Kind,
    plan::clusters,
    resources::{Resources, Style},
    tls::to_server,
};
use proxy_plan::{AltName, Certificate, ClientTls, Source, Trust, defaults::CONNECT_TIMEOUT};
use service_config::api_gateway::host_and_port;
use std::net::IpAddr;
use types::{
    Str,
    entry::{ConfigEntry, DestinationPolicy, ExternalService, ExternalTls},
};

impl Gateway<'_> {
    /// Adds the cluster of an external service and returns its name. The cluster has no endpoints if its TLS cannot be set up.
    pub(super) fn add_external(
        &self,
        out: &mut Resources,
        route: &ConfigEntry,
        service: &ExternalService,
    ) -> String {
        if service.unresolved {
            return UNRESOLVED.to_owned();
        }
        let (kind, namespace) = (route.kind(), route.tenancy.namespace());
        // Put the TLS mode in the cluster's name.
        // Otherwise, if Envoy rejected an update that enables TLS, it would keep using the old plaintext cluster.
        let scheme = if service.tls.is_some() { "external-tls" } else { "external" };
        let name = format!("{scheme}~{}~{kind}~{namespace}~{}", service.name, route.name);
        if out.has_cluster(&name) {
            return name;
        }
        let protocol = if service.http2 { "http2" } else { "tcp" };
        let mut plan = clusters::of_policy(
            &name,
            &DestinationPolicy::default(),
            protocol,
            &self.external_limits(route, &service.name),
        );
        plan.connect_timeout = Some(CONNECT_TIMEOUT);
        match service.tls.as_ref().map(|tls| self.external_tls(out, tls, service.http2)) {
            None => {}
            Some(Ok(tls)) => plan.tls = Some(Box::new(tls)),
            Some(Err(why)) => {
                out.report(Kind::Cluster, &name, why);
                out.add_cluster(clusters::empty(&name), Style::Plain);
                return name;
            }
        }
        let places = service.addresses.iter().filter_map(|address| host_and_port(address));
        let endpoints = places.map(|(host, port)| Endpoint::fixed(host.to_owned(), port.into()));
        add_upstream(out, plan, Some(endpoints.collect()), Resolve::ALL);
        name
    }

    fn external_tls(&self, out: &mut Resources, tls: &ExternalTls, http2: bool) -> Result<ClientTls, String> {
        let trusted: &str = if tls.ca.is_empty() { &self.clusters.agent.system_roots } else { &tls.ca };
        if trusted.is_empty() {
            return Err("the agent's host has no CA certificates: install them or set TLS.CA".to_owned());
        }
        let names = if tls.subject_alt_names.is_empty() {
            std::slice::from_ref(&tls.sni)
        } else {
            &tls.subject_alt_names
        };
        let alt_name = |name: &Str| match name.contains(':') {
            _ if name.parse::<IpAddr>().is_ok() => AltName::Ip(name.clone()),
            true => AltName::Uri(name.clone()),
            false => AltName::Dns(name.clone()),
        };
        let own = self.body.backend_certificate.as_ref().map(|c| self.add_certificate(out, c)).transpose()?;
        let roots = Source::Inline(trusted.into());
        Ok(ClientTls {
            alpn: Vec::from_iter(http2.then(|| "h2".into())),
            certificate: own.map(|own| Certificate::Secret(own.name)),
            trust: Trust::External(roots.clone(), names.iter().map(alt_name).collect()),
            ..to_server(roots, &tls.sni)
        })
    }
}
