//! Encodes access log settings for Envoy.

use super::json::typed;
use proxy_plan::{AccessLog, LogFormat, LogSink};
use serde_json::{Value as Json, json};

fn log(plan: &AccessLog, name: &str) -> Json {
    let format = match &plan.format {
        LogFormat::Text(text) => json!({ "text_format_source": { "inline_string": text } }),
        LogFormat::Json(text) => json!({ "json_format": serde_json::from_str::<Json>(text).ok() }),
    };
    let (message, settings) = match &plan.sink {
        LogSink::File(path) => ("file.v3.FileAccessLog", json!({ "path": path, "log_format": format })),
        LogSink::Stderr => ("stream.v3.StderrAccessLog", json!({ "log_format": format })),
        LogSink::Stdout => ("stream.v3.StdoutAccessLog", json!({ "log_format": format })),
    };
    json!({ "name": name, "typed_config": typed(&format!("envoy.extensions.access_loggers.{message}"), settings) })
}

/// Encodes the access log of a network filter or of Envoy's admin interface.
pub(crate) fn of_filter(plan: &AccessLog) -> Json {
    log(plan, "Consul Listener Filter Log")
}

/// Builds the listener access log, for connections that match no filter chain.
pub(super) fn of_listener(plan: &AccessLog) -> Json {
    let mut log = log(plan, "Consul Listener Log");
    log["filter"] = json!({ "response_flag_filter": { "flags": ["NR"] } });
    log
}
