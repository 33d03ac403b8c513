//! Checks all pods periodically, reports those that are outside the mesh or out of date, and gives sidecars the current CA.

mod ca_bundle;

use crate::{ca_file, component::Context, exchange, pages::Pages, registration::events};
use anyhow::{Context as _, Result, anyhow};
use arc_swap::ArcSwapOption;
use futures_util::{StreamExt as _, stream};
use http::Method;
use k8s_core::{
    diagnosis::{
        Severity,
        audit::{Audit, EVENTS_MAX, Posted, Reason},
        pods::{self, Diagnoser},
        services::Services,
        sidecars,
    },
    sidecar::report::{STATE_PATH, State},
};
use k8s_openapi::api::{
    admissionregistration::v1::MutatingWebhookConfiguration,
    core::v1::{Namespace, Pod, Service},
};
use kube::{Api, ResourceExt as _, api::ListParams};
use runtime::{SystemClock, WallClock as _};
use std::{collections::BTreeSet, net::IpAddr, sync::Arc, time::Duration};
use tokio::{
    net::TcpStream,
    sync::mpsc,
    time::{Instant, sleep, timeout},
};

/// The pause between two audits.
const INTERVAL: Duration = Duration::from_secs(60);
const PAGE_SIZE: u32 = 500;
/// How many sidecars are asked at once, and for how long.
const REQUESTS_MAX: usize = 128;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const STATE_BYTES_MAX: usize = 64 << 10;

/// The metrics of the last audit. Only the leader has any.
pub(crate) type Metrics = Arc<ArcSwapOption<String>>;

struct ClearOnDrop<'a>(&'a Metrics);

impl Drop for ClearOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(None);
    }
}

/// Runs until it is dropped. After a failed audit, the metrics of the last one stay, with its timestamp.
pub(crate) async fn run(context: &Context, metrics: &Metrics) -> Result<()> {
    let (_clear, started) = (ClearOnDrop(metrics), Instant::now());
    let (notices, queued) = mpsc::channel(EVENTS_MAX);
    let audits = async {
        let mut posted = Posted::default();
        loop {
            match pass(context).await {
                Ok(audit) => {
                    metrics.store(Some(Arc::new(audit.metrics(SystemClock.unix_ms() / 1000))));
                    for notice in posted.due(&audit, started.elapsed()) {
                        let _closed = notices.send(notice).await;
                    }
                }
                Err(error) => tracing::warn!(error = format!("{error:#}"), "cannot check the pods"),
            }
            sleep(INTERVAL).await;
        }
    };
    tokio::join!(audits, events::run(context, queued)).0
}

async fn pass(context: &Context) -> Result<Audit> {
    let install = &*context.install;
    let webhook = Api::<MutatingWebhookConfiguration>::all(context.kube.clone());
    let webhook = webhook.get(&format!("{}-connect-injector", install.full_name)).await?;
    let ca_pem = ca_file::current(&install.servers)?;
    let (mut namespaces, mut services) = (Vec::new(), Vec::new());
    let (api, mut pages) =
        (Api::<Namespace>::all(context.kube.clone()), Pages::new(ListParams::default(), PAGE_SIZE));
    while let Some(page) = pages.next(&api).await? {
        namespaces.extend(page.iter().map(|namespace| serde_json::json!({ "metadata": namespace.metadata })));
    }
    let (api, mut pages) =
        (Api::<Service>::all(context.kube.clone()), Pages::new(ListParams::default(), PAGE_SIZE));
    while let Some(page) = pages.next(&api).await? {
        services.extend(page.into_iter().map(|mut service| {
            service.metadata.managed_fields = None;
            service
        }));
    }
    let created = webhook.creation_timestamp().map(|time| time.0);
    let diagnoser = Diagnoser::new(install, created, &namespaces, &[]).map_err(|e| anyhow!(e))?;
    let services = Services::new(install, services).map_err(|e| anyhow!(e))?;

    let (mut audit, mut with_bundle) = (Audit::default(), BTreeSet::new());
    let (api, mut pages) =
        (Api::<Pod>::all(context.kube.clone()), Pages::new(ListParams::default(), PAGE_SIZE));
    while let Some(mut page) = pages.next(&api).await? {
        page.retain(pods::is_active);
        for pod in &page {
            if let Some(finding) = diagnoser.missing_sidecar(pod, false) {
                audit.add(pod, Reason::SidecarMissing, &finding);
            }
        }
        page.retain(|pod| pods::proxy_kind(pod).is_some() && diagnoser.is_in_scope(pod));
        for pod in &page {
            // A warning says that the sidecar is old, which `ask_sidecars` reports.
            for finding in services.bypassed_ports(pod).iter().filter(|f| f.severity == Severity::Error) {
                audit.add(pod, Reason::PortsOutdated, finding);
            }
        }
        ask_sidecars(&page, ca_pem.as_deref(), &mut audit).await;
        let mounting = page.iter().filter(|pod| sidecars::ca_bundle(pod) == Some(&install.ca_bundle_name()));
        with_bundle.extend(mounting.filter_map(|pod| pod.namespace()));
    }
    if let Some(pem) = &ca_pem {
        ca_bundle::publish(context, pem, with_bundle, &webhook).await;
    }
    Ok(audit)
}

async fn ask_sidecars(page: &[Pod], ca_pem: Option<&str>, audit: &mut Audit) {
    let mut requests = Vec::new();
    for pod in page.iter().filter(|pod| pods::is_ready(pod)) {
        for port in sidecars::settings(pod).filter_map(|settings| settings.ready_port) {
            requests.push(async move { (pod, timeout(REQUEST_TIMEOUT, state(pod, port)).await) });
        }
    }
    let mut responses = stream::iter(requests).buffer_unordered(REQUESTS_MAX);
    while let Some((pod, response)) = responses.next().await {
        let Ok(Ok(state)) = response else {
            audit.unreachable += 1;
            continue;
        };
        for (reason, finding) in sidecars::problems(pod, state.as_ref(), ca_pem) {
            // A brief outage is usual while a server restarts.
            if reason != Reason::Disconnected || finding.severity == Severity::Error {
                audit.add(pod, reason, &finding);
            }
        }
    }
}

async fn state(pod: &Pod, port: u16) -> Result<Option<State>> {
    let ip = pod.status.as_ref().and_then(|status| status.pod_ip.as_ref()).context("the pod has no IP")?;
    let stream = TcpStream::connect((ip.parse::<IpAddr>()?, port)).await?;
    exchange::sidecar_state(exchange::send(stream, Method::GET, STATE_PATH, STATE_BYTES_MAX).await?)
}
