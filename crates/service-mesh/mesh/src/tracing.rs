//! Builds a proxy's tracing configuration from the `Tracing` block of `proxy-defaults`.

pub(crate) mod hatches;

use crate::{
    endpoints::{self, Resolve},
    input::{AgentContext, Proxy, ProxyKind},
    kind::Kind,
    plan::{clusters, ppm},
    resources::{Resources, Style},
    settings::Settings,
    tls,
};
use entries::proxy::tracing::Collector;
use proxy_plan::{Address, Cluster, Ppm, Source, Tracing, defaults::CONNECT_TIMEOUT};
use service_config::View;
use types::{query::QueryResult, record::NodeService};

const CLUSTER: &str = "local_otel_tracing";

/// A proxy's tracing plan and collector cluster, or the configuration error.
pub(crate) struct Traced(Result<(Tracing, Cluster), String>);

impl Traced {
    /// Reads the tracing settings; `None` if `proxy-defaults` does not enable tracing, or the proxy is an Envoy with its own tracer.
    pub(crate) fn new(
        agent: &AgentContext,
        defaults: &QueryResult,
        service: &NodeService,
        proxy: &Proxy,
    ) -> Option<Self> {
        let QueryResult::ConfigEntries(rows) = defaults else { return None };
        let tracing = View::new(rows, &service.tenancy).proxy_defaults()?.tracing.as_ref()?;
        let name = service_config::merge::configured_by(service)?;
        let settings = Settings::new(service.proxy.as_ref().and_then(|p| p.config.as_ref()));
        let applies = match proxy.kind {
            ProxyKind::Envoy => {
                proxy.tracer.is_empty() && settings.text("envoy_tracing_json").trim().is_empty()
            }
            ProxyKind::TcpOnly => false,
            ProxyKind::Planned { .. } => true,
        };
        let plan = |collector: Collector| {
            let authority = Address::Tcp(collector.host.as_str().into(), collector.port).to_string();
            let plan = Tracing {
                cluster: CLUSTER.into(),
                collector: match &collector.url {
                    Some(url) => proxy_plan::Collector::Http(url.into()),
                    None => proxy_plan::Collector::Grpc(authority.into()),
                },
                service: name.into(),
                sampling: tracing.sampling.map_or(Ppm::ALL, ppm),
                tags: tracing.tags.iter().map(|(tag, value)| (tag.clone(), value.clone())).collect(),
            };
            Ok((plan, cluster(&collector, &agent.system_roots)?))
        };
        applies.then(|| Self(Collector::of(tracing).map_err(String::from).and_then(plan)))
    }

    pub(crate) fn plan(&self) -> Option<&Tracing> {
        self.0.as_ref().ok().map(|(plan, _)| plan)
    }

    /// Adds the collector's cluster, or reports the configuration error.
    pub(crate) fn add_cluster(self, out: &mut Resources) {
        match self.0 {
            Ok((_, cluster)) => out.add_cluster(cluster, Style::Server),
            Err(why) => out.report(Kind::Cluster, "Tracing", why),
        }
    }
}

fn cluster(collector: &Collector, system_roots: &str) -> Result<Cluster, String> {
    if collector.tls && system_roots.is_empty() {
        return Err("the agent's host has no CA certificates to verify the collector with".to_owned());
    }
    let tls = || {
        Box::new(tls::to_server(Source::Inline(system_roots.into()), collector.host.trim_end_matches('.')))
    };
    let discovery = endpoints::of_server(&collector.host, collector.port, Resolve::IN_BACKGROUND);
    Ok(Cluster {
        tls: collector.tls.then(tls),
        protocol: clusters::upstream_protocol(if collector.url.is_none() { "grpc" } else { "http" }),
        ..clusters::plain(CLUSTER, discovery, CONNECT_TIMEOUT)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_https_collector_is_verified_or_not_used() {
        let url = Some("https://otel.example/v1/traces".to_owned());
        let collector = Collector { host: "otel.example".into(), port: 443, tls: true, url };
        assert!(cluster(&collector, "").is_err());
        let written =
            crate::write::Writer::default().cluster(&cluster(&collector, "PEM").unwrap(), Style::Server);
        let valid = envoy::validate(Kind::Cluster.message(), &written).unwrap();
        let tls = &valid["transport_socket"]["typed_config"];
        let validation = &tls["common_tls_context"]["validation_context"];
        assert_eq!(tls["sni"], "otel.example");
        assert_eq!(validation["trusted_ca"]["inline_string"], "PEM");
        assert_eq!(validation["match_typed_subject_alt_names"][0]["matcher"]["exact"], "otel.example");
    }
}
