//! The pod fields that registration depends on. Other fields are dropped to save memory, since every pod is cached.

use super::gateway::Gateway;
use crate::{
    annotations::{Annotations, Invalid, PREFIX},
    sidecar::{self, probe::Probe, redirect::Exclusions, report::init_message},
    upstreams::{self, Upstream},
};
use k8s_openapi::api::core::v1::{Container, Pod, PodStatus};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use types::{Str, names::DEFAULT, validate};

/// The name of the injected sidecar container, or its prefix in a multi-port pod.
const SIDECAR: &str = "consul-dataplane";
/// Labels that become the service metadata `version`, in order of preference.
const VERSION_LABELS: [&str; 2] = ["version", "app.kubernetes.io/version"];
/// The maximum number of services in a multi-port pod, chosen so that the pod's old and new rows fit in one transaction.
const SERVICES_MAX: usize = 20;
/// The number of metadata pairs reserved for the controller.
const OWN_META_PAIRS: usize = 10;
/// The maximum number of metadata pairs from a pod's annotations and labels.
const META_PAIRS_MAX: usize = validate::METADATA_PAIRS_MAX - OWN_META_PAIRS;

/// Identifies a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodRef {
    /// The pod's Kubernetes namespace.
    pub namespace: Str,
    /// The pod's name.
    pub name: Str,
    /// The pod's UID.
    pub uid: Str,
}

impl PodRef {
    /// The identity of `pod`.
    pub fn of(pod: &Pod) -> Self {
        let meta = &pod.metadata;
        Self { namespace: text(&meta.namespace), name: text(&meta.name), uid: text(&meta.uid) }
    }
}

/// The pod states that the catalog distinguishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    Ready,
    NotReady,
    Terminating,
    Finished,
}

/// A port of the application, with its container port's name if it has one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Port {
    pub(super) name: Str,
    pub(super) number: u16,
}

impl Port {
    /// The name by which callers select the port.
    pub(super) fn mesh_name(&self) -> Str {
        if self.name.is_empty() { format!("port-{}", self.number).into() } else { self.name.clone() }
    }
}

/// A mesh pod or a gateway pod.
#[derive(Clone, Debug, PartialEq)]
pub struct Workload {
    pub(super) pod: PodRef,
    pub(super) labels: Vec<(Str, Str)>,
    pub(super) node: Str,
    pub(super) host_ip: Str,
    pub(super) ip: Str,
    /// The IPv6 address of a dual-stack pod that is registered with its IPv4 address.
    pub(super) ipv6: Option<Str>,
    pub(super) health: Health,
    pub(super) service_account: Str,
    /// The services of a multi-port pod whose tokens are mounted from Secrets.
    pub(super) token_secrets: Vec<Str>,
    pub(super) first_container: Str,
    pub(super) container_ports: Vec<Port>,
    /// The service names from the `connect-service` annotation. A multi-port pod has several, with one port each.
    pub(super) names: Vec<Str>,
    /// The ports from the `connect-service-port` annotation. In a single-service pod, the default port comes first.
    pub(super) ports: Vec<Port>,
    pub(super) kubernetes_service: Option<Str>,
    pub(super) tags: Vec<String>,
    pub(super) meta: Vec<(Str, Str)>,
    pub(super) upstreams: Vec<Upstream>,
    pub(super) proxy_config: Map<String, Value>,
    /// The JSON text of `Expose.Paths`, which takes a tenth of the memory of its decoded form.
    pub(super) exposed_paths: Option<Box<str>>,
    pub(super) transparent: bool,
    /// The inbound port ranges that the sidecar settings exclude from redirection.
    direct_ports: Vec<(u16, u16)>,
    /// The ConfigMap with the CA bundle of the pod's proxies; empty if there is none.
    pub(super) ca_bundle: Str,
    pub(super) gateway: Option<Box<Gateway>>,
}

impl Workload {
    /// Reads a pod. The name, node and address may be missing, as they are at admission.
    ///
    /// # Errors
    /// An annotation that the registration depends on is invalid.
    pub fn from_pod(pod: &Pod) -> Result<Self, Invalid> {
        let annotations = Annotations(pod.metadata.annotations.as_ref());
        let (id, spec, status) = (PodRef::of(pod), pod.spec.as_ref(), pod.status.as_ref());
        let applications: Vec<&Container> =
            spec.iter().flat_map(|spec| &spec.containers).filter(|c| !c.name.starts_with(SIDECAR)).collect();
        let container_ports: Vec<Port> = applications.iter().flat_map(|c| declared_ports(c)).collect();
        let named_port =
            |name: &str| container_ports.iter().find(|port| port.name == name).map(|port| port.number);
        let names = names(annotations)?;
        let first_port = applications.first().and_then(|container| declared_ports(container).next());
        let labels = pod.metadata.labels.iter().flatten();
        let gateway = Gateway::read(annotations)?;
        let service_account = spec.and_then(|spec| spec.service_account_name.as_deref());
        let transparent = annotations.text("transparent-proxy-status") == Some("enabled");
        let settings =
            sidecar_variable(pod, sidecar::VARIABLE).and_then(|text| serde_json::from_str(text).ok());
        let ip = status.map(|status| address(status, transparent)).unwrap_or_default();
        let mut others = status.iter().flat_map(|status| status.pod_ips.iter().flatten());
        let ipv6 = others.find(|other| other.ip != ip && other.ip.contains(':'));
        Ok(Self {
            labels: labels.map(|(key, value)| (Str::new(key), Str::new(value))).collect(),
            node: spec.map(|spec| text(&spec.node_name)).unwrap_or_default(),
            host_ip: status.map(|status| text(&status.host_ip)).unwrap_or_default(),
            ip,
            ipv6: ipv6.map(|other| Str::new(&other.ip)),
            health: health(pod),
            service_account: Str::new(service_account.filter(|name| !name.is_empty()).unwrap_or(DEFAULT)),
            token_secrets: token_secrets(pod, &names),
            first_container: applications
                .first()
                .map(|container| Str::new(&container.name))
                .unwrap_or_default(),
            ports: ports(annotations, names.len(), &container_ports, first_port)?,
            kubernetes_service: annotations.text("kubernetes-service").map(Str::new),
            tags: annotations
                .list("service-tags")
                .iter()
                .map(|tag| tag.replace("$POD_NAME", &id.name))
                .collect(),
            meta: meta(pod, &id.name, gateway.as_ref().is_some_and(Gateway::is_mesh))?,
            upstreams: upstreams::parse(annotations, named_port)?,
            proxy_config: json(annotations, "proxy-config-map", "a JSON object")?.unwrap_or_default(),
            exposed_paths: exposed_paths(pod, settings.as_ref())?,
            transparent,
            direct_ports: settings.as_ref().map(direct_ports).unwrap_or_default(),
            ca_bundle: ca_bundle(pod).unwrap_or_default(),
            gateway: gateway.map(Box::new),
            pod: id,
            container_ports,
            names,
        })
    }

    /// Builds the service metadata from annotations, then from as many labels as fit, starting with `app`.
    pub(super) fn metadata(&self) -> BTreeMap<Str, Str> {
        let mut meta: BTreeMap<Str, Str> = self.meta.iter().cloned().collect();
        let app = self.labels.iter().filter(|(key, _)| key == "app");
        for (key, value) in app.chain(&self.labels).filter(|(key, _)| !key.starts_with(PREFIX)) {
            let key = Str::new(key.replace(|c: char| !c.is_ascii_alphanumeric() && c != '-', "_"));
            let is_valid = validate::metadata(&[(key.clone(), value.clone())].into(), false).is_ok();
            if is_valid && meta.len() < META_PAIRS_MAX {
                meta.entry(key).or_insert_with(|| value.clone());
            }
        }
        meta
    }

    /// Returns the service's named ports, excluding the default port.
    pub(crate) fn other_ports(&self) -> Vec<u16> {
        self.ports.iter().skip(1).filter(|_| self.names.len() <= 1).map(|port| port.number).collect()
    }

    /// Whether the pod's own settings send an inbound port to the proxy.
    pub(crate) fn redirects(&self, port: u16) -> bool {
        self.transparent && !self.direct_ports.iter().any(|(first, last)| (*first..=*last).contains(&port))
    }

    pub(super) fn has_label(&self, key: &str, value: &str) -> bool {
        self.labels.iter().any(|label| label.0 == key && label.1 == value)
    }
}

fn text(value: &Option<String>) -> Str {
    Str::new(value.as_deref().unwrap_or_default())
}

/// Returns the pod's primary address, or the IPv4 address of a dual-stack pod that uses transparent proxy.
fn address(status: &PodStatus, transparent: bool) -> Str {
    let mut all = status.pod_ips.iter().flatten().map(|entry| &entry.ip);
    all.find(|ip| transparent && !ip.contains(':')).map_or_else(|| text(&status.pod_ip), Str::new)
}

/// Returns the value of an environment variable, from the first sidecar container that sets it.
fn sidecar_variable<'a>(pod: &'a Pod, name: &str) -> Option<&'a str> {
    let containers =
        pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers));
    let mut variables =
        containers.filter(|c| c.name.starts_with(SIDECAR)).flat_map(|c| c.env.iter().flatten());
    variables.find(|variable| variable.name == name)?.value.as_deref()
}

/// Returns the exposed paths from the `exposed-paths` annotation. If the sidecar is too old to run the application's probes, adds paths
/// through which Envoy serves those probes.
fn exposed_paths(pod: &Pod, settings: Option<&sidecar::Settings>) -> Result<Option<Box<str>>, Invalid> {
    const KEY: &str = "exposed-paths";
    let annotations = Annotations(pod.metadata.annotations.as_ref());
    let given = json::<Vec<Map<String, Value>>>(annotations, KEY, "a JSON array of objects")?;
    let probes = sidecar_variable(pod, sidecar::PROBES_VARIABLE).filter(|_| init_message(pod) == Some(""));
    // The injector wrote `$` as `$$` to prevent the kubelet's variable expansion; undo that.
    let probes = probes.and_then(|text| serde_json::from_str::<Vec<Probe>>(&text.replace("$$", "$")).ok());
    let Some((probes, ready_port)) = probes.zip(settings.and_then(|settings| settings.ready_port)) else {
        return Ok(given.and(annotations.text(KEY).map(Box::from)));
    };
    let given = given.into_iter().flatten().map(Value::Object);
    let all: Value = given.chain(probes.iter().filter_map(|probe| probe.exposed_path(ready_port))).collect();
    Ok(Some(all.to_string().into()))
}

fn direct_ports(settings: &sidecar::Settings) -> Vec<(u16, u16)> {
    let excluded = settings.redirect.iter().flat_map(Exclusions::parse).flat_map(Exclusions::into_inbound);
    excluded.chain(settings.open_ports().map(|port| (port, port))).collect()
}

fn ca_bundle(pod: &Pod) -> Option<Str> {
    let mut volumes = pod.spec.as_ref()?.volumes.iter().flatten();
    Some(Str::new(
        &volumes.find(|volume| volume.name == sidecar::CA_BUNDLE_VOLUME)?.config_map.as_ref()?.name,
    ))
}

fn declared_ports(container: &Container) -> impl Iterator<Item = Port> {
    let ports = container.ports.iter().flatten();
    ports.filter_map(|port| {
        Some(Port { name: text(&port.name), number: port.container_port.try_into().ok()? })
    })
}

/// Returns those of `names` whose service account token Secret the pod mounts. Such a Secret is named after the service. Before Kubernetes
/// 1.24, the name also has a generated suffix.
fn token_secrets(pod: &Pod, names: &[Str]) -> Vec<Str> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let secrets = volumes.filter_map(|volume| volume.secret.as_ref()?.secret_name.as_deref());
    let is_mounted = |name: &&Str| {
        let mut suffixes = secrets.clone().filter_map(|secret| secret.strip_prefix(name.as_str()));
        names.len() > 1 && suffixes.any(|suffix| suffix.is_empty() || suffix.starts_with("-token-"))
    };
    names.iter().filter(is_mounted).cloned().collect()
}

fn health(pod: &Pod) -> Health {
    let status = pod.status.as_ref();
    let mut conditions = status.iter().flat_map(|status| status.conditions.iter().flatten());
    if matches!(status.and_then(|status| status.phase.as_deref()), Some("Succeeded" | "Failed")) {
        Health::Finished
    } else if pod.metadata.deletion_timestamp.is_some() {
        Health::Terminating
    } else if conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True") {
        Health::Ready
    } else {
        Health::NotReady
    }
}

/// Whether a pod can be registered under this name.
pub fn is_service_name(name: &str) -> bool {
    name.len() <= 253 && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b))
}

fn names(annotations: Annotations<'_>) -> Result<Vec<Str>, Invalid> {
    const KEY: &str = "connect-service";
    let names: Vec<Str> = annotations.list(KEY).iter().map(Str::new).collect();
    for (position, name) in names.iter().enumerate() {
        if !is_service_name(name) {
            return Err(Invalid::new(
                KEY,
                format_args!("{name:?}: use at most 253 letters, digits, '-', '_' and '.'"),
            ));
        }
        if position >= SERVICES_MAX {
            return Err(Invalid::new(KEY, format_args!("a pod can have at most {SERVICES_MAX} services")));
        }
        if names[..position].contains(name) {
            return Err(Invalid::new(KEY, format_args!("{name:?} is listed twice")));
        }
    }
    Ok(names)
}

fn ports(
    annotations: Annotations<'_>,
    names: usize,
    declared: &[Port],
    first: Option<Port>,
) -> Result<Vec<Port>, Invalid> {
    const KEY: &str = "connect-service-port";
    const DEFAULT_KEY: &str = "connect-service-default-port";
    let find = |key, item: &str| {
        let number = item.parse().ok().filter(|number| *number != 0);
        let known = declared.iter().find(|port| port.name == item || Some(port.number) == number).cloned();
        known.or(number.map(|number| Port { name: Str::default(), number })).ok_or_else(|| {
            Invalid::new(
                key,
                format_args!("{item:?} is neither a port from 1 to 65535 nor the name of a container port"),
            )
        })
    };
    let mut ports =
        annotations.list(KEY).iter().map(|item| find(KEY, item)).collect::<Result<Vec<_>, _>>()?;
    if names > 1 {
        if ports.len() != names {
            return Err(Invalid::new(
                KEY,
                format_args!("{names} services need {names} ports, not {}", ports.len()),
            ));
        }
        return Ok(ports);
    }
    if ports.is_empty() {
        ports.extend(first);
    }
    if let Some(item) = annotations.text(DEFAULT_KEY) {
        let default = find(DEFAULT_KEY, item)?;
        ports.retain(|port| *port != default);
        ports.insert(0, default);
    }
    Ok(ports)
}

fn meta(pod: &Pod, pod_name: &str, mesh_gateway: bool) -> Result<Vec<(Str, Str)>, Invalid> {
    const KEY: &str = "service-meta-";
    let version = VERSION_LABELS.iter().find_map(|label| pod.metadata.labels.as_ref()?.get(*label));
    let mut meta: BTreeMap<Str, Str> =
        version.map(|version| ("version".into(), version.into())).into_iter().collect();
    for (key, value) in Annotations(pod.metadata.annotations.as_ref()).with_prefix(KEY) {
        let pair = BTreeMap::from([(Str::new(key), Str::new(value.replace("$POD_NAME", pod_name)))]);
        validate::metadata(&pair, mesh_gateway).map_err(|e| Invalid::new(&format!("{KEY}{key}"), e))?;
        meta.extend(pair);
    }
    if meta.len() > META_PAIRS_MAX {
        return Err(Invalid::new(
            "service-meta-*",
            format_args!("a pod can have at most {META_PAIRS_MAX} metadata pairs"),
        ));
    }
    Ok(meta.into_iter().collect())
}

fn json<T: serde::de::DeserializeOwned>(
    annotations: Annotations<'_>,
    key: &str,
    expected: &str,
) -> Result<Option<T>, Invalid> {
    let decoded = annotations.text(key).map(serde_json::from_str).transpose();
    decoded.map_err(|e| Invalid::new(key, format_args!("expected {expected}: {e}")))
}
