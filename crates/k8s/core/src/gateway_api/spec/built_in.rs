//! Kubernetes' own kinds. A cluster has many such objects, so only the fields that a plan reads are kept.

use super::meta::Labels;
use k8s_openapi::{ByteString, api::core::v1::LoadBalancerStatus};

constants!(ServiceType { ClusterIp = "ClusterIP", NodePort = "NodePort", LoadBalancer = "LoadBalancer", ExternalName = "ExternalName" });

structs! {
    #[serde(default)]
    struct Secret {
        r#type: String,
        data: KeyPair,
    }

    #[serde(default)]
    struct KeyPair {
        #[serde(rename = "tls.crt")]
        certificate: ByteString,
        #[serde(rename = "tls.key")]
        key: ByteString,
    }

    #[serde(default)]
    struct ConfigMap {
        data: CaBundle,
    }

    #[serde(default)]
    struct CaBundle {
        #[serde(rename = "ca.crt")]
        pem: String,
    }

    #[serde(default)]
    struct Service {
        spec: ServiceSpec,
        status: ServiceStatus,
    }

    #[serde(default)]
    struct ServiceSpec {
        r#type: ServiceType,
        #[serde(rename = "clusterIP")]
        cluster_ip: Option<String>,
        #[serde(rename = "clusterIPs")]
        cluster_ips: Vec<String>,
        selector: Option<Labels>,
        ports: Vec<ServicePort>,
    }

    #[serde(default)]
    struct ServicePort {
        name: String,
        port: u16,
        protocol: Option<String>,
        app_protocol: String,
    }

    #[serde(default)]
    struct ServiceStatus {
        load_balancer: LoadBalancerStatus,
    }

    #[serde(default)]
    struct Deployment {
        spec: DeploymentSpec,
        status: DeploymentStatus,
    }

    struct DeploymentSpec {
        replicas: Option<u32>,
        #[serde(default)]
        template: PodTemplate,
    }

    #[serde(default)]
    struct PodTemplate {
        spec: PodSpec,
    }

    #[serde(default)]
    struct PodSpec {
        volumes: Vec<Volume>,
    }

    #[serde(default)]
    struct Volume {
        name: String,
        secret: SecretVolume,
    }

    #[serde(default)]
    struct SecretVolume {
        secret_name: String,
    }

    #[serde(default)]
    struct DeploymentStatus {
        observed_generation: i64,
        replicas: u32,
        updated_replicas: u32,
        available_replicas: u32,
        conditions: Vec<DeploymentCondition>,
    }

    #[serde(default)]
    struct DeploymentCondition {
        r#type: String,
        status: String,
        message: String,
    }
}
