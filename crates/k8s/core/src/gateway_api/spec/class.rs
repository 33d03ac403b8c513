//! GatewayClass and GatewayClassConfig.

use super::{
    built_in::ServiceType,
    meta::{Labels, Reference},
};
use k8s_openapi::{api::core::v1::Toleration, apimachinery::pkg::api::resource::Quantity};
use serde::Deserialize;
use std::{collections::BTreeMap, ops::RangeInclusive};

structs! {
    struct ClassSpec {
        controller_name: String,
        parameters_ref: Option<Reference>,
    }

    /// The `spec` of a GatewayClassConfig.
    #[serde(default)]
    struct Config {
        service_type: Option<ServiceType>,
        node_selector: Option<Labels>,
        tolerations: Option<Vec<Toleration>>,
        copy_annotations: CopyAnnotations,
        map_privileged_container_ports: u16,
        metrics: MetricsConfig,
        deployment: DeploymentConfig,
        /// Whether gateways detect misdirected requests. An annotation on the GatewayClass turns this on.
        #[serde(skip)]
        detects_misdirected_requests: bool,
    }

    #[serde(default)]
    struct CopyAnnotations {
        service: Vec<String>,
    }

    #[serde(default)]
    struct MetricsConfig {
        enabled: bool,
        port: Option<u16>,
        path: Option<String>,
    }

    struct DeploymentConfig {
        default_instances: Option<u32>,
        min_instances: Option<u32>,
        max_instances: Option<u32>,
        resources: Option<Resources>,
    }

    struct Resources {
        requests: Option<BTreeMap<String, Amount>>,
        limits: Option<BTreeMap<String, Amount>>,
    }
}

/// A Kubernetes resource quantity, which a manifest may write as a string or as a number.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(untagged, expecting = "expected a quantity such as 100m or 128Mi")]
pub(in crate::gateway_api) enum Amount {
    Text(String),
    Number(serde_json::Number),
}

impl From<&Amount> for Quantity {
    fn from(amount: &Amount) -> Self {
        match amount {
            Amount::Text(text) => Self(text.clone()),
            Amount::Number(number) => Self(number.to_string()),
        }
    }
}

impl Config {
    /// The bounds for the replicas of a gateway.
    pub(in crate::gateway_api) fn instances(&self) -> RangeInclusive<u32> {
        self.deployment.min_instances.unwrap_or(1)..=self.deployment.max_instances.unwrap_or(8)
    }

    pub(in crate::gateway_api) fn service_type(&self) -> ServiceType {
        self.service_type.clone().unwrap_or(ServiceType::LoadBalancer)
    }

    pub(in crate::gateway_api) fn check(&self) -> Result<(), String> {
        if self.instances().is_empty() {
            return Err("deployment.minInstances is above maxInstances".to_owned());
        }
        if self.map_privileged_container_ports > u16::MAX - 1023 {
            return Err(format!("mapPrivilegedContainerPorts is above {}", u16::MAX - 1023));
        }
        match self.service_type() {
            ServiceType::ClusterIp | ServiceType::NodePort | ServiceType::LoadBalancer => Ok(()),
            other => Err(format!("serviceType \"{other}\" is not ClusterIP, NodePort or LoadBalancer")),
        }
    }
}
