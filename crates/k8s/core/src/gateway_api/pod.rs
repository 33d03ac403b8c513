//! The pod template of a gateway. Any change to it replaces the pods.

use super::{
    release::Release,
    spec::{
        class::{Amount, Config, Resources},
        meta::Labels,
    },
};
use crate::{
    annotations::{MANAGED_BY, MANAGER, key},
    sidecar::{self, Lifecycle, Metrics, Settings, container},
};
use k8s_openapi::{
    api::core::v1::{
        Capabilities, ConfigMapVolumeSource, Container, EmptyDirVolumeSource, HTTPGetAction,
        PodSecurityContext, PodSpec, PodTemplateSpec, Probe, ResourceRequirements, SeccompProfile,
        SecretVolumeSource, SecurityContext, Sysctl, TopologySpreadConstraint, Volume, VolumeMount,
    },
    apimachinery::pkg::{
        apis::meta::v1::{LabelSelector, ObjectMeta},
        util::intstr::IntOrString,
    },
};
use std::collections::BTreeMap;

const READY_PORT: u16 = 21000;
/// The prefix of a certificate's volume name, followed by the certificate ID.
pub(super) const CERTIFICATE_VOLUME: &str = "tls-";

pub(super) fn reserved_ports(config: &Config) -> Vec<u16> {
    let metrics = metrics(config).map(|metrics| metrics.port);
    [sidecar::ADMIN_PORT, READY_PORT, Lifecycle::default().port].into_iter().chain(metrics).collect()
}

/// Where the certificate with this ID is mounted.
pub(super) fn directory(id: &str) -> String {
    format!("/consul/gateway-certificates/{id}")
}

fn metrics(config: &Config) -> Option<Metrics> {
    let given = &config.metrics;
    given.enabled.then(|| Metrics {
        port: given.port.unwrap_or(20200),
        path: given.path.as_deref().unwrap_or("/metrics").to_owned(),
        ..Metrics::default()
    })
}

pub(super) struct Pod<'a> {
    pub(super) release: &'a Release,
    pub(super) config: &'a Config,
    pub(super) name: &'a str,
    /// The Gateway's Consul namespace.
    pub(super) namespace: &'a str,
    pub(super) selector: &'a LabelSelector,
    /// The ID of each certificate, and the name of its Secret in the pod's namespace.
    pub(super) certificates: Vec<(&'a str, String)>,
    pub(super) has_privileged_port: bool,
}

impl Pod<'_> {
    /// Builds the pod template, adding the controller's labels and annotations to the given ones.
    pub(super) fn template(&self, mut labels: Labels, mut annotations: Labels) -> PodTemplateSpec {
        labels.insert(key(MANAGED_BY), MANAGER.to_owned());
        let registration = [
            ("connect-inject", "false"),
            ("gateway-kind", "api-gateway"),
            ("gateway-consul-service-name", self.name),
            ("gateway-namespace", self.namespace),
        ];
        annotations.extend(registration.map(|(name, value)| (key(name), value.to_owned())));
        if let Some(Metrics { port, path, .. }) = metrics(self.config) {
            let scrape = [("scrape", "true".to_owned()), ("port", port.to_string()), ("path", path)];
            annotations.extend(scrape.map(|(name, value)| (format!("prometheus.io/{name}"), value)));
        }
        let metadata =
            ObjectMeta { labels: Some(labels), annotations: Some(annotations), ..ObjectMeta::default() };
        PodTemplateSpec { metadata: Some(metadata), spec: Some(self.spec()) }
    }

    fn spec(&self) -> PodSpec {
        let (volumes, mounts) = self.volumes().into_iter().unzip();
        let spread = TopologySpreadConstraint {
            max_skew: 1,
            topology_key: "kubernetes.io/hostname".to_owned(),
            when_unsatisfiable: "ScheduleAnyway".to_owned(),
            label_selector: Some(self.selector.clone()),
            ..TopologySpreadConstraint::default()
        };
        PodSpec {
            service_account_name: Some(self.name.to_owned()),
            termination_grace_period_seconds: Some(
                i64::from(self.release.sidecar.lifecycle.shutdown_grace_seconds) + 5,
            ),
            image_pull_secrets: Some(self.release.image_pull_secrets.clone()).filter(|all| !all.is_empty()),
            node_selector: self.config.node_selector.clone(),
            tolerations: self.config.tolerations.clone(),
            topology_spread_constraints: Some(vec![spread]),
            security_context: Some(self.security_context()),
            containers: vec![self.container(mounts)],
            volumes: Some(volumes),
            ..PodSpec::default()
        }
    }

    fn security_context(&self) -> PodSecurityContext {
        // OpenShift assigns a user ID from the namespace's UID range, and rejects IDs outside that range.
        let user = (!self.release.is_openshift).then_some(i64::from(sidecar::UID));
        let low_ports =
            Sysctl { name: "net.ipv4.ip_unprivileged_port_start".to_owned(), value: "0".to_owned() };
        PodSecurityContext {
            run_as_non_root: Some(true),
            run_as_user: user,
            run_as_group: user,
            seccomp_profile: Some(SeccompProfile {
                type_: "RuntimeDefault".to_owned(),
                localhost_profile: None,
            }),
            sysctls: self.has_privileged_port.then(|| vec![low_ports]),
            ..PodSecurityContext::default()
        }
    }

    /// Builds the gateway's container. It declares no ports, so that adding a listener does not replace the pods.
    fn container(&self, mounts: Vec<VolumeMount>) -> Container {
        let ready = HTTPGetAction {
            path: Some("/ready".to_owned()),
            port: IntOrString::Int(READY_PORT.into()),
            ..HTTPGetAction::default()
        };
        let security = SecurityContext {
            allow_privilege_escalation: Some(false),
            read_only_root_filesystem: Some(true),
            capabilities: Some(Capabilities { drop: Some(vec!["ALL".to_owned()]), add: None }),
            ..SecurityContext::default()
        };
        let settings = Settings {
            namespace: self.namespace.to_owned(),
            ready_port: Some(READY_PORT),
            metrics: metrics(self.config),
            ..self.release.sidecar.clone()
        };
        Container {
            name: "api-gateway".to_owned(),
            volume_mounts: Some(mounts),
            resources: self.config.deployment.resources.as_ref().map(requirements),
            readiness_probe: Some(Probe {
                http_get: Some(ready),
                period_seconds: Some(2),
                ..Probe::default()
            }),
            security_context: Some(security),
            ..container::base(&self.release.image, &self.release.image_pull_policy, "sidecar", &settings)
        }
    }

    fn volumes(&self) -> Vec<(Volume, VolumeMount)> {
        let mounted = |name: &str, path: &str, source: Volume| {
            let mount = VolumeMount {
                name: name.to_owned(),
                mount_path: path.to_owned(),
                read_only: source.empty_dir.is_none().then_some(true),
                ..VolumeMount::default()
            };
            (Volume { name: name.to_owned(), ..source }, mount)
        };
        let memory =
            EmptyDirVolumeSource { medium: Some("Memory".to_owned()), ..EmptyDirVolumeSource::default() };
        let shared = Volume { empty_dir: Some(memory), ..Volume::default() };
        let mut all = vec![mounted(container::SHARED_VOLUME, sidecar::SHARED_DIR, shared)];
        if let Some(name) = &self.release.ca_bundle {
            // The controller creates the CA bundle's ConfigMap when it sees the pod. The pod does not start until the ConfigMap exists.
            let bundle = ConfigMapVolumeSource { name: name.clone(), ..ConfigMapVolumeSource::default() };
            let source = Volume { config_map: Some(bundle), ..Volume::default() };
            all.push(mounted(sidecar::CA_BUNDLE_VOLUME, sidecar::CA_BUNDLE_DIR, source));
        }
        for (id, name) in &self.certificates {
            let secret =
                SecretVolumeSource { secret_name: Some(name.clone()), ..SecretVolumeSource::default() };
            let source = Volume { secret: Some(secret), ..Volume::default() };
            all.push(mounted(&format!("{CERTIFICATE_VOLUME}{id}"), &directory(id), source));
        }
        all
    }
}

fn requirements(given: &Resources) -> ResourceRequirements {
    let quantities = |amounts: &BTreeMap<String, Amount>| {
        amounts.iter().map(|(name, amount)| (name.clone(), amount.into())).collect()
    };
    ResourceRequirements {
        requests: given.requests.as_ref().map(quantities),
        limits: given.limits.as_ref().map(quantities),
        claims: None,
    }
}
