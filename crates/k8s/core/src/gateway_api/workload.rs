//! The Kubernetes objects of a Gateway: ServiceAccount, Service, Deployment and copies of certificates.

use super::{
    certificates::Certificate,
    changes::{Desired, digest, is_owned_by},
    class::{Config, RELEASE_ANNOTATION, Release},
    gateway::{Gateway, section},
    snapshot::{Key, Kind, MANAGED_LABEL, Snapshot, fields, items},
    status::Problem,
};
use crate::{
    annotations::{self, MANAGED_BY, MANAGER, key},
    sidecar::{self, Lifecycle, Metrics, Settings},
};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const READY_PORT: u16 = 21000;
const NAME_LABEL: &str = "gateway.consul.hashicorp.com/name";
/// The most addresses that a Gateway's status may have.
const ADDRESSES_MAX: usize = 16;

/// The ports that the pod needs for itself.
pub(super) fn reserved_ports(config: &Config) -> Vec<u16> {
    let metrics = config.metrics.enabled.then_some(config.metrics.port);
    [sidecar::ADMIN_PORT, READY_PORT, Lifecycle::default().port].into_iter().chain(metrics).collect()
}

/// Where a certificate is mounted.
pub(super) fn directory(certificate: &Certificate<'_>) -> String {
    format!("/consul/gateway-certificates/{}", certificate.id)
}

/// A pod can mount only the Secrets of its own namespace. This is the copy of one from another namespace.
pub(super) fn copy_key(gateway: &Gateway<'_>, certificate: &Certificate<'_>) -> Option<Key> {
    let (own, source) = (gateway.key, certificate.key);
    (source.namespace != own.namespace).then(|| {
        let name = format!("{}-tls-{}", own.name, digest(&json!([source.namespace, source.name])));
        Key::new(Kind::Secret, &own.namespace, &name)
    })
}

/// Adds the objects. The error says why no pod serves yet.
pub(super) fn build(
    gateway: &Gateway<'_>,
    config: &Config,
    desired: &mut Desired<'_>,
) -> Result<(), Problem> {
    let (release, name) = (desired.release, &gateway.key.name);
    let found = desired.snapshot.objects.get(&gateway.namesake(Kind::Deployment)).unwrap_or(&Value::Null);
    let ports: BTreeMap<u16, u16> = gateway
        .listeners
        .iter()
        .filter(|l| l.route_kind.is_some() && l.has_its_hostname())
        .map(|l| (l.port, l.container_port))
        .collect();

    let mut objects = vec![(Kind::ServiceAccount, json!({ "metadata": metadata(gateway, release, name) }))];
    let copies: BTreeMap<_, _> =
        gateway.certificates().filter_map(|c| Some((copy_key(gateway, c)?, c))).collect();
    for (copy, certificate) in copies {
        let data = &certificate.secret["data"];
        let secret = json!({
            "metadata": metadata(gateway, release, &copy.name),
            "type": "kubernetes.io/tls",
            "data": { "tls.crt": data["tls.crt"], "tls.key": data["tls.key"] },
        });
        objects.push((Kind::Secret, secret));
    }
    objects.push((Kind::Service, service(gateway, config, release, &ports)));
    // The current number is kept, so that `kubectl scale` and autoscalers work within the class's bounds.
    let bounds = &config.deployment;
    let replicas = found["spec"]["replicas"].as_u64().unwrap_or(bounds.default_instances);
    let deployment = json!({
        "metadata": metadata(gateway, release, name),
        "spec": {
            "replicas": replicas.clamp(bounds.min_instances, bounds.max_instances),
            "selector": { "matchLabels": selector(gateway) },
            "template": pod(gateway, config, release, &ports),
        },
    });
    objects.push((Kind::Deployment, deployment));

    let failures: Vec<_> =
        objects.into_iter().filter_map(|(kind, object)| desired.object(kind, object)).collect();
    if !failures.is_empty() {
        return Err(Problem::new("NoResources", failures.join("; ")));
    }
    match found["status"]["availableReplicas"].as_u64() {
        Some(1..) => Ok(()),
        _ => Err(Problem::new("Pending", format!("no pod of Deployment {name} is ready"))),
    }
}

/// The addresses for the Gateway's status.
pub(super) fn addresses(gateway: &Gateway<'_>, snapshot: &Snapshot) -> Vec<Value> {
    let service = snapshot.objects.get(&gateway.namesake(Kind::Service));
    let Some(service) = service.filter(|service| is_owned_by(service, gateway.object)) else {
        return Vec::new();
    };
    let address =
        |kind: &str, value: &Value| value.as_str().map(|value| json!({ "type": kind, "value": value }));
    if service["spec"]["type"] != "LoadBalancer" {
        return address("IPAddress", &service["spec"]["clusterIP"]).into_iter().collect();
    }
    let ingress = items(&service["status"]["loadBalancer"]["ingress"]).iter().take(ADDRESSES_MAX);
    ingress
        .filter_map(|i| address("IPAddress", &i["ip"]).or_else(|| address("Hostname", &i["hostname"])))
        .collect()
}

fn selector(gateway: &Gateway<'_>) -> Value {
    json!({ "component": "api-gateway", NAME_LABEL: gateway.key.name })
}

/// The Gateway's `infrastructure.labels` or `.annotations`, overridden by `own`. They cannot configure the mesh.
fn inherit(gateway: &Gateway<'_>, field: &str, own: &[Value]) -> Value {
    let given = fields(&gateway.object["spec"]["infrastructure"][field]);
    let given = given.filter(|(name, _)| !name.starts_with(annotations::PREFIX));
    given.chain(own.iter().flat_map(fields)).map(|(name, value)| (name.clone(), value.clone())).collect()
}

fn labels(gateway: &Gateway<'_>) -> Value {
    let own = json!({ MANAGED_LABEL: "true", "gateway.networking.k8s.io/gateway-name": gateway.key.name });
    inherit(gateway, "labels", &[own, selector(gateway)])
}

fn metadata(gateway: &Gateway<'_>, release: &Release, name: &str) -> Value {
    json!({
        "name": name,
        "namespace": gateway.key.namespace,
        "labels": labels(gateway),
        "annotations": inherit(gateway, "annotations", &[json!({ RELEASE_ANNOTATION: release.name })]),
        "ownerReferences": [{
            "apiVersion": gateway.object["apiVersion"],
            "kind": "Gateway",
            "name": gateway.key.name,
            "uid": gateway.object["metadata"]["uid"],
            "controller": true,
        }],
    })
}

fn service(gateway: &Gateway<'_>, config: &Config, release: &Release, ports: &BTreeMap<u16, u16>) -> Value {
    let mut metadata = metadata(gateway, release, &gateway.key.name);
    for name in &config.copy_annotations.service {
        if let Some(value) = gateway.object["metadata"]["annotations"].get(name) {
            metadata["annotations"][name] = value.clone();
        }
    }
    let ports = ports
        .iter()
        .map(|(port, target)| json!({ "name": section(*port), "protocol": "TCP", "port": port, "targetPort": target }));
    json!({
        "metadata": metadata,
        "spec": {
            "type": config.service_type.as_deref().unwrap_or("LoadBalancer"),
            "selector": selector(gateway),
            "ports": Value::from_iter(ports),
        },
    })
}

fn pod(gateway: &Gateway<'_>, config: &Config, release: &Release, ports: &BTreeMap<u16, u16>) -> Value {
    let metrics = Some(&config.metrics).filter(|metrics| metrics.enabled);
    let settings = Settings {
        namespace: gateway.namespace.clone(),
        ready_port: Some(READY_PORT),
        metrics: metrics.map(|m| Metrics { port: m.port, path: m.path.clone(), ..Metrics::default() }),
        ..release.sidecar.clone()
    };
    let mut labels = labels(gateway);
    labels[key(MANAGED_BY)] = MANAGER.into();
    let registration = json!({
        key("connect-inject"): "false",
        key("gateway-kind"): "api-gateway",
        key("gateway-consul-service-name"): gateway.key.name,
        key("gateway-namespace"): gateway.namespace,
    });
    let scrape = metrics.map(|m| {
        json!({ "prometheus.io/scrape": "true", "prometheus.io/port": m.port.to_string(), "prometheus.io/path": m.path })
    });

    let variables = [
        ("POD_NAME", "metadata.name"),
        ("POD_NAMESPACE", "metadata.namespace"),
        ("POD_UID", "metadata.uid"),
        ("POD_IP", "status.podIP"),
        ("NODE_NAME", "spec.nodeName"),
    ];
    let mut env: Vec<_> = variables
        .map(|(name, path)| json!({ "name": name, "valueFrom": { "fieldRef": { "fieldPath": path } } }))
        .into();
    env.push(json!({ "name": sidecar::VARIABLE, "value": json!(settings).to_string() }));

    let mut volumes =
        vec![json!({ "name": "consul-connect-inject-data", "emptyDir": { "medium": "Memory" } })];
    let mut mounts = vec![json!({ "name": "consul-connect-inject-data", "mountPath": sidecar::SHARED_DIR })];
    if let Some(name) = &release.ca_bundle {
        // The controller creates the ConfigMap when it sees the pod, which waits for it.
        volumes.push(json!({ "name": sidecar::CA_BUNDLE_VOLUME, "configMap": { "name": name } }));
        mounts.push(json!({ "name": sidecar::CA_BUNDLE_VOLUME, "mountPath": sidecar::CA_BUNDLE_DIR, "readOnly": true }));
    }
    for certificate in gateway.certificates() {
        let name = format!("tls-{}", certificate.id);
        let secret = copy_key(gateway, certificate).unwrap_or_else(|| certificate.key.clone());
        volumes.push(json!({ "name": name, "secret": { "secretName": secret.name } }));
        mounts.push(json!({ "name": name, "mountPath": directory(certificate), "readOnly": true }));
    }
    let has_privileged_port = ports.values().any(|port| *port < 1024);
    let sysctls = json!([{ "name": "net.ipv4.ip_unprivileged_port_start", "value": "0" }]);

    // The container declares no ports, so that adding a listener does not replace the pods.
    let container = json!({
        "name": "api-gateway",
        "image": release.image,
        "imagePullPolicy": Some(&release.image_pull_policy).filter(|policy| !policy.is_empty()),
        "command": ["praetor-k8s", "sidecar"],
        "env": env,
        "volumeMounts": mounts,
        "resources": config.deployment.resources,
        "readinessProbe": { "httpGet": { "path": "/ready", "port": READY_PORT }, "periodSeconds": 2 },
        "securityContext": {
            "allowPrivilegeEscalation": false,
            "readOnlyRootFilesystem": true,
            "capabilities": { "drop": ["ALL"] },
        },
    });
    json!({
        "metadata": {
            "labels": labels,
            "annotations": inherit(gateway, "annotations", &[registration, scrape.into()]),
        },
        "spec": {
            "serviceAccountName": gateway.key.name,
            "terminationGracePeriodSeconds": settings.lifecycle.shutdown_grace_seconds + 5,
            "nodeSelector": config.node_selector,
            "tolerations": config.tolerations,
            "topologySpreadConstraints": [{
                "maxSkew": 1,
                "topologyKey": "kubernetes.io/hostname",
                "whenUnsatisfiable": "ScheduleAnyway",
                "labelSelector": { "matchLabels": selector(gateway) },
            }],
            "securityContext": {
                "runAsNonRoot": true,
                "runAsUser": sidecar::UID,
                "runAsGroup": sidecar::UID,
                "seccompProfile": { "type": "RuntimeDefault" },
                "sysctls": has_privileged_port.then_some(sysctls),
            },
            "containers": [container],
            "volumes": volumes,
        },
    })
}
