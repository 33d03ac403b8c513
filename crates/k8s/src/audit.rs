//! Checks all pods periodically, and reports those that are outside the mesh or out of date.

use crate::{
    ca_file,
    component::Context,
    exchange,
    pages::Pages,
    registration::{Refused, cluster_id, events},
};
use anyhow::{Context as _, Result};
use arc_swap::ArcSwapOption;
use futures_util::{StreamExt as _, stream};
use http::Method;
use k8s_core::{
    diagnosis::{
        Severity,
        audit::{Audit, EVENTS_MAX, Posted, Reason},
        pods::{self, Diagnoser},
        services::Services,
        sidecars::{self, Sidecar},
    },
    registration::PodRef,
    sidecar::report::{STATE_PATH, State, fingerprints},
};
use k8s_openapi::api::{
    admissionregistration::v1::MutatingWebhookConfiguration,
    core::v1::{Namespace, Pod, Service},
};
use kube::{
    Api, ResourceExt as _,
    api::{ListParams, ObjectMeta},
};
use rand::seq::SliceRandom as _;
use runtime::{SystemClock, WallClock as _};
use serde_json::Value;
use std::{collections::BTreeSet, net::SocketAddr, pin::pin, sync::Arc, time::Duration};
use tokio::{
    net::TcpStream,
    sync::{mpsc, watch},
    time::{Instant, sleep, timeout},
};

/// The pause between two audits.
const INTERVAL: Duration = Duration::from_secs(60);
/// Objects per list request. A decoded page is the audit's largest allocation.
const PAGE_SIZE: u32 = 100;
const LISTS_TIMEOUT: Duration = Duration::from_secs(120);
/// The maximum number of sidecars queried concurrently.
const REQUESTS_MAX: usize = 256;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The total timeout for the sidecar requests of one audit. It allows for 10,000 unresponsive sidecars.
const SIDECARS_TIMEOUT: Duration = Duration::from_secs(90);
const STATE_BYTES_MAX: usize = 64 << 10;
/// How long the first audit waits for the registration controller to report the pods that it cannot register.
const REGISTRATION_WAIT: Duration = Duration::from_secs(10);
/// How often the last audit is reported to a server, which keeps it for a minute, and only in memory.
const REPORT_INTERVAL: Duration = Duration::from_secs(15);
/// The age at which an audit is no longer reported. The next one takes at most the pause and the two timeouts, unless it fails.
const REPORT_AGE_MAX: Duration = Duration::from_secs(280);

/// The metrics of the last audit. `None` on replicas other than the leader.
pub(crate) type Metrics = Arc<ArcSwapOption<String>>;

struct ClearOnDrop<'a>(&'a Metrics);

impl Drop for ClearOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(None);
    }
}

/// Runs audits until dropped. A failed audit keeps the previous metrics and their timestamp.
pub(crate) async fn run(context: &Context, metrics: &Metrics, refused: &Refused) -> Result<()> {
    let (_clear, started) = (ClearOnDrop(metrics), Instant::now());
    let (notices, queued) = mpsc::channel(EVENTS_MAX);
    let latest = watch::Sender::new(None);
    let audits = async {
        let cluster = cluster_id(context).await;
        let mut posted = Posted::default();
        let _unknown =
            timeout(REGISTRATION_WAIT, refused.subscribe().wait_for(Option::is_some)).await.is_err();
        loop {
            match pass(context, refused, SIDECARS_TIMEOUT).await {
                Ok(audit) => {
                    metrics.store(Some(Arc::new(audit.metrics(SystemClock.unix_ms() / 1000))));
                    latest.send_replace(Some((Instant::now(), audit.report(&cluster, &context.install))));
                    for notice in posted.due(&audit, started.elapsed(), notices.capacity()) {
                        let _closed = notices.try_send(notice);
                    }
                }
                Err(error) => tracing::warn!(error = format!("{error:#}"), "cannot check the pods"),
            }
            sleep(INTERVAL).await;
        }
    };
    tokio::join!(audits, events::run(context, queued), report(context, latest.subscribe())).0
}

/// Keeps the servers supplied with the latest audit for `praetor doctor`, for as long as that is current.
async fn report(context: &Context, mut latest: watch::Receiver<Option<(Instant, Value)>>) {
    let mut is_failing = false;
    loop {
        let _repeated = timeout(REPORT_INTERVAL, latest.changed()).await;
        let current = latest.borrow_and_update().clone().filter(|(made, _)| made.elapsed() < REPORT_AGE_MAX);
        let Some((_, report)) = current else { continue };
        let sent = context.consul.put("/v1/operator/doctor/pods", &[], &report).await;
        if let Err(error) = &sent
            && !is_failing
        {
            tracing::warn!(
                error = format!("{error:#}"),
                "cannot report the pods' problems to `praetor doctor`"
            );
        }
        is_failing = sent.is_err();
    }
}

async fn pass(context: &Context, refused: &Refused, sidecars_timeout: Duration) -> Result<Audit> {
    let ca = ca_file::current(&context.install.servers)?.as_deref().map(fingerprints);
    let mut audit = Audit::default();
    // Finish listing before querying sidecars, so that the lists' continue tokens do not expire.
    let listed = timeout(LISTS_TIMEOUT, check_pods(context, refused, &mut audit)).await;
    let sidecars = listed.context("the API server is too slow to list the pods")??;
    query_sidecars(sidecars, ca.as_ref(), sidecars_timeout, &mut audit).await;
    Ok(audit)
}

/// Records the problems that are visible in Kubernetes objects. Returns the ready sidecars with their addresses.
async fn check_pods(
    context: &Context,
    refused: &Refused,
    audit: &mut Audit,
) -> Result<Vec<(Sidecar, SocketAddr)>> {
    let (install, all) = (&*context.install, || Pages::new(ListParams::default(), PAGE_SIZE));
    let webhook = Api::<MutatingWebhookConfiguration>::all(context.kube.clone());
    let webhook = webhook.get(&format!("{}-connect-injector", install.full_name)).await?;
    let (api, mut pages, mut namespaces) = (Api::<Namespace>::all(context.kube.clone()), all(), Vec::new());
    while let Some(page) = pages.next(&api).await? {
        for Namespace { metadata: ObjectMeta { name, labels, .. }, .. } in page {
            let metadata = ObjectMeta { name, labels, ..ObjectMeta::default() };
            namespaces.push(Namespace { metadata, ..Namespace::default() });
        }
    }
    let created = webhook.creation_timestamp().map(|time| time.0);
    let diagnoser = Diagnoser::new(install, created, &namespaces, &[])?;
    let mut services = Services::new(install, []);
    let (api, mut pages) = (Api::<Service>::all(context.kube.clone()), all());
    while let Some(page) = pages.next(&api).await? {
        services.extend(page);
    }

    let refused = refused.borrow().clone();
    audit.knows_refusals = refused.is_some();
    let (api, mut pages, mut ready) = (Api::<Pod>::all(context.kube.clone()), all(), Vec::new());
    while let Some(page) = pages.next(&api).await? {
        for pod in page.iter().filter(|pod| pods::is_active(pod)) {
            let id = PodRef::of(pod);
            if let Some(finding) = diagnoser.missing_sidecar(pod, false) {
                audit.add(&id, Reason::SidecarMissing, &finding);
            }
            if pods::proxy_kind(pod).is_none() || !diagnoser.is_in_scope(pod) {
                continue;
            }
            if let Some(notice) = refused.as_ref().and_then(|refused| refused.get(&id.uid)) {
                audit.add_refusal(notice);
            }
            // Skip warning-level findings. They only mean that the sidecar is outdated, and `query_sidecars` already reports that.
            for finding in services.bypassed_ports(pod).iter().filter(|f| f.severity == Severity::Error) {
                audit.add(&id, Reason::PortsOutdated, finding);
            }
            let outdated = diagnoser.outdated_settings(pod);
            if let Some(finding) = &outdated {
                audit.add_outdated_settings(&id, finding);
            }
            let ip = pod.status.as_ref().and_then(|status| status.pod_ip.as_ref()?.parse().ok());
            let Some(ip) = ip.filter(|_| pods::is_ready(pod)) else { continue };
            ready.extend(sidecars::settings(pod).filter_map(|settings| {
                Some((
                    Sidecar::new(pod, &settings, outdated.as_ref()),
                    SocketAddr::new(ip, settings.ready_port?),
                ))
            }));
        }
    }
    Ok(ready)
}

/// Queries the state of the sidecars. A sidecar that has not responded within `limit` counts as unreachable.
async fn query_sidecars(
    mut sidecars: Vec<(Sidecar, SocketAddr)>,
    ca: Option<&BTreeSet<String>>,
    limit: Duration,
    audit: &mut Audit,
) {
    // Shuffle, so that the timeout does not always skip the same sidecars.
    sidecars.shuffle(&mut rand::rng());
    audit.unreachable = sidecars.len();
    let requests = stream::iter(sidecars)
        .map(|(sidecar, address)| async move { (sidecar, timeout(REQUEST_TIMEOUT, state(address)).await) });
    let mut responses = pin!(requests.buffer_unordered(REQUESTS_MAX).take_until(sleep(limit)));
    while let Some((sidecar, response)) = responses.next().await {
        let Ok(Ok(state)) = response else { continue };
        audit.unreachable -= 1;
        for (reason, finding) in sidecar.problems(state.as_ref(), ca) {
            audit.add(&sidecar.pod, reason, &finding);
        }
    }
}

async fn state(address: SocketAddr) -> Result<Option<State>> {
    let stream = TcpStream::connect(address).await?;
    exchange::sidecar_state(exchange::send(stream, Method::GET, STATE_PATH, STATE_BYTES_MAX).await?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_api;
    use k8s_core::{
        annotations::{MANAGED_BY, MANAGER, key},
        install::Install,
        registration::Notice,
    };
    use serde_json::json;

    const PODS: u32 = 10_000;

    #[tokio::test]
    async fn a_pass_over_many_silent_sidecars_keeps_its_limit_and_names_refused_pods() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let settings = json!({ "readyPort": silent.local_addr().unwrap().port() }).to_string();
        let pod = move |number: u32| {
            json!({
                "metadata": { "namespace": "shop", "uid": number.to_string(), "labels": { key(MANAGED_BY): MANAGER } },
                "spec": { "containers": [{ "name": "consul-dataplane", "env": [{ "name": "PRAETOR_SIDECAR", "value": settings }] }] },
                "status": { "podIP": "127.0.0.1", "conditions": [{ "type": "Ready", "status": "True" }] },
            })
        };
        let context = fake_api::context(Install::default(), move |uri| {
            if !uri.path().ends_with("/pods") {
                return Some(json!({ "metadata": {}, "items": [] }));
            }
            let number =
                |name| uri.query()?.split('&').find_map(|pair| pair.strip_prefix(name)?.parse::<u32>().ok());
            let start = number("continue=").unwrap_or(0);
            let end = PODS.min(start + number("limit=")?);
            let token = if end < PODS { end.to_string() } else { String::new() };
            Some(
                json!({ "metadata": { "continue": token }, "items": Vec::from_iter((start..end).map(&pod)) }),
            )
        });
        let refusal =
            |uid: &str| (uid.into(), Notice::failure(&PodRef { uid: uid.into(), ..PodRef::default() }, ""));
        let refused = Refused::new(Some(Arc::new([refusal("9999"), refusal("deleted")].into())));
        // Waiting for every sidecar's timeout would take 80 s, so finishing within 60 s shows that the audit's own limit applies.
        let audit =
            timeout(Duration::from_secs(60), pass(&context, &refused, Duration::from_millis(100))).await;
        let audit = audit.unwrap().unwrap();
        assert_eq!(audit.unreachable, PODS as usize);
        assert!(audit.metrics(0).contains("problem_pods{reason=\"MeshRegistrationFailed\"} 1\n"));
    }
}
