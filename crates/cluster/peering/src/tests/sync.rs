//! Tests that imported rows track the peer's exports.

use super::*;
use crate::addresses;
use proptest::prelude::*;
use types::{
    command::Deregister,
    entry::{Mesh, MeshPeering},
    record::{ServiceAddress, ServiceConnect, ServiceKind, Weights},
};

fn gateway() -> NodeService {
    let wan = ServiceAddress { address: "2001:db8::1".into(), port: 443 };
    NodeService {
        kind: ServiceKind::MeshGateway,
        tagged_addresses: Some([("wan".into(), wan)].into()),
        ..instance("gateway", "gateway")
    }
}

fn native(name: &str) -> NodeService {
    NodeService { connect: ServiceConnect { native: true }, ..instance(name, name) }
}

#[test]
fn only_exported_services_leave_the_cluster() {
    let mut pair = Pair::new();
    pair.register("n1", instance("web", "web"), "passing");
    pair.register("private-node", instance("private-db", "private-db"), "passing");
    pair.register("private-server", instance("consul", "consul"), "passing");
    pair.export(&[("web", "west"), ("private-db", "north"), ("consul", "west")]);
    let sent = pair.outgoing();
    let ids: Vec<_> = sent.iter().map(|outgoing| outgoing.id.as_str()).collect();
    assert_eq!(ids, ["roots", "server-addrs", "exported-service-list", "web", "web-sidecar-proxy"]);
    assert!(sent.iter().all(|outgoing| !String::from_utf8_lossy(&outgoing.value).contains("private")));

    pair.register("n1", instance("web", "web"), "passing");
    assert_eq!(pair.outgoing(), [], "only the check's output changed");
}

#[test]
fn nothing_is_sent_without_a_subscription() {
    let mut pair = Pair::new();
    pair.export(&[("web", "west")]);
    let mut kinds = |subscribed: &[Kind]| {
        pair.exporter.refresh(&pair.east, &subscribed.iter().copied().collect(), &[SERVER.into()]);
        pair.exporter.next_batch(&pair.east).into_iter().map(|outgoing| outgoing.kind).collect::<Vec<_>>()
    };
    assert_eq!(kinds(&[]), []);
    assert_eq!(kinds(&[Kind::Service]), [Kind::Service; 2]);
    assert_eq!(kinds(&[Kind::Service, Kind::List, Kind::TrustBundle]), [Kind::TrustBundle, Kind::List]);
}

#[test]
fn all_fields_arrive_and_a_new_stream_writes_nothing() {
    let mut pair = Pair::new();
    let web = NodeService {
        tags: Some(vec!["a".into(), String::new().into(), "b".repeat(300).into()]),
        address: "web.example".into(),
        meta: Some([("key".into(), "value".into()), ("empty".into(), "".into())].into()),
        tagged_addresses: gateway().tagged_addresses,
        weights: Weights { passing: 7, warning: 0 },
        enable_tag_override: true,
        locality: Some(types::record::Locality { region: "r".into(), zone: "z".into() }),
        ..native("web")
    };
    pair.register("n1", web.clone(), "warning");
    pair.register("n2", gateway(), "critical");
    pair.export(&[("*", "west")]);
    pair.sync();

    let row = &pair.imported("web")[0];
    let expected = NodeService {
        peer: PeerName::new("east"),
        connect: Default::default(),
        index: row.service.index,
        ..web
    };
    assert_eq!(*row.service, expected);
    assert_eq!(
        (row.checks[0].check_id.as_str(), row.checks[0].status.as_str()),
        ("web:overall-check", "warning")
    );
    let sidecar = &pair.imported("web-sidecar-proxy")[0];
    assert_eq!((sidecar.node.name.as_str(), sidecar.checks[0].status.as_str()), ("n2", "critical"));
    let meta = sidecar.service.peer_meta.clone().unwrap();
    assert_eq!(meta.sni, [format!("web.default.default.west.external.{DOMAIN}")]);
    assert_eq!(
        meta.spiffe_ids,
        ["ns/default/dc/dc1/svc/web", "gateway/mesh/dc/dc1"].map(|path| format!("spiffe://{DOMAIN}/{path}"))
    );
    assert_eq!(pair.west.imported_names("west-id"), [("default".into(), "web".into())]);

    pair.reconnect();
    assert_eq!(pair.sync(), []);
}

#[test]
fn a_change_of_named_ports_alone_is_imported() {
    let mut pair = Pair::new();
    pair.export(&[("web", "west")]);
    for admin in [81, 82] {
        let port =
            |name: &str, port| types::record::ServicePort { name: name.into(), port, default: port == 80 };
        let web = NodeService {
            port: 80,
            ports: vec![port("http", 80), port("admin", admin)].into(),
            ..instance("web", "web")
        };
        pair.register("n1", web.clone(), "passing");
        pair.sync();
        let imported = &pair.imported("web")[0].service;
        assert_eq!((&imported.ports, &imported.tagged_addresses), (&web.ports, &None));
    }
}

#[test]
fn one_change_among_many_is_one_small_write() {
    let mut pair = Pair::new();
    (0..2500).for_each(|n| pair.register(&format!("n{n}"), instance("web", "web"), "passing"));
    pair.export(&[("web", "west")]);
    assert_eq!(
        pair.sync().iter().filter(|command| matches!(command, PeeringCommand::Import { .. })).count(),
        2
    );
    assert_eq!(pair.imported("web").len(), 2500);
    for status in ["critical", "passing"] {
        pair.register("n7", instance("web", "web"), status);
        let [PeeringCommand::Import { imports, .. }] = &pair.sync()[..] else { panic!("not one import") };
        let [import] = &imports[..] else { panic!("{imports:?}") };
        assert_eq!(
            (import.set.len(), import.remove.len(), import.set[0].checks[0].status.as_str()),
            (1, 0, status)
        );
    }
}

#[test]
fn small_services_share_a_write() {
    let mut pair = Pair::new();
    (0..100).for_each(|n| pair.register("n1", instance(&format!("s{n}"), &format!("s{n}")), "passing"));
    pair.export(&[("*", "west")]);
    assert_eq!(pair.sync().len(), 3, "the trust bundle, the list and the instances");
}

#[test]
fn peers_dial_gateways_when_the_mesh_entry_says_so() {
    let mut pair = Pair::new();
    let mesh = Mesh {
        peering: Some(MeshPeering { peer_through_mesh_gateways: true, ..Default::default() }),
        ..Mesh::default()
    };
    pair.set_entry(EntryKind::Mesh, "mesh", EntryBody::Mesh(mesh.into()));
    let dialed = |pair: &mut Pair| {
        pair.sync();
        pair.west.peering("west-id").unwrap().peer_server_addresses.clone()
    };
    assert_eq!(dialed(&mut pair), [SERVER], "an empty list is not sent");
    pair.register("n2", gateway(), "passing");
    assert_eq!(dialed(&mut pair), ["[2001:db8::1]:443"]);
    assert_eq!(addresses::local_gateways(&pair.east), ["10.0.0.9:80"]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn imports_converge_to_exports(steps in prop::collection::vec((0..8_u8, 0..2_usize, 0..2_usize, 0..3_usize), 1..40)) {
        let (mut pair, mut exported) = (Pair::new(), [false; 2]);
        let names = ["a", "b"];
        pair.register("gateway", gateway(), "passing");
        for (action, node, name, variant) in steps {
            let (node, id) = (format!("n{node}"), format!("id{variant}"));
            match action {
                0 | 1 => pair.register(&node, instance(names[name], &id), ["passing", "critical"][usize::from(action)]),
                2 => pair.register(&node, NodeService { id: id.into(), ..native(names[name]) }, "warning"),
                3 => apply(&mut pair.east, Command::Deregister(Deregister { node: node.into(), ..Deregister::default() })),
                4 => {
                    exported[name] = variant > 0;
                    pair.export(&[0, 1].map(|at| (names[at], if exported[at] { "west" } else { "north" })));
                }
                5 => pair.reconnect(),
                6 => pair.outgoing().into_iter().for_each(|sent| pair.push(sent.kind, &sent.id, sent.value)),
                _ => drop(pair.sync()),
            }
        }
        pair.sync();
        let view = |rows: &[CheckServiceNode]| -> Vec<_> {
            rows.iter().map(|row| (row.node.name.clone(), row.service.id.clone(), row.checks[0].status.clone())).collect()
        };
        for (name, exported) in names.into_iter().zip(exported) {
            let query = read::service_query(&Tenancy::default(), &PeerName::default(), name);
            let rows = if exported { read::instances(&pair.east, &query) } else { Vec::new() };
            prop_assert_eq!(view(&pair.imported(name)), view(&rows));
            let in_mesh = rows.iter().any(|row| row.service.connect.native);
            prop_assert_eq!(pair.imported(&format!("{name}-sidecar-proxy")).len(), usize::from(in_mesh));
        }
    }
}

#[test]
fn a_service_above_the_peers_message_limit_is_sent_without_instances() {
    let mut pair = Pair::new();
    pair.exporter = Exporter::new(Arc::clone(pair.east.peerings().next().unwrap()), "dc1".into(), 8192);
    pair.export(&[("big", "west"), ("web", "west")]);
    pair.register("n1", instance("web", "web"), "passing");
    pair.register(
        "n1",
        NodeService { tags: Some(vec!["x".repeat(200).into(); 50]), ..instance("big", "big") },
        "passing",
    );
    let sent = pair.outgoing();
    let of = |id: &str| {
        sent.iter().find(|out| out.id == id).map(|out| (out.value.is_empty(), out.problem.clone()))
    };
    assert_eq!(of("big"), Some((true, Some(Refusal::TooLarge(8192)))));
    assert_eq!(of("web"), Some((false, None)));
}
