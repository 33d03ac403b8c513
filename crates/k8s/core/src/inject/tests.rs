mod model;

use super::*;
use crate::{
    install::Login,
    sidecar::{PROBES_VARIABLE, VARIABLE},
};
use serde_json::Value;
use std::collections::BTreeMap;

const TOKEN_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The inputs of one admission request. Tests override the defaults.
struct Case {
    install: Install,
    cluster: Cluster,
    namespace: &'static str,
    labels: BTreeMap<String, String>,
    account_service_name: Option<&'static str>,
    quotas: Quotas,
    pod: Value,
}

/// The patched pod as JSON, and the admission warnings.
struct Outcome(Value, Vec<String>);

impl Case {
    fn new(annotations: &[(&str, &str)]) -> Self {
        let annotations: BTreeMap<_, _> =
            annotations.iter().map(|(name, value)| (key(name), value)).collect();
        let resolver =
            "search consul.svc.cluster.local svc.cluster.local\nnameserver 10.0.0.10\noptions ndots:5";
        Self {
            install: Install {
                namespace: "consul".to_owned(),
                full_name: "consul".to_owned(),
                image: "praetor:1".to_owned(),
                domain: "consul".to_owned(),
                servers: Servers { tls: true, ca_file: Some("/ca.pem".to_owned()), ..Servers::default() },
                ..Install::default()
            },
            cluster: Cluster {
                minor_version: 34,
                resolver: Resolver::parse(resolver),
                ca_pem: Some("PEM".to_owned()),
            },
            namespace: "team",
            labels: BTreeMap::new(),
            account_service_name: None,
            quotas: Quotas::default(),
            pod: json!({
                "metadata": { "generateName": "web-", "annotations": annotations },
                "spec": {
                    "serviceAccountName": "web",
                    "containers": [{
                        "name": "app",
                        "ports": [{ "name": "http", "containerPort": 9090 }],
                        "volumeMounts": [{ "name": "token", "mountPath": TOKEN_DIR }],
                    }],
                },
            }),
        }
    }

    fn spec(mut self, spec: Value) -> Self {
        json_patch::merge(&mut self.pod["spec"], &spec);
        self
    }

    fn app(mut self, container: Value) -> Self {
        json_patch::merge(&mut self.pod["spec"]["containers"][0], &container);
        self
    }

    fn values(mut self, connect_inject: Value) -> Self {
        self.install.values = json!({ "connectInject": connect_inject });
        self
    }

    fn label(mut self, key: &str, value: &str) -> Self {
        self.labels.insert(key.to_owned(), value.to_owned());
        self
    }

    fn version(mut self, minor: u32) -> Self {
        self.cluster.minor_version = minor;
        self
    }

    fn acls(mut self) -> Self {
        self.install.login = Some(Login::default());
        self
    }

    fn call<T>(&self, call: impl FnOnce(&Injector, &Target<'_>) -> T) -> T {
        let target = Target {
            pod: &serde_json::from_value(self.pod.clone()).unwrap(),
            namespace: self.namespace,
            namespace_labels: Some(&self.labels),
            account_service_name: self.account_service_name,
            quotas: Some(&self.quotas),
        };
        call(&Injector::new(&self.install).unwrap(), &target)
    }

    fn selected(&self) -> bool {
        self.call(|injector, target| injector.decide(target)).unwrap().inject
    }

    /// Applies the patch as the API server does, and checks that the result can be registered.
    fn admitted(&self) -> Outcome {
        let injection = self.call(|injector, target| injector.inject(target, &self.cluster)).unwrap();
        let mut pod = self.pod.clone();
        json_patch::patch(&mut pod, &injection.patch).unwrap();
        assert_eq!(serde_json::from_value::<Pod>(pod.clone()).unwrap(), injection.pod);
        Workload::from_pod(&injection.pod).unwrap();
        assert_eq!(unknown_keys(&injection.pod), self.call(|_, target| unknown_keys(target.pod)));
        Outcome(pod, injection.warnings)
    }

    fn refused(&self) -> String {
        self.call(|injector, target| injector.inject(target, &self.cluster)).unwrap_err().to_string()
    }
}

impl Outcome {
    fn list(&self, field: &str) -> impl Iterator<Item = &Value> {
        self.0["spec"][field].as_array().into_iter().flatten()
    }

    fn names(&self, field: &str) -> Vec<&str> {
        self.list(field).map(|item| item["name"].as_str().unwrap()).collect()
    }

    fn container(&self, name: &str) -> &Value {
        self.list("containers").chain(self.list("initContainers")).find(|c| c["name"] == name).unwrap()
    }

    fn env(&self, container: &str) -> BTreeMap<&str, &str> {
        let env = self.container(container)["env"].as_array().unwrap().iter();
        env.filter_map(|variable| Some((variable["name"].as_str()?, variable["value"].as_str()?))).collect()
    }

    fn settings(&self, container: &str) -> Settings {
        let env = self.env(container);
        let probes = serde_json::from_str(env.get(PROBES_VARIABLE).unwrap_or(&"[]")).unwrap();
        Settings { probes, ..serde_json::from_str(env[VARIABLE]).unwrap() }
    }

    fn annotation(&self, name: &str) -> &Value {
        &self.0["metadata"]["annotations"][key(name)]
    }

    fn delay(&self, container: &str) -> Option<i64> {
        self.container(container)["lifecycle"]["preStop"]["sleep"]["seconds"].as_i64()
    }

    #[track_caller]
    fn assert_warns(&self, text: &str) {
        assert!(matches!(&self.1[..], [warning] if warning.contains(text)), "{:?}", self.1);
    }
}

#[test]
fn the_first_rule_that_applies_selects_a_pod() {
    let (yes, no) = ([("connect-inject", "true")], [("connect-inject", "false")]);
    assert!(!Case::new(&[]).selected());
    assert!(Case::new(&yes).label("connect-inject", "disabled").selected());
    assert!(Case::new(&[]).label("connect-inject", "enabled").selected());
    assert!(!Case::new(&no).label("connect-inject", "enabled").selected());
    assert!(Case::new(&[]).values(json!({ "default": true })).selected());
    assert!(
        !Case::new(&[]).values(json!({ "default": true })).label("connect-inject", "disabled").selected()
    );
    assert!(!Case::new(&yes).values(json!({ "k8sDenyNamespaces": ["team"] })).selected());
    assert!(!Case::new(&yes).values(json!({ "k8sAllowNamespaces": ["other"] })).selected());
    assert!(!Case { namespace: "kube-system", ..Case::new(&yes) }.selected());
    assert!(!Case { pod: Case::new(&yes).admitted().0, ..Case::new(&[]) }.selected());
    assert!(
        Case::new(&[("connect-inject", "yes")]).call(|injector, target| injector.decide(target)).is_err()
    );
}

#[test]
fn a_native_sidecar_starts_before_the_pods_own_containers() {
    let out = Case::new(&[]).spec(json!({ "initContainers": [{ "name": "migrate" }] })).admitted();
    assert_eq!(out.names("initContainers"), [INIT, SIDECAR, "migrate"]);
    assert_eq!(out.names("containers"), ["app"]);
    assert_eq!(out.1, [""; 0]);
    let sidecar = out.container(SIDECAR);
    assert_eq!(sidecar["restartPolicy"], "Always");
    assert_eq!(sidecar["startupProbe"]["httpGet"], json!({ "path": "/ready", "port": 21000 }));
    assert_eq!(sidecar["securityContext"]["runAsUser"], 5995);
    assert_eq!(sidecar["securityContext"]["capabilities"], json!({ "drop": ["ALL"] }));
    assert_eq!(
        out.container(INIT)["securityContext"]["capabilities"]["add"],
        json!(["NET_ADMIN", "NET_RAW"])
    );
    assert_eq!(out.annotation("connect-service-port"), "9090");
    assert_eq!(out.annotation("transparent-proxy-status"), "enabled");
    assert_eq!(out.0["metadata"]["labels"][key(MANAGED_BY)], MANAGER);

    let settings = out.settings(SIDECAR);
    assert_eq!(settings, out.settings(INIT));
    assert_eq!((settings.ca_pem.as_deref(), settings.servers.ca_file), (Some("PEM"), None));
    assert!(settings.redirect.is_some());
    assert!(settings.lifecycle.native && settings.login.is_none());
}

#[test]
fn no_init_container_runs_between_redirection_and_the_proxy() {
    let order = |annotations: &[(&str, &str)], version| {
        let case = Case::new(annotations).version(version);
        let out = case.spec(json!({ "initContainers": [{ "name": "migrate" }] })).admitted();
        [out.names("initContainers").join(" "), out.names("containers").join(" ")].join(" | ")
    };
    assert_eq!(
        order(&[("sidecar-before-init-containers", "false")], 34),
        format!("migrate {INIT} {SIDECAR} | app")
    );
    assert_eq!(order(&[], 28), format!("migrate {INIT} | {SIDECAR} app"));
    assert_eq!(order(&[("enable-consul-dataplane-as-sidecar", "false")], 34), order(&[], 28));
    assert_eq!(
        order(&[("enable-sidecar-proxy-lifecycle", "false")], 28),
        format!("migrate {INIT} | app {SIDECAR}")
    );
    assert_eq!(order(&[("transparent-proxy", "false")], 29), format!("{SIDECAR} migrate | app"));
    assert!(
        Case::new(&[("enable-consul-dataplane-as-sidecar", "true")]).version(28).refused().contains("1.29")
    );
}

#[test]
fn unknown_fields_stay_with_their_container() {
    for version in [28, 34] {
        let spec = json!({ "future": 1, "initContainers": [{ "name": "migrate", "future": 2 }] });
        let case = Case::new(&[("connect-service-upstreams", "api:1234")]).version(version).spec(spec);
        let out = case.app(json!({ "future": 3 })).admitted();
        let holders =
            [&out.0["spec"], out.container("migrate"), out.container("app"), out.container(SIDECAR)];
        assert_eq!(holders.map(|holder| holder["future"].as_i64()), [Some(1), Some(2), Some(3), None]);
    }
}

#[test]
fn the_application_outlives_the_news_of_its_termination() {
    assert_eq!(Case::new(&[]).admitted().delay("app"), Some(5));
    assert_eq!(Case::new(&[]).admitted().delay(SIDECAR), None);
    assert_eq!(
        Case::new(&[("enable-consul-dataplane-as-sidecar", "false")]).admitted().delay(SIDECAR),
        Some(5)
    );
    assert_eq!(Case::new(&[("app-shutdown-delay-seconds", "9")]).admitted().delay("app"), Some(9));
    assert_eq!(
        Case::new(&[]).spec(json!({ "terminationGracePeriodSeconds": 4 })).admitted().delay("app"),
        Some(2)
    );
    for case in [
        Case::new(&[("app-shutdown-delay-seconds", "0")]),
        Case::new(&[])
            .values(json!({ "sidecarProxy": { "lifecycle": { "defaultAppShutdownDelaySeconds": 0 } } })),
        Case::new(&[]).version(29),
        Case::new(&[]).spec(json!({ "restartPolicy": "Never" })),
        Case::new(&[]).spec(json!({ "terminationGracePeriodSeconds": 0 })),
        Case::new(&[]).app(json!({ "lifecycle": { "preStop": { "exec": { "command": ["stop"] } } } })),
    ] {
        assert_eq!(case.admitted().delay("app"), None);
    }
    Case::new(&[])
        .version(28)
        .spec(json!({ "restartPolicy": "Never" }))
        .admitted()
        .assert_warns("/graceful_shutdown");
}

#[test]
fn upstreams_become_variables() {
    let case =
        Case::new(&[("connect-service-upstreams", "api-v1.team:1234, db:5432, prepared_query:q:1235")]);
    let out = case.app(json!({ "env": [{ "name": "DB_CONNECT_SERVICE_HOST", "value": "mine" }] })).admitted();
    let expected = [
        ("API_V1.TEAM_CONNECT_SERVICE_HOST", "127.0.0.1"),
        ("API_V1.TEAM_CONNECT_SERVICE_PORT", "1234"),
        ("API_V1_TEAM_CONNECT_SERVICE_HOST", "127.0.0.1"),
        ("API_V1_TEAM_CONNECT_SERVICE_PORT", "1234"),
        ("DB_CONNECT_SERVICE_HOST", "mine"),
        ("DB_CONNECT_SERVICE_PORT", "5432"),
    ];
    assert_eq!(out.env("app"), expected.into());
    assert_eq!(out.container("app")["env"].as_array().unwrap().len(), expected.len());
}

#[test]
fn probes_go_through_the_sidecar() {
    let probes = json!({
        "livenessProbe": { "httpGet": { "port": "http", "path": "health?full=1" } },
        "readinessProbe": { "grpc": { "port": 9091 } },
        "startupProbe": { "tcpSocket": { "port": 9090 } },
    });
    let helper = json!({ "name": "helper", "restartPolicy": "Always", "readinessProbe": { "httpGet": { "port": 81 } } });
    let out = Case::new(&[]).app(probes.clone()).spec(json!({ "initContainers": [helper] })).admitted();
    let app = out.container("app");
    assert_eq!(app["livenessProbe"]["httpGet"], json!({ "port": 20300, "path": "health?full=1" }));
    assert_eq!(app["readinessProbe"]["grpc"]["port"], 20400);
    assert_eq!(app["startupProbe"], json!({ "httpGet": { "port": 20500, "path": "/ready" } }));
    let headers = json!([["User-Agent", "kube-probe/1.34"], ["Accept", "*/*"]]);
    let http = |path| json!({ "tls": false, "path": path, "headers": headers });
    assert_eq!(
        json!(out.settings(SIDECAR).probes),
        json!([
            { "listenerPort": 20300, "port": 9090, "timeoutSeconds": 1, "http": http("/health?full=1") },
            { "listenerPort": 20500, "port": 9090, "timeoutSeconds": 1, "http": null },
            { "listenerPort": 20401, "port": 81, "timeoutSeconds": 1, "http": http("/") },
        ])
    );
    assert_eq!(
        serde_json::from_str::<Value>(out.annotation("exposed-paths").as_str().unwrap()).unwrap(),
        json!([
            { "ListenerPort": 20400, "LocalPathPort": 9091, "Path": "/grpc.health.v1.Health/Check", "Protocol": "http2" },
        ])
    );

    let plain = Case::new(&[]).label(&key("transparent-proxy"), "false").app(probes.clone()).admitted();
    assert_eq!(plain.container("app")["livenessProbe"], probes["livenessProbe"]);
    assert!(plain.annotation("exposed-paths").is_null() && plain.0["spec"]["dnsPolicy"].is_null());
}

#[test]
fn the_first_released_image_starts_and_envoy_serves_its_probes() {
    const KNOWN: &str = "servers caPem partition namespace login bearerTokenFile log service position concurrency envoyArgs \
        redirect dnsDomain metrics readyPort lifecycle";
    let probes = json!({
        "livenessProbe": { "httpGet": { "port": "http", "path": "/$health?full=1" } },
        "readinessProbe": { "grpc": { "port": 9091 } },
        "startupProbe": { "tcpSocket": { "port": 9090 } },
    });
    let out = Case::new(&[]).app(probes).admitted();
    for container in [INIT, SIDECAR] {
        let settings: BTreeMap<String, Value> = serde_json::from_str(out.env(container)[VARIABLE]).unwrap();
        assert!(settings.keys().all(|field| KNOWN.split(' ').any(|known| known == field)), "{settings:?}");
        assert_eq!(settings["redirect"]["excludeInboundPorts"], json!(["20300", "20500"]));
    }
    let exposed = |init: Value| {
        let mut pod = out.0.clone();
        pod["spec"]["nodeName"] = json!("n");
        let statuses = json!([{ "name": INIT, "state": init }]);
        pod["status"] =
            json!({ "hostIP": "10.0.0.1", "podIP": "10.1.0.1", "initContainerStatuses": statuses });
        let mut cluster = crate::registration::Cluster::default();
        cluster.set_pod("", Some(crate::registration::KubePod::of(&serde_json::from_value(pod).unwrap())));
        let proxy = json!(cluster.registration("", None).unwrap().unwrap().instances[1].service);
        let paths = proxy["Proxy"]["Expose"]["Paths"].as_array().unwrap().iter();
        Vec::from_iter(
            paths.map(|path| format!("{} {} {}", path["ListenerPort"], path["LocalPathPort"], path["Path"])),
        )
    };
    let grpc = r#"20400 9091 "/grpc.health.v1.Health/Check""#;
    assert_eq!(exposed(json!({ "running": {} })), [grpc]);
    assert_eq!(
        exposed(json!({ "terminated": { "exitCode": 0, "message": r#"{"exposedPorts":[]}"# } })),
        [grpc]
    );
    assert_eq!(
        exposed(json!({ "terminated": { "exitCode": 0 } })),
        [grpc, r#"20300 9090 "/$health""#, r#"20500 21000 "/ready""#]
    );
}

#[test]
fn an_https_probe_keeps_its_request_and_does_not_open_its_port() {
    let headers = json!([{ "name": "accept", "value": "" }, { "name": "User-Agent", "value": "$(A)" }]);
    let request = json!({ "port": 9090, "scheme": "HTTPS", "httpHeaders": headers });
    let https = json!({ "readinessProbe": { "httpGet": request, "timeoutSeconds": 7 } });
    let out = Case::new(&[]).app(https.clone()).admitted();
    assert_eq!(out.container("app")["readinessProbe"]["httpGet"]["scheme"], "HTTP");
    let settings = out.settings(SIDECAR);
    assert_eq!(settings.probes[0].timeout_seconds, 7);
    assert_eq!(
        json!(settings.probes[0].http),
        json!({ "tls": true, "path": "/", "headers": [["User-Agent", "$$(A)"]] })
    );
    assert_eq!(settings.redirect.unwrap().exclude_inbound_ports, ["20400"]);

    let excluded = Case::new(&[("transparent-proxy-exclude-inbound-ports", "9000-9100")]).app(https.clone());
    let out = excluded.admitted();
    assert_eq!(out.1, [""; 0]);
    assert_eq!(out.container("app")["readinessProbe"], https["readinessProbe"]);
    assert_eq!(out.settings(INIT).redirect.unwrap().exclude_inbound_ports, ["9000-9100"]);
}

#[test]
fn a_probe_that_stays_redirected_is_a_warning() {
    let kept = |probe| {
        Case::new(&[("transparent-proxy-overwrite-probes", "false")])
            .app(json!({ "readinessProbe": probe }))
            .admitted()
    };
    kept(json!({ "httpGet": { "port": 9090 } }))
        .assert_warns("the readiness probe of container \"app\" will fail");
    kept(json!({ "tcpSocket": { "port": 9090 } })).assert_warns("will always succeed");
    assert_eq!(kept(json!({ "tcpSocket": { "port": 9090, "host": "db" } })).1, [""; 0]);

    let early = json!({ "name": "early", "restartPolicy": "Always", "startupProbe": { "tcpSocket": { "port": 81 } } });
    let case = Case::new(&[("sidecar-before-init-containers", "false")]);
    let out = case.spec(json!({ "initContainers": [early] })).admitted();
    out.assert_warns("once the sidecar runs");
    assert_eq!(out.container("early"), &early);
}

#[test]
fn dns_settings_are_merged() {
    let own = json!({ "searches": ["example.com"], "options": [{ "name": "ndots", "value": "2" }] });
    let out = Case::new(&[]).spec(json!({ "dnsPolicy": "ClusterFirst", "dnsConfig": own })).admitted();
    assert_eq!(out.0["spec"]["dnsPolicy"], "None");
    assert_eq!(
        out.0["spec"]["dnsConfig"],
        json!({
            "nameservers": ["127.0.0.1", "10.0.0.10"],
            "searches": ["team.svc.cluster.local", "svc.cluster.local", "example.com"],
            "options": [{ "name": "ndots", "value": "2" }],
        })
    );
    assert_eq!(out.settings(SIDECAR).dns_domain.as_deref(), Some("consul"));
    assert_eq!(
        Case::new(&[]).label(&key("consul-dns"), "false").admitted().settings(SIDECAR).dns_domain,
        None
    );
    Case::new(&[("consul-dns", "true"), ("transparent-proxy", "false")]).admitted().assert_warns("no effect");
}

#[test]
fn metrics_follow_the_global_switch_and_merge_from_the_service_port() {
    let mut case = Case::new(&[("enable-metrics-merging", "true")]);
    case.admitted().assert_warns("without enable-metrics=true");
    case.install.values = json!({ "global": { "metrics": { "enabled": true } }, "connectInject": { "metrics": { "defaultEnabled": "-" } } });
    let out = case.admitted();
    assert_eq!(out.0["metadata"]["annotations"]["prometheus.io/port"], "20200");
    let settings = out.settings(SIDECAR);
    assert_eq!(
        settings.metrics.unwrap().merge.map(|merge| (merge.port, merge.local_port)),
        Some((9090, 20100))
    );
}

#[test]
fn annotations_override_chart_values() {
    let out = Case::new(&[
        ("sidecar-proxy-memory-limit", "1Gi"),
        ("envoy-extra-args", "--service-zone 'a b'"),
        ("enable-sidecar-proxy-shutdown-drain-listeners", "false"),
        ("sidecar-proxy-startup-failure-seconds", "45"),
        ("sidecar-proxy-liveness-failure-seconds", "7"),
        ("consul-sidecar-user-volume", r#"[{"name": "certs", "secret": {"secretName": "certs"}}]"#),
        ("consul-sidecar-user-volume-mount", r#"[{"name": "certs", "mountPath": "/certs"}]"#),
        ("connect-inject-mount-volume", "app"),
        ("mesh-proxy", "built-in"),
    ])
    .values(json!({
        "envoyExtraArgs": "-l debug",
        "sidecarProxy": { "concurrency": 4, "resources": { "limits": { "cpu": 0.5, "memory": "1Mi" }, "requests": null } },
    }))
    .admitted();
    let (sidecar, settings) = (out.container(SIDECAR), out.settings(SIDECAR));
    assert_eq!(sidecar["resources"], json!({ "limits": { "cpu": "0.5", "memory": "1Gi" } }));
    assert_eq!(settings.mesh_proxy, MeshProxy::BuiltIn);
    assert_eq!(settings.envoy_args, ["--service-zone", "a b"]);
    assert_eq!((settings.concurrency, settings.lifecycle.drain_listeners), (Some(4), false));
    assert_eq!(sidecar["startupProbe"]["failureThreshold"], 45);
    assert_eq!(sidecar["livenessProbe"]["failureThreshold"], 7);
    assert_eq!(
        out.names("volumes"),
        ["consul-connect-inject-data", "consul-connect-inject-ca-bundle", "certs"]
    );
    assert_eq!(
        out.0["spec"]["volumes"][1]["configMap"],
        json!({ "name": "consul-ca-bundle", "optional": true })
    );
    assert_eq!(sidecar["volumeMounts"][1]["mountPath"], "/consul/ca-bundle");
    assert_eq!(sidecar["volumeMounts"][2]["mountPath"], "/certs");
    assert_eq!(out.container("app")["volumeMounts"][1]["mountPath"], "/consul/connect-inject");
}

#[test]
fn a_bad_chart_value_is_named() {
    let error = |values| Injector::new(&Case::new(&[]).values(values).install).unwrap_err().to_string();
    assert!(
        error(json!({ "metrics": { "defaultEnabled": "yes" } }))
            .contains("connectInject.metrics.defaultEnabled")
    );
    let resources = json!({ "sidecarProxy": { "resources": { "limits": { "cpu": "lots" } } } });
    assert!(error(resources).contains("connectInject.sidecarProxy.resources.limits.cpu"));
}

#[test]
fn a_bad_annotation_is_refused_by_key_and_item() {
    for (name, value, item) in [
        ("connect-service", "a b", "a b"),
        ("connect-service-port", "grpc", "grpc"),
        ("connect-service-upstreams", "a:1, b", "\"b\""),
        ("connect-service-upstreams", "a:19000", "admin"),
        ("proxy-config-map", "[]", "object"),
        ("transparent-proxy", "on", "\"on\""),
        ("transparent-proxy-exclude-inbound-ports", "80,9:1", "9:1"),
        ("transparent-proxy-exclude-outbound-ports", "0", "\"0\""),
        ("transparent-proxy-exclude-outbound-cidrs", "10.0.0.0/33", "/33"),
        ("transparent-proxy-exclude-uids", "root", "root"),
        ("sidecar-proxy-cpu-limit", "1 core", "1 core"),
        ("sidecar-proxy-memory-request", "Mi", "Mi"),
        ("consul-envoy-proxy-concurrency", "-1", "-1"),
        ("mesh-proxy", "builtin", "built-in"),
        ("envoy-extra-args", "-l 'debug", "quote"),
        ("consul-sidecar-user-volume", r#"[{"name": "a", "configmap": {}}]"#, "/configmap"),
        ("consul-sidecar-user-volume-mount", r#"[{"name": "a"}]"#, "/mountPath"),
        ("consul-sidecar-user-volume-mount", r#"[{"name": "a", "mountPath": "/a"}]"#, "\"a\""),
        ("connect-inject-mount-volume", "app,other", "other"),
        ("prometheus-scrape-port", "80", "80"),
        ("prometheus-scrape-path", "metrics", "\"metrics\""),
        ("sidecar-probe-period-seconds", "0", "0"),
        ("app-shutdown-delay-seconds", "30", "terminationGracePeriodSeconds"),
    ] {
        let error = Case::new(&[(name, value)]).refused();
        assert!(error.starts_with(&format!("{}: ", key(name))) && error.contains(item), "{error}");
    }
    assert!(Case::new(&[("prometheus-cert-file", "/c")]).refused().contains("prometheus-key-file: missing"));
}

#[test]
fn a_spec_that_defeats_the_proxy_is_refused() {
    let refused = |spec| Case::new(&[]).spec(spec).refused();
    assert!(refused(json!({ "securityContext": { "runAsUser": 5995 } })).contains("runAsUser 5995"));
    assert!(refused(json!({ "hostNetwork": true })).contains("hostNetwork"));
    assert!(refused(json!({ "initContainers": [{ "name": INIT }] })).contains("reserved"));
    assert!(refused(json!({ "containers": [] })).contains("no containers"));
}

#[test]
fn an_unknown_key_is_a_warning() {
    Case::new(&[("connect-service-upstream", "a:1")])
        .admitted()
        .assert_warns("did you mean connect-service-upstreams?");
    Case::new(&[("zebra", "1"), ("service-meta-a", "b")]).admitted().assert_warns("zebra has no effect");
}

#[test]
fn with_acls_the_service_account_must_match() {
    let mut case = Case::new(&[("connect-service", "web")]).acls();
    case.install.namespaces = NamespaceMapping::Single("k8s".to_owned());
    let out = case.admitted();
    let login = out.settings(SIDECAR).login.unwrap();
    assert_eq!((&*login.method, login.namespace.as_deref()), ("consul-k8s-auth-method", Some("k8s")));
    assert_eq!(out.container(INIT)["volumeMounts"][1], json!({ "name": "token", "mountPath": TOKEN_DIR }));
    assert_eq!(out.annotation("consul-namespace"), "k8s");

    let other = || Case::new(&[("connect-service", "api")]).acls();
    assert!(other().refused().contains(r#"is "api", but the ServiceAccount "web""#));
    Case { account_service_name: Some("api"), ..other() }.admitted();
    let annotated =
        |name, annotations| Case { account_service_name: Some(name), ..Case::new(annotations).acls() };
    assert_eq!(annotated("api", &[]).admitted().annotation("connect-service"), "api");
    assert!(annotated("api", &[("connect-service", "web")]).refused().contains(r#"as the service "api""#));
    assert!(annotated("api,db", &[]).refused().contains("not a service name"));
    other().values(json!({ "checkServiceAccount": false })).admitted();

    let default = || Case::new(&[]).acls().spec(json!({ "serviceAccountName": "default" }));
    assert!(default().refused().contains("\"default\" cannot log in"));
    default().values(json!({ "aclBindingRuleSelector": "" })).admitted();

    let manifest = || Case::new(&[]).acls().app(json!({ "volumeMounts": null }));
    assert!(manifest().refused().contains("automountServiceAccountToken"));
    let previewed =
        |case: Case| case.call(|injector, target| injector.preview(target, &case.cluster)).is_ok();
    assert!(previewed(manifest()));
    assert!(!previewed(manifest().spec(json!({ "automountServiceAccountToken": false }))));
}

#[test]
fn a_multi_port_pod_gets_a_sidecar_for_each_service() {
    let services = [("connect-service", "web,web-admin"), ("connect-service-port", "http,9091")];
    assert!(Case::new(&services).refused().contains("multi-port"));
    let out = Case::new(&services).acls().label(&key("transparent-proxy"), "false").admitted();
    assert_eq!(out.names("initContainers"), ["consul-dataplane-web", "consul-dataplane-web-admin"]);
    let second = out.settings("consul-dataplane-web-admin");
    assert_eq!((second.service.as_deref(), second.position), (Some("web-admin"), 1));
    assert_eq!((second.ready_port, second.lifecycle.port), (Some(21001), 20601));
    assert_eq!(second.bearer_token_file.as_deref(), Some("/consul/serviceaccount-web-admin/token"));
    assert_eq!(out.settings("consul-dataplane-web").bearer_token_file, None);
    assert_eq!(out.0["spec"]["volumes"][1]["secret"]["secretName"], "web-admin");
}

#[test]
fn a_name_that_cannot_log_in_is_refused() {
    let dotted = || Case::new(&[]).spec(json!({ "serviceAccountName": "billing.v2" }));
    dotted().admitted();
    assert!(dotted().acls().refused().ends_with("service-name=billing-v2"));
    dotted().acls().values(json!({ "checkServiceAccount": false })).admitted();
    let annotated = |name| Case { account_service_name: Some(name), ..dotted().acls() };
    annotated("billing_v2").admitted();
    for name in ["Billing", "billing.", "_billing"] {
        assert!(annotated(name).refused().ends_with("service-name=billing"), "{name}");
    }
    assert!(
        Case::new(&[("connect-service", "web.v2")]).acls().refused().ends_with("connect-service to \"web\"")
    );
    let several = [
        ("connect-service", "web,web.admin"),
        ("connect-service-port", "1,2"),
        ("transparent-proxy", "false"),
    ];
    assert!(Case::new(&several).acls().refused().contains("log in as \"web.admin\""));

    let mut long = Case::new(&[]);
    long.install.namespaces = NamespaceMapping::Mirror { prefix: "k".repeat(63) };
    assert!(long.refused().contains("connectInject.consulNamespaces"));
}

#[test]
fn a_copy_of_a_mesh_pod_is_registered_unready_or_refused_with_a_remedy() {
    let mut pod: Pod = serde_json::from_value(Case::new(&[]).admitted().0).unwrap();
    assert!(admit_copy(&pod).unwrap().is_none() && !is_copy(&pod));
    let labels = pod.metadata.labels.take();
    let mut patched = json!(pod);
    json_patch::patch(&mut patched, &admit_copy(&pod).unwrap().unwrap().patch).unwrap();
    let copy: Pod = serde_json::from_value(patched).unwrap();
    assert!(is_copy(&copy) && copy.metadata.labels == labels);
    assert!(admit_copy(&copy).unwrap().is_none());
    pod.metadata.annotations = None;
    assert!(admit_copy(&pod).unwrap_err().to_string().contains("--keep-annotations"));
}

#[test]
fn injected_containers_get_only_what_a_quota_demands() {
    let both = json!({ "cpu": "1", "memory": "1Gi" });
    let own = json!({ "resources": { "requests": both, "limits": both } });
    let admitted = |case: Case, hard: Value, range: Value| {
        let quotas = Quotas {
            quotas: serde_json::from_value(json!([{ "spec": { "hard": hard } }])).unwrap(),
            ranges: serde_json::from_value(json!([{ "spec": { "limits": [range] } }])).unwrap(),
        };
        Case { quotas, ..case }.admitted()
    };
    let sidecar = |case, hard, range| admitted(case, hard, range).container(SIDECAR)["resources"].clone();
    let (case, none) = (|| Case::new(&[]).app(own.clone()), || json!({ "type": "Pod" }));
    let limits = || json!({ "limits.cpu": "9", "limits.memory": "9Gi" });

    let out = admitted(case(), limits(), none());
    assert_eq!(out.container(INIT)["resources"]["limits"], json!({ "cpu": "500m", "memory": "150Mi" }));
    assert_eq!(
        out.container(SIDECAR)["resources"],
        json!({ "requests": { "cpu": "50m", "memory": "64Mi" }, "limits": { "cpu": "500m", "memory": "256Mi" } })
    );
    assert_eq!(sidecar(case(), json!({ "cpu": "9" }), none()), json!({ "requests": { "cpu": "50m" } }));
    assert_eq!(sidecar(case(), json!({ "pods": "9" }), none()), json!({}));
    assert_eq!(sidecar(Case::new(&[]), limits(), none()), json!({}));
    assert_eq!(sidecar(case(), limits(), json!({ "type": "Container", "default": both })), json!({}));
    let large = Case::new(&[("sidecar-proxy-cpu-request", "0.6")]).app(own.clone());
    let range = json!({ "type": "Container", "defaultRequest": { "memory": "1Gi" } });
    assert_eq!(sidecar(large, limits(), range)["limits"], json!({ "cpu": "600m", "memory": "1Gi" }));
}

#[test]
fn with_the_cni_plugin_the_init_container_is_unprivileged() {
    let case = || Case::new(&[]).values(json!({ "cni": { "enabled": true } }));
    let out = case().admitted();
    let mut expected = out.container(SIDECAR)["securityContext"].clone();
    json_patch::merge(&mut expected, &json!({ "runAsUser": 5996, "runAsGroup": 5996 }));
    assert_eq!(out.container(INIT)["securityContext"], expected);
    assert!(out.settings(INIT).cni);
    assert!(case().spec(json!({ "hostUsers": false })).refused().contains("hostUsers"));
    // `cni` must be omitted when it is off, because older images reject unknown settings.
    assert!(!Case::new(&[]).admitted().env(INIT)[VARIABLE].contains("cni"));
}

#[test]
fn the_application_and_the_sidecar_keep_their_grace_periods() {
    const GRACE: &str = "sidecar-proxy-lifecycle-shutdown-grace-period-seconds";
    let periods = |case: Case| {
        let out = case.spec(json!({ "terminationGracePeriodSeconds": 40 })).admitted();
        (
            out.0["spec"]["terminationGracePeriodSeconds"].as_i64().unwrap(),
            out.settings(SIDECAR).lifecycle.shutdown_grace_seconds,
        )
    };
    assert_eq!(periods(Case::new(&[])), (45, 1));
    for (grace, warnings) in [(40, 1), (30, 0), (1, 0)] {
        let mut bare = Case::new(&[]).spec(json!({ "terminationGracePeriodSeconds": grace }));
        bare.pod["metadata"] = json!({ "name": "web" });
        let Outcome(pod, all) = bare.admitted();
        assert_eq!(pod["spec"]["terminationGracePeriodSeconds"], grace);
        assert_eq!(all.iter().filter(|text| text.contains("preStop sleep takes 5 s")).count(), warnings);
    }
    assert_eq!(periods(Case::new(&[]).version(28)), (40, 30));
    assert_eq!(periods(Case::new(&[("app-shutdown-delay-seconds", "9"), (GRACE, "30")])), (40, 30));
    let chart = json!({ "sidecarProxy": { "lifecycle": { "defaultShutdownGracePeriodSeconds": 20 } } });
    let hook = json!({ "lifecycle": { "preStop": { "exec": {} } } });
    assert_eq!(periods(Case::new(&[]).values(chart).app(hook)), (40, 20));
    Case::new(&[(GRACE, "60")]).admitted().assert_warns("cut short");
}

#[test]
fn containers_of_a_later_webhook_are_adapted_as_if_the_pod_had_them() {
    let probes = json!({ "livenessProbe": { "httpGet": { "port": 81, "path": "/$a" } }, "readinessProbe": { "grpc": { "port": 82 } } });
    let add = |pod: &mut Value| {
        let mut agent = probes.clone();
        agent["name"] = json!("agent");
        pod["spec"]["containers"].as_array_mut().unwrap().push(agent);
        pod["spec"]["initContainers"].as_array_mut().unwrap().push(json!({ "name": "fetch", "future": 1 }));
    };
    let adapt =
        |case: &Case| case.call(|injector, target| injector.adapt_added(target, &case.cluster)).unwrap();
    for (native, redirected) in [("true", "true"), ("false", "true"), ("true", "false")] {
        let annotations = [
            ("enable-consul-dataplane-as-sidecar", native),
            ("transparent-proxy", redirected),
            ("connect-service-upstreams", "api:1234"),
        ];
        let case = || Case::new(&annotations).app(probes.clone()).spec(json!({ "initContainers": [] }));
        let mut early = case();
        add(&mut early.pod);
        let mut late = Case { pod: case().admitted().0, ..case() };
        assert!(adapt(&late).is_none());
        add(&mut late.pod);

        let unrecorded = late.pod.to_string().replace("PRAETOR_INJECTOR", "OTHER");
        assert!(adapt(&Case { pod: unrecorded.parse().unwrap(), ..case() }).is_none());
        let patch = adapt(&late).unwrap().patch;
        json_patch::patch(&mut late.pod, &patch).unwrap();
        assert_eq!(late.pod, early.admitted().0);
        assert!(adapt(&late).is_none());
    }
}
