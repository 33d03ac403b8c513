//! Envoy's bootstrap configuration: the xDS server to connect to, and the settings that are fixed at startup.
//!
//! Keys are written as Consul writes them, because scripts edit this document.

use crate::{
    access_log,
    write::{self, json::typed},
};
use entries::{
    Refusal,
    proxy::bootstrap::{bind_address, flush_interval, messages, tracer},
};
use serde_json::{Map, Value as Json, json};
use service_config::settings::{Settings, overlay};
use sha1::{Digest as _, Sha1};
use std::net::SocketAddr;
use types::record::AccessLogs;

/// The access log of Envoy's admin interface; `None` if logs are disabled.
pub fn admin_log(logs: &AccessLogs) -> Option<Json> {
    access_log::of_traffic(Some(logs)).map(|log| write::access_log::of_filter(&log))
}

/// Address of an xDS server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum XdsAddress {
    /// A TCP address.
    Port(SocketAddr),
    /// A unix socket.
    Socket(String),
}

/// The inputs of a bootstrap configuration.
pub struct Bootstrap<'a> {
    /// Service ID of the proxy.
    pub id: &'a str,
    /// The service that the proxy represents.
    pub service: &'a str,
    /// The proxy's node; empty for the agent's node.
    pub node: &'a str,
    /// Namespace of the proxy.
    pub namespace: &'a str,
    /// Admin partition of the proxy.
    pub partition: &'a str,
    /// Datacenter of the proxy.
    pub datacenter: &'a str,
    /// Address of Envoy's admin API.
    pub admin: SocketAddr,
    /// Access log path of the admin API, unless `logs` is set.
    pub admin_log: &'a str,
    /// Access log settings.
    pub logs: Option<AccessLogs>,
    /// Address of the agent's xDS server.
    pub xds: XdsAddress,
    /// The CA certificates (PEM) that verify the agent, if the connection uses TLS.
    pub ca_pem: Option<String>,
    /// ACL token for the xDS stream.
    pub token: &'a str,
    /// Settings of the proxy.
    pub config: Settings,
    /// Whether the tracing provider is configured on each listener, instead of in the bootstrap's deprecated `tracing` field.
    pub traces_by_listener: bool,
    /// Whether metrics also get the deprecated tags.
    pub deprecated_tags: bool,
    /// Address of the readiness listener.
    pub ready: Option<SocketAddr>,
    /// Settings of the Prometheus listener.
    pub prometheus: Prometheus<'a>,
    /// Looks up an environment variable.
    pub env: &'a dyn Fn(&str) -> Option<String>,
}

/// How metrics are scraped.
#[derive(Clone, Debug)]
pub struct Prometheus<'a> {
    /// Scrape path.
    pub path: &'a str,
    /// The port of a metrics server that merges Envoy's metrics with those from other sources.
    pub backend: Option<u16>,
    /// TLS settings of the metrics listener: the CA certificates (PEM) that verify scrapers, the certificate file and the key file.
    pub tls: Option<(String, &'a str, &'a str)>,
}

fn socket(at: SocketAddr) -> Json {
    json!({ "socket_address": { "address": at.ip().to_string(), "port_value": at.port() } })
}

fn http_options(protocol: &str) -> Json {
    write::json::http_options(json!({ "explicit_http_config": { protocol: {} } }))
}

fn assignment(name: &str, address: Json) -> Json {
    json!({ "clusterName": name, "endpoints": [{ "lbEndpoints": [{ "endpoint": { "address": address } }] }] })
}

fn static_cluster(name: &str, connect_timeout: &str, protocol: &str, address: Json) -> Json {
    json!({
        "name": name,
        "ignore_health_on_host_removal": false,
        "connect_timeout": connect_timeout,
        "type": "STATIC",
        "typed_extension_protocol_options": http_options(protocol),
        "loadAssignment": assignment(name, address),
    })
}

impl Bootstrap<'_> {
    fn text(&self, key: &str) -> &str {
        self.config.text(key).trim()
    }

    /// Parses the user's bootstrap override under the proxy config `key`, a comma-separated list of JSON values.
    fn overrides(&self, key: &str) -> Result<Vec<Json>, Refusal> {
        messages(&self.config, key)
    }

    fn first_override(&self, key: &str) -> Result<Option<Json>, Refusal> {
        Ok(self.overrides(key)?.into_iter().next())
    }

    /// Builds the bootstrap configuration.
    ///
    /// # Errors
    /// Names the invalid setting and the reason.
    pub fn document(&self) -> Result<Json, Refusal> {
        let mut clusters = vec![self.agent()];
        let (mut listeners, mut secrets) = (Vec::new(), Vec::new());
        self.metrics(&mut clusters, &mut listeners, &mut secrets)?;
        clusters.extend(self.overrides("envoy_extra_static_clusters_json")?);
        listeners.extend(self.overrides("envoy_extra_static_listeners_json")?);
        let (mut sinks, interval) = self.sinks()?;
        let collector = self.text("envoy_telemetry_collector_bind_socket_dir");
        if !collector.is_empty() {
            let (cluster, sink) = self.collector(collector);
            clusters.push(cluster);
            sinks.push(sink);
        }
        let mut resources = json!({ "clusters": clusters });
        if !listeners.is_empty() {
            resources["listeners"] = listeners.into();
        }
        if !secrets.is_empty() {
            resources["secrets"] = secrets.into();
        }
        let mut metadata = json!({ "namespace": self.namespace, "partition": self.partition });
        if !self.node.is_empty() {
            metadata["node_name"] = self.node.into();
        }
        let from_agent = json!({ "ads": {}, "initial_fetch_timeout": "0s", "resource_api_version": "V3" });
        let mut out = json!({
            "admin": { "access_log": [self.admin_log()], "address": socket(self.admin) },
            "node": { "cluster": self.service, "id": self.id, "metadata": metadata },
            "layered_runtime": { "layers": [
                { "name": "base", "static_layer": { "re2.max_program_size.error_level": 1_048_576 } }] },
            "static_resources": resources,
            "stats_config": self.stats()?,
            "dynamic_resources": {
                "lds_config": from_agent,
                "cds_config": from_agent,
                "ads_config": {
                    "api_type": "DELTA_GRPC",
                    "transport_api_version": "V3",
                    "grpc_services": {
                        "initial_metadata": [{ "key": "x-consul-token", "value": self.token }],
                        "envoy_grpc": { "cluster_name": "local_agent" },
                    },
                },
            },
        });
        if !sinks.is_empty() {
            out["stats_sinks"] = sinks.into();
        }
        if let Some(interval) = interval {
            out["stats_flush_interval"] = interval.into();
        }
        if let Some(tracing) = self.first_override("envoy_tracing_json")? {
            // Keep the tracing provider in the bootstrap if a static listener traces. Listeners from xDS carry their own copy.
            let is_static = self.text("envoy_extra_static_listeners_json").contains("\"tracing\"");
            match tracer(&tracing["http"]) {
                Ok(provider) if self.traces_by_listener && !is_static => {
                    out["node"]["metadata"]["tracer"] = provider.to_string().into();
                }
                _ => out["tracing"] = tracing,
            }
        }
        Ok(out)
    }

    fn admin_log(&self) -> Json {
        if let Some(log) = self.logs.as_ref().and_then(admin_log) {
            return log;
        }
        let message = "envoy.extensions.access_loggers.file.v3.FileAccessLog";
        json!({
            "name": "envoy.access_loggers.file",
            "typed_config": typed(message, json!({ "path": self.admin_log })),
        })
    }

    /// The cluster for the agent's xDS server.
    fn agent(&self) -> Json {
        let address = match &self.xds {
            XdsAddress::Port(at) => socket(*at),
            XdsAddress::Socket(path) => json!({ "pipe": { "path": path } }),
        };
        let mut out = static_cluster("local_agent", "1s", "http2_protocol_options", address);
        if let Some(ca_pem) = &self.ca_pem {
            let trusted = json!({ "trusted_ca": { "inline_string": ca_pem.trim() } });
            let context = json!({ "common_tls_context": { "validation_context": trusted } });
            let message = "envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext";
            out["transport_socket"] = json!({ "name": "tls", "typed_config": typed(message, context) });
        }
        out
    }

    /// Adds the metrics and readiness listeners, with their clusters and secrets.
    fn metrics(
        &self,
        clusters: &mut Vec<Json>,
        listeners: &mut Vec<Json>,
        secrets: &mut Vec<Json>,
    ) -> Result<(), Refusal> {
        let address = |key: &str| bind_address(&self.config, key);
        let backend = self.prometheus.backend.map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let from = match backend {
            Some(_) => "prometheus_backend",
            None => "self_admin",
        };
        let (prometheus, stats) = (address("envoy_prometheus_bind_addr")?, address("envoy_stats_bind_addr")?);
        let own = prometheus.is_some() && backend.is_none() || stats.is_some() || self.ready.is_some();
        let cluster = |name: &str, at| static_cluster(name, "5s", "http_protocol_options", socket(at));
        if own {
            clusters.push(cluster("self_admin", self.admin));
        }
        if let (Some(_), Some(at)) = (prometheus, backend) {
            clusters.push(cluster("prometheus_backend", at));
        }
        if let Some(at) = prometheus {
            let route = json!({ "match": { "path": self.prometheus.path },
                "route": { "cluster": from, "prefix_rewrite": "/stats/prometheus" } });
            let mut listener = listener("envoy_prometheus_metrics", at, route);
            if let Some((ca_pem, certificate, key)) = &self.prometheus.tls {
                let secret = |name: &str| json!({ "name": name });
                let message = "envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext";
                let context = typed(
                    message,
                    json!({ "common_tls_context": {
                    "tls_certificate_sds_secret_configs": [secret("prometheus_cert")],
                    "validation_context_sds_secret_config": secret("prometheus_validation_context"),
                } }),
                );
                listener["filter_chains"][0]["transportSocket"] =
                    json!({ "name": "tls", "typedConfig": context });
                let file = |path: &str| json!({ "filename": path });
                secrets.push(json!({ "name": "prometheus_cert",
                    "tlsCertificate": { "certificateChain": file(certificate), "privateKey": file(key) } }));
                let trusted = json!({ "trustedCa": { "inline_string": ca_pem } });
                secrets
                    .push(json!({ "name": "prometheus_validation_context", "validationContext": trusted }));
            }
            listeners.push(listener);
        }
        if let Some(at) = stats {
            let route = json!({ "match": { "prefix": "/stats" },
                "route": { "cluster": "self_admin", "prefix_rewrite": "/stats" } });
            listeners.push(listener("envoy_metrics", at, route));
        }
        if let Some(at) = self.ready {
            let route = json!({ "match": { "path": "/ready" },
                "route": { "cluster": "self_admin", "prefix_rewrite": "/ready" } });
            listeners.push(listener("envoy_ready", at, route));
        }
        Ok(())
    }

    /// The stats sinks and the flush interval.
    fn sinks(&self) -> Result<(Vec<Json>, Option<String>), Refusal> {
        let mut out = self.overrides("envoy_extra_stats_sinks_json")?;
        for (key, name, message) in [
            ("envoy_statsd_url", "envoy.stat_sinks.statsd", "envoy.config.metrics.v3.StatsdSink"),
            ("envoy_dogstatsd_url", "envoy.stat_sinks.dog_statsd", "envoy.config.metrics.v3.DogStatsdSink"),
        ] {
            let text = expand(self.text(key), self.env);
            if text.is_empty() {
                continue;
            }
            let (scheme, rest) = text.split_once("://").unwrap_or(("", &text));
            let address = match scheme {
                "udp" => {
                    let at: Result<SocketAddr, _> = rest.parse();
                    socket(at.map_err(|_e| {
                        format!("{key} {text:?} is not a valid address: write udp://ip:port")
                    })?)
                }
                "unix" if key == "envoy_dogstatsd_url" => json!({ "pipe": { "path": rest } }),
                other => return Err(format!("unsupported address protocol {other:?} for {name} sink").into()),
            };
            out.push(json!({ "name": name, "typedConfig": typed(message, json!({ "address": address })) }));
        }
        let collects = !self.text("envoy_telemetry_collector_bind_socket_dir").is_empty();
        let interval = flush_interval(&self.config)?.or_else(|| collects.then(|| "60s".to_owned()));
        Ok((out, interval))
    }

    /// Cluster and sink for a telemetry collector in the mesh.
    fn collector(&self, directory: &str) -> (Json, Json) {
        use base64::Engine as _;
        let name = "consul_telemetry_collector_loopback";
        let digest = Sha1::digest(format!("{}_{}", self.namespace, self.id));
        let id = base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(digest);
        let path = format!("{}/{id}.sock", directory.trim_end_matches('/'));
        let cluster = json!({
            "name": name,
            "type": "STATIC",
            "typed_extension_protocol_options": http_options("http2_protocol_options"),
            "loadAssignment": assignment(name, json!({ "pipe": { "path": path } })),
        });
        let settings = json!({
            "transport_api_version": "V3",
            "grpc_service": { "envoy_grpc": { "cluster_name": name } },
            "emit_tags_as_labels": true,
        });
        let message = "envoy.config.metrics.v3.MetricsServiceConfig";
        (
            cluster,
            json!({ "name": "envoy.stat_sinks.metrics_service", "typed_config": typed(message, settings) }),
        )
    }

    fn stats(&self) -> Result<Json, Refusal> {
        if let Some(own) = self.first_override("envoy_stats_config_json")? {
            return Ok(own);
        }
        let fixed = |name: &str, value: &str| json!({ "tag_name": name, "fixed_value": value });
        let own = stats_tags(&self.config).map(|tag| {
            let (name, value) = tag.split_once('=').unwrap_or((tag, "1"));
            fixed(name, value)
        });
        let from_name = |(name, regex): &(&str, &str)| json!({ "regex": regex, "tag_name": name });
        let mut tags: Vec<Json> = own.chain(TAGS.iter().map(from_name)).collect();
        if self.deprecated_tags {
            tags.extend(DEPRECATED_TAGS.iter().map(from_name));
        }
        tags.extend([
            fixed("local_cluster", self.service),
            fixed("consul.source.service", self.service),
            fixed("consul.source.namespace", self.namespace),
            fixed("consul.source.partition", self.partition),
            fixed("consul.source.datacenter", self.datacenter),
        ]);
        Ok(json!({ "stats_tags": tags, "use_all_default_tags": true }))
    }
}

/// Adds the metrics tag `consul.source.version` to a proxy's `config`, unless `version` is empty or the user has set that tag.
pub fn tag_version(config: &mut Map<String, Json>, version: &str) {
    const TAG: &str = "consul.source.version=";
    let settings = Settings::of(Some(config.clone().into()));
    let mut tags: Vec<String> = stats_tags(&settings).map(str::to_owned).collect();
    if !version.is_empty() && !tags.iter().any(|tag| tag.starts_with(TAG)) {
        tags.push(format!("{TAG}{version}"));
        overlay(config, Map::from_iter([("envoy_stats_tags".to_owned(), tags.into())]));
    }
}

/// The tags in `envoy_stats_tags`, which may be a list or a single string.
fn stats_tags(config: &Settings) -> impl Iterator<Item = &str> {
    config.list("envoy_stats_tags").iter().filter_map(Json::as_str)
}

/// A listener with one route, and 404 for everything else.
fn listener(name: &str, at: SocketAddr, route: Json) -> Json {
    let none = json!({ "match": { "prefix": "/" }, "direct_response": { "status": 404 } });
    let router = json!({
        "name": "envoy.filters.http.router",
        "typedConfig": typed("envoy.extensions.filters.http.router.v3.Router", json!({})),
    });
    let manager = json!({
        "stat_prefix": name,
        "codec_type": "HTTP1",
        "route_config": { "name": "self_admin_route", "virtual_hosts": [
            { "name": "self_admin", "domains": ["*"], "routes": [route, none] }] },
        "http_filters": [router],
    });
    let message = "envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager";
    let filter = json!({
        "name": "envoy.filters.network.http_connection_manager", "typedConfig": typed(message, manager) });
    json!({
        "name": format!("{name}_listener"), "address": socket(at), "filter_chains": [{ "filters": [filter] }] })
}

/// Expands the environment variables `$NAME` and `${NAME}` in `text`.
fn expand(text: &str, env: &dyn Fn(&str) -> Option<String>) -> String {
    let (mut out, mut rest) = (String::new(), text);
    while let Some(at) = rest.find('$') {
        out.push_str(&rest[..at]);
        let after = &rest[at + 1..];
        let braced = after.strip_prefix('{').and_then(|inner| inner.split_once('}'));
        let (name, left) = braced.unwrap_or_else(|| {
            let end = after.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(after.len());
            after.split_at(end)
        });
        out.push_str(&env(name).unwrap_or_default());
        rest = left;
    }
    out + rest
}

/// Metric tags extracted from cluster and listener names.
///
/// Envoy's main thread runs each regex through a backtracking matcher for every metric of a new cluster, so the regexes must be cheap. They
/// skip name labels with counted repetition, because each optional group would double the time of a failed match. Lazy quantifiers make
/// them try the shortest and most common form of a name first.
const TAGS: [(&str, &str); 16] = [
    (
        "consul.destination.custom_hash",
        r"^cluster\.(?:passthrough~)?((?:([^.]+)~)?[^.]+\.(?:[^.]+\.){4,6}?consul\.)",
    ),
    (
        "consul.destination.service_subset",
        r"^cluster\.(?:passthrough~)?((?:[^.]+~)?(?:([^.]+)\.(?:[^.]+\.)??)??(?:[^.]+\.){5}consul\.)",
    ),
    (
        "consul.destination.service",
        r"^cluster\.(?:passthrough~)?((?:[^.]+~)?(?:[^.]+\.)?([^.]+)\.(?:[^.]+\.){4,5}consul\.)",
    ),
    (
        "consul.destination.namespace",
        r"^cluster\.(?:passthrough~)?((?:[^.]+\.){1,2}([^.]+)\.(?:[^.]+\.){3,4}consul\.)",
    ),
    (
        "consul.destination.partition",
        r"^cluster\.(?:passthrough~)?((?:[^.]+\.){2}(?:[^.]+\.(?:([^.]+)\.)??)??[^.]+\.internal[^.]*\.[^.]+\.consul\.)",
    ),
    (
        "consul.destination.datacenter",
        r"^cluster\.(?:passthrough~)?((?:[^.]+\.){2,4}?([^.]+)\.internal[^.]*\.[^.]+\.consul\.)",
    ),
    ("consul.destination.peer", r"^cluster\.([^.]+\.(?:[^.]+\.)?([^.]+)\.external\.[^.]+\.consul\.)"),
    (
        "consul.destination.routing_type",
        r"^cluster\.(?:passthrough~)?((?:[^.]+\.){3,5}?([^.]+)\.[^.]+\.consul\.)",
    ),
    ("consul.destination.trust_domain", r"^cluster\.(?:passthrough~)?((?:[^.]+\.){4,6}?([^.]+)\.consul\.)"),
    (
        "consul.destination.target",
        r"^cluster\.(?:passthrough~)?(((?:[^.]+\.){2,4}?[^.]+)\.[^.]+\.[^.]+\.consul\.)",
    ),
    ("consul.destination.full_target", r"^cluster\.(?:passthrough~)?(((?:[^.]+\.){4,6}?[^.]+)\.consul\.)"),
    (
        "consul.upstream.service",
        r"^(?:tcp|http)\.upstream(?:_peered)?\.(([^.]+)(?:\.[^.]+)?(?:\.[^.]+)?\.[^.]+\.)",
    ),
    ("consul.upstream.datacenter", r"^(?:tcp|http)\.upstream\.([^.]+(?:\.[^.]+)?(?:\.[^.]+)?\.([^.]+)\.)"),
    ("consul.upstream.peer", r"^(?:tcp|http)\.upstream_peered\.([^.]+(?:\.[^.]+)?\.([^.]+)\.)"),
    (
        "consul.upstream.namespace",
        r"^(?:tcp|http)\.upstream(?:_peered)?\.([^.]+(?:\.([^.]+))?(?:\.[^.]+)?\.[^.]+\.)",
    ),
    ("consul.upstream.partition", r"^(?:tcp|http)\.upstream\.([^.]+(?:\.[^.]+)?(?:\.([^.]+))?\.[^.]+\.)"),
];
const DEPRECATED_TAGS: [(&str, &str); 9] = [
    ("consul.custom_hash", r"^cluster\.((?:([^.]+)~)?[^.]+\.(?:[^.]+\.){4,6}?consul\.)"),
    ("consul.service_subset", r"^cluster\.((?:[^.]+~)?(?:([^.]+)\.(?:[^.]+\.)??)??(?:[^.]+\.){5}consul\.)"),
    ("consul.service", r"^cluster\.((?:[^.]+~)?(?:[^.]+\.)?([^.]+)\.(?:[^.]+\.){4,5}consul\.)"),
    ("consul.namespace", r"^cluster\.((?:[^.]+\.){1,2}([^.]+)\.(?:[^.]+\.){3,4}consul\.)"),
    ("consul.datacenter", r"^cluster\.((?:[^.]+\.){2,4}?([^.]+)\.internal[^.]*\.[^.]+\.consul\.)"),
    ("consul.routing_type", r"^cluster\.((?:[^.]+\.){3,5}?([^.]+)\.[^.]+\.consul\.)"),
    ("consul.trust_domain", r"^cluster\.((?:[^.]+\.){4,6}?([^.]+)\.consul\.)"),
    ("consul.target", r"^cluster\.(((?:[^.]+\.){2,4}?[^.]+)\.[^.]+\.[^.]+\.consul\.)"),
    ("consul.full_target", r"^cluster\.(((?:[^.]+\.){4,6}?[^.]+)\.consul\.)"),
];

#[cfg(test)]
mod tests {
    use super::{Settings, expand, stats_tags, tag_version};
    use serde_json::json;

    #[test]
    fn the_version_joins_the_users_tags() {
        let tagged = |mut config: serde_json::Value, version| {
            tag_version(config.as_object_mut().unwrap(), version);
            config
        };
        let both = json!({ "envoy_stats_tags": ["team=a", "consul.source.version=v1"] });
        assert_eq!(tagged(json!({ "Envoy_Stats_Tags": "team=a" }), "v1"), both);
        assert_eq!(tagged(both.clone(), "v2"), both);
        assert_eq!(tagged(json!({}), ""), json!({}));
    }

    #[test]
    fn one_tag_needs_no_list() {
        let read = |value: serde_json::Value| {
            let config = Settings::of(Some(json!({ "envoy_stats_tags": value })));
            stats_tags(&config).map(str::to_owned).collect::<Vec<_>>()
        };
        assert_eq!(read(json!("team=a")), ["team=a"]);
        assert_eq!(read(json!(["team=a", "b"])), ["team=a", "b"]);
        assert_eq!(stats_tags(&Settings::of(None)).next(), None);
    }

    #[test]
    fn variables_in_addresses() {
        let env = |name: &str| (name == "HOST_IP").then(|| "10.1.2.3".to_owned());
        for text in ["udp://$HOST_IP:9125", "udp://${HOST_IP}:9125"] {
            assert_eq!(expand(text, &env), "udp://10.1.2.3:9125");
        }
        assert_eq!(expand("$NONE", &env), "");
    }
}
