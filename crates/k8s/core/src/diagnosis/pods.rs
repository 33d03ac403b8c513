//! Explains why a pod is not in the mesh, or why a workload has no pods.

use super::{Finding, Log, drift::Current, objects::PodOwner, sidecars::settings};
use crate::{
    annotations::{Annotations, MANAGED_BY, MANAGER, PREFIX},
    inject::{self, Injector, Target},
    install::{Install, InvalidValue},
    registration::Workload,
    sidecar::{ADMIN_PORT, Settings},
};
use k8s_openapi::{
    api::core::v1::{Container, ContainerStatus, Event, Namespace, Pod},
    jiff::Timestamp,
};
use std::collections::{BTreeMap, BTreeSet, HashMap};

const RECREATE: &str =
    "Recreate the pod, for example with `kubectl rollout restart`: sidecars are added at creation.";
/// Substrings of the errors with which Kubernetes rejects a pod for its total resources.
const RESOURCE_REFUSALS: [&str; 3] = ["exceeded quota", " per Pod is ", "spec.resources"];

/// `sidecar` or the kind of gateway, if the pod runs a proxy.
pub fn proxy_kind(pod: &Pod) -> Option<&str> {
    let managed = Annotations(pod.metadata.labels.as_ref()).text(MANAGED_BY) == Some(MANAGER);
    managed.then(|| Annotations(pod.metadata.annotations.as_ref()).text("gateway-kind").unwrap_or("sidecar"))
}

/// Returns the name and Envoy admin port of each proxy in the pod. The name is the pod's, or the service's in a multi-port pod.
pub fn admin_ports(pod: &Pod) -> Vec<(String, u16)> {
    let services = Annotations(pod.metadata.annotations.as_ref()).list("connect-service");
    let names =
        if services.len() > 1 { services } else { vec![pod.metadata.name.clone().unwrap_or_default()] };
    names.into_iter().zip(ADMIN_PORT..=u16::MAX).collect()
}

/// Whether the pod's `Ready` condition is true.
pub fn is_ready(pod: &Pod) -> bool {
    has_condition(pod, "Ready")
}

fn has_condition(pod: &Pod, name: &str) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == name && condition.status == "True")
}

/// Whether the pod has neither finished nor been deleted.
pub fn is_active(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    pod.metadata.deletion_timestamp.is_none() && !matches!(phase, Some("Succeeded" | "Failed"))
}

/// The cluster state needed to diagnose pods.
pub struct Diagnoser<'a> {
    install: &'a Install,
    injector: Injector,
    current: Current<'a>,
    injector_created: Option<Timestamp>,
    namespace_labels: HashMap<&'a str, &'a BTreeMap<String, String>>,
    /// The latest Warning Event, indexed by the involved object's UID and then by reason.
    warnings: BTreeMap<&'a str, BTreeMap<&'a str, &'a Event>>,
    /// The UIDs of the pods that the controller refuses to register. `None` if it has not reported them.
    refused: Option<BTreeSet<String>>,
}

impl<'a> Diagnoser<'a> {
    /// Prepares to diagnose pods. `injector_created` is when the injector was installed; `warnings` are Events of type `Warning`.
    ///
    /// # Errors
    /// A chart value is invalid.
    pub fn new(
        install: &'a Install,
        injector_created: Option<Timestamp>,
        namespaces: &'a [Namespace],
        warnings: &'a [Event],
    ) -> Result<Self, InvalidValue> {
        let mut ordered: Vec<_> = warnings.iter().collect();
        ordered.sort_by_key(|event| last_seen(event));
        let mut latest = BTreeMap::<_, BTreeMap<_, _>>::new();
        for event in ordered {
            if let (Some(uid), Some(reason)) = (&event.involved_object.uid, &event.reason) {
                latest.entry(uid.as_str()).or_default().insert(reason.as_str(), event);
            }
        }
        let labels = namespaces
            .iter()
            .filter_map(|Namespace { metadata, .. }| metadata.name.as_deref().zip(metadata.labels.as_ref()));
        let injector = Injector::new(install)?;
        Ok(Self {
            install,
            current: Current::new(install, injector.login())?,
            injector,
            injector_created,
            namespace_labels: labels.collect(),
            warnings: latest,
            refused: None,
        })
    }

    /// Sets the UIDs of the pods that the controller currently refuses to register. Events alone may describe problems that are
    /// already fixed.
    pub fn set_refused(&mut self, uids: BTreeSet<String>) {
        self.refused = Some(uids);
    }

    /// Returns the problems that keep a pod out of the mesh. A pod that has not opted in is reported only if `expected` is set.
    pub fn pod(&self, pod: &Pod, expected: bool) -> Vec<Finding> {
        let (namespace, name) = names(pod);
        let object = format!("Pod {namespace}/{name}");
        if !is_active(pod) {
            let problem = "The pod has finished or is being deleted, so it receives no traffic.";
            return Vec::from_iter(
                expected.then(|| Finding::error(&object, problem, "Specify a running pod.")),
            );
        }
        if let Some(finding) = self.missing_sidecar(pod, expected) {
            return vec![finding];
        }
        if proxy_kind(pod).is_none() {
            return Vec::from_iter(self.startup(pod, &object).filter(|_| self.is_component(pod)));
        }
        let mut findings = Vec::new();
        if let Err(invalid) = Workload::from_pod(pod) {
            findings.push(Finding::error(
                &object,
                format!("The pod cannot be registered: {invalid}"),
                "Correct the annotation.",
            ));
        } else {
            findings.extend(self.refusal(pod, &object));
        }
        findings.extend(self.startup(pod, &object));
        if let Some(message) = self.warning(pod, "MeshServiceName") {
            findings.push(Finding::warning(
                &object,
                message,
                format!("Set {PREFIX}connect-service to choose the name."),
            ));
        }
        let unknown = inject::unknown_keys(pod).into_iter().filter(|_| inject::is_injected(pod));
        findings.extend(
            unknown.map(|warning| Finding::warning(&object, warning, "Correct or remove the annotation.")),
        );
        findings
    }

    /// Compares the settings of a mesh pod's proxies with the release's. An error means that a proxy no longer follows its configuration,
    /// and a warning that it follows only for now.
    pub fn outdated_settings(&self, pod: &Pod) -> Option<Finding> {
        self.current
            .compare(pod, self.namespace_labels.get(names(pod).0).copied())
            .filter(|_| self.is_in_scope(pod))
    }

    fn refusal(&self, pod: &Pod, object: &str) -> Option<Finding> {
        const REMEDY: &str = "Correct the cause; the controller retries automatically.";
        let message = self.warning(pod, "MeshRegistrationFailed");
        match &self.refused {
            Some(refused) => (refused.contains(pod.metadata.uid.as_ref()?) && self.is_in_scope(pod)).then(|| {
                let unknown = "Cannot register the pod in the service mesh. The connect-injector's log has the cause.";
                Finding::error(object, message.unwrap_or(unknown), REMEDY)
            }),
            None if is_ready(pod) => {
                let problem = format!("The controller could not be queried, so this may be outdated: {}", message?);
                Some(Finding::warning(object, problem, "Asking it needs access to pods/portforward in its namespace."))
            }
            None => Some(Finding::error(object, message?, REMEDY)),
        }
    }

    /// Explains why an active pod has no sidecar. A pod that has not opted in is reported only if `expected` is set.
    pub fn missing_sidecar(&self, pod: &Pod, expected: bool) -> Option<Finding> {
        let (namespace, name) = names(pod);
        let object = format!("Pod {namespace}/{name}");
        match proxy_kind(pod) {
            Some("sidecar") if !containers(pod).any(|c| c.name.starts_with(inject::SIDECAR)) => {
                let problem = format!(
                    "The pod has no sidecar, but counts as a mesh pod because it has the label {PREFIX}{MANAGED_BY}."
                );
                let remedy = format!(
                    "Remove that label and the annotation {PREFIX}connect-inject-status from the pod template; the injector sets them."
                );
                Some(Finding::error(&object, problem, remedy))
            }
            Some(_) => None,
            None if inject::has_sidecar(pod) => {
                let problem = format!(
                    "The pod has a sidecar, but is not registered because it lacks the label {PREFIX}{MANAGED_BY}, as \
                     copies of mesh pods do."
                );
                Some(Finding::error(&object, problem, inject::COPY_REMEDY))
            }
            None if self.is_component(pod) && !expected => None,
            None => self.not_injected(pod, &object, expected),
        }
    }

    /// Whether a mesh pod belongs to this release, and not to another one in the cluster.
    pub fn is_in_scope(&self, pod: &Pod) -> bool {
        let Install { namespace, servers, partition, .. } = self.install;
        // A pod whose sidecar uses this release's servers also counts,
        // because its namespace may have been put on the deny list after injection.
        let is_own = |own: Settings| own.servers.hosts == servers.hosts && own.partition == *partition;
        names(pod).0 == namespace || self.may_opt_in(pod) || settings(pod).any(is_own)
    }

    /// The latest `FailedCreate` Event of each workload. Pass each with its workload to [`Self::workload`].
    pub fn failed_creations(&self) -> impl Iterator<Item = &'a Event> {
        self.warnings.values().filter_map(|events| events.get("FailedCreate").copied())
    }

    /// Explains why a ReplicaSet, StatefulSet, DaemonSet or Job cannot create its pods, if it still lacks any. Workloads unrelated to
    /// the mesh are skipped unless `expected` is set.
    pub fn workload(&self, event: &Event, workload: &PodOwner, expected: bool) -> Option<Finding> {
        let meta = &workload.metadata;
        let kind = event.involved_object.kind.as_deref()?;
        if !workload.lacks_pods(kind) || meta.uid != event.involved_object.uid {
            return None;
        }
        let namespace = meta.namespace.as_deref()?;
        let pod = workload.pod();
        let joins = self.injector.decide(&self.target(&pod)).map_or(true, |decision| decision.inject);
        if !(expected || joins || proxy_kind(&pod).is_some() || self.is_component(&pod)) {
            return None;
        }
        let message = event.message.as_deref().unwrap_or_default();
        let account =
            message.split_once("serviceaccount \"").and_then(|(_, rest)| rest.split_once("\" not found"));
        let (problem, remedy) = if let Some((account, _)) = account {
            (
                format!("Kubernetes creates no pods because the ServiceAccount {account:?} does not exist."),
                format!(
                    "Correct serviceAccountName, or run `kubectl create serviceaccount {account} -n {namespace}`."
                ),
            )
        } else if let Some((_, reason)) = message.split_once("denied the request: ") {
            (format!("Its pods are refused at admission: {reason}"), "Correct the pod template.".to_owned())
        } else {
            let remedy = if message.contains("failed calling webhook") {
                "Make sure that the webhook named in the message is ready and that the API server can reach it."
            } else if message.contains("violates PodSecurity") {
                "Transparent proxy needs a root init container with NET_ADMIN. Set connectInject.cni.enabled, allow that \
                 in the namespace, or set consul.hashicorp.com/transparent-proxy=false."
            } else if message.contains("must specify") && message.contains("consul-") {
                "Let the connect-injector list resourcequotas and limitranges, or set connectInject.sidecarProxy.resources \
                 and connectInject.initContainer.resources."
            } else if joins && RESOURCE_REFUSALS.iter().any(|words| message.contains(words)) {
                "The sidecar counts towards the pod's totals. Raise the bound, or lower the resources of the pod or its sidecar."
            } else {
                "Correct the cause; Kubernetes retries automatically."
            };
            (format!("Kubernetes cannot create its pods: {message}"), remedy.to_owned())
        };
        let object = match meta.owner_references.iter().flatten().find(|owner| owner.kind == "Deployment") {
            Some(owner) => format!("Deployment {namespace}/{}", owner.name),
            None => format!("{kind} {namespace}/{}", meta.name.as_deref()?),
        };
        Some(Finding::error(&object, problem, remedy))
    }

    fn target<'t>(&'t self, pod: &'t Pod) -> Target<'t> {
        let namespace = names(pod).0;
        Target {
            pod,
            namespace,
            namespace_labels: self.namespace_labels.get(namespace).copied(),
            account_service_name: None,
            quotas: None,
        }
    }

    fn is_component(&self, pod: &Pod) -> bool {
        names(pod).0 == self.install.namespace
            && label(pod, "release") == Some(&self.install.release)
            && label(pod, "component").is_some()
    }

    fn warning(&self, pod: &Pod, reason: &str) -> Option<&'a str> {
        self.warnings.get(pod.metadata.uid.as_deref()?)?.get(reason)?.message.as_deref()
    }

    fn not_injected(&self, pod: &Pod, object: &str, expected: bool) -> Option<Finding> {
        let decision = match self.injector.decide(&self.target(pod)) {
            Ok(decision) => decision,
            Err(invalid) => {
                let problem = format!("The pod has no sidecar: {invalid}");
                return Some(Finding::error(object, problem, "Correct the annotation in the pod template."));
            }
        };
        let annotated =
            Annotations(pod.metadata.annotations.as_ref()).boolean("connect-inject") == Ok(Some(true));
        if !(decision.inject || annotated || expected || self.only_claims_injection(pod)) {
            return None;
        }
        let created = pod.metadata.creation_timestamp.as_ref().map(|time| time.0);
        let (cause, remedy) = if self.install.section("connectInject.enabled") == Ok(Some(false)) {
            (
                "connectInject.enabled is false".to_owned(),
                "Set it to true with `helm upgrade`, and recreate the pod.".to_owned(),
            )
        } else if !decision.inject {
            let remedy = if inject::is_injected(pod) {
                format!("Remove {PREFIX}connect-inject-status from the pod template; the injector sets it.")
            } else if self.may_opt_in(pod) {
                format!("Set {PREFIX}connect-inject: \"true\" in the annotations of the pod template.")
            } else {
                "Use another namespace, or allow this one in the chart's values, and recreate the pod."
                    .to_owned()
            };
            (decision.reason, remedy)
        } else if created.zip(self.injector_created).is_some_and(|(pod, injector)| pod <= injector) {
            ("it was created before the injector was installed".to_owned(), RECREATE.to_owned())
        } else if label(pod, "app") == Some("consul") {
            ("the webhook skips pods with the label app=consul".to_owned(), "Change the label.".to_owned())
        } else {
            let cause = format!(
                "it did not pass the webhook, although {}: it opted in after its creation, the injector was down, or \
                 connectInject.namespaceSelector excludes it",
                decision.reason
            );
            (cause, RECREATE.to_owned())
        };
        Some(Finding::error(object, format!("The pod has no sidecar because {cause}."), remedy))
    }

    /// Whether the injector skipped the pod only because its `connect-inject-status` annotation says that it is already injected.
    fn only_claims_injection(&self, pod: &Pod) -> bool {
        inject::is_injected(pod) && {
            let mut probe = Pod { metadata: pod.metadata.clone(), ..Pod::default() };
            probe
                .metadata
                .annotations
                .get_or_insert_default()
                .remove(&format!("{PREFIX}connect-inject-status"));
            self.injector.decide(&self.target(&probe)).is_ok_and(|decision| decision.inject)
        }
    }

    /// Whether a pod in this namespace can opt in with the annotation `connect-inject`.
    fn may_opt_in(&self, pod: &Pod) -> bool {
        let mut probe = Pod::default();
        probe.metadata.namespace.clone_from(&pod.metadata.namespace);
        probe.metadata.annotations = Some([(format!("{PREFIX}connect-inject"), "true".to_owned())].into());
        self.injector.decide(&self.target(&probe)).is_ok_and(|decision| decision.inject)
    }

    /// Returns the first problem that keeps a pod from becoming ready.
    fn startup(&self, pod: &Pod, object: &str) -> Option<Finding> {
        if is_ready(pod) || (inject::is_copy(pod) && has_condition(pod, "ContainersReady")) {
            return None;
        }
        let (namespace, name) = names(pod);
        let inspect = format!("See `kubectl describe pod {name} -n {namespace}`.");
        let status = pod.status.as_ref()?;
        let unscheduled =
            status.conditions.iter().flatten().find(|c| c.type_ == "PodScheduled" && c.status == "False");
        if let Some(condition) = unscheduled {
            let message = condition.message.as_deref().unwrap_or_default();
            return Some(Finding::error(object, format!("The pod is not scheduled: {message}"), inspect));
        }
        let is_proxy = |c: &ContainerStatus| c.name.starts_with(inject::SIDECAR) || c.name == inject::INIT;
        let containers = status.container_statuses.iter().flatten().filter(|c| !c.ready);
        let init = status.init_container_statuses.iter().flatten().find(|c| !c.ready);
        let Some(container) = init.or(containers.min_by_key(|c| !is_proxy(c))) else {
            return Some(Finding::error(object, "The pod is not ready.", inspect));
        };
        let state = container.state.clone().unwrap_or_default();
        let has_run =
            state.waiting.is_none() || container.last_state.as_ref().is_some_and(|s| s.terminated.is_some());
        let detail = match (state.waiting, state.terminated) {
            (Some(waiting), _) => {
                let event =
                    || ["FailedMount", "FailedCreatePodSandBox"].iter().find_map(|r| self.warning(pod, r));
                let message = waiting.message.as_deref().or_else(event).filter(|_| !has_run);
                let message = message.map(|message| format!(": {message}")).unwrap_or_default();
                format!("is waiting ({}){message}", waiting.reason.unwrap_or_default())
            }
            (None, Some(end)) => {
                format!("exited with status {} ({})", end.exit_code, end.reason.unwrap_or_default())
            }
            (None, None) => "is running but not ready".to_owned(),
        };
        let role = match container.name.as_str() {
            inject::INIT => "The init container",
            _ if is_proxy(container) => "The sidecar",
            _ => "Container",
        };
        let container = container.name.clone();
        let remedy = if has_run {
            format!("See `kubectl logs {name} -n {namespace} -c {container}`.")
        } else {
            inspect
        };
        let finding = Finding::error(object, format!("{role} {container} {detail}"), remedy);
        let log = has_run.then(|| Log { namespace: namespace.to_owned(), pod: name.to_owned(), container });
        Some(Finding { log, ..finding })
    }
}

/// Returns when an Event last occurred. The timestamp field depends on the API that created the Event.
fn last_seen(event: &Event) -> Option<Timestamp> {
    let of_series = event.series.as_ref().and_then(|series| Some(series.last_observed_time.as_ref()?.0));
    let last = event.last_timestamp.as_ref().map(|time| time.0);
    let first = event.event_time.as_ref().map(|time| time.0);
    of_series.or(last).or(first)
}

/// The pod's init containers, then its other containers.
pub(super) fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers))
}

pub(super) fn names(pod: &Pod) -> (&str, &str) {
    (pod.metadata.namespace.as_deref().unwrap_or_default(), pod.metadata.name.as_deref().unwrap_or_default())
}

fn label<'p>(pod: &'p Pod, key: &str) -> Option<&'p str> {
    pod.metadata.labels.as_ref()?.get(key).map(String::as_str)
}
