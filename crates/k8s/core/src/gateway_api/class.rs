//! The release's settings, GatewayClasses and their parameters.

use super::{
    changes::{Change, DIGEST_ANNOTATION, OWNER_META, digest},
    features,
    snapshot::{CONSUL_GROUP, Key, Kind, MANAGED_LABEL, Snapshot, text, without_nulls},
    status::{Condition, Problem, Statuses},
};
use crate::{
    install::{Install, Login, MeshNamespaces, NamespaceMapping, Servers},
    sidecar::{CA_BUNDLE_DIR, CA_BUNDLE_KEY, MeshProxy, Settings},
};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The `controllerName` of the GatewayClasses that this controller serves.
pub const CONTROLLER: &str = "consul.hashicorp.com/gateway-controller";

/// Names a release as `namespace/name`. On a GatewayClass, it makes all other releases ignore the class.
pub(super) const RELEASE_ANNOTATION: &str = "gateway.consul.hashicorp.com/release";
const MANAGED_CLASS: &str = "consul";
const MANAGED_CONFIG: &str = "consul-api-gateway";

/// The chart's settings for routes whose parent is a Service.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MeshRoutes {
    /// Whether the release serves them.
    pub enabled: bool,
    /// Whether it also serves those outside the Service's namespace.
    pub consumer_routes: bool,
}

impl MeshRoutes {
    /// The path of the chart value.
    pub const SECTION: &str = "connectInject.apiGateway.meshRoutes";
}

/// The value of [`OWNER_META`] in the entries of a release.
pub fn owner(install: &Install, cluster: &str) -> String {
    format!("{cluster}/{}/{}", install.namespace, install.release)
}

/// What the translation needs to know about the Helm release.
#[derive(Debug)]
pub struct Release {
    pub(super) name: String,
    pub(super) owner: String,
    pub(super) partition: String,
    pub(super) namespaces: NamespaceMapping,
    pub(super) image: String,
    pub(super) image_pull_policy: String,
    /// The settings that all gateway pods share.
    pub(super) sidecar: Settings,
    /// The ConfigMap with the servers' CA bundle. The pod template has no certificate, so a new CA replaces no pod.
    pub(super) ca_bundle: Option<String>,
    pub(super) mesh_namespaces: MeshNamespaces,
    pub(super) mesh_routes: MeshRoutes,
    /// The `spec` of the managed GatewayClassConfig.
    managed_config: Value,
}

impl Release {
    /// `cluster` tells this cluster from others with the same servers. `parse_yaml` reads the chart's text blocks.
    ///
    /// # Errors
    /// A chart value is invalid. The message names it.
    pub fn new(
        install: &Install,
        cluster: &str,
        parse_yaml: &dyn Fn(&str) -> Result<Value, String>,
    ) -> Result<Self, String> {
        const SECTION: &str = "connectInject.apiGateway.managedGatewayClass";
        let values: Value = install.section(SECTION)?;
        let block = |path: &str| match install.section(&format!("{SECTION}.{path}"))? {
            Value::String(text) => {
                parse_yaml(&text).map_err(|e| format!("chart value {SECTION}.{path}: {e}"))
            }
            other => Ok(other),
        };
        let global = &install.values["global"]["metrics"];
        let metrics_by_default = global["enabled"] == true && global["enableGatewayMetrics"] != false;
        let (metrics, deployment) = (&values["metrics"], &values["deployment"]);
        let managed_config = without_nulls(json!({
            "serviceType": values["serviceType"],
            "nodeSelector": block("nodeSelector")?,
            "tolerations": block("tolerations")?,
            "copyAnnotations": { "service": block("copyAnnotations.service.annotations")? },
            "mapPrivilegedContainerPorts": values["mapPrivilegedContainerPorts"],
            "metrics": {
                "enabled": metrics["enabled"].as_bool().unwrap_or(metrics_by_default),
                "port": block("metrics.port")?,
                "path": metrics["path"],
            },
            "deployment": {
                "defaultInstances": deployment["defaultInstances"],
                "minInstances": deployment["minInstances"],
                "maxInstances": deployment["maxInstances"],
                "resources": block("resources")?,
            },
        }));
        Config::read(&managed_config).map_err(|e| format!("chart value {SECTION}: {e}"))?;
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
            managed_config,
        })
    }

    pub(super) fn owns(&self, entry: &Value) -> bool {
        entry["Meta"][OWNER_META] == self.owner
    }
}

/// The `spec` of a GatewayClassConfig.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Config {
    pub(super) service_type: Option<String>,
    pub(super) node_selector: Option<BTreeMap<String, String>>,
    pub(super) tolerations: Option<Vec<Value>>,
    pub(super) copy_annotations: CopyAnnotations,
    pub(super) map_privileged_container_ports: u16,
    pub(super) metrics: Metrics,
    pub(super) deployment: Deployment,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct CopyAnnotations {
    pub(super) service: Vec<String>,
}

#[derive(Debug, Deserialize)]
#[serde(default)]
pub(super) struct Metrics {
    pub(super) enabled: bool,
    pub(super) port: u16,
    pub(super) path: String,
}

impl Default for Metrics {
    fn default() -> Self {
        Self { enabled: false, port: 20200, path: "/metrics".to_owned() }
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Deployment {
    pub(super) default_instances: u64,
    pub(super) min_instances: u64,
    pub(super) max_instances: u64,
    pub(super) resources: Value,
}

impl Default for Deployment {
    fn default() -> Self {
        Self { default_instances: 1, min_instances: 1, max_instances: 8, resources: Value::Null }
    }
}

impl Config {
    fn read(spec: &Value) -> Result<Self, String> {
        let config = Option::<Self>::deserialize(spec).map_err(|e| e.to_string())?.unwrap_or_default();
        if config.deployment.min_instances > config.deployment.max_instances {
            return Err("deployment.minInstances is above maxInstances".to_owned());
        }
        if config.map_privileged_container_ports > u16::MAX - 1023 {
            return Err(format!("mapPrivilegedContainerPorts is above {}", u16::MAX - 1023));
        }
        match config.service_type.as_deref() {
            None | Some("ClusterIP" | "NodePort" | "LoadBalancer") => Ok(config),
            Some(other) => Err(format!("serviceType {other:?} is not ClusterIP, NodePort or LoadBalancer")),
        }
    }
}

/// A GatewayClass with our controller name.
pub(super) enum Class {
    Ours(Result<Box<Config>, Problem>),
    OfAnotherRelease,
}

pub(super) type Classes<'a> = BTreeMap<&'a str, Class>;

fn managed_class() -> Value {
    json!({
        "metadata": { "name": MANAGED_CLASS, "labels": { MANAGED_LABEL: "true" } },
        "spec": {
            "controllerName": CONTROLLER,
            "parametersRef": { "group": CONSUL_GROUP, "kind": "GatewayClassConfig", "name": MANAGED_CONFIG },
        },
    })
}

/// Creates the managed class and its config, and updates the config when the chart's values have changed.
pub(super) fn managed_objects(release: &Release, snapshot: &Snapshot) -> Vec<Change> {
    let mut changes = Vec::new();
    if !snapshot.served.contains(&Kind::GatewayClass) {
        return changes;
    }
    let digest = digest(&release.managed_config);
    let config = json!({
        "metadata": {
            "name": MANAGED_CONFIG,
            "labels": { MANAGED_LABEL: "true" },
            "annotations": { RELEASE_ANNOTATION: release.name, DIGEST_ANNOTATION: digest },
        },
        "spec": release.managed_config,
    });
    let key = Key::of(Kind::GatewayClassConfig, &config);
    match snapshot.objects.get(&key).map(|found| &found["metadata"]["annotations"]) {
        None if snapshot.served.contains(&key.kind) => changes.push(Change::Create(key, config)),
        Some(found) if found[RELEASE_ANNOTATION] == release.name && found[DIGEST_ANNOTATION] != digest => {
            changes.push(Change::Update(key, config));
        }
        _ => {}
    }
    let key = Key::new(Kind::GatewayClass, "", MANAGED_CLASS);
    if !snapshot.objects.contains_key(&key) {
        changes.push(Change::Create(key, managed_class()));
    }
    changes
}

/// A missing managed object counts as present, so that its gateways keep running while it is created again.
pub(super) fn resolve<'a>(
    release: &Release,
    snapshot: &'a Snapshot,
    statuses: &mut Statuses<'_>,
) -> Classes<'a> {
    let mut classes = Classes::new();
    if !snapshot.objects.contains_key(&Key::new(Kind::GatewayClass, "", MANAGED_CLASS)) {
        classes.insert(MANAGED_CLASS, Class::Ours(parameters(release, snapshot, &managed_class())));
    }
    for (key, class) in snapshot.all(Kind::GatewayClass) {
        if class["spec"]["controllerName"] != CONTROLLER {
            continue;
        }
        if class["metadata"]["annotations"][RELEASE_ANNOTATION]
            .as_str()
            .is_some_and(|name| name != release.name)
        {
            classes.insert(&key.name, Class::OfAnotherRelease);
            continue;
        }
        let config = parameters(release, snapshot, class);
        let accepted = [Condition::unless("Accepted", config.as_ref().err())];
        let mut status =
            json!({ "conditions": statuses.conditions(class, &class["status"]["conditions"], &accepted) });
        // Some releases of the Gateway API from before ListenerSets drop this field, and others give it another type.
        if snapshot.served.contains(&Kind::ListenerSet) {
            status["supportedFeatures"] =
                features::SUPPORTED.iter().map(|name| json!({ "name": name })).collect();
        }
        statuses.set(key, class, status);
        classes.insert(&key.name, Class::Ours(config));
    }
    classes
}

/// The class of this name and its parameters. The managed ones are left out, because they count as present.
pub(super) fn sources(snapshot: &Snapshot, name: &str) -> impl Iterator<Item = Key> {
    let class = Key::new(Kind::GatewayClass, "", name);
    let config =
        snapshot.objects.get(&class).map_or("", |class| text(&class["spec"]["parametersRef"]["name"]));
    let config = Key::new(Kind::GatewayClassConfig, "", config);
    [(class, MANAGED_CLASS), (config, MANAGED_CONFIG)]
        .into_iter()
        .filter_map(|(key, managed)| (key.name != managed).then_some(key))
}

fn parameters(release: &Release, snapshot: &Snapshot, class: &Value) -> Result<Box<Config>, Problem> {
    let invalid = |message: String| Problem::new("InvalidParameters", message);
    let reference = &class["spec"]["parametersRef"];
    if reference.is_null() {
        return Ok(Box::default());
    }
    if !Kind::GatewayClassConfig.is_named_by(reference, Kind::GatewayClassConfig) {
        return Err(invalid(format!("parametersRef must name a GatewayClassConfig of group {CONSUL_GROUP}")));
    }
    let key = Key::new(Kind::GatewayClassConfig, "", text(&reference["name"]));
    let spec = match snapshot.objects.get(&key) {
        Some(config) => &config["spec"],
        None if key.name == MANAGED_CONFIG => &release.managed_config,
        None => return Err(invalid(format!("{key} does not exist"))),
    };
    Config::read(spec).map(Box::new).map_err(|e| invalid(format!("{key}: {e}")))
}
