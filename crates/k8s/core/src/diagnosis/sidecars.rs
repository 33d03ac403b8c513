//! Reads the settings of a pod's sidecars, and detects outdated sidecars.

use super::{Finding, Severity, audit::Reason, pods};
use crate::{
    inject::INIT,
    registration::PodRef,
    sidecar::{
        Settings, VARIABLE,
        report::{Cause, Installed, Outage, State, fingerprints, init_message},
    },
};
use k8s_openapi::api::core::v1::Pod;
use std::collections::BTreeSet;

pub(super) const RECREATE: &str = "Recreate the pod, for example with `kubectl rollout restart`.";
const LOGIN_REMEDY: &str = "After a restore or a loss of data, the servers lack this release's auth method. The Deployment \
    server-acl-repair writes it again within 15 s; if this lasts, see its log. If the release has no such Deployment, run \
    `helm upgrade --reuse-values`.";
/// Outages shorter than this are normal during a server restart.
const BRIEF_OUTAGE_SECONDS: u64 = 10;

/// Returns the settings of each sidecar or gateway container, skipping settings that this version cannot parse.
pub fn settings(pod: &Pod) -> impl Iterator<Item = Settings> {
    let variables = pods::containers(pod).filter(|c| c.name != INIT).flat_map(|c| c.env.iter().flatten());
    let values = variables.filter(|variable| variable.name == VARIABLE);
    values.filter_map(|variable| serde_json::from_str(variable.value.as_ref()?).ok())
}

/// Returns the init container's report, or `None` until the container has succeeded.
///
/// # Errors
/// The init container is too old to write a report.
pub(super) fn installed(pod: &Pod) -> Option<Result<Installed, Box<Finding>>> {
    let report = serde_json::from_str(init_message(pod)?).ok();
    Some(report.ok_or_else(|| Box::new(too_old(&PodRef::of(pod)))))
}

/// The pod data needed to evaluate the state that a sidecar or gateway reports.
#[derive(Clone, Debug)]
pub struct Sidecar {
    /// The pod.
    pub pod: PodRef,
    /// The fingerprints of the CA certificates that were injected into the pod.
    injected_ca: Option<BTreeSet<String>>,
    /// The severity of the pod's outdated settings, if it has any.
    outdated: Option<Severity>,
}

impl Sidecar {
    /// Builds the record from a pod and the settings of one of its proxies. `outdated` is from [`pods::Diagnoser::outdated_settings`].
    pub fn new(pod: &Pod, settings: &Settings, outdated: Option<&Finding>) -> Self {
        Self {
            pod: PodRef::of(pod),
            injected_ca: settings.ca_pem.as_deref().map(fingerprints),
            outdated: outdated.map(|finding| finding.severity),
        }
    }

    /// Returns the sidecar's problems. `state` is `None` if the sidecar is too old to report it. `current_ca` holds the release's CA
    /// fingerprints.
    pub fn problems(
        &self,
        state: Option<&State>,
        current_ca: Option<&BTreeSet<String>>,
    ) -> Vec<(Reason, Finding)> {
        let lost = state.and_then(|state| state.outage.as_ref());
        let problems = [
            (Reason::SidecarOutdated, state.is_none().then(|| too_old(&self.pod))),
            (
                Reason::of(lost.map(|lost| lost.cause).unwrap_or_default()),
                lost.map(|lost| outage(self, lost)),
            ),
            (
                Reason::PortUnreachable,
                state.and_then(|state| Some(not_on_loopback(&self.pod, state.unreachable_port?))),
            ),
            (Reason::CaOutdated, stale_ca(self, state, current_ca)),
        ];
        problems.into_iter().filter_map(|(reason, finding)| Some((reason, finding?))).collect()
    }
}

fn too_old(pod: &PodRef) -> Finding {
    let problem = "The sidecar is of an older version, which does not report its state. With transparent proxy, outbound \
                   IPv6 and the ports of former NodePort or LoadBalancer Services may bypass it.";
    Finding::warning(&object(pod), problem, RECREATE)
}

fn not_on_loopback(pod: &PodRef, port: u16) -> Finding {
    let problem =
        format!("The application does not listen on 127.0.0.1:{port}, so calls through the mesh fail.");
    Finding::warning(&object(pod), problem, "Bind it to 127.0.0.1 or 0.0.0.0 instead of the pod's address.")
}

fn outage(sidecar: &Sidecar, outage: &Outage) -> Finding {
    const MISSES: &str = "so it misses changes of intentions and instances";
    let (pod, Outage { seconds, error, cause }) = (&sidecar.pod, outage);
    let (problem, remedy) = match cause {
        Cause::Unreachable => (
            format!("The proxy has had no connection to the servers for {seconds} s, {MISSES}"),
            "Check that the servers are running and reachable. If their address has changed, recreate the pod. If most have \
             lost their volumes or nodes for good, run `praetor k8s recover`.",
        ),
        Cause::Login => {
            (format!("The proxy has been unable to log in for {seconds} s, {MISSES}"), LOGIN_REMEDY)
        }
        Cause::LoginRefused => (
            format!("The servers have refused the proxy's login for {seconds} s, {MISSES}"),
            "Check that the pod's ServiceAccount exists and that a binding rule of the auth method matches it, and recreate the pod.",
        ),
        Cause::Unregistered => (
            format!("The proxy has not found its registration for {seconds} s, {MISSES}"),
            "The connect-injector registers it: check that it runs, and see its log and the pod's events. If the pod is \
             in the catalog, its token cannot read it: recreate the pod.",
        ),
        Cause::Denied => (
            format!("The servers have denied the proxy's token for {seconds} s, {MISSES}"),
            "Restore the binding rule, role or policy that gives it service:write, and recreate the pod.",
        ),
        Cause::Unconfigured => (
            format!("The servers have had no configuration for the proxy for {seconds} s, {MISSES}"),
            "Run `praetor doctor`, and see the servers' logs.",
        ),
        Cause::Rejected => (
            format!(
                "The proxy has rejected a part of its configuration for {seconds} s, and refuses that traffic or keeps the old part"
            ),
            "Correct the annotation, config entry or port in the error, which the proxy's log has too.",
        ),
    };
    let problem = problem + &error.as_ref().map_or(".".to_owned(), |error| format!(": {error}"));
    let remedy = match (sidecar.outdated, cause) {
        (Some(Severity::Error), _) | (Some(Severity::Warning), Cause::Login | Cause::LoginRefused) => {
            RECREATE
        }
        _ => remedy,
    };
    match *seconds < BRIEF_OUTAGE_SECONDS {
        true => Finding::warning(&object(pod), problem, remedy),
        false => Finding::error(&object(pod), problem, remedy),
    }
}

/// Returns a warning that the state of these pods could not be fetched, quoting the first error.
pub fn unreachable(pods: &[(PodRef, String)]) -> Option<Finding> {
    let ((pod, error), others) = pods.split_first()?;
    let others = if others.is_empty() { String::new() } else { format!(", and {} more,", others.len()) };
    let problem = format!("It is unknown whether this proxy{others} can reach the servers: {error}");
    Some(Finding::warning(&object(pod), problem, "Asking a proxy needs access to pods/portforward."))
}

/// Returns a finding if the proxy's CA bundle differs from the release's current one, or is unreadable.
fn stale_ca(sidecar: &Sidecar, state: Option<&State>, current: Option<&BTreeSet<String>>) -> Option<Finding> {
    let pod = &sidecar.pod;
    let (own, remedy) = match state.map(|state| &state.ca_fingerprints) {
        Some(None) => {
            let problem = "The proxy cannot read a certificate from its CA file, so it cannot reconnect to the servers.";
            let remedy = "See its log for the file. Restore the Secret or ConfigMap that it mounts, or recreate the pod.";
            return Some(Finding::error(&object(pod), problem, remedy));
        }
        Some(Some(own)) => (
            own,
            "A change of the CA takes up to five minutes to reach a pod. After that, see the connect-injector's log.",
        ),
        None => (sidecar.injected_ca.as_ref()?, RECREATE),
    };
    let current = current?;
    // A proxy without CA certificates uses the system trust store.
    if own == current || own.is_empty() {
        None
    } else if own.is_disjoint(current) {
        let problem = "The pod's CA certificate is out of date, so its proxy cannot connect to servers that use the current one.";
        Some(Finding::error(&object(pod), problem, remedy))
    } else {
        let problem = "The pod's CA bundle is out of date: certificates have been added or removed.";
        Some(Finding::warning(&object(pod), problem, remedy))
    }
}

/// A warning that the release's CA certificate could not be read.
pub fn unknown_ca(namespace: &str, secret: &str, error: &str) -> Finding {
    let problem = format!("It is unknown whether pods have the current CA certificate: {error}");
    Finding::warning(
        &format!("Secret {namespace}/{secret}"),
        problem,
        "Check that it exists and that you may read it.",
    )
}

pub(super) fn object(pod: &PodRef) -> String {
    format!("Pod {}/{}", pod.namespace, pod.name)
}
