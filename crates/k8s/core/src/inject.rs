//! Adds a sidecar to a pod.

mod admission;
mod application;
mod containers;
mod copies;
mod dns;
mod identity;
mod insertion;
mod keys;
mod lifecycle;
mod metrics;
mod probes;
mod quota;
mod reader;
mod redirect;
mod reinvocation;
mod resources;
mod selection;
mod sizing;
#[cfg(test)]
mod tests;
mod values;

pub use crate::sidecar::INIT;
pub(crate) use admission::is_own_container;
pub use admission::{Injection, Refusal, SIDECAR, Target};
pub use copies::{COPY_REMEDY, admit_copy, has_sidecar, is_copy};
pub use dns::Resolver;
pub use keys::unknown_keys;
pub(crate) use lifecycle::BEFORE_INIT;
pub(crate) use probes::{hook_ports, unmoved_probe_ports};
pub use quota::Quotas;
pub(crate) use resources::{Qos, is_restartable};
pub use selection::{Decision, is_injected};

use crate::{
    annotations::{Invalid, MANAGED_BY, MANAGER, key},
    install::{Install, InvalidValue, Log, NamespaceMapping, Servers},
    registration::Workload,
    sidecar::{MeshProxy, Settings},
    upstreams,
};
use containers::Proxy;
use k8s_openapi::api::core::v1::Pod;
use lifecycle::Lifecycle;
use reader::Reader;
use serde_json::json;
use values::Values;

/// The key of the annotation and label that mark a pod as injected.
const STATUS: &str = "connect-inject-status";
/// The port of the sidecar's `/ready` endpoint. In a multi-port pod, proxy `i` uses this port plus `i`.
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
    /// The auth method that sidecars log in with. `None` when ACLs are off.
    auth_method: Option<String>,
    ca_bundle: String,
}

/// Cluster properties that the injector discovers at runtime.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// The API server's minor version: 34 for Kubernetes 1.34.
    pub minor_version: u32,
    /// The DNS settings of a pod in the release's namespace.
    pub resolver: Resolver,
    /// The CA certificate of the servers.
    pub ca_pem: Option<String>,
}

impl Injector {
    /// Reads the chart values.
    ///
    /// # Errors
    /// A value is invalid. The message names it.
    pub fn new(install: &Install) -> Result<Self, InvalidValue> {
        let values = Values::read(install)?;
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

    /// How a new sidecar or API gateway logs in.
    pub(crate) fn login(&self) -> Option<crate::install::Login> {
        identity::login(self)
    }

    /// Whether the injector checks that a pod's ServiceAccount can log in as its service. If so, the caller must set
    /// [`Target::account_service_name`].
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
        // If the controller could not register the pod, reject it now, at admission, where the user sees the error.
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
        let names = resources::containers(&spec).map(|container| container.name.clone()).collect();
        let batch = probes::Batch {
            names: &names,
            first_position: 0,
            before_sidecar: lifecycle.init_containers_before_sidecar(&spec),
        };
        let probes::Listeners { exposed, probes } = match &redirect {
            Some(redirect) => {
                probes::rewrite(&reader, &self.values, redirect, cluster.minor_version, &batch, &mut spec)?
            }
            None => probes::Listeners::default(),
        };
        if let Some(redirect) = &mut redirect {
            redirect.exclude_inbound_ports.extend(probes.iter().map(|probe| probe.listener_port.to_string()));
        }
        let dns = dns::configure(self, &reader, cluster, redirect.is_some(), &mut spec)?;
        let mut adapted = lifecycle.unadapted();
        adapted.adapt(names, &upstreams, &mut spec);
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
        let init = settings.redirect.as_ref().map(|_| proxies[0].init(self));
        let sidecars = proxies.iter().map(|proxy| proxy.sidecar(self, &reader, &lifecycle));
        let mut sidecars: Vec<_> = sidecars.collect::<Result<_, _>>()?;
        adapted.write(&mut sidecars[0]);
        let mut insertions = lifecycle.place(init, sidecars, &spec);
        let violation = sizing::size(&reader, &self.values, &mut insertions)?;

        let (metadata, status) = (target.pod.metadata.clone(), target.pod.status.clone());
        let mut pod = Pod { metadata, spec: Some(spec), status };
        self.annotate(&reader, &settings, &exposed, &mut pod);
        if let Some(name) = of_account {
            pod.metadata.annotations.get_or_insert_default().insert(key("connect-service"), name.to_owned());
        }
        let patch = insertion::insert(target.pod, &mut pod, insertions)?;
        Ok(Injection { pod, patch, warnings: reader.into_warnings(), violation })
    }

    /// Adapts the containers that other webhooks have added since [`Self::inject`]. Returns `None` if there are none.
    ///
    /// # Errors
    /// The containers cannot be adapted. The pod can still run.
    pub fn adapt_added(&self, target: &Target<'_>, cluster: &Cluster) -> Result<Option<Injection>, Refusal> {
        reinvocation::adapt(&self.values, target, cluster.minor_version)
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
            // Set the default container, or `kubectl logs` and `kubectl exec` would pick the sidecar.
            annotations
                .entry("kubectl.kubernetes.io/default-container".to_owned())
                .or_insert_with(|| reader.spec.containers[0].name.clone());
        }
    }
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
