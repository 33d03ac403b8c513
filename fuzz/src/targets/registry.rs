//! An agent's services and checks, and their sync to the catalog.

use crate::{
    fixture::state::{apply, through_log},
    input::parts,
};
use catalog::Store;
use local::{NodeIdentity, ProbeKind, Registry, ScriptPermission, Settings, Source};
use std::time::Duration;
use types::{
    SecretToken, Tenancy,
    command::CommandResponse,
    definition::{CheckDefinition, ServiceDefinition},
    query::{NodeState, Query, QueryResult},
};

fn registry() -> Registry {
    let (name, address) = ("n1".into(), "10.0.0.1".into());
    Registry::new(Settings {
        node: NodeIdentity { name, address, datacenter: "dc1".into(), ..NodeIdentity::default() },
        scripts: ScriptPermission::Files,
        has_os_services: true,
        output_max_size: 4096,
        update_interval: Duration::ZERO,
        discard_output: false,
        sidecar_ports: Some(21000..=21001),
        expose_ports: Some(21500..=21501),
    })
}

fn in_catalog(store: &Store) -> NodeState {
    match catalog::run_query(store, &Query::NodeState { tenancy: Tenancy::default(), node: "n1".into() }, &[])
        .0
    {
        QueryResult::NodeState(state) => state,
        other => unreachable!("{other:?}"),
    }
}

/// Input: service or check definitions in the HTTP API's format. A rejected definition must change nothing, and none may add a script
/// check.
///
/// After one anti-entropy sync, the catalog must hold exactly what the agent accepted.
pub(super) fn http_service(input: &[u8]) {
    let (mut registry, mut store) = (registry(), Store::new());
    let (token, tenancy) = (SecretToken::default(), Tenancy::default);
    for body in parts(input) {
        let revision = registry.revision();
        let result = match (api::request::service_definition(body), api::request::check_definition(body)) {
            (_, Ok(check)) if local::check_request(&check).is_ok() => registry.register_check(
                &CheckDefinition { tenancy: tenancy(), ..check },
                Source::Api,
                &token,
                0,
            ),
            (Ok(service), _) => {
                let service = ServiceDefinition { tenancy: tenancy(), ..service };
                registry.register_service(&service, Source::Api, false, &token, 0)
            }
            _ => continue,
        };
        assert!(result.is_ok() || registry.revision() == revision);
        for kind in registry.checks().filter_map(|(_, check)| ProbeKind::of(check.definition.as_ref()?)) {
            assert!(!matches!(kind, ProbeKind::Script | ProbeKind::Docker));
        }

        registry.compare(&in_catalog(&store));
        for operation in registry.plan() {
            assert_eq!(store.admit(operation.command()), Ok(()));
            let (response, _) = apply(&mut store, &through_log(operation.command().clone()));
            assert!(!matches!(response, CommandResponse::Refused(_)), "{response:?}");
            registry.acknowledge(&operation);
        }
        let left = local::plan(&registry, &in_catalog(&store));
        assert!(left.is_empty(), "{left:?}");
    }
}
