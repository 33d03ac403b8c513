//! `Tracing` of proxy-defaults. It expands to the two tracing escape hatches and a cluster for the collector.
//!
//! Envoy's OpenTelemetry tracer accepts a cluster from xDS, so proxies need no restart.

use crate::{
    http::upstream_options,
    input::{AgentContext, Proxy},
    json::{socket, some, static_cluster, typed},
    kind::Kind,
    resources::Resources,
    settings::{Settings, overlay},
};
use entries::proxy::tracing::Collector;
use serde_json::{Map, Value as Json, json};
use service_config::View;
use std::net::IpAddr;
use types::{Opaque, entry::Decimal, query::QueryResult, record::NodeService};

const CLUSTER: &str = "local_otel_tracing";
const LISTENER_KEY: &str = "envoy_listener_tracing_json";

/// A proxy with tracing turned on.
pub(crate) struct Traced {
    /// Its registration, with sampling and tags.
    pub(crate) service: NodeService,
    /// The proxy, with the tracing provider.
    pub(crate) proxy: Proxy,
    cluster: Result<Json, String>,
}

impl Traced {
    /// `None` if `defaults` do not turn tracing on, or the proxy has its own provider.
    pub(crate) fn new(
        around: &AgentContext,
        defaults: &QueryResult,
        service: &NodeService,
        proxy: &Proxy,
    ) -> Option<Self> {
        let QueryResult::ConfigEntries(rows) = defaults else { return None };
        let tracing = View::new(rows, &service.tenancy).proxy_defaults()?.tracing.as_ref()?;
        let name = service_config::merge::configured_by(service)?;
        let config = service.proxy.as_ref().and_then(|p| p.config.as_ref());
        let settings = Settings::new(config);
        let unset = |key| settings.text(key).trim().is_empty();
        if proxy.connections_only || !proxy.tracer.is_empty() || !unset("envoy_tracing_json") {
            return None;
        }
        let (mut service, mut proxy) = (service.clone(), proxy.clone());
        let cluster = Collector::of(tracing).and_then(|collector| {
            let cluster = cluster(&collector, &around.system_roots)?;
            proxy.tracer = provider(&collector, name).to_string().into();
            Ok(cluster)
        });
        if cluster.is_ok() && unset(LISTENER_KEY) {
            let tags = tracing.tags.iter();
            let tags = tags
                .map(|(tag, value)| json!({ "tag": tag.as_str(), "literal": { "value": value.as_str() } }));
            let listener = json!({
                "random_sampling": { "value": tracing.sampling.unwrap_or(Decimal::HUNDRED).as_f64() },
                "custom_tags": tags.collect::<Vec<_>>(),
            });
            let mut fields = config.and_then(|c| c.to_json().as_object().cloned()).unwrap_or_default();
            overlay(&mut fields, Map::from_iter([(LISTENER_KEY.to_owned(), listener.to_string().into())]));
            service.proxy.get_or_insert_default().config = Some(Opaque::from_json(&fields.into()));
        }
        Some(Self { service, proxy, cluster })
    }

    /// Adds the collector's cluster, or reports why there is none.
    pub(crate) fn add_cluster(&self, out: &mut Resources) {
        match &self.cluster {
            Ok(cluster) => out.add(Kind::Cluster, CLUSTER, cluster),
            Err(why) => out.report(Kind::Cluster, "Tracing", why.clone()),
        }
    }
}

fn provider(collector: &Collector, service: &str) -> Json {
    let Collector { host, port, url, .. } = collector;
    let authority = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    let mut config = match url {
        Some(url) => {
            json!({ "http_service": { "http_uri": { "uri": url, "cluster": CLUSTER, "timeout": "5s" } } })
        }
        None => {
            json!({ "grpc_service": { "envoy_grpc": { "cluster_name": CLUSTER, "authority": authority } } })
        }
    };
    config["service_name"] = service.into();
    let config = typed("envoy.config.trace.v3.OpenTelemetryConfig", config);
    json!({ "name": "envoy.tracers.opentelemetry", "typed_config": config })
}

fn cluster(collector: &Collector, system_roots: &str) -> Result<Json, String> {
    let host = collector.host.as_str();
    let is_ip = host.parse::<IpAddr>().is_ok();
    let mut out = static_cluster(CLUSTER, 5_000, socket(host, collector.port.into()));
    if !is_ip {
        out["type"] = "STRICT_DNS".into();
        out["dns_lookup_family"] = "V4_PREFERRED".into();
        // A slow DNS lookup must not delay the proxy's other clusters.
        out["wait_for_warm_on_init"] = false.into();
    }
    if collector.url.is_none() {
        out["typed_extension_protocol_options"] = upstream_options("grpc");
    }
    if collector.tls {
        if system_roots.is_empty() {
            return Err("the agent's host has no CA certificates to verify the collector with".to_owned());
        }
        let host = host.trim_end_matches('.');
        let name =
            json!({ "san_type": if is_ip { "IP_ADDRESS" } else { "DNS" }, "matcher": { "exact": host } });
        let validation = json!({ "trusted_ca": { "inline_string": system_roots }, "match_typed_subject_alt_names": [name] });
        let common = json!({ "tls_params": { "tls_maximum_protocol_version": "TLSv1_3" }, "validation_context": validation });
        let context = some(json!({ "common_tls_context": common, "sni": (!is_ip).then_some(host) }));
        let message = "envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext";
        out["transport_socket"] = json!({ "name": "tls", "typed_config": typed(message, context) });
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_https_collector_is_verified_or_not_used() {
        let url = Some("https://otel.example/v1/traces".to_owned());
        let collector = Collector { host: "otel.example".into(), port: 443, tls: true, url };
        assert!(cluster(&collector, "").is_err());
        let valid = envoy::validate(Kind::Cluster.message(), &cluster(&collector, "PEM").unwrap()).unwrap();
        let tls = &valid["transport_socket"]["typed_config"];
        let validation = &tls["common_tls_context"]["validation_context"];
        assert_eq!(tls["sni"], "otel.example");
        assert_eq!(validation["trusted_ca"]["inline_string"], "PEM");
        assert_eq!(validation["match_typed_subject_alt_names"][0]["matcher"]["exact"], "otel.example");
    }
}
