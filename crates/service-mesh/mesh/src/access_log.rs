//! Access logs of proxies.

use envoy::format::escape;
use proxy_plan::{AccessLog, LogFormat, LogSink};
use serde_json::Value as Json;
use types::record::AccessLogs;

/// The fields of the default access log format, each with its Envoy command operator.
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

/// Escapes every `%` in a JSON format that is not part of a valid command operator.
fn escaped(format: Json) -> Json {
    match format {
        Json::String(text) => escape(&text).into(),
        Json::Array(list) => list.into_iter().map(escaped).collect(),
        Json::Object(fields) => fields.into_iter().map(|(key, value)| (key, escaped(value))).collect(),
        other => other,
    }
}

/// Returns the access log for requests and connections, if enabled.
pub(crate) fn of_traffic(logs: Option<&AccessLogs>) -> Option<Box<AccessLog>> {
    let logs = logs.filter(|logs| logs.enabled)?;
    let format = if logs.text_format.is_empty() {
        let own = serde_json::from_str::<Json>(&logs.json_format).ok().filter(Json::is_object).map(escaped);
        LogFormat::Json(own.unwrap_or_else(|| FIELDS.into_iter().collect()).to_string().into())
    } else {
        LogFormat::Text(format!("{}\n", escape(logs.text_format.trim_end_matches('\n'))).into())
    };
    let sink = match logs.kind.as_str() {
        "file" if !logs.path.is_empty() => LogSink::File(logs.path.clone()),
        "stderr" => LogSink::Stderr,
        _ => LogSink::Stdout,
    };
    Some(Box::new(AccessLog { sink, format }))
}

/// Returns the listener access log, for connections that match no filter chain.
pub(crate) fn of_listener(logs: Option<&AccessLogs>) -> Option<Box<AccessLog>> {
    of_traffic(logs.filter(|logs| !logs.disable_listener_logs))
}
