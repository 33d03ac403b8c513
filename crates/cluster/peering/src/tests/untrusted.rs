//! Tests with invalid input from a peer.

use super::*;
use crate::{
    limits::{INSTANCES_MAX, NAMESPACES_MAX, SERVICES_MAX},
    resource::{encode, encode_bundle, encode_list},
    wire::Writer,
};
use types::{
    peering::PeerMeta,
    record::{Node, ServiceAddress},
};

fn row(service: NodeService) -> CheckServiceNode {
    let node = Arc::new(Node { name: "n1".into(), ..Node::default() });
    CheckServiceNode { node, service: Arc::new(service), checks: Vec::new() }
}

fn sidecar(sni: &str, spiffe_id: &str) -> Bytes {
    let meta =
        PeerMeta { sni: vec![sni.into()], spiffe_ids: vec![spiffe_id.into()], protocol: "smtp".into() };
    encode::sidecar("web", &[row(instance("gateway", "gateway"))], &meta)
}

impl Pair {
    /// Imports one resource, and returns why it was refused.
    fn offer(&mut self, kind: Kind, id: &str, value: impl Into<Bytes>) -> String {
        self.push(kind, id, value);
        self.import();
        self.refusals.drain(..).map(|refusal| refusal.to_string()).collect()
    }
}

#[test]
fn only_passing_and_warning_look_healthy() {
    let mut pair = Pair::new();
    for (sent, stored) in [
        ("passing", "passing"),
        ("warning", "warning"),
        ("maintenance", "critical"),
        ("", "critical"),
        ("OK", "critical"),
    ] {
        let mut out = Writer::default();
        out.message(1, |out| {
            out.message(1, |node| node.text(2, "n1"));
            out.message(2, |service| service.text(2, "web"));
            out.message(3, |check| check.text(4, sent));
            out.message(3, |check| check.text(4, "passing"));
        });
        assert_eq!(pair.offer(Kind::Service, "web", out.0), "");
        let statuses: Vec<_> =
            pair.imported("web")[0].checks.iter().map(|check| check.status.clone()).collect();
        assert_eq!(statuses, [stored], "{sent}");
    }
}

#[test]
fn an_invalid_instance_is_removed_and_the_others_stay() {
    let mut pair = Pair::new();
    let (good, other) = (instance("web", "good"), || instance("web", "other"));
    for (bad, why) in [
        (NodeService { port: 65_536, ..other() }, "port 65536 is out of range"),
        (NodeService { port: -1, ..other() }, "port -1 is out of range"),
        (NodeService { address: "a\nb".into(), ..other() }, "address"),
        (NodeService { tags: Some(vec![Str::default(); 10_001]), ..other() }, "more than 10000 tags"),
        (NodeService { tags: Some(vec!["x".repeat(600_000).into()]), ..other() }, "bytes in an instance"),
        (instance("web", ""), "service ID is missing"),
        (instance("web", "a\nb"), "service ID"),
        (instance("web", "GOOD"), "listed twice"),
    ] {
        assert_eq!(
            pair.offer(Kind::Service, "web", encode::service("web", &[row(good.clone()), row(other())])),
            ""
        );
        let refusal =
            pair.offer(Kind::Service, "web", encode::service("web", &[row(good.clone()), row(bad)]));
        assert!(refusal.contains(why), "{refusal}");
        assert_eq!(
            pair.imported("web").iter().map(|row| row.service.id.as_str()).collect::<Vec<_>>(),
            ["good"]
        );
    }
    assert_eq!(pair.offer(Kind::Service, "web", &b"\x0a\xff"[..]), "malformed protobuf");
    assert_eq!(pair.imported("web"), []);
}

#[test]
fn any_address_is_imported_except_for_a_sidecar_or_under_a_tag() {
    let mut pair = Pair::new();
    let roots = token(&pair.east).roots;
    pair.offer(Kind::TrustBundle, "roots", encode_bundle(DOMAIN, [roots[0].as_str()], "default"));
    let meta = PeerMeta {
        sni: vec![format!("web.default.default.west.external.{DOMAIN}").into()],
        spiffe_ids: vec![format!("spiffe://{DOMAIN}/gateway/mesh/dc/dc1").into()],
        protocol: "tcp".into(),
    };
    for odd in ["https://example.com/a", "unix:///run/web.sock", "[2001:db8::1]", "fe80::1%eth0"] {
        let tags =
            [("lan", "10.0.0.1"), ("wan", odd)].map(|(tag, address)| (Str::new(tag), Str::new(address)));
        let node = Node {
            name: "n1".into(),
            address: odd.into(),
            tagged_addresses: Some(tags.clone().into()),
            ..Node::default()
        };
        let tagged = tags.map(|(tag, address)| (tag, ServiceAddress { address, port: 80 }));
        let service = NodeService {
            address: odd.into(),
            tagged_addresses: Some(tagged.into()),
            ..instance("web", "web")
        };
        let rows = [CheckServiceNode { node: Arc::new(node), ..row(service) }];
        assert_eq!(pair.offer(Kind::Service, "web", encode::service("web", &rows)), "");
        let CheckServiceNode { node, service, .. } = &pair.imported("web")[0];
        assert_eq!([node.address.as_str(), service.address.as_str()], [odd; 2]);
        assert!(node.tagged_addresses.iter().flatten().map(|(tag, _)| tag.as_str()).eq(["lan"]));
        assert!(service.tagged_addresses.iter().flatten().map(|(tag, _)| tag.as_str()).eq(["lan"]));

        let refusal = pair.offer(Kind::Service, "web-sidecar-proxy", encode::sidecar("web", &rows, &meta));
        assert!(refusal.contains("is not an IP address or host name"), "{refusal}");
    }
}

#[test]
fn the_resource_name_decides_where_rows_go() {
    let mut pair = Pair::new();
    let rows = encode::service(
        "consul",
        &[row(NodeService { socket_path: "/run/admin".into(), ..instance("consul", "x") })],
    );
    assert_eq!(pair.offer(Kind::Service, "theirs/shop/web", rows.clone()), "");
    let stored = &pair.imported_in("shop", "web")[0].service;
    assert_eq!(
        (stored.service.as_str(), stored.tenancy.partition(), stored.socket_path.as_str()),
        ("web", "default", "")
    );
    assert!(pair.offer(Kind::Service, "*", rows).contains("invalid service name"));
    assert_eq!(pair.offer(Kind::List, "", encode_list(["web"])), "");
    assert_eq!(pair.imported_in("shop", "web"), []);
}

#[test]
fn imported_ports_are_validated() {
    let mut pair = Pair::new();
    let ports = vec![types::record::ServicePort { name: "a b".into(), port: 80, default: true }].into();
    let rows = encode::service("web", &[row(NodeService { ports, ..instance("web", "web") })]);
    assert!(pair.offer(Kind::Service, "web", rows).contains("cannot contain"));
    assert_eq!(pair.imported("web"), []);
}

#[test]
fn a_sidecar_waits_for_the_bundle_and_stays_in_its_trust_domain() {
    let mut pair = Pair::new();
    let (sni, id) = (
        format!("web.default.default.west.external.{DOMAIN}"),
        format!("spiffe://{DOMAIN}/gateway/mesh/dc/dc1"),
    );
    assert_eq!(pair.offer(Kind::Service, "web-sidecar-proxy", sidecar(&sni, &id)), "");
    assert!(pair.importer.is_waiting() && pair.imported("web-sidecar-proxy").is_empty());
    let roots = token(&pair.east).roots;
    assert_eq!(
        pair.offer(Kind::TrustBundle, "roots", encode_bundle(DOMAIN, [roots[0].as_str()], "default")),
        ""
    );
    assert_eq!(pair.imported("web-sidecar-proxy")[0].service.peer_meta.clone().unwrap().protocol, "tcp");
    let moved = id.replace("dc1", "dc2");
    assert_eq!(pair.offer(Kind::Service, "web-sidecar-proxy", sidecar(&sni, &moved)), "");
    assert_eq!(
        pair.imported("web-sidecar-proxy")[0].service.peer_meta.clone().unwrap().spiffe_ids,
        [moved.as_str()]
    );

    let ours = DOMAIN.replace("1.", "2.");
    for (sni, id) in [
        (sni.replace(DOMAIN, &ours), id.clone()),
        (format!("web.default.dc1.internal.{DOMAIN}"), id.clone()),
        (format!("*.external.{DOMAIN}"), id.clone()),
        (sni.clone(), id.replace(DOMAIN, &ours)),
        (sni.clone(), format!("spiffe://{DOMAIN}@{ours}/gateway/mesh/dc/dc1")),
        (sni.clone(), format!("spiffe://{DOMAIN}")),
    ] {
        let refusal = pair.offer(Kind::Service, "web-sidecar-proxy", sidecar(&sni, &id));
        assert!(refusal.contains("is not valid in trust domain"), "{sni} {id}: {refusal}");
        assert_eq!(pair.imported("web-sidecar-proxy"), []);
    }
    assert!(
        pair.offer(Kind::Service, "web", sidecar(&sni, &id))
            .contains("kind \"connect-proxy\" is not allowed")
    );
}

#[test]
fn an_id_without_a_datacenter_is_left_out() {
    let mut pair = Pair::new();
    let roots = token(&pair.east).roots;
    pair.offer(Kind::TrustBundle, "roots", encode_bundle(DOMAIN, [roots[0].as_str()], "default"));
    let sni = format!("web.default.default.west.external.{DOMAIN}");
    let [own, failover] = ["dc1", ""].map(|dc| format!("spiffe://{DOMAIN}/ns/default/dc/{dc}/svc/web"));
    let refusal = pair.offer(Kind::Service, "web-sidecar-proxy", sidecar(&sni, &failover));
    assert!(refusal.contains("at least one SPIFFE ID"), "{refusal}");

    let spiffe_ids = vec![own.as_str().into(), failover.into()];
    let meta = PeerMeta { sni: vec![sni.into()], spiffe_ids, protocol: "tcp".into() };
    let both = encode::sidecar("web", &[row(instance("gateway", "gateway"))], &meta);
    assert_eq!(pair.offer(Kind::Service, "web-sidecar-proxy", both), "");
    assert_eq!(
        pair.imported("web-sidecar-proxy")[0].service.peer_meta.clone().unwrap().spiffe_ids,
        [own.as_str()]
    );
}

#[test]
fn invalid_bundles_and_addresses_change_nothing() {
    let mut pair = Pair::new();
    pair.sync();
    let (before, root) = (pair.west.index(), token(&pair.east).roots[0].to_string());
    let with_garbage = format!("{root}-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n");
    for (kind, value, why) in [
        (Kind::TrustBundle, encode_bundle("other.consul", [&*root], ""), "the peer's trust domain is"),
        (Kind::TrustBundle, encode_bundle("a|b", [&*root], ""), "invalid trust domain"),
        (Kind::TrustBundle, encode_bundle(DOMAIN, [&*root], ".*"), "invalid partition"),
        (Kind::TrustBundle, encode_bundle(DOMAIN, [], ""), "no roots"),
        (Kind::TrustBundle, encode_bundle(DOMAIN, [&*with_garbage], ""), "not a PEM certificate"),
        (Kind::TrustBundle, encode_bundle(DOMAIN, [&*root; 33], ""), "more than 32 roots"),
        (Kind::Addresses, encode_list([]), "empty"),
        (Kind::Addresses, encode_list(["host:0"]), "is not host:port"),
        (Kind::List, encode_list(vec!["a"; SERVICES_MAX + 1]), "more than 20000 services"),
    ] {
        let refusal = pair.offer(kind, "", value);
        assert!(refusal.contains(why), "{why}: {refusal}");
    }
    assert_eq!(pair.west.index(), before);
}

#[test]
fn instances_and_namespaces_are_limited() {
    let mut pair = Pair::new();
    let one = encode::service("web", &[row(instance("web", "web"))]);
    (0..NAMESPACES_MAX).for_each(|n| pair.push(Kind::Service, &format!("p/ns{n}/web"), one.clone()));
    assert_eq!(pair.offer(Kind::Service, "p/excess/web", one), "more than 1000 namespaces");

    // After a reconnect, the stored instances must still count towards the instance limit. The importer enforces the limit while planning,
    // so the test need not apply the writes.
    pair.reconnect();
    let rows: Vec<_> =
        (0..=INSTANCES_MAX - NAMESPACES_MAX).map(|n| row(instance("db", &n.to_string()))).collect();
    pair.push(Kind::Service, "p/ns0/db", encode::service("db", &rows));
    let step = pair.importer.step(&pair.west).unwrap();
    assert_eq!(step.answers[0].refusal, Some(Refusal::Limit("instances from one peer", INSTANCES_MAX)));
    let size = |write: &crate::Write| match &write.command {
        PeeringCommand::Import { imports, .. } => imports[0].set.len(),
        other => panic!("{other:?}"),
    };
    assert_eq!(step.writes.iter().map(size).sum::<usize>(), rows.len() - 1);
    assert!(step.writes.iter().all(|write| size(write) <= 2048));
}
