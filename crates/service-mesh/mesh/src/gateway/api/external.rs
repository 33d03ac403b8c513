//! The clusters of services outside the mesh. The gateway never shows them its mesh certificate.

use super::{Gateway, backends::UNRESOLVED};
use crate::{
    clusters::{self, write},
    endpoints::Endpoint,
    json::{some, typed},
    kind::Kind,
    plan::clusters::ClusterPlan,
    resources::Resources,
    settings::Settings,
};
use serde_json::{Value as Json, json};
use service_config::{api_gateway::host_and_port, chain::CONNECT_TIMEOUT_NS};
use std::net::IpAddr;
use types::entry::{ConfigEntry, DestinationPolicy, ExternalService, ExternalTls};

impl Gateway<'_> {
    /// Adds the cluster of an external service, and returns its name. One whose TLS cannot be set up has no endpoints.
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
        // If Envoy rejects a cluster, it keeps the previous one of that name, which must not be one without TLS.
        let scheme = if service.tls.is_some() { "external-tls" } else { "external" };
        let name = format!("{scheme}~{}~{kind}~{namespace}~{}", service.name, route.name);
        if out.has_cluster(&name) {
            return name;
        }
        let protocol = if service.http2 { "http2" } else { "tcp" };
        let mut plan = ClusterPlan::new(&DestinationPolicy::default(), protocol, &Settings::default());
        plan.connect_timeout = Some(CONNECT_TIMEOUT_NS);
        let mut value = write::upstream(&name, &plan);
        match service.tls.as_ref().map(|tls| self.external_tls(out, tls, service.http2)) {
            None => {}
            Some(Ok(socket)) => value["transport_socket"] = socket,
            Some(Err(why)) => {
                out.report(Kind::Cluster, &name, why);
                out.add(Kind::Cluster, &name, &clusters::empty(&name));
                return name;
            }
        }
        let places = service.addresses.iter().filter_map(|address| host_and_port(address));
        let endpoints = places.map(|(host, port)| Endpoint::fixed(host.to_owned(), port.into()));
        self.clusters.add_discovered(out, &name, value, Some(endpoints.collect()));
        name
    }

    fn external_tls(&self, out: &mut Resources, tls: &ExternalTls, http2: bool) -> Result<Json, String> {
        let trusted: &str = if tls.ca.is_empty() { &self.clusters.around.system_roots } else { &tls.ca };
        if trusted.is_empty() {
            return Err("the agent's host has no CA certificates: install them or set TLS.CA".to_owned());
        }
        let names = if tls.subject_alt_names.is_empty() {
            std::slice::from_ref(&tls.sni)
        } else {
            &tls.subject_alt_names
        };
        let is_ip = |name: &str| name.parse::<IpAddr>().is_ok();
        let matcher = |name: &str| {
            let kind = match name.contains(':') {
                _ if is_ip(name) => "IP_ADDRESS",
                true => "URI",
                false => "DNS",
            };
            json!({ "san_type": kind, "matcher": { "exact": name } })
        };
        let own = self.body.backend_certificate.as_ref().map(|c| self.add_certificate(out, c)).transpose()?;
        let common = some(json!({
            "tls_params": { "tls_maximum_protocol_version": "TLSv1_3" },
            "alpn_protocols": http2.then_some(["h2"]),
            "tls_certificate_sds_secret_configs": own.map(|own| [own.source]),
            "validation_context": {
                "trusted_ca": { "inline_string": trusted },
                "match_typed_subject_alt_names": names.iter().map(|name| matcher(name)).collect::<Json>(),
            },
        }));
        let context =
            json!({ "common_tls_context": common, "sni": if is_ip(&tls.sni) { "" } else { &tls.sni } });
        let message = "envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext";
        Ok(json!({ "name": "tls", "typed_config": typed(message, context) }))
    }
}
