//! Access logs of proxies.

use crate::json::typed;
use envoy::format::escape;
use serde_json::{Value as Json, json};
use types::record::AccessLogs;

/// What a line says where no format is given.
const FIELDS: [(&str, &str); 24] = [
    ("start_time", "%START_TIME%"),
    ("route_name", "%ROUTE_NAME%"),
    ("method", "%REQ(:METHOD)%"),
    ("path", "%REQ(X-ENVOY-ORIGINAL-PATH?:PATH)%"),
    ("protocol", "%PROTOCOL%"),
    ("response_code", "%RESPONSE_CODE%"),
    ("response_flags", "%RESPONSE_FLAGS%"),
    ("response_code_details", "%RESPONSE_CODE_DETAILS%"),
    ("connection_termination_details", "%CONNECTION_TERMINATION_DETAILS%"),
    ("bytes_received", "%BYTES_RECEIVED%"),
    ("bytes_sent", "%BYTES_SENT%"),
    ("duration", "%DURATION%"),
    ("upstream_service_time", "%RESP(X-ENVOY-UPSTREAM-SERVICE-TIME)%"),
    ("x_forwarded_for", "%REQ(X-FORWARDED-FOR)%"),
    ("user_agent", "%REQ(USER-AGENT)%"),
    ("request_id", "%REQ(X-REQUEST-ID)%"),
    ("authority", "%REQ(:AUTHORITY)%"),
    ("upstream_host", "%UPSTREAM_HOST%"),
    ("upstream_cluster", "%UPSTREAM_CLUSTER%"),
    ("upstream_local_address", "%UPSTREAM_LOCAL_ADDRESS%"),
    ("downstream_local_address", "%DOWNSTREAM_LOCAL_ADDRESS%"),
    ("downstream_remote_address", "%DOWNSTREAM_REMOTE_ADDRESS%"),
    ("requested_server_name", "%REQUESTED_SERVER_NAME%"),
    ("upstream_transport_failure_reason", "%UPSTREAM_TRANSPORT_FAILURE_REASON%"),
];

/// A JSON format in which everything but valid command operators is literal text.
fn escaped(format: Json) -> Json {
    match format {
        Json::String(text) => escape(&text).into(),
        Json::Array(list) => list.into_iter().map(escaped).collect(),
        Json::Object(fields) => fields.into_iter().map(|(key, value)| (key, escaped(value))).collect(),
        other => other,
    }
}

fn log(logs: &AccessLogs, name: &str) -> Json {
    let format = if !logs.text_format.is_empty() {
        json!({ "text_format_source": { "inline_string": format!("{}\n", escape(logs.text_format.trim_end_matches('\n'))) } })
    } else {
        let own = serde_json::from_str::<Json>(&logs.json_format).ok().filter(Json::is_object).map(escaped);
        let fields = || FIELDS.iter().map(|(k, v)| ((*k).to_owned(), Json::from(*v))).collect();
        json!({ "json_format": own.unwrap_or_else(|| Json::Object(fields())) })
    };
    let (message, settings) = match logs.kind.as_str() {
        "file" if !logs.path.is_empty() => {
            ("file.v3.FileAccessLog", json!({ "path": logs.path.as_str(), "log_format": format }))
        }
        "stderr" => ("stream.v3.StderrAccessLog", json!({ "log_format": format })),
        _ => ("stream.v3.StdoutAccessLog", json!({ "log_format": format })),
    };
    json!({ "name": name, "typed_config": typed(&format!("envoy.extensions.access_loggers.{message}"), settings) })
}

/// Logs of requests and connections that a filter handles; `null` for none.
pub(crate) fn of_filter(logs: Option<&AccessLogs>) -> Json {
    match logs.filter(|logs| logs.enabled) {
        Some(logs) => json!([log(logs, "Consul Listener Filter Log")]),
        None => Json::Null,
    }
}

/// Logs of connections that no filter takes.
pub(crate) fn of_listener(logs: Option<&AccessLogs>) -> Json {
    let Some(logs) = logs.filter(|logs| logs.enabled && !logs.disable_listener_logs) else {
        return Json::Null;
    };
    let mut log = log(logs, "Consul Listener Log");
    log["filter"] = json!({ "response_flag_filter": { "flags": ["NR"] } });
    json!([log])
}

/// Log of requests to the operators' interface of a proxy; `None` where nothing is logged.
pub fn admin_log(logs: &AccessLogs) -> Option<Json> {
    logs.enabled.then(|| log(logs, "Consul Listener Filter Log"))
}
