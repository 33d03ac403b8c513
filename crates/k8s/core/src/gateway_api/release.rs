//! The settings of the Helm release.

use super::{
    decode::{decode, without_nulls},
    spec::{class::Config, meta::Labels},
};
use crate::{
    install::{Install, InvalidValue, Login, MeshNamespaces, NamespaceMapping, Servers},
    sidecar::{CA_BUNDLE_DIR, CA_BUNDLE_KEY, MeshProxy, Settings},
};
use k8s_openapi::api::core::v1::LocalObjectReference;
use serde::Deserialize;
use serde_json::{Value, json};
use types::entry::ConfigEntry;

/// The config entry metadata that names the release and cluster that wrote the entry.
pub const OWNER_META: &str = "k8s-gateway-controller";
/// An annotation with a release's `namespace/name`. On a GatewayClass, it makes all other releases ignore the class.
pub(super) const RELEASE_ANNOTATION: &str = "gateway.consul.hashicorp.com/release";
const CLASS_SECTION: &str = "connectInject.apiGateway.managedGatewayClass";

/// The chart's settings for routes whose parent is a Service.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MeshRoutes {
    /// Whether the release serves routes whose parent is a Service.
    pub enabled: bool,
    /// Whether the release also serves consumer routes, which are outside the parent Service's namespace.
    pub consumer_routes: bool,
}

impl MeshRoutes {
    /// The key path of these settings in the Helm chart's values.
    pub const SECTION: &str = "connectInject.apiGateway.meshRoutes";
}

/// The value of [`OWNER_META`] in the entries of a release.
pub fn owner(install: &Install, cluster: &str) -> String {
    format!("{cluster}/{}/{}", install.namespace, install.release)
}

/// The Helm release settings that the translation uses.
#[derive(Debug)]
pub struct Release {
    pub(super) name: String,
    pub(super) owner: String,
    pub(super) partition: String,
    pub(super) namespaces: NamespaceMapping,
    pub(super) image: String,
    pub(super) image_pull_policy: String,
    pub(super) image_pull_secrets: Vec<LocalObjectReference>,
    pub(super) labels: Labels,
    pub(super) is_openshift: bool,
    /// The settings that all gateway pods share.
    pub(super) sidecar: Settings,
    /// The ConfigMap with the servers' CA bundle. The pod template does not embed the bundle, so a CA change causes no rollout.
    pub(super) ca_bundle: Option<String>,
    pub(super) mesh_namespaces: MeshNamespaces,
    pub(super) mesh_routes: MeshRoutes,
    /// The JSON `spec` of the managed GatewayClassConfig.
    pub(super) managed_spec: Value,
    /// The decoded form of `managed_spec`.
    pub(super) managed_config: Config,
}

impl Release {
    /// Reads the chart values. `cluster` distinguishes this cluster from others that share the servers. `parse_yaml` parses values
    /// given as YAML text.
    ///
    /// # Errors
    /// A chart value is invalid. The message names it.
    pub fn new(
        install: &Install,
        cluster: &str,
        parse_yaml: &dyn Fn(&str) -> Result<Value, String>,
    ) -> Result<Self, InvalidValue> {
        let managed_spec = managed_spec(install, parse_yaml)?;
        let invalid = |why: String| InvalidValue::new(CLASS_SECTION, why);
        let managed_config: Config = decode(&managed_spec).map_err(|e| invalid(e.to_string()))?;
        managed_config.check().map_err(invalid)?;
        let custom = Some(install.section::<String>("connectInject.overrideAuthMethodName")?);
        let standard = install.login.as_ref().map(|_| install.pod_auth_method());
        let login = custom.filter(|name| !name.is_empty()).or(standard).map(|method| Login {
            method,
            datacenter: None,
            namespace: match &install.namespaces {
                NamespaceMapping::Single(name) => Some(name.clone()),
                NamespaceMapping::Off | NamespaceMapping::Mirror { .. } => None,
            },
        });
        let name = format!("{}/{}", install.namespace, install.release);
        let ca_bundle = install.servers.ca_path().map(|_| install.ca_bundle_name());
        Ok(Self {
            owner: owner(install, cluster),
            name,
            partition: install.partition.clone(),
            namespaces: install.namespaces.clone(),
            image: install.image.clone(),
            image_pull_policy: install.image_pull_policy.clone(),
            image_pull_secrets: install.section("global.imagePullSecrets")?,
            labels: extra_labels(&install.section("global.extraLabels")?),
            is_openshift: install.section("global.openshift.enabled")?,
            sidecar: Settings {
                servers: Servers {
                    ca_file: ca_bundle.as_ref().map(|_| format!("{CA_BUNDLE_DIR}/{CA_BUNDLE_KEY}")),
                    ..install.servers.clone()
                },
                partition: install.partition.clone(),
                login,
                log: install.log.clone(),
                mesh_proxy: install.section(MeshProxy::VALUE)?,
                ..Settings::default()
            },
            ca_bundle,
            mesh_namespaces: install.section("connectInject")?,
            mesh_routes: install.section(MeshRoutes::SECTION)?,
            managed_spec,
            managed_config,
        })
    }

    pub(super) fn owns(&self, entry: &ConfigEntry) -> bool {
        entry.meta.get(OWNER_META).is_some_and(|owner| *owner == self.owner)
    }
}

/// Converts the chart's map of extra labels, whose values may be numbers or booleans.
fn extra_labels(map: &Value) -> Labels {
    let given = map.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
    given
        .map(|(name, value)| (name.clone(), value.as_str().map_or_else(|| value.to_string(), str::to_owned)))
        .collect()
}

/// The chart's `managedGatewayClass`. `Value` fields may hold YAML text, and are validated when decoded into [`Config`].
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ClassValues {
    service_type: Option<String>,
    node_selector: Value,
    tolerations: Value,
    resources: Value,
    map_privileged_container_ports: Option<u16>,
    metrics: MetricsValues,
    deployment: InstanceValues,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct MetricsValues {
    /// Whether gateway metrics are enabled: a boolean, or `-` to inherit the chart's global setting.
    enabled: Value,
    port: Value,
    path: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct InstanceValues {
    default_instances: Option<u32>,
    min_instances: Option<u32>,
    max_instances: Option<u32>,
}

/// Builds the `spec` of the managed GatewayClassConfig. Unset values are omitted, so that the CRD's defaults apply.
fn managed_spec(
    install: &Install,
    parse_yaml: &dyn Fn(&str) -> Result<Value, String>,
) -> Result<Value, InvalidValue> {
    const ANNOTATIONS: &str = "copyAnnotations.service.annotations";
    let values = decode::<Option<ClassValues>>(&install.section(CLASS_SECTION)?);
    let values = values.map_err(|e| InvalidValue::new(CLASS_SECTION, e))?.unwrap_or_default();
    let annotations = install.section(&format!("{CLASS_SECTION}.{ANNOTATIONS}"))?;
    let block = |path: &str, value: Value| match value {
        Value::String(text) => {
            parse_yaml(&text).map_err(|e| InvalidValue::new(&format!("{CLASS_SECTION}.{path}"), e))
        }
        other => Ok(other),
    };
    let metrics_by_default = install.section("global.metrics.enabled") == Ok(true)
        && install.section("global.metrics.enableGatewayMetrics") != Ok(Some(false));
    Ok(without_nulls(json!({
        "serviceType": values.service_type,
        "nodeSelector": block("nodeSelector", values.node_selector)?,
        "tolerations": block("tolerations", values.tolerations)?,
        "copyAnnotations": { "service": block(ANNOTATIONS, annotations)? },
        "mapPrivilegedContainerPorts": values.map_privileged_container_ports,
        "metrics": {
            "enabled": values.metrics.enabled.as_bool().unwrap_or(metrics_by_default),
            "port": block("metrics.port", values.metrics.port)?,
            "path": values.metrics.path,
        },
        "deployment": {
            "defaultInstances": values.deployment.default_instances,
            "minInstances": values.deployment.min_instances,
            "maxInstances": values.deployment.max_instances,
            "resources": block("resources", values.resources)?,
        },
    })))
}
