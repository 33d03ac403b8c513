//! Routing by SNI.

use super::*;
use crate::{
    overrides::Overrides,
    routes::{Route, Routes},
};
use proptest::prelude::*;
use proxy_core::connection::Connection;

const TRUST: &str = "11111111-2222-3333-4444-555555555555.consul";

fn host_port(host: &str, port: u16) -> HostPort {
    HostPort { host: host.to_owned(), port }
}

fn gateway(host: &str, serves_servers: bool) -> RemoteGateway {
    RemoteGateway { host_port: host_port(host, 443), serves_servers }
}

fn inputs() -> RoutingInputs {
    let web = Endpoints {
        whole: vec![host_port("10.0.0.7", 21000), host_port("10.0.0.8", 21000)],
        subsets: [("v2".to_owned(), vec![host_port("10.0.0.8", 21000)])].into(),
    };
    RoutingInputs {
        datacenter: "DC1".to_owned(),
        domain: "consul".to_owned(),
        trust_domain: Some(TRUST.to_owned()),
        expose_servers: true,
        own: BTreeSet::new(),
        servers: vec![
            Server { node: "Alpha".to_owned(), host_port: host_port("10.0.0.1", 8300) },
            Server { node: "beta".to_owned(), host_port: host_port("10.0.0.2", 8300) },
        ],
        remote: [
            ("dc2".to_owned(), vec![gateway("198.51.100.2", true), gateway("old.example", false)]),
            ("dc3".to_owned(), vec![gateway("198.51.100.3", false)]),
            ("dc1".to_owned(), vec![gateway("198.51.100.1", true)]),
        ]
        .into(),
        services: [("Web".to_owned(), web), ("none".to_owned(), Endpoints::default())].into(),
        peering: Peering::default(),
    }
}

/// The handler that the proxy selects for an SNI.
pub(crate) fn handler(table: &Table, name: &str) -> Option<Handler> {
    let Resource::Listener(listener) = table.plans().pop()? else { return None };
    let connection =
        Connection { server_name: Some(name.into()), looks_like_tls: true, ..Connection::default() };
    Some(listener.chains[connection.select(&listener)?].handler.clone())
}

pub(crate) fn find(table: &Table, name: &str) -> Option<Route> {
    let Handler::Tcp(tcp) = handler(table, name)? else { return None };
    Routes::of(&table.plans()).by_cluster.remove(tcp.cluster.as_deref().unwrap_or(name))
}

pub(crate) fn lead(table: &Table, name: &str) -> Option<(Kind, Vec<String>)> {
    find(table, name)
        .map(|route| (route.kind, route.backends.iter().map(|(host, _)| host.to_string()).collect()))
}

#[test]
fn each_form_of_name_has_its_route() {
    let table = Table::new(&inputs());
    let td = TRUST;
    for (name, kind, hosts) in [
        (format!("x.default.dc2.internal.{td}"), Kind::RemoteService, &["198.51.100.2", "old.example"][..]),
        (format!("v1.x.default.dc2.internal.{td}"), Kind::RemoteService, &["198.51.100.2", "old.example"]),
        ("n.server.dc2.consul".to_owned(), Kind::RemoteServer, &["198.51.100.2"]),
        ("a.b.server.dc3.consul".to_owned(), Kind::RemoteServer, &["198.51.100.3"]),
        ("server.dc2.consul".to_owned(), Kind::RemoteServer, &["198.51.100.2"]),
        ("alpha.server.dc1.consul".to_owned(), Kind::LocalServer, &["10.0.0.1"]),
        ("server.dc1.consul".to_owned(), Kind::LocalServer, &["10.0.0.1", "10.0.0.2"]),
        (format!("web.default.dc1.internal.{td}"), Kind::LocalService, &["10.0.0.7", "10.0.0.8"]),
        (format!("v2.web.default.dc1.internal.{td}"), Kind::LocalService, &["10.0.0.8"]),
        (format!("none.default.dc1.internal.{td}"), Kind::LocalService, &[]),
    ] {
        let hosts = hosts.iter().map(|h| (*h).to_owned()).collect();
        assert_eq!(lead(&table, &name), Some((kind, hosts)), "{name}");
    }
    for unknown in [
        "",
        ".",
        "consul",
        "gamma.server.dc1.consul",
        "x.alpha.server.dc1.consul",
        "server.dc4.consul",
        ".server.dc2.consul.",
        "web.default.dc1.internal.other.consul",
        "v3.web.default.dc1.internal.11111111-2222-3333-4444-555555555555.consul",
    ] {
        assert_eq!(lead(&table, unknown), None, "{unknown}");
    }
}

#[test]
fn servers_are_hidden_unless_exposed() {
    let table = Table::new(&RoutingInputs { expose_servers: false, ..inputs() });
    for name in ["server.dc1.consul", "alpha.server.dc1.consul", "server.dc2.consul", "n.server.dc2.consul"] {
        assert_eq!(lead(&table, name), None, "{name}");
    }
    assert!(find(&table, &format!("web.default.dc1.internal.{TRUST}")).is_some());
}

#[test]
fn without_a_trust_domain_servers_are_reached_and_services_wait() {
    let table = Table::new(&RoutingInputs { trust_domain: None, ..inputs() });
    assert!(find(&table, "server.dc1.consul").is_some());
    assert!(table.routes.keys().all(|name| name.contains("server.")), "{table:?}");
}

#[test]
fn a_datacenter_without_gateways_is_known_and_has_no_backend() {
    let mut inputs = inputs();
    inputs.remote.insert("dc9".to_owned(), Vec::new());
    let table = Table::new(&inputs);
    assert_eq!(lead(&table, "server.dc9.consul"), Some((Kind::RemoteServer, Vec::new())));
}

#[test]
fn nothing_leads_back_to_the_gateway_itself() {
    let own = BTreeSet::from([host_port("198.51.100.2", 443)]);
    let table = Table::new(&RoutingInputs { own, ..inputs() });
    assert_eq!(lead(&table, "server.dc2.consul"), Some((Kind::RemoteServer, vec!["old.example".to_owned()])));
}

#[test]
fn overrides_remove_only_remote_backends_with_the_own_address() {
    let own =
        [host_port("198.51.100.2", 443), host_port("198.51.100.3", 443), host_port("10.0.0.1", 8300)].into();
    let mut plans = Table::new(&inputs()).plans();
    let mut omitted = BTreeSet::new();
    let routes = Overrides { listen: vec![([127, 0, 0, 1], 1).into()], own, connect_timeout: None }
        .apply(&mut plans, &mut omitted)
        .to_json();
    assert_eq!(omitted.len(), 4);
    assert_eq!(routes[format!("*.dc2.internal.{TRUST}")]["Backends"], serde_json::json!(["old.example:443"]));
    assert_eq!(routes["*.server.dc3.consul"]["Backends"], serde_json::json!([]));
    assert_eq!(routes["alpha.server.dc1.consul"]["Backends"][0], "10.0.0.1:8300");
}

fn label() -> impl Strategy<Value = String> {
    "[a-zA-Z][a-zA-Z0-9-]{0,6}"
}

proptest! {
    #[test]
    fn any_service_is_found_by_its_name(service in label(), subset in label(), dc in label(), host in label()) {
        let endpoints = Endpoints {
            whole: vec![host_port(&host, 1)],
            subsets: [(subset.clone(), vec![host_port(&host, 2)])].into(),
        };
        let inputs = RoutingInputs {
            datacenter: dc.clone(),
            domain: "consul".to_owned(),
            trust_domain: Some(TRUST.to_owned()),
            services: [(service.clone(), endpoints)].into(),
            ..RoutingInputs::default()
        };
        let table = Table::new(&inputs);
        let name = format!("{service}.default.{dc}.internal.{TRUST}").to_ascii_lowercase();
        prop_assert_eq!(find(&table, &name).unwrap().backends.first().unwrap().1, 1);
        let name = format!("{subset}.{name}").to_ascii_lowercase();
        prop_assert_eq!(find(&table, &name).unwrap().backends.first().unwrap().1, 2);
    }

    #[test]
    fn no_name_panics_and_none_leaves_the_table(name in ".{0,60}", dotted in "[a-z.*]{0,60}") {
        let table = Table::new(&inputs());
        let all: BTreeSet<HostPort> = table.routes.values().flat_map(|(_, host_ports)| host_ports.clone()).collect();
        for name in [name, dotted] {
            if let Some(route) = find(&table, &name) {
                prop_assert!(route.backends.iter().all(|(host, port)| all.contains(&host_port(host, *port))));
            }
        }
    }

    #[test]
    fn a_remote_datacenter_suffix_routes_to_its_gateways(labels in proptest::collection::vec(label(), 1..4)) {
        let table = Table::new(&inputs());
        let name = format!("{}.dc2.internal.{TRUST}", labels.join(".")).to_ascii_lowercase();
        prop_assert_eq!(find(&table, &name).map(|r| r.kind), Some(Kind::RemoteService));
    }
}
