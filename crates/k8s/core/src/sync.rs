//! Plans catalog sync in both directions.
//!
//! Kubernetes to Consul: [`services`] turns Services into instances, and [`catalog`] compares them with the catalog.
//! Consul to Kubernetes: [`external_names`].

pub mod catalog;
mod endpoints;
pub mod external_names;
pub mod services;
#[cfg(test)]
mod tests;

use crate::install::{Install, InvalidValue, NamespaceMapping};
use serde::Deserialize;
use serde_json::Value;
use std::time::Duration;
use types::names::DEFAULT;

/// The chart's `syncCatalog` values.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Config {
    /// Whether Services are registered in the catalog.
    pub to_consul: bool,
    /// Whether catalog services become ExternalName Services.
    #[serde(rename = "toK8S")]
    pub to_kubernetes: bool,
    /// The catalog node of all synced instances.
    pub consul_node_name: String,
    /// Settings for registering Services at their Ingress address.
    pub ingress: IngressConfig,
    /// The interval between full reconciliations with the catalog.
    #[serde(skip)]
    pub interval: Duration,
    default: bool,
    k8s_prefix: String,
    k8s_tag: String,
    k8s_allow_namespaces: Vec<String>,
    k8s_deny_namespaces: Vec<String>,
    k8s_source_namespace: String,
    #[serde(rename = "addK8SNamespaceSuffix")]
    add_namespace_suffix: bool,
    consul_prefix: String,
    #[serde(rename = "syncClusterIPServices")]
    sync_cluster_ip_services: bool,
    sync_load_balancer_endpoints: bool,
    node_port_sync_type: NodeAddressType,
    consul_write_interval: String,
    consul_namespaces: ConsulNamespaces,
    #[serde(skip)]
    namespaces: NamespaceMapping,
}

/// The chart's `syncCatalog.ingress` values.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct IngressConfig {
    /// Whether a ClusterIP Service behind an Ingress is registered with the Ingress's address.
    pub enabled: bool,
    #[serde(rename = "loadBalancerIPs")]
    load_balancer_ips: bool,
}

/// Which address of a node a NodePort Service is registered at.
#[derive(Clone, Copy, Debug, Deserialize)]
enum NodeAddressType {
    ExternalFirst,
    ExternalOnly,
    InternalOnly,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct ConsulNamespaces {
    #[serde(rename = "consulDestinationNamespace")]
    destination: Option<String>,
    #[serde(rename = "mirroringK8S")]
    mirroring: Option<bool>,
    #[serde(rename = "mirroringK8SPrefix")]
    prefix: String,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            to_consul: true,
            to_kubernetes: true,
            consul_node_name: "k8s-sync".to_owned(),
            ingress: IngressConfig::default(),
            interval: Duration::from_secs(30),
            default: true,
            k8s_prefix: String::new(),
            k8s_tag: "k8s".to_owned(),
            k8s_allow_namespaces: vec!["*".to_owned()],
            k8s_deny_namespaces: vec!["kube-system".to_owned(), "kube-public".to_owned()],
            k8s_source_namespace: String::new(),
            add_namespace_suffix: true,
            consul_prefix: String::new(),
            sync_cluster_ip_services: true,
            sync_load_balancer_endpoints: false,
            node_port_sync_type: NodeAddressType::ExternalFirst,
            consul_write_interval: String::new(),
            consul_namespaces: ConsulNamespaces::default(),
            namespaces: NamespaceMapping::Off,
        }
    }
}

impl Config {
    /// Reads the release's values. `null` and `""` stand for the default.
    ///
    /// # Errors
    /// A value is invalid. The message names it.
    pub fn new(install: &Install) -> Result<Self, InvalidValue> {
        let mut values = install.values["syncCatalog"].as_object().cloned().unwrap_or_default();
        drop_unset(&mut values);
        // Decode one key at a time, because serde's errors do not name the field.
        for (key, value) in &values {
            Self::deserialize(serde_json::json!({ key: value }))
                .map_err(|e| InvalidValue::new(&format!("syncCatalog.{key}"), e))?;
        }
        let mut config =
            Self::deserialize(Value::Object(values)).map_err(|e| InvalidValue::new("syncCatalog", e))?;
        if !config.consul_write_interval.is_empty() {
            let text = &config.consul_write_interval;
            config.interval = api::duration::parse(text)
                .ok()
                .filter(|d| *d >= Duration::from_secs(1))
                .ok_or_else(|| {
                    InvalidValue::new(
                        "syncCatalog.consulWriteInterval",
                        format!("{text:?} is not a duration of 1s or more"),
                    )
                })?;
        }
        if install.section("global.enableConsulNamespaces")? {
            let ConsulNamespaces { destination, mirroring, prefix } = config.consul_namespaces.clone();
            config.namespaces = if mirroring.unwrap_or(true) {
                NamespaceMapping::Mirror { prefix }
            } else {
                NamespaceMapping::Single(destination.unwrap_or_else(|| DEFAULT.to_owned()))
            };
        }
        Ok(config)
    }

    fn allows(&self, namespace: &str) -> bool {
        let listed = |list: &[String]| list.iter().any(|item| item == "*" || item == namespace);
        let allowed = match self.k8s_source_namespace.as_str() {
            "" => listed(&self.k8s_allow_namespaces),
            only => only == namespace,
        };
        allowed && !listed(&self.k8s_deny_namespaces)
    }
}

fn drop_unset(values: &mut serde_json::Map<String, Value>) {
    values.retain(|_, value| !value.is_null() && *value != "");
    values.values_mut().filter_map(Value::as_object_mut).for_each(drop_unset);
}
