//! The files in `consul/` are from the data directory of a Consul 1.21.4 agent.

use super::{key, registry};
use crate::{PersistedCheck, PersistedCheckState, PersistedService, Registry};
use std::time::Duration;

fn restored() -> Registry {
    let mut r = registry();
    for file in [include_str!("consul/service.json"), include_str!("consul/sidecar.json")] {
        r.restore_service(PersistedService::from_bytes(file.as_bytes()).unwrap()).unwrap().unwrap();
    }
    for file in [
        include_str!("consul/http.json"),
        include_str!("consul/ttl.json"),
        include_str!("consul/maintenance.json"),
    ] {
        r.restore_check(PersistedCheck::from_bytes(file.as_bytes()).unwrap(), 0).unwrap().unwrap();
    }
    r
}

#[test]
fn registrations_of_consul_are_restored() {
    let r = restored();
    let web = r.persisted_service(&key("web-1")).unwrap();
    assert_eq!((web.token.expose(), web.service.port, web.service.weights.passing), ("root", 80, 3));
    let sidecar = r.persisted_service(&key("web-1-sidecar-proxy")).unwrap();
    assert!(sidecar.is_sidecar && !web.is_sidecar);
    assert_eq!(sidecar.service.proxy.unwrap().upstreams.len(), 1);

    let http = r.persisted_check(&key("service:web-1:2")).unwrap().definition.unwrap();
    assert_eq!((http.method.as_str(), http.interval), ("POST", Duration::from_secs(10)));
    assert_eq!((http.failures_before_critical, http.header.len()), (3, 1));
    let maintenance = r.persisted_check(&key("_node_maintenance")).unwrap();
    assert_eq!((maintenance.check.notes.as_str(), maintenance.definition), ("why", None));
}

#[test]
fn a_ttl_result_of_consul_lasts_until_it_expires() {
    let state = PersistedCheckState::from_bytes(include_bytes!("consul/state.json")).unwrap();
    let mut r = restored();
    assert!(!r.restore_state(&state, 1_798_252_378_000, 0));
    assert!(r.restore_state(&state, 1_798_252_377_000, 0));
    assert_eq!(r.check(&key("service:web-1:1")).unwrap().row.status, "warning");
}

#[test]
fn a_restored_proxy_exposes_restored_checks() {
    let r = restored();
    let paths = r.exposed(&key("web-1"));
    assert_eq!(paths.iter().map(|p| (p.path.as_str(), p.listener_port)).collect::<Vec<_>>(), [("/h", 21500)]);
    assert_eq!(r.probed(&key("service:web-1:2")).unwrap().http, "http://10.0.0.1:21500/h");
}

#[test]
fn other_json_is_no_registration() {
    for text in ["{}", r#"{"Token":"","Service":{},"Check":{}}"#, r#"{"Token":"","Service":{"Port":"x"}}"#] {
        assert!(PersistedService::from_bytes(text.as_bytes()).is_err(), "{text}");
        assert!(PersistedCheck::from_bytes(text.as_bytes()).is_err(), "{text}");
    }
}
