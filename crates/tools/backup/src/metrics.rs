//! The Prometheus endpoint.

use crate::{Backups, backups::Role, destination::Status};
use exposition::{Family, Labels};
use http::StatusCode;
use http_endpoint::{Request, TEXT, response};
use std::convert::Infallible;
use telemetry::metrics::PROMETHEUS_CONTENT_TYPE;
use tokio::net::TcpListener;

/// Serves `/metrics`, and polls the destinations so that a standby reports the leader's backups.
pub async fn serve_metrics(backups: &Backups<'_>, listener: TcpListener) -> Infallible {
    let respond = |request: Request| match request.uri().path() {
        "/metrics" => response(StatusCode::OK, PROMETHEUS_CONTENT_TYPE, render(backups)),
        _ => response(StatusCode::NOT_FOUND, TEXT, "metrics are at /metrics\n"),
    };
    tokio::join!(http_endpoint::serve_until(&listener, respond, || false), backups.poll_destinations()).1
}

fn render(backups: &Backups<'_>) -> String {
    let mut out = String::new();
    Family::new(&mut out, "praetor_backup_leader", "gauge", "1 if this instance makes the backups.")
        .value(u8::from(backups.role.get() == Role::Leader));
    let mut family = |name: &str, help: &str, value: &dyn Fn(&Status) -> String| {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        let mut family = Family::new(&mut out, format!("praetor_backup_{name}"), kind, help);
        for destination in &backups.destinations {
            family.series(
                &Labels::new(&[("destination", &destination.label)]),
                value(&destination.status.lock()),
            );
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
