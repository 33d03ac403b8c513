//! The sidecar's HTTP endpoints: readiness, the lifecycle hooks, merged metrics and the application's probes.
//! Each has a port of its own. The readiness and lifecycle ports also report the sidecar's state.

use super::{POLL_INTERVAL, Sidecar, child::fetch, listen, outage, probes};
use anyhow::{Context as _, Result};
use http::{StatusCode, Uri};
use k8s_core::sidecar::{
    MergedMetrics, Settings,
    envoy::admin_address,
    report::{STATE_PATH, State},
};
use std::{
    net::{Ipv4Addr, Ipv6Addr},
    sync::Arc,
    time::Duration,
};
use tokio::{
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

type Reply = (StatusCode, String);

#[derive(Clone, Copy, Debug)]
enum Endpoint {
    Ready,
    Hooks,
    Metrics,
    /// The listener for the application probe at this index of `Settings::probes`.
    Probe(usize),
}

/// Starts the sidecar's HTTP endpoints on their configured ports.
pub(super) async fn start(sidecar: &Arc<Sidecar>) -> Result<()> {
    let settings = &sidecar.pod.settings;
    let ports = [
        (Endpoint::Ready, settings.ready_port),
        (Endpoint::Hooks, Some(settings.lifecycle.port)),
        (Endpoint::Metrics, merged(sidecar).map(|merge| merge.local_port)),
    ];
    let probes = settings.probes.iter().enumerate();
    let probes = probes.map(|(position, probe)| (Endpoint::Probe(position), Some(probe.listener_port)));
    for (endpoint, port) in ports.into_iter().chain(probes).collect::<Vec<_>>() {
        let Some(port) = port else { continue };
        let listener = match endpoint {
            // Try a dual-stack socket first, and fall back to IPv4 on kernels without IPv6.
            Endpoint::Ready | Endpoint::Probe(_) => {
                match TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)).await {
                    Err(_) => TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await,
                    bound => bound,
                }
            }
            Endpoint::Hooks | Endpoint::Metrics => TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await,
        };
        let listener = listener.with_context(|| format!("listening on port {port}"))?;
        let shared = sidecar.clone();
        listen::spawn(&sidecar.pod, "http", listener, move |stream| {
            Box::pin(serve(shared.clone(), stream, endpoint))
        });
    }
    Ok(())
}

fn merged(sidecar: &Sidecar) -> Option<&MergedMetrics> {
    sidecar.pod.settings.metrics.as_ref()?.merge.as_ref()
}

async fn serve(sidecar: Arc<Sidecar>, stream: TcpStream, endpoint: Endpoint) {
    let sidecar = &*sidecar;
    let respond = |request: http_endpoint::Request| async move {
        let (status, body) = reply(sidecar, endpoint, request.uri()).await;
        http_endpoint::response(status, http_endpoint::TEXT, body)
    };
    http_endpoint::serve_connection_async(stream, respond).await;
}

async fn reply(sidecar: &Sidecar, endpoint: Endpoint, uri: &Uri) -> Reply {
    let Settings { lifecycle, probes, .. } = &sidecar.pod.settings;
    let text = |status, text: &str| (status, format!("{text}\n"));
    match (endpoint, uri.path(), merged(sidecar)) {
        (Endpoint::Ready, "/ready", _) => match is_ready(sidecar).await {
            true => text(StatusCode::OK, "LIVE"),
            false => text(StatusCode::SERVICE_UNAVAILABLE, "not ready"),
        },
        (Endpoint::Hooks, path, _) if path == lifecycle.startup_path => {
            let ready = async {
                while !is_ready(sidecar).await {
                    sleep(POLL_INTERVAL).await;
                }
            };
            // Respond with 200 even on a timeout, because the kubelet kills a container whose hook fails.
            let _not_ready =
                timeout(Duration::from_secs(lifecycle.startup_grace_seconds.into()), ready).await;
            text(StatusCode::OK, if is_ready(sidecar).await { "ready" } else { "not ready" })
        }
        (Endpoint::Hooks, path, _) if path == lifecycle.shutdown_path => {
            sidecar.stopping.trigger();
            text(StatusCode::OK, "shutting down")
        }
        (Endpoint::Hooks | Endpoint::Ready, STATE_PATH, _) => {
            let mut outage =
                outage::combined([&sidecar.api_failures, &sidecar.xds_failures, &sidecar.rejections]);
            if let (Some(outage), Endpoint::Ready) = (&mut outage, endpoint) {
                // Hide the error text, because this port is reachable from the whole cluster.
                outage.error = None;
            }
            let trusted = sidecar.pod.ca_fingerprints().inspect_err(|error| tracing::warn!("{error:#}"));
            let (port, sockets) =
                (sidecar.application_port.get().copied().flatten(), super::child::sockets().await);
            let unreachable_port = port.filter(|port| sockets.misses_loopback(*port));
            let state = State { outage, ca_fingerprints: trusted.ok(), unreachable_port };
            text(StatusCode::OK, &serde_json::json!(state).to_string())
        }
        (Endpoint::Metrics, "/stats/prometheus", Some(merge)) => metrics(sidecar, merge, uri.query()).await,
        (Endpoint::Probe(position), path, _) if probes[position].serves(path) => {
            let status = probes::run(&probes[position]).await;
            text(status, status.canonical_reason().unwrap_or_default())
        }
        _ => text(StatusCode::NOT_FOUND, "not found"),
    }
}

async fn is_ready(sidecar: &Sidecar) -> bool {
    match sidecar.monitor.get() {
        Some(monitor) => !sidecar.stopping.is_triggered() && monitor.is_ready().await,
        None => false,
    }
}

/// Returns the proxy's metrics followed by the application's. If the application is down, returns only the proxy's metrics.
async fn metrics(sidecar: &Sidecar, merge: &MergedMetrics, query: Option<&str>) -> Reply {
    let path = format!("/stats/prometheus?{}", query.unwrap_or_default());
    let (envoy, application) = tokio::join!(
        fetch("GET", admin_address(&sidecar.pod.settings), &path),
        fetch("GET", (Ipv4Addr::LOCALHOST, merge.port).into(), &merge.path),
    );
    let envoy = match envoy {
        Ok(text) => text,
        Err(error) => {
            return (StatusCode::BAD_GATEWAY, format!("reading the proxy's metrics failed: {error}\n"));
        }
    };
    let application =
        application.inspect_err(|e| tracing::warn!("reading the application's metrics failed: {e}"));
    let success = format!("consul_merged_service_metrics_success {}", u8::from(application.is_ok()));
    (StatusCode::OK, format!("{envoy}\n{success}\n{}\n", application.unwrap_or_default().trim_end()))
}
