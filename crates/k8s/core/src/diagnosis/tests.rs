use super::{
    Finding, Severity,
    manifests::{self, Outcome},
    pods::Diagnoser,
    release,
    services::Services,
    sidecars,
};
use crate::{
    annotations::key,
    install::Install,
    sidecar::report::{Cause, Outage, State, fingerprints},
};
use k8s_openapi::api::core::v1::{Pod, Service};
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

fn decode<T: serde::de::DeserializeOwned>(objects: &[Value]) -> Vec<T> {
    from_value(json!(objects)).unwrap()
}

fn diagnose<T>(events: &[Value], with: impl FnOnce(&mut Diagnoser<'_>) -> T) -> T {
    let namespaces = [json!({ "metadata": { "name": "meshed", "labels": { "connect-inject": "enabled" } } })];
    with(
        &mut Diagnoser::new(
            &install(),
            "2025-01-02T00:00:00Z".parse().ok(),
            &decode(&namespaces),
            &decode(events),
        )
        .unwrap(),
    )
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
    let claimed = json!({ "consul.hashicorp.com/connect-inject-status": "injected" });
    assert!(of(json!({ "annotations": claimed }), false).is_empty());
    assert_says(
        &of(json!({ "namespace": "meshed", "annotations": claimed }), false),
        &["no sidecar", "Remove"],
    );
    let labels = json!({ "consul.hashicorp.com/connect-inject-managed-by": crate::annotations::MANAGER });
    assert_says(&of(json!({ "labels": labels }), false), &["no sidecar, but counts as a mesh pod"]);
}

#[test]
fn a_copy_without_labels_gets_the_flags_that_it_needs() {
    let sidecar = json!({ "name": "consul-dataplane", "env": [{ "name": "PRAETOR_SIDECAR" }] });
    let copy = pod(&json!({ "spec": { "initContainers": [sidecar] } }));
    assert_says(&diagnose(&[], |d| d.pod(&copy, false)), &["has a sidecar", "--keep-annotations"]);
}

#[test]
fn a_refused_pod_gets_the_controllers_warning_and_the_log_to_read() {
    let event = |message: &str, time: &str| json!({ "involvedObject": { "uid": "u" }, "reason": "MeshRegistrationFailed", "message": message, "eventTime": time });
    let events = [event("newer", "2025-01-03T00:00:09Z"), event("older", "2025-01-03T00:00:01Z")];
    let container = |name: &str, state: Value| json!({ "name": name, "ready": false, "state": state });
    let of = |ready: &str, refused: Option<&str>| {
        let pod = pod(&json!({
            "metadata": { "labels": { "consul.hashicorp.com/connect-inject-managed-by": crate::annotations::MANAGER } },
            "spec": { "initContainers": [{ "name": "consul-dataplane" }] },
            "status": {
                "conditions": [{ "type": "Ready", "status": ready }],
                "containerStatuses": [container("web", json!({ "running": {} })), container("consul-dataplane", json!({ "running": {} }))],
            },
        }));
        diagnose(&events, |d| {
            if let Some(uid) = refused {
                d.set_refused([uid.to_owned()].into());
            }
            d.pod(&pod, true)
        })
    };
    let findings = of("False", None);
    assert_eq!(findings[0].problem, "newer");
    assert_eq!(findings[1].log.as_ref().unwrap().container, "consul-dataplane");
    assert_says(&of("True", Some("u")), &["Error", "newer"]);
    assert_says(&of("True", None), &["Warning", "could not be queried", "newer"]);
    assert!(of("True", Some("another")).is_empty());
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
        Vec::from_iter(diagnose(&[], |d| {
            d.workload(&from_value(event).unwrap(), &from_value(workload).unwrap(), false)
        }))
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

/// A running pod whose mesh port is 9000, with its sidecar's settings and its init container's termination message.
fn mesh_pod(settings: &Value, message: Option<&str>) -> Pod {
    let env = json!([{ "name": "PRAETOR_SIDECAR", "value": settings.to_string() }]);
    let ports =
        json!([{ "name": "admin", "containerPort": 9000 }, { "name": "http", "containerPort": 8080 }]);
    let init = json!({ "name": "consul-connect-inject-init", "state": { "terminated": { "exitCode": 0, "message": message } } });
    let transparent = if settings["redirect"].is_null() { "disabled" } else { "enabled" };
    let annotations =
        json!({ key("connect-service-port"): "admin", key("transparent-proxy-status"): transparent });
    pod(&json!({
        "metadata": { "labels": { "app": "web" }, "annotations": annotations },
        "spec": { "initContainers": [{ "name": "consul-dataplane", "env": env }], "containers": [{ "name": "web", "ports": ports }] },
        "status": { "initContainerStatuses": [init] },
    }))
}

fn service(kind: &str, app: &str, target: Value) -> Service {
    let ports = json!([{ "port": 80, "targetPort": target }, { "port": 53, "protocol": "UDP" }]);
    let spec = json!({ "type": kind, "selector": { "app": app }, "ports": ports });
    from_value(json!({ "metadata": { "name": "front", "namespace": "shop" }, "spec": spec })).unwrap()
}

#[test]
fn a_pod_in_a_denied_namespace_belongs_to_the_release_whose_servers_it_uses() {
    let is_in_scope = |hosts: &[&str]| {
        let mut pod = mesh_pod(&json!({ "servers": { "hosts": hosts, "httpPort": 1, "grpcPort": 2 } }), None);
        pod.metadata.namespace = Some("denied".to_owned());
        diagnose(&[], |d| d.is_in_scope(&pod))
    };
    assert!(is_in_scope(&[]) && !is_in_scope(&["other"]));
}

#[test]
fn the_bypassed_ports_are_compared_with_the_services_in_both_directions() {
    let (open, closed) = (Some(r#"{"exposedPorts":[8080]}"#), Some(r#"{"exposedPorts":[]}"#));
    let of = |kind, app, message| {
        let services = Services::new(&install(), [service(kind, app, json!("http"))]);
        services.bypassed_ports(&mesh_pod(&json!({ "redirect": {} }), message))
    };
    assert!(of("NodePort", "web", open).is_empty() && of("ClusterIP", "web", closed).is_empty());
    assert_says(&of("ClusterIP", "web", open), &["Error", "Pod shop/web", "Port 8080 still bypasses"]);
    assert_says(&of("NodePort", "other", open), &["Port 8080 still bypasses"]);
    assert_says(&of("LoadBalancer", "web", closed), &["Error", "Port 8080 refuses", "Service front"]);
    assert_says(&of("ClusterIP", "web", None), &["Warning", "older version"]);

    let values = json!({ "connectInject": { "transparentProxy": { "excludeExposedPorts": false } } });
    let strict = Services::new(&Install { values, ..install() }, [service("NodePort", "web", json!(8080))]);
    let of = |redirect, message| strict.bypassed_ports(&mesh_pod(&json!({ "redirect": redirect }), message));
    assert_says(&of(json!({}), open), &["excludeExposedPorts is false"]);
    assert!(
        of(json!({}), closed).is_empty()
            && of(json!({ "excludeInboundPorts": ["8000:8100"] }), open).is_empty()
    );
}

#[test]
fn a_service_that_targets_no_mesh_port_is_a_warning() {
    let of = |target, settings| {
        Services::new(&install(), [service("ClusterIP", "web", target)])
            .changed_fields(&mesh_pod(&settings, None))
    };
    let redirected = || json!({ "redirect": {}, "metrics": { "port": 20200 } });
    assert_says(
        &of(json!("http"), redirected()),
        &["Warning", "Service shop/front", "port 8080", "reach port 9000"],
    );
    for target in [json!(9000), json!("absent"), json!(20200)] {
        assert!(of(target, redirected()).is_empty());
    }
    assert!(of(json!(8080), json!({})).is_empty());
    let exposed = Services::new(&install(), [service("NodePort", "web", json!(8080))]);
    assert!(exposed.changed_fields(&mesh_pod(&redirected(), None)).is_empty());
    assert!(of(json!(8080), json!({ "redirect": { "excludeInboundPorts": ["8080"] } })).is_empty());
}

#[test]
fn a_headless_service_needs_dialed_directly() {
    let findings = |ip: &str, of_services: &[Value], of_proxies: &[Value]| {
        let spec = json!({ "selector": { "app": "web" }, "clusterIPs": [ip], "ports": [{ "port": 9000 }] });
        let service =
            from_value(json!({ "metadata": { "name": "front", "namespace": "shop" }, "spec": spec }));
        let pod = mesh_pod(&json!({ "redirect": {} }), None);
        Services::new(&install(), [service.unwrap()]).undialable(
            &pod,
            &decode(of_services),
            &decode(of_proxies),
        )
    };
    let direct = |name| {
        [json!({ "metadata": { "name": name }, "spec": { "transparentProxy": { "dialedDirectly": true } } })]
    };
    assert_says(
        &findings("None", &direct("other"), &[]),
        &["Warning", "shop/front", "ServiceDefaults front"],
    );
    assert!(findings("None", &direct("front"), &[]).is_empty());
    assert!(findings("None", &[], &direct("global")).is_empty());
    assert!(findings("10.96.0.7", &[], &[]).is_empty());
}

#[test]
fn a_service_that_selects_only_some_instances_is_a_warning() {
    let pods = ["blue", "green"].map(|colour| {
        let mut pod = mesh_pod(&json!({ "redirect": {} }), None);
        pod.metadata.name = Some(colour.to_owned());
        pod.metadata.labels.get_or_insert_default().insert("colour".to_owned(), colour.to_owned());
        pod
    });
    let findings = |install: &Install, selector: Value| {
        let spec = json!({ "selector": selector, "clusterIPs": ["10.96.0.7"] });
        let service =
            from_value(json!({ "metadata": { "name": "front", "namespace": "shop" }, "spec": spec }));
        Services::new(install, [service.unwrap()]).partial_selectors(&pods)
    };
    let acls = Install { login: Some(Default::default()), ..install() };
    assert_says(&findings(&acls, json!({ "colour": "blue" })), &["Service front does not select pod green"]);
    assert!(findings(&acls, json!({ "app": "web" })).is_empty());
    // Without ACLs the pods register under different service names, so selecting only one of them causes no warning.
    assert!(findings(&install(), json!({ "colour": "blue" })).is_empty());
}

#[test]
fn a_pod_with_another_ca_or_a_lasting_outage_is_an_error() {
    let pem = |body: &str| format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n");
    let pod = mesh_pod(&json!({ "caPem": pem("b2\nxk") }), None);
    let findings = |state: Option<State>, current: &str| -> Vec<Finding> {
        sidecars::Sidecar::new(&pod, &sidecars::settings(&pod).next().unwrap(), None)
            .problems(state.as_ref(), Some(&fingerprints(current)))
            .into_iter()
            .map(|(_, finding)| finding)
            .collect()
    };
    let trusting = |body| State { ca_fingerprints: Some(fingerprints(&pem(body))), ..State::default() };
    let of =
        |current: String| findings(Some(trusting("bmV3")), &current).first().map(|finding| finding.severity);
    assert_eq!(of(pem("bm\r\nV3\r")), None);
    assert_eq!(of(pem("b2xk")), Some(Severity::Error));
    assert_eq!(of(pem("bmV3") + &pem("b2xk")), Some(Severity::Warning));
    let system = || State { ca_fingerprints: Some([].into()), ..State::default() };
    assert!(findings(Some(system()), &pem("bmV3")).is_empty());
    let unreadable = State { ca_fingerprints: None, ..system() };
    assert_says(&findings(Some(unreadable), &pem("bmV3")), &["Error", "cannot read"]);

    // A sidecar of an older version keeps the CA certificate that its pod was created with.
    assert_eq!(findings(None, &pem("b2xk")).len(), 1);
    assert_says(&findings(None, &pem("bmV3")), &["older version", "CA certificate is out of date"]);

    let after = |seconds| {
        let outage = Some(Outage { seconds, error: Some("refused".to_owned()), cause: Cause::Unreachable });
        findings(Some(State { outage, ..system() }), "")
    };
    assert_says(&after(2), &["Warning", "for 2 s", "refused"]);
    assert_says(&after(60), &["Error", "Pod shop/web"]);
}

#[test]
fn an_outage_has_the_reason_and_remedy_of_its_cause() {
    let pod = mesh_pod(&json!({}), None);
    let said = |cause: Value, outdated: Option<&Finding>| {
        let mut state = json!({ "outage": { "seconds": 60 }, "caFingerprints": [] });
        json_patch::merge(&mut state, &json!({ "outage": { "cause": cause } }));
        let sidecar = sidecars::Sidecar::new(&pod, &sidecars::settings(&pod).next().unwrap(), outdated);
        let (reason, finding) = sidecar.problems(Some(&from_value(state).unwrap()), None).remove(0);
        format!("{reason:?} {}", finding.remedy)
    };
    for (cause, start) in [
        (Value::Null, "Disconnected Check that the servers"),
        (json!("of-a-newer-sidecar"), "Disconnected Check that the servers"),
        (json!("login"), "Disconnected After a restore"),
        (json!("login-refused"), "Disconnected Check that the pod's ServiceAccount"),
        (json!("unregistered"), "ConfigStale The connect-injector"),
        (json!("denied"), "ConfigStale Restore the binding rule"),
        (json!("unconfigured"), "ConfigStale Run `praetor doctor`"),
        (json!("rejected"), "ConfigRejected Correct"),
    ] {
        assert!(said(cause.clone(), None).starts_with(start), "{}", said(cause, None));
        assert!(said(cause, Some(&Finding::error("", "", ""))).contains(" Recreate the pod"));
    }
    let pending = Finding::warning("", "", "");
    assert!(said(json!("login"), Some(&pending)).contains(" Recreate the pod"));
    assert!(said(Value::Null, Some(&pending)).contains("Check that the servers"));
}

/// Returns the verdict for a mesh pod with this spec, checked together with one other object of the core API group.
fn verdict(annotations: &[(&str, &str)], spec: &Value, kind: &str, other: Value) -> manifests::Verdict {
    let mut pod = pod(
        &json!({ "metadata": { "labels": { "app": "web" }, "annotations": { INJECT: "true" } }, "spec": spec }),
    );
    let all = annotations.iter().chain(&[("connect-service-port", "80")]);
    pod.metadata
        .annotations
        .get_or_insert_default()
        .extend(all.map(|(name, value)| (key(name), (*value).to_owned())));
    let other = json!({ "apiVersion": "v1", "kind": kind, "metadata": { "name": "web" }, "spec": other });
    let mut objects = Vec::new();
    manifests::collect(json!({ "kind": "List", "items": [pod, other] }), "shop", &mut objects).unwrap();
    manifests::check(&install(), &objects).unwrap().remove(0)
}

#[test]
fn a_pod_field_that_changes_its_meaning_is_a_warning_until_its_remedy_is_applied() {
    let waits =
        json!({ "initContainers": [{ "name": "db", "args": ["until /bin/nc -z db 5432; do :; done"] }] });
    let app = |field: &str, value: Value| json!({ "containers": [{ "name": "web", field: value }] });
    let limits = vec![("sidecar-proxy-cpu-limit", "100m"), ("sidecar-proxy-memory-limit", "64Mi")];
    for (spec, text, remedy) in [
        (waits.clone(), "passes at once", vec![("sidecar-before-init-containers", "false")]),
        (waits, "passes at once", vec![("sidecar-before-init-containers", "true")]),
        (app("resources", json!({ "limits": { "cpu": 1, "memory": "1Gi" } })), "Burstable", limits),
        (
            app("ports", json!([{ "containerPort": 80, "hostPort": 81 }])),
            "hostPort 81",
            vec![("transparent-proxy-exclude-inbound-ports", "80")],
        ),
        (
            app("securityContext", json!({ "runAsUser": 5996 })),
            "5996",
            vec![("transparent-proxy-exclude-uids", "5996")],
        ),
        (json!({ "os": { "name": "windows" } }), "Linux", vec![("connect-inject", "false")]),
    ] {
        let warnings = verdict(&[], &spec, "ConfigMap", json!({})).warnings;
        assert!(matches!(&warnings[..], [one] if one.contains(text)), "{warnings:?}");
        assert_eq!(verdict(&remedy, &spec, "ConfigMap", json!({})).warnings, [""; 0]);
    }
    let syncs = json!({ "initContainers": [{ "name": "copy", "args": ["rsync -nc a b"] }] });
    assert_eq!(verdict(&[], &syncs, "ConfigMap", json!({})).warnings, [""; 0]);
}

#[test]
fn a_service_field_of_kube_proxy_is_a_warning_if_calls_use_the_mesh() {
    for (field, value) in [
        ("internalTrafficPolicy", json!("Local")),
        ("sessionAffinity", json!("ClientIP")),
        ("trafficDistribution", json!("PreferClose")),
        ("publishNotReadyAddresses", json!(true)),
        ("externalIPs", json!(["192.0.2.7"])),
    ] {
        let warnings = |redirected, ip: &str| {
            let spec = json!({ "selector": { "app": "web" }, "ports": [{ "port": 80 }], "clusterIP": ip, field: value });
            verdict(&[("transparent-proxy", redirected)], &json!({}), "Service", spec).warnings.concat()
        };
        assert!(warnings("true", "").contains(field), "{field}");
        assert_eq!([warnings("false", ""), warnings("true", "None")], ["", ""]);
    }
}

#[test]
fn a_pod_that_fits_only_without_its_sidecar_is_refused() {
    let range = json!({ "limits": [{ "type": "Container", "default": { "memory": "1Gi" } }, { "type": "Pod", "max": { "memory": "1.5Gi" } }] });
    let of =
        |limit| verdict(&[("sidecar-proxy-memory-limit", limit)], &json!({}), "LimitRange", range.clone());
    assert_eq!([of("").outcome, of("512Mi").outcome], [Outcome::Refused, Outcome::Injected]);
    assert!(of("").detail.contains("total memory breaks a LimitRange's max of 1536Mi"));
}

#[test]
fn a_probe_that_was_not_rewritten_is_a_warning() {
    let of = |port: u16| {
        let mut pod = mesh_pod(&json!({ "redirect": {} }), None);
        pod.spec.as_mut().unwrap().containers[0].readiness_probe =
            from_value(json!({ "grpc": { "port": port } })).ok();
        Services::new(&install(), []).kubelet_requests(&pod)
    };
    assert_says(&of(8080), &["instead of port 8080"]);
    assert!(of(20400).is_empty());
}

#[test]
fn only_servers_without_a_ready_one_are_told_to_recover() {
    for (role, ready, is_told) in [("server", 0, true), ("server", 2, false), ("connect-injector", 0, false)]
    {
        let workload = json!({
            "metadata": { "labels": { "component": role } }, "spec": { "replicas": 3 }, "status": { "readyReplicas": ready },
        });
        let found = release::Component::new("StatefulSet", &workload).finding().unwrap();
        assert_eq!(found.remedy.contains("praetor k8s recover"), is_told, "{role} {ready}");
    }
}
