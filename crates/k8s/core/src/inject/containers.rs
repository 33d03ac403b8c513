//! Builds the injected containers and their volumes.

use super::{
    INIT, Injector, READY_PORT, Refusal, SIDECAR, admission::is_own_container, identity::Token,
    lifecycle::Lifecycle, reader::Reader,
};
use crate::{
    annotations::Invalid,
    sidecar::{
        ADMIN_PORT, CA_BUNDLE_DIR, CA_BUNDLE_VOLUME, INBOUND_PORT, INIT_UID, PROBES_VARIABLE, SHARED_DIR,
        Settings, UID,
        container::{SHARED_VOLUME, base, env_var},
    },
    upstreams::{self, Upstream},
};
use json_patch::PatchOperation;
use k8s_openapi::api::core::v1::{
    Capabilities, ConfigMapVolumeSource, Container, ContainerPort, EmptyDirVolumeSource, PodSpec,
    SeccompProfile, SecurityContext, Volume, VolumeMount,
};
use mesh::redirect::DEFAULT_OUTBOUND_PORT;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const USER_VOLUMES: &str = "consul-sidecar-user-volume";
const USER_MOUNTS: &str = "consul-sidecar-user-volume-mount";
const MOUNT_VOLUME: &str = "connect-inject-mount-volume";
const DNS_PORT: u16 = 8600;

pub(super) struct Proxy {
    settings: Settings,
    token: Option<VolumeMount>,
}

impl Proxy {
    /// Returns the pod's sidecars: normally one, but one per service in a multi-port pod.
    pub(super) fn all(
        settings: &Settings,
        services: &[String],
        tokens: Vec<Token>,
    ) -> Result<Vec<Self>, Invalid> {
        let mut tokens = tokens.into_iter();
        let proxy = |(position, index): (u16, usize)| {
            let mut settings = settings.clone();
            let token = tokens.next();
            settings.service = (services.len() > 1).then(|| services[index].clone());
            settings.position = position;
            settings.ready_port = Some(READY_PORT + position);
            settings.lifecycle.port = settings.lifecycle.port.checked_add(position).ok_or_else(|| {
                Invalid::new("sidecar-proxy-lifecycle-graceful-port", "too high to give each service a port")
            })?;
            let from_secret = token.as_ref().filter(|token| token.volume.is_some());
            settings.bearer_token_file = from_secret.map(|token| format!("{}/token", token.mount.mount_path));
            Ok(Self { settings, token: token.map(|token| token.mount) })
        };
        (0..).zip(0..services.len().max(1)).map(proxy).collect()
    }

    /// The init container that redirects traffic.
    pub(super) fn init(&self, injector: &Injector) -> Container {
        let mut container = self.container(injector, INIT.to_owned(), "connect-init");
        if self.settings.cni {
            container.security_context = Some(security_context(INIT_UID, &[]));
            return container;
        }
        container.security_context = Some(security_context(0, &["NET_ADMIN", "NET_RAW"]));
        // The root file system is read-only, and legacy iptables needs a lock file.
        let lock = env_var("XTABLES_LOCKFILE", format!("{SHARED_DIR}/xtables.lock"));
        container.env.get_or_insert_default().push(lock);
        container
    }

    pub(super) fn sidecar(
        &self,
        injector: &Injector,
        reader: &Reader<'_>,
        lifecycle: &Lifecycle,
    ) -> Result<Container, Invalid> {
        let position = self.settings.position;
        let name = match self.settings.service.as_ref().map(|service| format!("{SIDECAR}-{service}")) {
            Some(name) if is_dns_label(&name) => name,
            Some(_) => format!("{SIDECAR}-{position}"),
            None => SIDECAR.to_owned(),
        };
        let mut container = self.container(injector, name, "sidecar");
        container.security_context = Some(security_context(UID, &[]));
        if !self.settings.probes.is_empty() {
            let probes = env_var(PROBES_VARIABLE, json!(self.settings.probes).to_string());
            container.env.get_or_insert_default().push(probes);
        }
        container
            .volume_mounts
            .get_or_insert_default()
            .extend(json_list::<VolumeMount>(reader, USER_MOUNTS)?);
        let ports = [(format!("proxy-health-{position}"), READY_PORT + position)].into_iter();
        let ports = ports
            .chain(self.settings.metrics.as_ref().map(|metrics| ("prometheus".to_owned(), metrics.port)));
        let port = |(name, port): (String, u16)| ContainerPort {
            name: Some(name),
            container_port: port.into(),
            ..Default::default()
        };
        container.ports = Some(ports.map(port).collect());
        lifecycle.configure(&self.settings, READY_PORT + position, &mut container);
        Ok(container)
    }

    fn container(&self, injector: &Injector, name: String, command: &str) -> Container {
        let ca_bundle = self.settings.ca_pem.as_ref().map(|_| VolumeMount {
            name: CA_BUNDLE_VOLUME.to_owned(),
            mount_path: CA_BUNDLE_DIR.to_owned(),
            read_only: Some(true),
            ..Default::default()
        });
        Container {
            name,
            volume_mounts: Some(
                [shared_mount()].into_iter().chain(self.token.clone()).chain(ca_bundle).collect(),
            ),
            termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
            ..base(&injector.image, &injector.image_pull_policy, command, &self.settings)
        }
    }

    /// The ports on which the sidecar listens, each with a description of its purpose.
    fn ports(&self) -> impl Iterator<Item = (u16, &'static str)> {
        let Settings { position, metrics, .. } = &self.settings;
        let merge = metrics.as_ref().and_then(|metrics| metrics.merge.as_ref());
        [
            Some((ADMIN_PORT + position, "Envoy's admin API")),
            Some((INBOUND_PORT + position, "the inbound listener")),
            Some((READY_PORT + position, "the sidecar's probes")),
            Some((self.settings.lifecycle.port, "the sidecar's lifecycle hooks")),
            self.settings.redirect.as_ref().map(|_| (DEFAULT_OUTBOUND_PORT, "the outbound listener")),
            self.settings.dns_domain.as_ref().map(|_| (DNS_PORT, "Consul DNS")),
            metrics.as_ref().map(|metrics| (metrics.port, "the Prometheus endpoint")),
            merge.map(|merge| (merge.local_port, "merged metrics")),
        ]
        .into_iter()
        .flatten()
        .chain(self.settings.probes.iter().map(|probe| (probe.listener_port, "a rewritten probe")))
    }
}

/// Rejects a pod that uses the sidecar's user ID or reserved names.
pub(super) fn check_conflicts(spec: &PodSpec) -> Result<(), Refusal> {
    let pod_user = spec.security_context.as_ref().and_then(|context| context.run_as_user);
    for container in spec.containers.iter().chain(spec.init_containers.iter().flatten()) {
        let name = &container.name;
        let user = container.security_context.as_ref().and_then(|context| context.run_as_user);
        if user.or(pod_user) == Some(UID.into()) {
            return Err(Refusal::Spec(format!(
                "container {name:?} has runAsUser {UID}, which is reserved for the sidecar"
            )));
        }
        if !is_own_container(container) {
            return Err(Refusal::Spec(format!("the container name {name:?} is reserved for the sidecar")));
        }
    }
    Ok(())
}

/// Rejects two sidecar listeners on the same port, and warns about container ports that conflict with the sidecar's.
pub(super) fn check_ports(
    reader: &Reader<'_>,
    proxies: &[Proxy],
    upstreams: &[Upstream],
) -> Result<(), Refusal> {
    let mut taken = BTreeMap::new();
    for (port, usage) in proxies.iter().flat_map(Proxy::ports) {
        if let Some(other) = taken.insert(port, usage) {
            return Err(Refusal::Spec(format!("port {port} is set for both {other} and {usage}")));
        }
    }
    for upstream in upstreams.iter().filter(|upstream| upstream.bind_address.is_none()) {
        if let Some(usage) = taken.insert(upstream.port, "an upstream") {
            let reason = format!("{:?}: port {} is used for {usage}", upstream.written, upstream.port);
            return Err(Invalid::new(upstreams::ANNOTATION, reason).into());
        }
    }
    for container in &reader.spec.containers {
        let ports =
            container.ports.iter().flatten().filter_map(|port| u16::try_from(port.container_port).ok());
        for (port, usage) in ports.filter_map(|port| taken.get_key_value(&port)) {
            reader
                .warn(format_args!("port {port} of container {:?} is also used for {usage}", container.name));
        }
    }
    Ok(())
}

/// Adds the sidecar's volumes to `spec`, and mounts the shared volume in the containers that request it.
pub(super) fn add_volumes(
    reader: &Reader<'_>,
    tokens: &[Token],
    ca_bundle: Option<&str>,
    spec: &mut PodSpec,
) -> Result<(), Refusal> {
    let memory = EmptyDirVolumeSource { medium: Some("Memory".to_owned()), ..Default::default() };
    let shared = Volume { name: SHARED_VOLUME.to_owned(), empty_dir: Some(memory), ..Default::default() };
    // The volume is optional because the controller creates the CA ConfigMap only once the namespace has a mesh pod.
    let ca_bundle = ca_bundle.map(|name| Volume {
        name: CA_BUNDLE_VOLUME.to_owned(),
        config_map: Some(ConfigMapVolumeSource {
            name: name.to_owned(),
            optional: Some(true),
            ..Default::default()
        }),
        ..Default::default()
    });
    let volumes = spec.volumes.get_or_insert_default();
    let mut names: BTreeSet<String> = volumes.iter().map(|volume| volume.name.clone()).collect();
    for volume in
        [shared].into_iter().chain(tokens.iter().filter_map(|token| token.volume.clone())).chain(ca_bundle)
    {
        if !names.insert(volume.name.clone()) {
            return Err(Refusal::Spec(format!(
                "the volume name {:?} is reserved for the sidecar",
                volume.name
            )));
        }
        volumes.push(volume);
    }
    for volume in json_list::<Volume>(reader, USER_VOLUMES)? {
        if !names.insert(volume.name.clone()) {
            let reason = format!("the pod already has a volume {:?}", volume.name);
            return Err(Invalid::new(USER_VOLUMES, reason).into());
        }
        volumes.push(volume);
    }
    if let Some(mount) =
        json_list::<VolumeMount>(reader, USER_MOUNTS)?.iter().find(|m| !names.contains(&m.name))
    {
        return Err(Invalid::new(USER_MOUNTS, format_args!("the pod has no volume {:?}", mount.name)).into());
    }

    let mut wanted: BTreeSet<String> = reader.annotations.list(MOUNT_VOLUME).into_iter().collect();
    for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
        if wanted.remove(&container.name) {
            container.volume_mounts.get_or_insert_default().push(shared_mount());
        }
    }
    match wanted.first() {
        Some(name) => {
            Err(Invalid::new(MOUNT_VOLUME, format_args!("the pod has no container {name:?}")).into())
        }
        None => Ok(()),
    }
}

/// Decodes an annotation that holds a JSON array of `T`. Unknown fields are an error.
fn json_list<T: DeserializeOwned + Serialize>(reader: &Reader<'_>, name: &str) -> Result<Vec<T>, Invalid> {
    let Some(text) = reader.annotations.text(name) else { return Ok(Vec::new()) };
    let written: Vec<Value> =
        serde_json::from_str(text).map_err(|e| Invalid::new(name, format_args!("not a JSON array: {e}")))?;
    let decode = |(index, written): (usize, &Value)| {
        let invalid = |reason: String| Invalid::new(name, format_args!("item {}: {reason}", index + 1));
        let item = T::deserialize(written).map_err(|e| invalid(e.to_string()))?;
        for change in json_patch::diff(written, &json!(item)).0 {
            match change {
                PatchOperation::Remove(field)
                    if written.pointer(field.path.as_str()) != Some(&Value::Null) =>
                {
                    return Err(invalid(format!("unknown field {}", field.path)));
                }
                PatchOperation::Add(field) => return Err(invalid(format!("missing field {}", field.path))),
                _ => {}
            }
        }
        Ok(item)
    };
    written.iter().enumerate().map(decode).collect()
}

fn security_context(user: u32, capabilities: &[&str]) -> SecurityContext {
    let added: Vec<String> = capabilities.iter().map(|&name| name.to_owned()).collect();
    SecurityContext {
        run_as_user: Some(user.into()),
        run_as_group: Some(user.into()),
        run_as_non_root: Some(user != 0),
        read_only_root_filesystem: Some(true),
        allow_privilege_escalation: Some(false),
        capabilities: Some(Capabilities {
            add: Some(added).filter(|added| !added.is_empty()),
            drop: Some(vec!["ALL".to_owned()]),
        }),
        seccomp_profile: Some(SeccompProfile { type_: "RuntimeDefault".to_owned(), localhost_profile: None }),
        ..Default::default()
    }
}

fn shared_mount() -> VolumeMount {
    VolumeMount { name: SHARED_VOLUME.to_owned(), mount_path: SHARED_DIR.to_owned(), ..Default::default() }
}

fn is_dns_label(name: &str) -> bool {
    name.len() <= 63
        && !name.ends_with('-')
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
}
