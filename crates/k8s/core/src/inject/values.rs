//! The chart values that set the defaults of injection.

use crate::{
    install::{Install, InvalidValue},
    sidecar::MeshProxy,
};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The chart's `connectInject` values.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Values {
    pub(super) default: bool,
    pub(super) k8s_allow_namespaces: Vec<String>,
    pub(super) k8s_deny_namespaces: Vec<String>,
    pub(super) log_level: String,
    pub(super) envoy_extra_args: String,
    pub(super) acl_binding_rule_selector: String,
    pub(super) override_auth_method_name: String,
    pub(super) check_service_account: bool,
    pub(super) transparent_proxy: TransparentProxy,
    pub(super) cni: Cni,
    pub(super) metrics: Metrics,
    pub(super) init_container: InitContainer,
    pub(super) sidecar_proxy: SidecarProxy,
    /// Whether pods use Consul DNS by default, from the chart's `dns` values.
    #[serde(skip)]
    pub(super) consul_dns: bool,
    /// The chart value `global.meshProxy`.
    #[serde(skip)]
    pub(super) mesh_proxy: MeshProxy,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct TransparentProxy {
    pub(super) default_enabled: bool,
    pub(super) default_overwrite_probes: bool,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Metrics {
    pub(super) default_enabled: bool,
    pub(super) default_enable_merging: bool,
    pub(super) default_merged_metrics_port: u16,
    pub(super) default_prometheus_scrape_port: u16,
    pub(super) default_prometheus_scrape_path: String,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Cni {
    pub(super) enabled: bool,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct InitContainer {
    pub(super) resources: Resources,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SidecarProxy {
    pub(super) concurrency: u16,
    pub(super) resources: Resources,
    guaranteed_resources: BTreeMap<String, Quantity>,
    pub(super) default_startup_failure_seconds: u16,
    pub(super) default_liveness_failure_seconds: u16,
    pub(super) lifecycle: Lifecycle,
}

impl SidecarProxy {
    /// Returns the sidecar resources that keep a pod in the Guaranteed QoS class.
    pub(super) fn for_guaranteed_pods(&self) -> Resources {
        let mut resources = self.resources.clone();
        // Leave the requests unset, so that they default to the limits even if an annotation overrides a limit.
        resources.requests.retain(|name, _| !self.guaranteed_resources.contains_key(name));
        resources.limits.extend(self.guaranteed_resources.clone());
        resources
    }
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Lifecycle {
    pub(super) default_enabled: bool,
    pub(super) default_enable_shutdown_drain_listeners: bool,
    pub(super) default_shutdown_grace_period_seconds: u32,
    pub(super) default_startup_grace_period_seconds: u32,
    pub(super) default_graceful_port: u16,
    pub(super) default_graceful_shutdown_path: String,
    pub(super) default_graceful_startup_path: String,
    pub(super) default_enable_consul_dataplane_as_sidecar: bool,
    pub(super) default_sidecar_initial_probe_check_delay_seconds: u16,
    pub(super) default_sidecar_probe_period_seconds: u16,
    pub(super) default_sidecar_probe_failure_threshold: u16,
    pub(super) default_sidecar_probe_check_timeout_seconds: u16,
    pub(super) default_app_shutdown_delay_seconds: u16,
}

/// Requests and limits by resource name.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Resources {
    pub(super) requests: BTreeMap<String, Quantity>,
    pub(super) limits: BTreeMap<String, Quantity>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "Value")]
pub(super) struct Quantity(pub(super) String);

impl Quantity {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let quantity = Some(Self(text.to_owned())).filter(|quantity| quantity.amount().is_some());
        quantity.ok_or_else(|| format!("{text:?} is not a quantity such as 100m or 128Mi"))
    }

    /// The quantity as an approximate number.
    pub(super) fn amount(&self) -> Option<f64> {
        crate::quantity::amount(&self.0)
    }
}

impl TryFrom<Value> for Quantity {
    type Error = String;

    fn try_from(value: Value) -> Result<Self, String> {
        Self::parse(&value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    }
}

impl Values {
    pub(super) fn read(install: &Install) -> Result<Self, InvalidValue> {
        let switch = |path: &str, default: bool| match install.section::<Value>(path)? {
            value if is_unset(&value) => Ok(default),
            _ => install.section::<bool>(path),
        };
        let mut section = defaults(switch("global.metrics.enabled", false)?);
        overlay(&mut section, &install.section("connectInject")?, "connectInject")?;
        let mut values = Self::deserialize(section).map_err(|e| InvalidValue::new("connectInject", e))?;
        values.consul_dns = switch("dns.enabled", true)? && switch("dns.enableRedirection", true)?;
        values.mesh_proxy = install.section(MeshProxy::VALUE)?;
        if shlex::split(&values.envoy_extra_args).is_none() {
            return Err(InvalidValue::new("connectInject.envoyExtraArgs", "a quote is not closed"));
        }
        Ok(values)
    }
}

fn defaults(metrics: bool) -> Value {
    json!({
        "default": false,
        "k8sAllowNamespaces": ["*"],
        "k8sDenyNamespaces": [],
        "logLevel": "",
        "envoyExtraArgs": "",
        "aclBindingRuleSelector": "serviceaccount.name!=default",
        "overrideAuthMethodName": "",
        "checkServiceAccount": true,
        "transparentProxy": { "defaultEnabled": true, "defaultOverwriteProbes": true },
        "cni": { "enabled": false },
        "metrics": {
            "defaultEnabled": metrics,
            "defaultEnableMerging": false,
            "defaultMergedMetricsPort": 20100,
            "defaultPrometheusScrapePort": 20200,
            "defaultPrometheusScrapePath": "/metrics",
        },
        "initContainer": {
            "resources": { "requests": { "cpu": "50m", "memory": "25Mi" }, "limits": { "memory": "150Mi" } },
        },
        "sidecarProxy": {
            "concurrency": 2,
            "resources": { "requests": {}, "limits": {} },
            "guaranteedResources": {},
            "defaultStartupFailureSeconds": 0,
            "defaultLivenessFailureSeconds": 0,
            "lifecycle": {
                "defaultEnabled": true,
                "defaultEnableShutdownDrainListeners": true,
                "defaultShutdownGracePeriodSeconds": 30,
                "defaultStartupGracePeriodSeconds": 0,
                "defaultGracefulPort": 20600,
                "defaultGracefulShutdownPath": "/graceful_shutdown",
                "defaultGracefulStartupPath": "/graceful_startup",
                "defaultEnableConsulDataplaneAsSidecar": true,
                "defaultSidecarInitialProbeCheckDelaySeconds": 0,
                "defaultSidecarProbePeriodSeconds": 1,
                "defaultSidecarProbeFailureThreshold": 300,
                "defaultSidecarProbeCheckTimeoutSeconds": 5,
                "defaultAppShutdownDelaySeconds": 5,
            },
        },
    })
}

fn is_unset(value: &Value) -> bool {
    value.is_null() || value == "-"
}

/// Recursively merges the chart values in `value` over `default`. Each value must have the same type as its default.
fn overlay(default: &mut Value, value: &Value, path: &str) -> Result<(), InvalidValue> {
    match (&mut *default, value) {
        _ if is_unset(value) => {}
        (Value::Object(defaults), Value::Object(values)) => {
            let quantities =
                [".requests", ".limits", ".guaranteedResources"].iter().any(|end| path.ends_with(end));
            for (name, value) in values.iter().filter(|(_, value)| !is_unset(value)) {
                let path = format!("{path}.{name}");
                if quantities {
                    Quantity::try_from(value.clone()).map_err(|e| InvalidValue::new(&path, e))?;
                    defaults.insert(name.clone(), value.clone());
                } else if let Some(default) = defaults.get_mut(name) {
                    overlay(default, value, &path)?;
                }
            }
        }
        (old, new) if std::mem::discriminant(old) == std::mem::discriminant(new) => old.clone_from(new),
        (old, new) => {
            return Err(InvalidValue::new(path, format!("{new} has the wrong type; the default is {old}")));
        }
    }
    Ok(())
}
