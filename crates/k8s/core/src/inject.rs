//! Adds a sidecar to a pod.

mod admission;
mod containers;
mod copies;
mod dns;
mod identity;
mod keys;
mod lifecycle;
mod metrics;
mod probes;
mod quota;
mod reader;
mod redirect;
mod selection;
#[cfg(test)]
mod tests;
mod values;

pub use crate::sidecar::INIT;
pub use admission::{Refusal, Target};
pub use copies::{COPY_REMEDY, admit_copy, has_sidecar, is_copy};
pub use dns::Resolver;
pub use keys::unknown_keys;
pub(crate) use probes::hook_ports;
pub use quota::Quotas;
pub use selection::{Decision, is_injected};
pub use values::InvalidValue;

use crate::{
    annotations::{Invalid, MANAGED_BY, MANAGER, key},
    install::{Install, Log, NamespaceMapping, Servers},
    registration::Workload,
    sidecar::{MeshProxy, Settings},
    upstreams::{self, Upstream},
};
use containers::Proxy;
use json_patch::Patch;
use k8s_openapi::api::core::v1::{Container, EnvVar, Pod, PodSpec};
use lifecycle::Lifecycle;
use reader::Reader;
use serde_json::json;
use std::{collections::BTreeSet, net::Ipv4Addr};
use values::Values;

/// The name of the sidecar container. In a multi-port pod, `-` and the service name follow.
pub const SIDECAR: &str = "consul-dataplane";
/// The annotation and label of an injected pod.
const STATUS: &str = "connect-inject-status";
/// The port of the sidecar's `/ready`. The proxy at position `i` of a multi-port pod adds `i`.
const READY_PORT: u16 = 21000;

/// The injection settings of one release.
#[derive(Clone, Debug)]
pub struct Injector {
    values: Values,
    release_namespace: String,
    image: String,
    image_pull_policy: String,
    domain: String,
    partition: String,
    servers: Servers,
    namespaces: NamespaceMapping,
    log: Log,
    /// `None` when ACLs are off.
    auth_method: Option<String>,
    ca_bundle: String,
}

/// What the injector has learned about the cluster.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// The API server's minor version: 34 for Kubernetes 1.34.
    pub minor_version: u32,
    /// The DNS settings of a pod in the release's namespace.
    pub resolver: Resolver,
    /// The CA certificate of the servers.
    pub ca_pem: Option<String>,
}

/// The result of injection.
#[derive(Clone, Debug)]
pub struct Injection {
    /// The mutated pod.
    pub pod: Pod,
    /// The changes. Fields that [`Pod`] does not know are left alone.
    pub patch: Patch,
    /// Settings that have no effect or are likely to cause trouble.
    pub warnings: Vec<String>,
}

impl Injector {
    /// Reads the chart values.
    ///
    /// # Errors
    /// A value is invalid. The message names it.
    pub fn new(install: &Install) -> Result<Self, InvalidValue> {
        let values = Values::read(install).map_err(InvalidValue)?;
        let mut log = install.log.clone();
        if !values.log_level.is_empty() {
            log.level.clone_from(&values.log_level);
        }
        let auth_method = match values.override_auth_method_name.as_str() {
            "" => install.login.is_some().then(|| install.pod_auth_method()),
            name => Some(name.to_owned()),
        };
        Ok(Self {
            values,
            release_namespace: install.namespace.clone(),
            image: install.image.clone(),
            image_pull_policy: install.image_pull_policy.clone(),
            domain: install.domain.clone(),
            partition: install.partition.clone(),
            servers: Servers { ca_file: None, ..install.servers.clone() },
            namespaces: install.namespaces.clone(),
            log,
            auth_method,
            ca_bundle: install.ca_bundle_name(),
        })
    }

    /// Whether sidecars log in by the chart's binding rule, so that [`Target::account_service_name`] matters.
    pub fn checks_accounts(&self) -> bool {
        self.auth_method.is_some()
            && self.values.check_service_account
            && self.values.override_auth_method_name.is_empty()
    }

    /// Like [`Self::inject`], for a manifest to which the API server has not yet added the service account token.
    ///
    /// # Errors
    /// The webhook would refuse the pod.
    pub fn preview(&self, target: &Target<'_>, cluster: &Cluster) -> Result<Injection, Refusal> {
        self.inject(&Target { pod: &identity::with_default_token(target.pod), ..*target }, cluster)
    }

    /// Adds the sidecar to a pod that [`Self::decide`] has selected.
    ///
    /// # Errors
    /// The pod cannot join the mesh as it is written.
    pub fn inject(&self, target: &Target<'_>, cluster: &Cluster) -> Result<Injection, Refusal> {
        let reader = Reader::new(target)?;
        containers::check_conflicts(reader.spec)?;
        // What the controller cannot register is refused now, while the user sees the error.
        Workload::from_pod(target.pod)?;
        let mut services = reader.annotations.list("connect-service");
        let of_account =
            target.account_service_name.filter(|_| services.is_empty() && self.checks_accounts());
        if let Some(name) = of_account {
            services.push(identity::service_of_account(name)?);
        }
        let upstreams = upstreams::parse(reader.annotations, |name| reader.named_port(name))?;
        let metrics = metrics::read(&reader, &self.values, services.len())?;
        let mut redirect = redirect::read(&reader, &self.values, services.len())?;
        let lifecycle = Lifecycle::read(&reader, &self.values, cluster)?;
        let tokens = identity::tokens(self, &reader, &services)?;

        let mut spec = reader.spec.clone();
        let (version, first) = (cluster.minor_version, lifecycle.precedes_init_containers());
        let probes::Listeners { exposed, probes } = match &redirect {
            Some(redirect) => probes::rewrite(&reader, &self.values, redirect, version, first, &mut spec)?,
            None => probes::Listeners::default(),
        };
        if let Some(redirect) = &mut redirect {
            redirect.exclude_inbound_ports.extend(probes.iter().map(|probe| probe.listener_port.to_string()));
        }
        let dns = dns::configure(self, &reader, cluster, redirect.is_some(), &mut spec)?;
        add_upstream_variables(&upstreams, &mut spec);
        lifecycle.delay_shutdown(&mut spec.containers);
        let ca_bundle = cluster.ca_pem.as_ref().map(|_| self.ca_bundle.as_str());
        containers::add_volumes(&reader, &tokens, ca_bundle, &mut spec)?;

        let settings = Settings {
            servers: self.servers.clone(),
            ca_pem: cluster.ca_pem.clone(),
            partition: self.partition.clone(),
            namespace: identity::namespace(self, target.namespace)?,
            login: identity::login(self),
            log: self.log.clone(),
            mesh_proxy: mesh_proxy(&reader, &self.values)?,
            concurrency: Some(
                reader
                    .annotations
                    .number("consul-envoy-proxy-concurrency")?
                    .unwrap_or(self.values.sidecar_proxy.concurrency),
            ),
            envoy_args: envoy_args(&reader, &self.values)?,
            cni: redirect.is_some() && self.values.cni.enabled,
            redirect,
            dns_domain: dns.then(|| self.domain.clone()),
            metrics,
            probes,
            lifecycle: lifecycle.settings.clone(),
            ..Settings::default()
        };
        let proxies = Proxy::all(&settings, &services, tokens)?;
        containers::check_ports(&reader, &proxies, &upstreams)?;
        let init = settings.redirect.as_ref().map(|_| proxies[0].init(self, &reader));
        let sidecars = proxies.iter().map(|proxy| proxy.sidecar(self, &reader, &lifecycle));
        let insertions = lifecycle.place(init, sidecars.collect::<Result<_, _>>()?, &spec);

        let (metadata, status) = (target.pod.metadata.clone(), target.pod.status.clone());
        let mut pod = Pod { metadata, spec: Some(spec), status };
        self.annotate(&reader, &settings, &exposed, &mut pod);
        if let Some(name) = of_account {
            pod.metadata.annotations.get_or_insert_default().insert(key("connect-service"), name.to_owned());
        }
        let patch = insert(target.pod, &mut pod, insertions)?;
        Ok(Injection { pod, patch, warnings: reader.into_warnings() })
    }

    fn annotate(&self, reader: &Reader<'_>, settings: &Settings, exposed: &[probes::Exposed], pod: &mut Pod) {
        let labels = pod.metadata.labels.get_or_insert_default();
        labels.insert(key(STATUS), "injected".to_owned());
        labels.insert(key(MANAGED_BY), MANAGER.to_owned());

        let annotations = pod.metadata.annotations.get_or_insert_default();
        let version = || Some(format!("v{}", env!("CARGO_PKG_VERSION")));
        let namespaces = self.namespaces != NamespaceMapping::Off;
        for (name, value) in [
            (STATUS, Some("injected".to_owned())),
            ("consul-k8s-version", version()),
            ("connect-k8s-version", version()),
            ("transparent-proxy-status", settings.redirect.is_some().then(|| "enabled".to_owned())),
            ("exposed-paths", (!exposed.is_empty()).then(|| json!(exposed).to_string())),
            ("consul-namespace", namespaces.then(|| settings.namespace.clone())),
        ] {
            match value {
                Some(value) => annotations.insert(key(name), value),
                None => annotations.remove(&key(name)),
            };
        }
        if reader.annotations.text(reader::SERVICE_PORT).is_none()
            && let Some(port) = reader.first_port()
        {
            annotations.insert(key(reader::SERVICE_PORT), port.to_string());
        }
        if let Some(metrics) = &settings.metrics {
            annotations.insert("prometheus.io/scrape".to_owned(), "true".to_owned());
            annotations.insert("prometheus.io/port".to_owned(), metrics.port.to_string());
            annotations.insert("prometheus.io/path".to_owned(), metrics.path.clone());
        }
        if !settings.lifecycle.native {
            // Otherwise `kubectl logs` and `kubectl exec` would pick the sidecar.
            annotations
                .entry("kubectl.kubernetes.io/default-container".to_owned())
                .or_insert_with(|| reader.spec.containers[0].name.clone());
        }
    }
}

/// Containers to insert into one of a pod's two lists.
struct Insertion {
    init: bool,
    index: usize,
    containers: Vec<Container>,
}

/// Inserts the containers into `pod`, and returns the patch from `before` to the result.
///
/// A diff compares lists by position, so it would move the fields that [`Pod`] does not know to another container.
/// The diff is therefore taken first, and each insertion is an operation of its own.
fn insert(before: &Pod, pod: &mut Pod, mut insertions: Vec<Insertion>) -> Result<Patch, Refusal> {
    insertions.retain(|insertion| !insertion.containers.is_empty());
    if insertions.iter().any(|insertion| insertion.init) {
        pod.spec.get_or_insert_default().init_containers.get_or_insert_default();
    }
    let mut patch = json_patch::diff(&json!(before), &json!(pod));
    let spec = pod.spec.get_or_insert_default();
    for Insertion { init, index, containers } in insertions {
        let (field, list) = match init {
            true => ("initContainers", spec.init_containers.get_or_insert_default()),
            false => ("containers", &mut spec.containers),
        };
        for (index, container) in (index..).zip(containers) {
            let path = format!("/spec/{field}/{index}").parse();
            let path = path.map_err(|e| Refusal::Spec(format!("cannot build the patch: {e}")))?;
            let value = json!(container);
            patch.0.push(json_patch::PatchOperation::Add(json_patch::AddOperation { path, value }));
            list.insert(index, container);
        }
    }
    Ok(patch)
}

fn mesh_proxy(reader: &Reader<'_>, values: &Values) -> Result<MeshProxy, Invalid> {
    const NAME: &str = "mesh-proxy";
    let Some(text) = reader.annotations.text(NAME) else { return Ok(values.mesh_proxy) };
    serde_json::from_value(text.into())
        .map_err(|_unknown| Invalid::new(NAME, format_args!("{text:?} is not auto, envoy or built-in")))
}

fn envoy_args(reader: &Reader<'_>, values: &Values) -> Result<Vec<String>, Invalid> {
    const NAME: &str = "envoy-extra-args";
    let text = reader.annotations.text(NAME).unwrap_or(&values.envoy_extra_args);
    shlex::split(text).ok_or_else(|| Invalid::new(NAME, format_args!("{text:?} has an unclosed quote")))
}

/// Gives every container the address of each upstream. A container's own variable wins, as does an earlier upstream.
fn add_upstream_variables(upstreams: &[Upstream], spec: &mut PodSpec) {
    let mut variables = Vec::new();
    for upstream in upstreams.iter().filter(|upstream| !upstream.prepared_query) {
        let dotted = upstream.written.to_ascii_uppercase().replace('-', "_");
        let host = upstream.bind_address.filter(|ip| !ip.is_unspecified());
        let host = host.unwrap_or(Ipv4Addr::LOCALHOST.into());
        for name in [dotted.replace('.', "_"), dotted] {
            // Before Kubernetes 1.32, any other name makes the pod invalid.
            if !name.starts_with(|c: char| c.is_ascii_digit())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '.')
            {
                variables.push((format!("{name}_CONNECT_SERVICE_HOST"), host.to_string()));
                variables.push((format!("{name}_CONNECT_SERVICE_PORT"), upstream.port.to_string()));
            }
        }
    }
    if variables.is_empty() {
        return;
    }
    for container in spec.init_containers.iter_mut().flatten().chain(&mut spec.containers) {
        let env = container.env.get_or_insert_default();
        let mut names: BTreeSet<String> = env.iter().map(|variable| variable.name.clone()).collect();
        let new = variables.iter().filter(|(name, _)| names.insert(name.clone()));
        env.extend(new.map(|(name, value)| EnvVar {
            name: name.clone(),
            value: Some(value.clone()),
            value_from: None,
        }));
    }
}
