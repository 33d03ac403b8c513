//! The paths of the admin API.

use super::{
    Admin, certs, clusters, dump,
    query::Query,
    stats::{Format, Report},
};
use crate::arguments::level;
use http::{Method, StatusCode, Uri};
use http_endpoint::{Response, response};
use pattern::Regex;
use proxy::{
    Drain, Listeners,
    stats::{Scope, Value},
};
use proxy_plan::Address;
use runtime::{SystemClock, WallClock as _};
use serde_json::{Value as Json, json};
use std::sync::atomic::Ordering::Relaxed;
use telemetry::Level;

pub(super) const QUIT: &str = "/quitquitquit";
const HELP: &str = "The admin API of Praetor's built-in proxy:
  GET /certs, /clusters, /config_dump, /listeners, /ready, /server_info, /stats, /stats/prometheus
  POST /drain_listeners, /healthcheck/fail, /healthcheck/ok, /logging, /quitquitquit, /reopen_logs
";

fn text(status: StatusCode, body: impl Into<String>) -> Response {
    response(status, "text/plain; charset=UTF-8", body)
}

fn json(body: &Json) -> Response {
    response(StatusCode::OK, "application/json", format!("{body:#}\n"))
}

pub(super) fn respond(admin: &Admin, method: &Method, uri: &Uri) -> Response {
    let (query, proxy) = (Query(uri.query().unwrap_or_default()), &admin.plans.proxy);
    if let Some(pages) = &admin.pages {
        if !matches!(*method, Method::GET | Method::HEAD) {
            return text(StatusCode::METHOD_NOT_ALLOWED, "This admin API is read-only.\n");
        }
        if let Some(page) = pages.get(uri.path(), proxy, admin.phase()) {
            return page;
        }
    }
    let format = query.get("format");
    match (uri.path(), format.as_deref()) {
        (
            "/drain_listeners" | "/healthcheck/fail" | "/healthcheck/ok" | "/logging" | "/reopen_logs" | QUIT,
            _,
        ) if method != Method::POST => {
            text(StatusCode::METHOD_NOT_ALLOWED, format!("Method {method} not allowed, POST required.\n"))
        }
        ("/ready", _) => match admin.state() {
            "LIVE" => text(StatusCode::OK, "LIVE\n"),
            state => text(StatusCode::SERVICE_UNAVAILABLE, format!("{state}\n")),
        },
        ("/stats/prometheus", _) | ("/stats", Some("prometheus")) => stats(admin, query, Format::Prometheus),
        ("/stats", Some("json")) => stats(admin, query, Format::Json),
        ("/stats", None | Some("text")) => stats(admin, query, Format::Text),
        ("/stats", Some(_)) => text(StatusCode::BAD_REQUEST, "format must be text, json or prometheus\n"),
        ("/listeners", Some("json")) => {
            let status =
                |(name, at): &(_, Address)| json!({ "name": name, "local_address": clusters::address(at) });
            json(&json!({ "listener_statuses": Vec::from_iter(proxy.listeners().iter().map(status)) }))
        }
        ("/listeners", _) => text(
            StatusCode::OK,
            String::from_iter(proxy.listeners().iter().map(|(name, at)| format!("{name}::{at}\n"))),
        ),
        ("/clusters", Some("json")) => json(&clusters::json(&proxy.plans(), &proxy.hosts())),
        ("/clusters", _) => text(StatusCode::OK, clusters::text(&proxy.plans(), &proxy.hosts())),
        ("/certs", _) => json(&certs::json(&proxy.plans(), SystemClock.unix_ms())),
        ("/config_dump", _) => {
            let (plans, problems) = (proxy.plans(), admin.plans.problems());
            json(&dump::json(plans, &admin.plans.state(), &problems))
        }
        ("/server_info", _) => {
            let uptime = format!("{}s", admin.started.elapsed().as_secs());
            json(&json!({
                "version": concat!("praetor/", env!("CARGO_PKG_VERSION")),
                "state": admin.state(),
                "command_line_options": { "concurrency": admin.concurrency, "log_level": level_name(admin) },
                "uptime_current_epoch": uptime,
                "uptime_all_epochs": uptime,
            }))
        }
        ("/logging", _) => logging(admin, query),
        ("/drain_listeners", _) => {
            proxy.drain(Drain {
                listeners: if query.has("inboundonly") { Listeners::Inbound } else { Listeners::All },
                ends_idle_tunnels: false,
                stop_accepting: !query.has("skip_exit"),
            });
            text(StatusCode::OK, "OK\n")
        }
        (path @ ("/healthcheck/fail" | "/healthcheck/ok"), _) => {
            admin.is_failing.store(path == "/healthcheck/fail", Relaxed);
            text(StatusCode::OK, "OK\n")
        }
        // `/reopen_logs` is a no-op, because every write reopens the access log.
        (QUIT | "/reopen_logs", _) => text(StatusCode::OK, "OK\n"),
        ("/" | "/help", _) => text(StatusCode::OK, HELP),
        _ => text(StatusCode::NOT_FOUND, HELP),
    }
}

fn stats(admin: &Admin, query: Query<'_>, format: Format) -> Response {
    let filter = match query.get("filter").map(|filter| Regex::new(&filter)).transpose() {
        Ok(filter) => filter,
        Err(error) => return text(StatusCode::BAD_REQUEST, format!("Invalid re2 regex: {error}\n")),
    };
    let mut report = Report::new(format, filter, query.has("usedonly"), &admin.tags);
    admin.plans.proxy.stats(&mut |scope, name, value| report.add(scope, name, value));
    let is_live = admin.state() == "LIVE";
    let state = admin.plans.state();
    for (name, value) in [
        ("server.live", Value::Gauge(is_live.into())),
        ("server.uptime", Value::Gauge(admin.started.elapsed().as_secs())),
        ("server.concurrency", Value::Gauge(admin.concurrency.get() as u64)),
        ("server.memory_allocated", Value::Gauge(anonymous_memory().unwrap_or(0))),
        ("control_plane.connected_state", Value::Gauge(state.connected.into())),
        ("control_plane.stale_configuration", Value::Gauge(state.is_stale.into())),
        ("cluster_manager.cds.update_rejected", Value::Counter(state.clusters_rejected)),
        ("listener_manager.lds.update_rejected", Value::Counter(state.listeners_rejected)),
    ] {
        report.add(Scope::Global, name, value);
    }
    match format {
        Format::Json => response(StatusCode::OK, "application/json", report.finish()),
        Format::Text | Format::Prometheus => text(StatusCode::OK, report.finish()),
    }
}

/// The process's anonymous resident memory (heap and stacks) in bytes, or its whole RSS if that figure is unavailable.
fn anonymous_memory() -> Option<u64> {
    let usage = platform::host::usage();
    usage.anonymous.or(usage.resident)
}

fn level_name(admin: &Admin) -> &'static str {
    match admin.logs.level() {
        Level::Warn => "warning",
        other => other.lower(),
    }
}

/// Handles Envoy's `/logging` endpoint. The built-in proxy has a single logger, named `proxy`.
fn logging(admin: &Admin, query: Query<'_>) -> Response {
    for (name, value) in query.pairs() {
        let wanted = match name {
            "level" | "proxy" => level(&value),
            "paths" => value.strip_prefix("proxy:").and_then(level),
            _ => None,
        };
        let Some(wanted) = wanted else {
            let usage = "the built-in proxy has one logger, `proxy`: use /logging?level=trace|debug|info|warning|error\n";
            return text(StatusCode::BAD_REQUEST, usage);
        };
        admin.logs.set_level(wanted);
    }
    text(StatusCode::OK, format!("active loggers:\n  proxy: {}\n", level_name(admin)))
}
