//! The gateway's own pages of the admin API: `/metrics`, `/ready` and `/routes`.

use crate::metrics::Metrics;
use http::{Response, StatusCode, header::CONTENT_TYPE};
use proxy::Proxy;
use proxy_process::{AdminPages, Phase};
use std::collections::BTreeSet;

const HELP: &str = "The admin API of Praetor's mesh gateway:
  GET /certs, /clusters, /config_dump, /listeners, /metrics, /ready, /routes, /server_info, /stats, /stats/prometheus
";

impl AdminPages for Metrics {
    fn get(&self, path: &str, proxy: &Proxy, phase: Phase) -> Option<Response<String>> {
        let text = |status, body: &str| (status, "text/plain", body.to_owned());
        let (status, content_type, body) = match (path, phase) {
            ("/ready", Phase::Live) => text(StatusCode::OK, "ready\n"),
            ("/ready", Phase::Initializing) => {
                text(StatusCode::SERVICE_UNAVAILABLE, "waiting for the agent's catalog\n")
            }
            ("/ready", Phase::Draining) => text(StatusCode::SERVICE_UNAVAILABLE, "draining\n"),
            ("/metrics", _) => (StatusCode::OK, "text/plain; version=0.0.4", prometheus(self, proxy, phase)),
            ("/routes", _) => {
                (StatusCode::OK, "application/json", format!("{:#}\n", self.routes.load().to_json()))
            }
            ("/" | "/help", _) => text(StatusCode::NOT_FOUND, HELP),
            _ => return None,
        };
        Response::builder().status(status).header(CONTENT_TYPE, content_type).body(body).ok()
    }
}

fn prometheus(metrics: &Metrics, proxy: &Proxy, phase: Phase) -> String {
    let ejected: BTreeSet<_> =
        proxy.hosts().into_iter().filter(|host| host.ejected).map(|host| host.address).collect();
    metrics.prometheus(&[
        ("routes", "Routed server names.", metrics.routes.load().count() as u64),
        ("backends_ejected", "Backends ejected after failures.", ejected.len() as u64),
        ("pipes", "Pipes in use.", proxy.pipes_in_use() as u64),
        ("ready", "1 while it accepts connections.", u64::from(phase == Phase::Live)),
    ])
}
