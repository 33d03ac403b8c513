use super::{
    Finding, Severity,
    manifests::{self, Outcome},
    pods::Diagnoser,
    release,
};
use crate::install::Install;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, from_value, json};

const INJECT: &str = "consul.hashicorp.com/connect-inject";

fn install() -> Install {
    Install { values: json!({ "connectInject": { "k8sDenyNamespaces": ["denied"] } }), ..Install::default() }
}

fn pod(patch: &Value) -> Pod {
    let mut pod = json!({
        "metadata": { "name": "web", "namespace": "shop", "uid": "u", "creationTimestamp": "2025-01-03T00:00:00Z" },
        "spec": { "containers": [{ "name": "web" }] },
    });
    json_patch::merge(&mut pod, patch);
    from_value(pod).unwrap()
}

fn diagnose<T>(events: &[Value], with: impl FnOnce(&Diagnoser<'_>) -> T) -> T {
    let namespaces = [json!({ "metadata": { "name": "meshed", "labels": { "connect-inject": "enabled" } } })];
    with(&Diagnoser::new(&install(), "2025-01-02T00:00:00Z".parse().ok(), &namespaces, events).unwrap())
}

fn assert_says(findings: &[Finding], words: &[&str]) {
    let shown = format!("{findings:?}");
    assert!(words.iter().all(|word| shown.contains(word)), "{words:?} in {shown}");
}

#[test]
fn a_pod_without_a_sidecar_gets_its_cause_and_remedy() {
    let of = |meta, expected| diagnose(&[], |d| d.pod(&pod(&json!({ "metadata": meta })), expected));
    assert!(of(json!({}), false).is_empty());
    assert_says(&of(json!({}), true), &["lacks the annotation", "pod template"]);
    let denied = json!({ "namespace": "denied", "annotations": { INJECT: "true" } });
    assert_says(&of(denied, false), &["k8sDenyNamespaces", "another namespace"]);
    let old = json!({ "namespace": "meshed", "creationTimestamp": "2025-01-01T00:00:00Z" });
    assert_says(&of(old, false), &["before the injector", "rollout restart"]);
    assert_says(&of(json!({ "namespace": "meshed" }), false), &["opted in after"]);
}

#[test]
fn an_unready_mesh_pod_gets_the_controllers_warning_and_the_log_to_read() {
    let event = |message: &str, time: &str| json!({ "involvedObject": { "uid": "u" }, "reason": "MeshRegistrationFailed", "message": message, "eventTime": time });
    let events = [event("newer", "2025-01-03T00:00:09Z"), event("older", "2025-01-03T00:00:01Z")];
    let container = |name: &str, state: Value| json!({ "name": name, "ready": false, "state": state });
    let of = |ready: &str| {
        let pod = pod(&json!({
            "metadata": { "labels": { "consul.hashicorp.com/connect-inject-managed-by": crate::annotations::MANAGER } },
            "status": {
                "conditions": [{ "type": "Ready", "status": ready }],
                "containerStatuses": [container("web", json!({ "running": {} })), container("consul-dataplane", json!({ "running": {} }))],
            },
        }));
        diagnose(&events, |d| d.pod(&pod, true))
    };
    let findings = of("False");
    assert_eq!(findings[0].problem, "newer");
    assert_eq!(findings[1].log.as_ref().unwrap().container, "consul-dataplane");
    assert!(of("True").is_empty());
}

#[test]
fn a_failed_creation_counts_while_a_mesh_workload_lacks_pods() {
    let of = |message: &str, replicas: u8, inject: &str| {
        let event = json!({ "involvedObject": { "kind": "ReplicaSet", "uid": "r" }, "message": message });
        let workload = json!({
            "metadata": { "namespace": "shop", "uid": "r", "ownerReferences": [{ "kind": "Deployment", "name": "web" }] },
            "spec": { "replicas": 1, "template": { "metadata": { "annotations": { INJECT: inject } } } },
            "status": { "replicas": replicas },
        });
        Vec::from_iter(diagnose(&[], |d| d.workload(&event, &workload, false)))
    };
    let missing = r#"error looking up service account shop/web-na: serviceaccount "web-na" not found"#;
    assert_says(&of(missing, 0, "true"), &["Deployment shop/web", "create serviceaccount web-na -n shop"]);
    assert_says(
        &of(r#"admission webhook "x" denied the request: bad port"#, 0, "true"),
        &["admission: bad port"],
    );
    assert!(of(missing, 1, "true").is_empty());
    assert!(of(missing, 0, "false").is_empty());
}

#[test]
fn a_resource_is_synced_only_in_its_latest_generation() {
    let of = |status: &str, seen: u8| {
        let condition =
            json!({ "type": "Synced", "status": status, "message": "why", "observedGeneration": seen });
        Vec::from_iter(release::resource(
            "Mesh",
            &json!({ "metadata": { "generation": 2 }, "status": { "conditions": [condition] } }),
        ))
    };
    assert!(of("True", 2).is_empty());
    assert_says(&of("True", 1), &["has not processed"]);
    assert_says(&of("False", 2), &["why"]);
}

#[test]
fn ingress_ports_are_an_error_when_both_sides_miss_each_other() {
    let gateway = pod(&json!({ "metadata": { "labels": { "gateway": "a" } } }));
    let service = |gateway: &str, port: u16| json!({ "spec": { "selector": { "gateway": gateway }, "ports": [{ "port": port }] } });
    let services = [service("a", 5000), service("b", 9090)];
    let of =
        |listeners: &[u16]| release::ingress_ports(&gateway, &services, &listeners.iter().copied().collect());
    assert!(of(&[5000]).is_none());
    assert_eq!(of(&[9090]).unwrap().severity, Severity::Error);
    assert_says(&[of(&[9090]).unwrap()], &["Port 5000", "listener 9090"]);
    assert_eq!(of(&[5000, 9090]).unwrap().severity, Severity::Warning);
    assert_eq!(of(&[]).unwrap().severity, Severity::Warning);
}

#[test]
fn manifests_get_the_verdicts_of_the_injector_and_the_controllers() {
    let deployment = |name: &str, annotations: Value| {
        json!({ "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": name }, "spec": { "template": {
            "metadata": { "labels": { "app": name }, "annotations": annotations },
            "spec": { "serviceAccountName": "absent", "containers": [{ "name": "app", "ports": [{ "containerPort": 80 }] }] },
        } } })
    };
    let upstreams = "consul.hashicorp.com/connect-service-upstreams";
    let list = json!({ "kind": "List", "items": [
        deployment("web", json!({ INJECT: "true", upstreams: "api:9091" })),
        deployment("plain", json!({})),
        deployment("bad", json!({ INJECT: "true", upstreams: "api" })),
        deployment("unquoted", json!({ INJECT: true })),
        { "apiVersion": "v1", "kind": "Service", "metadata": { "name": "front" }, "spec": { "selector": { "app": "web" } } },
        { "apiVersion": "consul.hashicorp.com/v1alpha1", "kind": "ServiceDefaults", "metadata": { "name": "front" }, "spec": { "protocol": "http" } },
    ] });
    let mut objects = Vec::new();
    manifests::collect(list, "shop", &mut objects).unwrap();
    let verdicts = manifests::check(&install(), &objects).unwrap();
    let outcomes: Vec<_> = verdicts.iter().map(|verdict| verdict.outcome).collect();
    assert_eq!(
        outcomes,
        [Outcome::Injected, Outcome::Skipped, Outcome::Refused, Outcome::Refused, Outcome::Synced]
    );
    assert_eq!(verdicts[0].detail, "service default/front on port 80, upstream api on local port 9091");
    assert!(verdicts[0].warnings[0].contains("\"absent\""));
    assert!(verdicts[2].detail.starts_with(upstreams) && verdicts[3].detail.starts_with(INJECT));
    assert!(manifests::collect(json!(["text"]), "shop", &mut objects).is_err());
}
