//! The tracing settings of HTTP connection managers.

use super::json::{percent, typed};
use proxy_plan::{Collector, Tracing};
use serde_json::{Value as Json, json};

/// Disables random sampling, so only requests that force tracing are traced.
pub(crate) fn no_sampling() -> Json {
    json!({ "random_sampling": {} })
}

/// Builds the sampling and custom tag settings.
pub(crate) fn settings(plan: &Tracing) -> Json {
    let tags: Json =
        plan.tags.iter().map(|(tag, value)| json!({ "tag": tag, "literal": { "value": value } })).collect();
    json!({ "random_sampling": percent(plan.sampling), "custom_tags": tags })
}

/// Encodes Envoy's OpenTelemetry tracer. Its collector cluster can come from xDS, so enabling it needs no proxy restart.
pub(crate) fn provider(plan: &Tracing) -> Json {
    let mut config = match &plan.collector {
        Collector::Http(url) => {
            json!({ "http_service": { "http_uri": { "uri": url, "cluster": plan.cluster, "timeout": "5s" } } })
        }
        Collector::Grpc(authority) => {
            json!({ "grpc_service": { "envoy_grpc": { "cluster_name": plan.cluster, "authority": authority } } })
        }
    };
    config["service_name"] = plan.service.as_str().into();
    let config = typed("envoy.config.trace.v3.OpenTelemetryConfig", config);
    json!({ "name": "envoy.tracers.opentelemetry", "typed_config": config })
}
