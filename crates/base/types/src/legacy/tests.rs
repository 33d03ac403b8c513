//! Every valid record round-trips through each format that can hold it, and older agents find the packed forms that they expect.

use crate::{
    Opaque, PeerName, SecretToken, Str,
    ca::{AuthorityState, CaConfig, CaProviderState},
    codec::{self, Packed, Unknown},
    command::Command,
    entry::IntentionSource,
    format::{FIRST, FORMAT, TAGGED},
    member::KeyringPool,
    peering::Import,
    prepared::{FailoverTarget, PreparedQuery, QueryService},
    record::{CheckServiceNode, NodeService, PeerMeta, ServiceAddress, ServicePort, ServiceProxy, Upstream},
    service_ports,
};
use proptest::{collection::vec, option, prelude::*, sample::select};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::json;
use std::{fmt::Debug, sync::Arc};

/// Asserts that `value` round-trips in every format from `lowest` on, and needs no higher format.
pub(super) fn is_unchanged_from<T: Serialize + DeserializeOwned + PartialEq + Debug>(lowest: u8, value: &T) {
    for format in lowest..=FORMAT {
        let bytes = codec::encode_as(format, value).unwrap();
        assert_eq!((bytes[0], &codec::decode::<T>(&bytes).unwrap()), (format, value));
    }
}

/// Generates names that could be mistaken for parts of the legacy encodings.
fn name() -> impl Strategy<Value = Str> {
    select(&["", "a", "B", "default", "*", "consul-port", "00000", "é"][..]).prop_map(Str::new)
}

fn ports() -> impl Strategy<Value = Vec<ServicePort>> {
    let port = |(at, (name, port)): (usize, (Str, i64))| ServicePort { name, port, default: at == 0 };
    vec((name(), 1..3i64), 0..4)
        .prop_map(move |all| all.into_iter().enumerate().map(port).collect::<Vec<_>>())
        .prop_shuffle()
}

fn config() -> impl Strategy<Value = Option<Opaque>> {
    let values = vec![
        json!({}),
        json!({ "z": 1.5, "a": { "praetor_destination_port": "nested" } }),
        json!({ "a": "praetor_local_service_ports" }),
        json!({ "praetor_destination_port": "admin", "z": null }),
        json!({ "praetor_local_service_ports": [["http", 1, true]] }),
        json!({ "sni": ["a"], "spiffe_ids": [], "protocol": "tcp" }),
    ];
    option::of(select(values).prop_map(|value| Opaque::from_json(&value)))
}

fn proxy() -> impl Strategy<Value = ServiceProxy> {
    let upstream = (config(), name()).prop_map(|(config, port)| {
        let mut upstream = Upstream { config, ..Upstream::default() };
        upstream.accept_destination_port(&port);
        upstream
    });
    (config(), ports(), vec(upstream, 0..3)).prop_filter_map("refused", |(config, ports, upstreams)| {
        let mut proxy = ServiceProxy { config, upstreams, ..ServiceProxy::default() };
        proxy.accept_local_ports(&ports).ok().map(|()| proxy)
    })
}

fn service() -> impl Strategy<Value = NodeService> {
    let tags = select(&["wan", "consul-port:a:b", "consul-port:00007:x:default", "consul-port:0:y"][..]);
    let tagged = option::of(vec(
        tags.prop_map(|tag| (Str::new(tag), ServiceAddress { address: "h".into(), port: 1 })),
        0..3,
    ));
    (ports(), tagged, option::of(proxy())).prop_filter_map("refused", |(ports, tagged, proxy)| {
        let (tagged_addresses, proxy) = (tagged.map(|all| all.into_iter().collect()), proxy.map(Box::new));
        let mut service = NodeService { tagged_addresses, proxy, ..NodeService::default() };
        service.ports =
            service_ports::accept(ports, &mut service.port, &mut service.tagged_addresses).ok()?;
        Some(service)
    })
}

proptest! {
    #[test]
    fn services(service in service()) {
        is_unchanged_from(FIRST, &service);
        // Client agents persist services as JSON.
        prop_assert_eq!(&serde_json::from_value::<NodeService>(json!(service)).unwrap(), &service);
        is_unchanged_from(TAGGED, &NodeService { unknown: Unknown::field(99, false, b"later"), ..service });
    }

    #[test]
    fn imported_sidecars(service in service(), sni in vec(name(), 0..3), protocol in name()) {
        let peer_meta = Some(Arc::new(PeerMeta { spiffe_ids: sni.clone(), sni, protocol }));
        let sidecar = NodeService { peer_meta, proxy: Some(Box::default()), ..service };
        is_unchanged_from(3, &NodeService { peer: PeerName::new("east"), ..sidecar.clone() });
        let row = CheckServiceNode { node: Arc::default(), service: Arc::new(sidecar), checks: Vec::new() };
        is_unchanged_from(3, &Import { set: vec![row], ..Import::default() });
    }

    #[test]
    fn prepared_queries(own in [name(), name(), name()], targets in vec([name(), name(), name()], 0..3)) {
        let [partition, namespace, peer] = own;
        let mut service = QueryService { partition, namespace, peer, ..QueryService::default() };
        let target = |[partition, namespace, peer]: [Str; 3]| FailoverTarget { partition, namespace, peer, ..Default::default() };
        service.failover.targets = Some(targets.into_iter().map(target).collect());
        let query = PreparedQuery { service, ..PreparedQuery::default() };
        is_unchanged_from(query.format(), &query);
    }

    #[test]
    fn intention_sources(names in [name(), name(), name(), name(), name()], action in select(&["allow", "deny", ""][..])) {
        let [name, namespace, partition, peer, sameness_group] = names;
        let source = IntentionSource { name, namespace, partition, peer, sameness_group, action: action.into(), ..Default::default() };
        is_unchanged_from(2, &source);
    }

    #[test]
    fn ca_secrets(is_vault: bool, secret in name()) {
        let config = CaConfig { provider: if is_vault { "vault" } else { "consul" }.into(), ..CaConfig::default() };
        let state = match is_vault {
            true => CaProviderState { vault_credential: SecretToken::new(secret), ..Default::default() },
            false => CaProviderState { private_key_pem: secret, ..Default::default() },
        };
        let stored = AuthorityState { config: config.clone(), provider: state.clone(), ..Default::default() };
        is_unchanged_from(config.format(), &stored);
        is_unchanged_from(config.format(), &Command::CaSet { expect_index: 1, config, state, roots: Vec::new() });
    }

    #[test]
    fn keyring_pools(partition in option::of(name()), member in name()) {
        is_unchanged_from(FIRST, &KeyringPool { partition, messages: [(member, "failed".into())].into(), ..Default::default() });
    }
}

#[test]
fn older_agents_find_the_forms_that_they_know() {
    let ports = vec![ServicePort { name: "http".into(), port: 80, default: true }];
    let upstreams = vec![Upstream { destination_port: "admin".into(), ..Upstream::default() }];
    let proxy = ServiceProxy { local_ports: ports.clone().into(), upstreams, ..ServiceProxy::default() };
    let service =
        json!(NodeService { ports: ports.into(), proxy: Some(Box::new(proxy)), ..NodeService::default() });
    assert_eq!(
        service["tagged_addresses"],
        json!({ "consul-port:00000:http:default": { "address": "", "port": 80 } })
    );
    assert_eq!(service["proxy"]["config"], r#"{"praetor_local_service_ports":[["http",80,true]]}"#);
    assert_eq!(service["proxy"]["upstreams"][0]["config"], r#"{"praetor_destination_port":"admin"}"#);
    let located = QueryService { partition: "p".into(), peer: "east".into(), ..QueryService::default() };
    assert_eq!(json!(located)["peer"], "p\0\0east");
    let pool = KeyringPool { partition: Some("p".into()), ..KeyringPool::default() };
    assert_eq!(json!(pool)["messages"], json!({ "(partition)": "p" }));
}

#[test]
fn an_older_agent_does_not_read_an_allowed_group_as_local() {
    for (action, is_local) in [("allow", false), ("deny", true)] {
        let (name, sameness_group) = ("web".into(), "all".into());
        let source = IntentionSource { name, sameness_group, action: action.into(), ..Default::default() };
        assert_eq!(source.packed().unwrap_or(source).peer.is_empty(), is_local);
    }
}
