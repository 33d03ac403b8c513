use super::*;
use mesh::bootstrap::{Prometheus, XdsAddress};
use proxy_plan::ClientAuth;
use serde_json::json;
use service_config::settings::Settings;

/// A bootstrap with every generated listener, as `connect envoy` writes it.
pub(crate) fn document() -> Json {
    let config = json!({
        "envoy_prometheus_bind_addr": "0.0.0.0:9102",
        "envoy_stats_bind_addr": "127.0.0.1:9103",
        "envoy_stats_tags": ["team=a"],
        "envoy_statsd_url": "udp://127.0.0.1:8125",
        "envoy_extra_static_listeners_json": r#"{"name": "own"}"#,
    });
    let bootstrap = mesh::bootstrap::Bootstrap {
        id: "web-proxy",
        service: "web",
        node: "n1",
        namespace: "shop",
        partition: "default",
        datacenter: "dc1",
        admin: ([127, 0, 0, 2], 19001).into(),
        admin_log: "/dev/null",
        logs: None,
        xds: XdsAddress::Socket("alloc/tmp/consul_grpc.sock".to_owned()),
        ca_pem: Some("agent CA".to_owned()),
        token: "s3cr3t",
        config: Settings::of(Some(config)),
        traces_by_listener: true,
        deprecated_tags: true,
        ready: Some(([127, 0, 0, 1], 8443).into()),
        prometheus: Prometheus {
            path: "/m",
            backend: Some(20100),
            tls: Some(("scraper CA".into(), "c", "k")),
        },
        env: &|_| None,
    };
    bootstrap.document().unwrap()
}

#[test]
fn a_generated_bootstrap_is_read() {
    let text = format!("\u{feff}{:#}", document()).replace('\n', "\r\n");
    let read = Bootstrap::parse(&text).unwrap();
    let xds = &read.xds;
    assert_eq!((&*xds.id, &*xds.metadata["namespace"], xds.token.expose()), ("web-proxy", "shop", "s3cr3t"));
    assert_eq!(xds.address.to_string(), "alloc/tmp/consul_grpc.sock");
    assert_eq!((xds.ca_pem.as_deref(), read.admin), (Some("agent CA"), "127.0.0.2:19001".parse().ok()));
    assert_eq!((&*read.tags.fixed["team"], read.tags.deprecated), ("a", true));
    assert_eq!(read.ignored, ["stats_sinks", "the static listener \"own\""]);
    assert_eq!(
        read.resources.iter().map(Resource::key).collect::<Vec<_>>().join(" "),
        "listener/envoy_prometheus_metrics_listener listener/envoy_metrics_listener listener/envoy_ready_listener \
         cluster/prometheus_backend cluster/self_admin"
    );
    let Resource::Listener(metrics) = &read.resources[0] else { panic!("{read:?}") };
    let clients = &metrics.chains[0].tls.as_ref().unwrap().clients;
    assert_eq!(
        *clients,
        ClientAuth::Ca { roots: "scraper CA".into(), optional: true, accept_untrusted: false }
    );
    assert!(!format!("{read:?}").contains("s3cr3t"));
}

#[test]
fn restrictions_that_a_script_added_are_never_skipped() {
    let mut edited = document();
    let context = &mut edited["static_resources"]["clusters"][0]["transport_socket"]["typed_config"];
    context["common_tls_context"]["validation_context"]["match_typed_subject_alt_names"] = json!([]);
    assert!(matches!(Bootstrap::read(&edited), Err(BootstrapError::Unsupported(_))));

    let mut edited = document();
    let manager = &mut edited["static_resources"]["listeners"][1]["filter_chains"][0]["filters"][0];
    manager["typedConfig"]["http_filters"].as_array_mut().unwrap().insert(0, json!({ "name": "rbac" }));
    let read = Bootstrap::read(&edited).unwrap();
    assert!(read.resources.iter().all(|resource| resource.key() != "listener/envoy_metrics_listener"));
}

#[test]
fn other_documents_are_refused() {
    for text in ["node: {}", "[]", "7", r#"{"node": {"id": "a"}, "static_resources": 1}"#] {
        assert!(Bootstrap::parse(text).is_err(), "{text}");
    }
}
