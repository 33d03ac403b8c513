//! Predicts what a release would do with manifests, without a cluster.

use super::{describe, items, services::Services, text};
use crate::{
    annotations::{PREFIX, key},
    inject::{self, Injector, Target},
    install::Install,
    registration, resources, sync,
};
use k8s_openapi::api::core::v1::{Pod, PodStatus, Service};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use std::collections::{BTreeMap, HashMap};
use types::names::DEFAULT;

/// Kubernetes versions differ only in where the sidecar is placed.
const MINOR_VERSION: u32 = 34;

/// What would become of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// Its pods get a sidecar and are registered.
    Injected,
    /// It is written to the catalog or as a config entry.
    Synced,
    /// It is left alone.
    Skipped,
    /// It is refused, or would not work.
    Refused,
}

/// The prediction for one object.
#[derive(Clone, Debug, Serialize)]
pub struct Verdict {
    /// The object, as `Kind namespace/name`.
    pub object: String,
    /// What would become of it.
    pub outcome: Outcome,
    /// What it becomes, or why not.
    pub detail: String,
    /// What would probably not work as intended.
    pub warnings: Vec<String>,
}

/// Appends the objects of a document, which may be a `List`, giving each a namespace.
///
/// # Errors
/// It is not a Kubernetes object.
pub fn collect(mut document: Value, namespace: &str, objects: &mut Vec<Value>) -> Result<(), String> {
    if document.is_null() {
        return Ok(());
    }
    let kind = document["kind"].as_str().ok_or("not a Kubernetes object: it has no kind")?.to_owned();
    if kind.ends_with("List")
        && let Some(items) = document.get_mut("items").and_then(Value::as_array_mut)
    {
        return items.drain(..).try_for_each(|item| collect(item, namespace, objects));
    }
    let meta = document["metadata"].as_object_mut().ok_or_else(|| format!("a {kind} has no metadata"))?;
    if kind != "Namespace" && meta.get("namespace").is_none_or(|given| text(given).is_empty()) {
        meta.insert("namespace".to_owned(), namespace.into());
    }
    objects.push(document);
    Ok(())
}

/// A verdict for each workload, custom resource and, with catalog sync, Service.
///
/// # Errors
/// A chart value is invalid.
pub fn check(install: &Install, objects: &[Value]) -> Result<Vec<Verdict>, String> {
    let syncs = install.section("syncCatalog.enabled")?;
    let sync = if syncs { Some(sync::Config::new(install)?).filter(|config| config.to_consul) } else { None };
    let services = objects.iter().filter(|object| core_kind(object) == "Service");
    let mut checker = Checker {
        install,
        services: Services::new(install, services.filter_map(|service| decode(service).ok())),
        injector: Injector::new(install)?,
        registry: registration::Cluster::new(registration::Settings::new(install, "")?),
        namespaces: HashMap::new(),
        accounts: HashMap::new(),
    };
    for object in objects {
        let (meta, name) = (&object["metadata"], text(&object["metadata"]["name"]));
        match core_kind(object) {
            "Namespace" => drop(checker.namespaces.insert(name, decode(&meta["labels"]).unwrap_or_default())),
            "ServiceAccount" => {
                checker.accounts.entry(text(&meta["namespace"])).or_default().insert(name, meta);
            }
            "Service" => {
                let service = decode::<Service>(object).ok().as_ref().and_then(registration::KubeService::of);
                checker.registry.set_service(&describe("", meta), service);
            }
            _ => {}
        }
    }
    let mut verdicts = Vec::new();
    for object in objects {
        let (meta, mut warnings) = (&object["metadata"], Vec::new());
        let result = if let Some(template) = pod_template(object) {
            checker.workload(object, template, &mut warnings)
        } else if let Some(result) = resources::check(object, install) {
            result.map(|entry| (Outcome::Synced, entry))
        } else if core_kind(object) == "Service" {
            match (decode::<Service>(object), &sync) {
                (Err(error), _) => Err(error),
                (Ok(_), None) => continue,
                (Ok(service), Some(config)) => {
                    match sync::services::catalog_name(config, &service, text(&meta["namespace"])) {
                        Ok(Some(name)) => Ok((Outcome::Synced, format!("catalog service {name}"))),
                        Ok(None) => Ok((Outcome::Skipped, "catalog sync does not select it".to_owned())),
                        Err(invalid) => Err(invalid.to_string()),
                    }
                }
            }
        } else {
            continue;
        };
        let (outcome, detail) = result.unwrap_or_else(|reason| (Outcome::Refused, reason));
        verdicts.push(Verdict { object: describe(text(&object["kind"]), meta), outcome, detail, warnings });
    }
    Ok(verdicts)
}

struct Checker<'a> {
    install: &'a Install,
    services: Services,
    injector: Injector,
    registry: registration::Cluster,
    /// Labels by namespace.
    namespaces: HashMap<&'a str, BTreeMap<String, String>>,
    /// The metadata of ServiceAccounts, by namespace and name.
    accounts: HashMap<&'a str, BTreeMap<&'a str, &'a Value>>,
}

impl Checker<'_> {
    fn workload(
        &mut self,
        object: &Value,
        template: &Value,
        warnings: &mut Vec<String>,
    ) -> Result<(Outcome, String), String> {
        let (meta, namespace) = (&object["metadata"], text(&object["metadata"]["namespace"]));
        let pod: Pod = decode(template)?;
        if items(&template["spec"]["containers"]).len() == 0 {
            return Err("the pod has no containers".to_owned());
        }
        let mut outer =
            meta["annotations"].as_object().into_iter().flat_map(|annotations| annotations.keys());
        if object["kind"] != "Pod"
            && let Some(key) = outer
                .find(|key| key.starts_with(PREFIX) && template["metadata"]["annotations"][key].is_null())
        {
            warnings.push(format!(
                "{key} has no effect on the {}: put it in the pod template",
                text(&object["kind"])
            ));
        }
        let account_name = template["spec"]["serviceAccountName"].as_str().unwrap_or(DEFAULT);
        let accounts = self.accounts.get(namespace);
        let account = accounts.and_then(|accounts| accounts.get(account_name));
        if account.is_none() && account_name != DEFAULT {
            warnings.push(format!(
                "ServiceAccount {account_name:?} is not in these files; unless it exists, Kubernetes creates no pods"
            ));
        }
        let target = Target {
            pod: &pod,
            namespace,
            namespace_labels: self.namespaces.get(namespace),
            account_service_name: account.and_then(|meta| meta["annotations"][key("service-name")].as_str()),
            quotas: None,
        };
        let decision = self.injector.decide(&target).map_err(|invalid| invalid.to_string())?;
        if self.install.section("connectInject.enabled") == Ok(Some(false)) {
            return Ok((Outcome::Skipped, "connectInject.enabled is false".to_owned()));
        }
        if let Some(copy) = inject::admit_copy(&pod).map_err(|refusal| refusal.to_string())? {
            warnings.extend(copy.warnings);
            return Ok((Outcome::Injected, self.register(copy.pod, object, warnings)?));
        }
        if !decision.inject {
            warnings.extend(inject::unknown_keys(&pod));
            return Ok((Outcome::Skipped, decision.reason));
        }
        let cluster = inject::Cluster {
            minor_version: MINOR_VERSION,
            resolver: inject::Resolver::parse("nameserver 192.0.2.53"),
            ..inject::Cluster::default()
        };
        let injection = self.injector.preview(&target, &cluster).map_err(|refusal| refusal.to_string())?;
        warnings.extend(injection.warnings);
        Ok((Outcome::Injected, self.register(injection.pod, object, warnings)?))
    }

    /// Describes the registration that the pod would get once it has a node and an address.
    fn register(
        &mut self,
        mut pod: Pod,
        object: &Value,
        warnings: &mut Vec<String>,
    ) -> Result<String, String> {
        let (meta, address) = (&object["metadata"], || Some("192.0.2.1".to_owned()));
        let suffix = if object["kind"] == "Pod" { "" } else { "-0" };
        pod.metadata.name = Some(format!("{}{suffix}", text(&meta["name"])));
        pod.metadata.namespace = Some(text(&meta["namespace"]).to_owned());
        pod.spec.get_or_insert_default().node_name = Some("node".to_owned());
        pod.status = Some(PodStatus { pod_ip: address(), host_ip: address(), ..PodStatus::default() });
        let unserved = self.services.unserved_ports(&pod);
        warnings.extend(unserved.iter().map(|finding| format!("{} {}", finding.problem, finding.remedy)));
        self.registry.set_pod("", Some(registration::KubePod::of(&pod)));
        let registration = self.registry.registration("", None).map_err(|notice| notice.message)?;
        let registration = registration.ok_or("the pod would not be registered")?;
        warnings.extend(registration.notice.filter(|notice| notice.warning).map(|notice| notice.message));
        let rows = registration.instances.iter().map(|instance| &instance.service);
        let (proxies, services): (Vec<_>, Vec<_>) =
            rows.partition(|row| row.role.kind == Some(registration::txn::ServiceKind::ConnectProxy));
        let services = services.iter().map(|row| {
            let name = format!("service {}/{}", registration.namespace, row.service);
            match row.role.port {
                0 => name,
                port => format!("{name} on port {port}"),
            }
        });
        let sidecars = proxies.iter().filter_map(|row| row.role.proxy.as_ref()?.sidecar.as_ref());
        let upstreams = sidecars.flat_map(|sidecar| &sidecar.upstreams).map(|upstream| {
            format!("upstream {} on local port {}", upstream.destination_name, upstream.local_bind_port)
        });
        Ok(services.chain(upstreams).collect::<Vec<_>>().join(", "))
    }
}

/// The kind of an object of the core API group.
fn core_kind(object: &Value) -> &str {
    if object["apiVersion"] == "v1" { text(&object["kind"]) } else { "" }
}

fn pod_template(object: &Value) -> Option<&Value> {
    let group = text(&object["apiVersion"]).rsplit_once('/').map_or("", |(group, _)| group);
    match (group, text(&object["kind"])) {
        ("", "Pod") => Some(object),
        ("", "ReplicationController")
        | ("apps", "Deployment" | "StatefulSet" | "DaemonSet" | "ReplicaSet")
        | ("batch", "Job") => Some(&object["spec"]["template"]),
        ("batch", "CronJob") => Some(&object["spec"]["jobTemplate"]["spec"]["template"]),
        _ => None,
    }
}

/// Names the most common mistake, an unquoted value, which the decoder's error would not locate.
fn decode<T: DeserializeOwned>(object: &Value) -> Result<T, String> {
    let maps = ["annotations", "labels"].map(|field| object["metadata"][field].as_object());
    if let Some((key, value)) = maps.into_iter().flatten().flatten().find(|(_, value)| !value.is_string()) {
        return Err(format!("{key}: Kubernetes accepts only text; put {value} in quotes"));
    }
    T::deserialize(object.clone()).map_err(|e| format!("invalid manifest: {e}"))
}
