//! Redirects the pod's traffic, with `iptables-restore` or through the CNI agent.

use super::{
    child,
    pod::{Pod, variable},
};
use crate::{cni, iptables};
use anyhow::{Result, ensure};
use k8s_core::{
    cni::Outcome,
    sidecar::{
        proxy::Proxy,
        redirect::{Exclusions, Rules},
    },
};

pub(super) struct Redirection(Exclusions);

impl Redirection {
    /// Parses the pod's redirection settings; `None` if its traffic is not redirected.
    pub(super) fn new(pod: &Pod) -> Result<Option<Self>> {
        let Some(settings) = &pod.settings.redirect else { return Ok(None) };
        Ok(Some(Self(Exclusions::parse(settings)?)))
    }

    /// Whether an earlier run of the init container has installed the rules.
    pub(super) async fn is_applied(pod: &Pod) -> Result<bool> {
        match pod.settings.cni {
            true => Ok(pod.has_recorded_redirection() && cni::client::is_applied().await?),
            false => iptables::is_applied().await,
        }
    }

    /// Installs the pod's iptables rules, and returns once they are in effect.
    pub(super) async fn apply(self, pod: &Pod, proxy: &Proxy) -> Result<()> {
        ensure!(
            proxy.ipv4().is_some(),
            "transparent proxy needs a pod with an IPv4 address; make the cluster dual-stack, or turn it off with \
             consul.hashicorp.com/transparent-proxy: \"false\""
        );
        let api_server = variable("KUBERNETES_SERVICE_HOST").and_then(|host| host.parse().ok());
        // The init container uses the sidecar's image, so it can detect which proxy will run.
        let is_built_in = child::is_built_in(pod.settings.mesh_proxy);
        let rules = Rules::new(self.0, &pod.settings, proxy, api_server, is_built_in)?;
        // Save the report of the rules before installing them. A rerun of the init container could not rebuild the report, because the
        // proxy's registration may have changed by then.
        pod.record_redirection(&rules.report())?;
        let outcome = match pod.settings.cni {
            true => cni::client::install(&rules).await?,
            false => iptables::install(&rules).await?,
        };
        if let Outcome::Installed { warning: Some(warning) } = outcome {
            tracing::warn!("{warning}");
        }
        pod.report_redirection();
        tracing::info!("traffic is redirected to the proxy");
        Ok(())
    }
}
