//! The Prometheus endpoint.

use crate::{Backups, backups::Role, destination::Status};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use std::{convert::Infallible, future::ready, time::Duration};
use telemetry::metrics::PROMETHEUS_CONTENT_TYPE;
use tokio::net::TcpListener;

/// The maximum number of concurrent connections. Excess connections wait.
const CONNECTIONS: usize = 16;
/// The timeout of a connection, which serves one request.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves `/metrics`, and polls the destinations so that a standby reports the leader's backups.
pub async fn serve_metrics(backups: &Backups<'_>, listener: TcpListener) -> Infallible {
    let accepted = stream::poll_fn(|cx| listener.poll_accept(cx).map(Some));
    let serving = accepted.for_each_concurrent(CONNECTIONS, async |accepted| {
        let Ok((stream, _)) = accepted else { return tokio::time::sleep(Duration::from_secs(1)).await };
        let service = service_fn(|request| ready(respond(backups, &request)));
        let connection =
            http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service);
        // Ignore errors and timeouts: the scraper will retry.
        let _ = tokio::time::timeout(CONNECTION_TIMEOUT, connection).await;
    });
    tokio::join!(serving, backups.poll_destinations()).1
}

fn respond(backups: &Backups<'_>, request: &Request<Incoming>) -> http::Result<Response<Full<Bytes>>> {
    match request.uri().path() {
        "/metrics" => Response::builder()
            .header(header::CONTENT_TYPE, PROMETHEUS_CONTENT_TYPE)
            .body(render(backups).into()),
        _ => Response::builder().status(StatusCode::NOT_FOUND).body("metrics are at /metrics\n".into()),
    }
}

fn render(backups: &Backups<'_>) -> String {
    let head = |name: &str, help: &str| {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        format!("# HELP praetor_backup_{name} {help}\n# TYPE praetor_backup_{name} {kind}\n")
    };
    let mut out = head("leader", "1 if this instance makes the backups.");
    out += &format!("praetor_backup_leader {}\n", u8::from(backups.role.get() == Role::Leader));
    let mut family = |name: &str, help: &str, value: &dyn Fn(&Status) -> String| {
        out += &head(name, help);
        for destination in &backups.destinations {
            let label = destination.label.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            let value = value(&destination.status.lock());
            out += &format!("praetor_backup_{name}{{destination=\"{label}\"}} {value}\n");
        }
    };
    family("age_seconds", "Age of the newest verified backup; +Inf if there is none.", &|status| {
        let age = status.last_good.map(|good| backups.clock.unix_ms().saturating_sub(good.taken_ms) / 1000);
        age.map_or_else(|| "+Inf".to_owned(), |age| age.to_string())
    });
    family("size_bytes", "Size of the newest verified backup.", &|status| {
        status.last_good.map_or(0, |good| good.size).to_string()
    });
    family("saved_total", "Backups that this instance stored and verified.", &|s| s.saved_total.to_string());
    family("failed_total", "Backups that failed on this instance.", &|s| s.failed_total.to_string());
    family("retention_failing", "1 if this instance last failed to delete old backups.", &|status| {
        u8::from(status.retention_error.is_some()).to_string()
    });
    out
}
