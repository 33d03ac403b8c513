//! The admission webhook that injects sidecars.

mod certificate;
mod cluster;
mod datacenter;
mod issue;
mod lookup;
mod review;
mod server;

use crate::{audit::Metrics, component::Context, registration::Refused};
use anyhow::Result;
use arc_swap::ArcSwapOption;
use k8s_core::{
    inject::{Cluster, Injector},
    install::Install,
};
use kube::api::{ApiResource, GroupVersionKind};
use std::{sync::Arc, time::Duration};

/// The pause after a failed request to the API server.
const RETRY: Duration = Duration::from_secs(1);

/// The state used to serve admission requests. Background loops keep it current.
struct State {
    install: Arc<Install>,
    injector: Injector,
    kube: kube::Client,
    cluster: ArcSwapOption<Cluster>,
    cache: lookup::Cache,
    /// The webhook's TLS configuration, set once the MutatingWebhookConfiguration trusts its certificate.
    tls: ArcSwapOption<rustls::ServerConfig>,
    metrics: Metrics,
    refused: Refused,
    datacenter: datacenter::Datacenter,
}

impl State {
    /// Names a prerequisite for serving requests that has not been loaded yet.
    fn missing(&self) -> Option<&'static str> {
        if self.tls.load().is_none() {
            Some("the certificate is not in the webhook configuration yet")
        } else if self.cluster.load().is_none() {
            Some("the version of Kubernetes is not known yet")
        } else {
            None
        }
    }
}

/// Serves the admission webhook, the probes, the metrics and the list of refused pods. The listeners run as tasks of `context`, so they
/// keep serving briefly after SIGTERM.
pub(crate) async fn run(context: &Context, metrics: Metrics, refused: Refused) -> Result<()> {
    let state = Arc::new(State {
        install: context.install.clone(),
        injector: Injector::new(&context.install)?,
        kube: context.kube.clone(),
        cluster: ArcSwapOption::empty(),
        cache: Default::default(),
        tls: ArcSwapOption::empty(),
        metrics,
        refused,
        datacenter: datacenter::Datacenter::new(context.consul.clone()),
    });
    let address = server::start(&state, &context.tasks).await?;
    tokio::try_join!(
        certificate::maintain(context, address.ip(), &state.tls),
        cluster::observe(context, &state.cluster),
    )
    .map(drop)
}

/// A built-in kind, for use with `DynamicObject`.
fn resource(group: &str, kind: &str) -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk(group, "v1", kind))
}
