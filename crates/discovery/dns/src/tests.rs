use crate::{
    Chased, Compressor, Context, DnsConfig, Lookup, Name, Outcome, OwnedData, OwnedRecord, Parsed, Plan,
    Source, Transport, View, Zone, answer, parse, plan,
};
use hickory_proto::op::Message;
use proptest::prelude::*;
use std::{sync::Arc, time::Duration};
use types::{
    DatacenterName, RequestError, Tenancy,
    query::{Query, QueryResult},
    record::{CheckServiceNode, HealthCheck, Node, NodeService, Weights},
};

fn zone() -> Zone {
    Zone::new("consul.", "alt.test", DatacenterName::new("dc1"), false).unwrap()
}

fn config() -> DnsConfig {
    DnsConfig {
        node_ttl: Duration::from_secs(3),
        service_ttl: crate::ServiceTtl::new([
            ("ttl1", Duration::from_secs(7)),
            ("pre*", Duration::from_secs(9)),
        ]),
        soa: crate::SoaConfig { min_ttl: 5, ..Default::default() },
        ..DnsConfig::default()
    }
}

fn question(name: &str, qtype: u16, edns: Option<u16>) -> Vec<u8> {
    let mut p = vec![0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, u8::from(edns.is_some())];
    p.extend_from_slice(Name::from_text(name).unwrap().wire());
    p.extend_from_slice(&qtype.to_be_bytes());
    p.extend_from_slice(&[0, 1]);
    if let Some(size) = edns {
        p.extend_from_slice(&[0, 0, 41]);
        p.extend_from_slice(&size.to_be_bytes());
        p.extend_from_slice(&[0; 6]);
    }
    p
}

fn planned(name: &str, qtype: u16) -> Plan {
    let p = question(name, qtype, None);
    let Parsed::Question(r) = parse(&p, Transport::Udp) else { panic!("a question") };
    plan(&r, &zone(), &config())
}

fn node(n: &str, address: &str) -> Arc<Node> {
    let meta = (n == "n1").then(|| [("env".into(), "prod".into()), ("k=x".into(), "a`b".into())].into());
    Arc::new(Node {
        name: n.into(),
        address: address.into(),
        datacenter: "dc1".into(),
        meta,
        ..Node::default()
    })
}

fn row(n: &str, address: &str, own: &str, port: i64, status: &str) -> CheckServiceNode {
    CheckServiceNode {
        node: node(n, address),
        service: Arc::new(NodeService {
            id: "web".into(),
            service: "web".into(),
            address: own.into(),
            port,
            weights: Weights { passing: 5, warning: 2 },
            ..NodeService::default()
        }),
        checks: vec![Arc::new(HealthCheck { status: status.into(), ..HealthCheck::default() })],
    }
}

fn ask(name: &str, qtype: u16, edns: Option<u16>, tcp: bool, result: QueryResult) -> (Message, usize) {
    ask_with(name, qtype, edns, tcp, Ok(result), &config(), None)
}

fn ask_with(
    name: &str,
    qtype: u16,
    edns: Option<u16>,
    tcp: bool,
    result: Result<QueryResult, RequestError>,
    config: &DnsConfig,
    chased: Option<&Chased>,
) -> (Message, usize) {
    let p = question(name, qtype, edns);
    let Parsed::Question(r) = parse(&p, if tcp { Transport::Tcp } else { Transport::Udp }) else {
        panic!("a question")
    };
    let zone = zone();
    let made = plan(&r, &zone, config);
    let view = match &made {
        Plan::Lookup(l) => Some(View::new(l, result, &zone, config)),
        _ => None,
    };
    let source = view.as_ref().map_or(Source::Plan(&made), Source::View);
    let none = Chased::new();
    let ctx = Context { zone: &zone, config, now: 77, seed: 1, chased: Some(chased.unwrap_or(&none)) };
    let mut out = Vec::new();
    assert_eq!(answer(&r, source, &ctx, &mut Compressor::default(), &mut out), Outcome::Written);
    (Message::from_vec(&out).unwrap(), out.len())
}

fn text(list: &[hickory_proto::rr::Record]) -> Vec<String> {
    let mut v: Vec<_> =
        list.iter().map(|r| r.to_string().split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    v.sort();
    v
}

const A: u16 = 1;
const SRV: u16 = 33;

#[test]
fn a_port_label_selects_the_instances_with_that_port() {
    use types::service_ports::ServicePort;
    let mut rows = vec![row("n1", "10.0.0.1", "", 80, "passing"), row("n2", "10.0.0.2", "", 80, "passing")];
    let ports = [("http", 80), ("Admin", 81), ("query", 82)].map(|(name, port)| ServicePort {
        name: name.into(),
        port,
        default: port == 80,
    });
    let service = Arc::make_mut(&mut rows[0].service);
    service.ports = ports.to_vec().into();
    for (name, expected) in [
        ("web.service.consul", "80 80"),
        ("web.service.http.port.consul", "80"),
        ("web.service.ADMIN.port.consul", "81"),
        ("_web._tcp.service.admin.port.consul", "81"),
        ("_web._tcp.admin.port.consul", "81"),
        ("web.service.query.port.dc1.dc.consul", "82"),
        ("web.service.other.port.consul", ""),
        ("web.connect.admin.port.consul", ""),
        ("web.service.http.port.admin.port.consul", ""),
        // A tag, and a datacenter.
        ("admin.port.web.service.consul", "80 80"),
        ("web.service.port.consul", "80 80"),
    ] {
        let (message, _) = ask(name, SRV, None, true, QueryResult::ServiceHealth(rows.clone()));
        let records = text(&message.answers);
        let ports: Vec<_> = records.iter().filter_map(|record| record.rsplit(' ').nth(1)).collect();
        assert_eq!(ports.join(" "), expected, "{name}");
    }
    for locality in ["dc2", "shop.ns.team.ap.dc2.dc"] {
        let [with, without] = ["admin.port.", ""].map(|port| {
            let Plan::Lookup(lookup) = planned(&format!("v1.web.service.{port}{locality}.consul"), A) else {
                panic!("a lookup")
            };
            (lookup.query, lookup.options)
        });
        assert_eq!(with, without);
    }
}

#[test]
fn grammar() {
    let service = |p: &Plan| match p {
        Plan::Lookup(l) => match &l.query {
            Query::ServiceHealth { service, tags, tenancy, .. } => {
                Some((service.to_string(), tags.join(","), tenancy.clone(), l.options.datacenter.clone()))
            }
            _ => None,
        },
        _ => None,
    };
    let found = |s: &str, t: &str, dc: Option<&str>| {
        Some((s.to_owned(), t.to_owned(), Tenancy::default(), dc.map(DatacenterName::new)))
    };
    assert_eq!(service(&planned("WEB.service.consul", A)), found("web", "", None));
    assert_eq!(service(&planned("a.b.web.service.dc2.consul", A)), found("web", "a.b", Some("dc2")));
    assert_eq!(service(&planned("web.service.dc1.dc.alt.test", A)), found("web", "", None));
    assert_eq!(service(&planned("_web._TCP.service.consul", A)), found("web", "", None));
    assert_eq!(service(&planned("_web._udp.dc2.consul", SRV)), found("web", "udp", Some("dc2")));
    assert_eq!(planned("_web._tcp.consul", A), Plan::NonTerminal);
    let tenant = service(&planned("web.service.ns1.ns.ap1.ap.dc1.dc.consul", A)).unwrap();
    assert_eq!(tenant.2, Tenancy::new("ap1", "ns1"));
    for name in [
        "web.service.a.b.c.consul",
        "web.service.x.dc.y.peer.consul",
        "web.service.g.sg.p.peer.consul",
        "web.virtual.g.sg.consul",
        "n1.node.g.sg.consul",
        "0a0000.addr.consul",
        "x.0a000001.addr.consul",
        "x.in-addr.arpa",
    ] {
        assert_eq!(planned(name, A), Plan::NxDomain, "{name}");
    }
    for name in ["example.com", "notconsul", "consul.example.com"] {
        assert_eq!(planned(name, A), Plan::Refused, "{name}");
    }
    assert_eq!(planned("0A000001.addr.whatever.consul", A), Plan::Address([10, 0, 0, 1].into()));
    assert_eq!(planned("ghost.node.consul", 15), Plan::Empty);
    assert_eq!(planned("a.consul", 252), Plan::NotImplemented);
    let Plan::Lookup(l) = planned("1.0.0.10.IN-ADDR.ARPA", 12) else { panic!("a lookup") };
    assert_eq!(l.query, Query::ByAddress { address: [10, 0, 0, 1].into() });
}

#[test]
fn srv_answers_carry_address_and_metadata() {
    let rows = vec![
        row("n1", "10.0.0.1", "", 80, "passing"),
        row("n2", "10.0.0.2", "10.1.0.2", 8080, "warning"),
        row("n6", "2001:db8::6", "", 8081, "critical"),
    ];
    let (m, _) = ask("web.service.CoNsUl", SRV, None, false, QueryResult::ServiceHealth(rows));
    assert_eq!(
        text(&m.answers),
        [
            "web.service.CoNsUl. 0 IN SRV 1 2 8080 0a010002.addr.dc1.CoNsUl.",
            "web.service.CoNsUl. 0 IN SRV 1 5 80 n1.node.dc1.CoNsUl.",
        ]
    );
    assert_eq!(
        text(&m.additionals),
        [
            "0a010002.addr.dc1.CoNsUl. 0 IN A 10.1.0.2",
            "n1.node.dc1.CoNsUl. 0 IN A 10.0.0.1",
            "n1.node.dc1.CoNsUl. 0 IN TXT env=prod",
            "n1.node.dc1.CoNsUl. 0 IN TXT k`=x=a``b",
        ]
    );
}

fn many(n: usize) -> QueryResult {
    let ip = |i: usize| format!("10.9.{}.{}", i / 250, 1 + i % 250);
    QueryResult::ServiceHealth((0..n).map(|i| row(&format!("m{i}"), &ip(i), "", 7000, "passing")).collect())
}

#[test]
fn size_rules() {
    let (m, _) = ask("many.service.consul", A, None, false, many(12));
    assert_eq!((m.answers.len(), m.edns.is_some()), (3, false));
    let (m, _) = ask("many.service.consul", SRV, Some(512), false, many(12));
    assert_eq!((m.answers.len(), m.additionals.len(), m.edns.is_some()), (3, 3, false));
    let (m, _) = ask("many.service.consul", SRV, Some(1232), false, many(12));
    assert_eq!((m.answers.len(), m.additionals.len(), m.edns.is_some()), (12, 12, true));
    let (m, len) = ask("lots.service.consul", A, Some(600), false, many(40));
    assert_eq!((m.answers.len(), m.edns.is_some()), (34, false));
    assert!(len <= 600);
    let (m, _) = ask("many.service.consul", A, None, true, many(1000));
    assert_eq!(m.answers.len(), 1000);
    let (m, len) = ask("many.service.consul", SRV, None, true, many(3000));
    assert!(m.answers.len() <= 1024 && m.answers.len() == m.additionals.len() && len <= 65_523);
    let cut = DnsConfig { enable_truncate: true, udp_answer_limit: 0, ..config() };
    let (m, _) = ask_with("many.service.consul", A, None, false, Ok(many(5)), &cut, None);
    assert_eq!((m.answers.len(), m.metadata.truncation), (0, true));
}

#[test]
fn negative_answers() {
    let (m, _) = ask("ghost.service.alt.test", A, None, false, QueryResult::ServiceHealth(Vec::new()));
    assert_eq!(u16::from(m.metadata.response_code), 3);
    assert_eq!(
        text(&m.authorities),
        ["alt.test. 5 IN SOA ns.alt.test. hostmaster.alt.test. 77 3600 600 86400 5"]
    );
    let (m, _) = ask("web.service.consul", 15, None, false, many(1));
    assert_eq!((u16::from(m.metadata.response_code), m.authorities.len()), (0, 1));
    let (m, _) = ask(
        "n2.node.consul",
        28,
        None,
        false,
        QueryResult::NodeServices(Some((node("n2", "10.0.0.2"), vec![]))),
    );
    assert_eq!((u16::from(m.metadata.response_code), m.answers.len(), m.authorities.len()), (0, 0, 0));
    let (m, _) = ask_with(
        "web.service.dc2.consul",
        A,
        None,
        false,
        Err(RequestError::NoPathToDatacenter),
        &config(),
        None,
    );
    assert_eq!(u16::from(m.metadata.response_code), 3);
    let (m, _) = ask_with("web.service.consul", A, None, false, Err(RequestError::NoLeader), &config(), None);
    assert_eq!(u16::from(m.metadata.response_code), 2);
}

#[test]
fn aliases_are_followed() {
    let rows = QueryResult::ServiceHealth(vec![row("n1", "10.0.0.1", "db.example.com", 443, "passing")]);
    let host = Name::from_text("db.example.com").unwrap();
    let found = OwnedRecord { owner: host.clone(), ttl: 99, data: OwnedData::Address([192, 0, 2, 1].into()) };
    let chased = Chased::from([(host, vec![found])]);
    let (m, _) = ask_with("ttl1.service.consul", A, None, false, Ok(rows), &config(), Some(&chased));
    assert_eq!(
        text(&m.answers),
        ["db.example.com. 7 IN A 192.0.2.1", "ttl1.service.consul. 7 IN CNAME db.example.com."]
    );
}

#[test]
fn zone_questions_name_the_servers() {
    let rows = QueryResult::ServiceHealth(vec![row("Gold-1", "127.0.0.1", "", 8300, "passing")]);
    let (m, _) = ask("CONSUL", 6, None, false, rows);
    assert_eq!(text(&m.answers), ["consul. 5 IN SOA ns.consul. hostmaster.consul. 77 3600 600 86400 5"]);
    assert_eq!(text(&m.authorities), ["CONSUL. 3 IN NS gold-1.node.dc1.consul."]);
    assert_eq!(text(&m.additionals), ["gold-1.node.dc1.consul. 3 IN A 127.0.0.1"]);
}

proptest! {
    #[test]
    fn no_packet_panics(bytes in proptest::collection::vec(any::<u8>(), 0..200), flip in any::<(u8, u8)>()) {
        let mut damaged = question("a.web.service.dc1.consul", SRV, Some(1232));
        let at = usize::from(flip.0) % damaged.len();
        damaged[at] = flip.1;
        for p in [&bytes[..], &damaged] {
            if let Parsed::Question(r) = parse(p, Transport::Udp) {
                let (zone, config) = (zone(), config());
                let made = plan(&r, &zone, &config);
                let view = match &made {
                    Plan::Lookup(l) => Some(View::new(l as &Lookup, Ok(many(20)), &zone, &config)),
                    _ => None,
                };
                let ctx = Context { zone: &zone, config: &config, now: 0, seed: 3, chased: None };
                let mut out = Vec::new();
                answer(&r, view.as_ref().map_or(Source::Plan(&made), Source::View), &ctx, &mut Compressor::default(), &mut out);
                prop_assert!(out.is_empty() || Message::from_vec(&out).is_ok());
            }
        }
    }
}

#[test]
fn only_names_without_a_location_fail_over() {
    let fails_over =
        |name| matches!(planned(name, A), Plan::Lookup(lookup) if lookup.failover(&config()).is_some());
    assert!(fails_over("web.service.consul") && fails_over("v1.web.service.team.ns.consul"));
    for name in [
        "web.service.dc1.consul",
        "web.service.p.peer.consul",
        "web.service.g.sg.consul",
        "web.connect.consul",
    ] {
        assert!(!fails_over(name), "{name}");
    }
}

#[test]
fn peers_in_partitions_and_namespaces() {
    let Plan::Lookup(lookup) = planned("web.virtual.team.east.consul", A) else { panic!("a lookup") };
    let (tenancy, peer) = (Tenancy::new("", "team"), types::PeerName::new("east"));
    assert_eq!(lookup.query, Query::VirtualIp { tenancy, peer: peer.clone(), service: "web".into() });

    let imported = |name, status| {
        let mut row = row(name, "10.0.0.1", "", 80, status);
        let node = Arc::make_mut(&mut row.node);
        (node.peer, node.tenancy) = (peer.clone(), Tenancy::new("p", ""));
        Arc::make_mut(&mut row.service).peer = peer.clone();
        row
    };
    let rows = QueryResult::ServiceHealth(vec![imported("up", "warning"), imported("down", "maintenance")]);
    let (message, _) = ask("web.service.east.peer.p.ap.consul", crate::rtype::SRV, None, true, rows);
    let want = "web.service.east.peer.p.ap.consul. 0 IN SRV 1 2 80 up.node.east.peer.p.ap.consul.";
    assert_eq!(text(&message.answers), [want]);
}

/// The view of a name in a world with the datacenter `dc2`, the peer `east`, and everywhere a service `web` with the tag `a.b`.
fn resolved(name: &str, qtype: u16) -> Result<View, Plan> {
    let mut lookup = match planned(name, qtype) {
        Plan::Lookup(lookup) => *lookup,
        fixed => return Err(fixed),
    };
    let instances = |service: &str, tags: &[types::Str]| {
        let mut row = row("n1", "10.0.0.1", "", 80, "passing");
        let service_row = Arc::make_mut(&mut row.service);
        service_row.tags = Some(vec!["a.b".into(), "v1".into()]);
        let has_tags = tags.iter().all(|tag| ["a.b", "v1"].contains(&tag.as_str()));
        QueryResult::ServiceHealth(Vec::from_iter((service == "web" && has_tags).then_some(row)))
    };
    loop {
        let result = match &lookup.query {
            _ if lookup.options.datacenter.as_ref().is_some_and(|dc| dc.as_str() != "dc2") => {
                Err(RequestError::NoPathToDatacenter)
            }
            Query::ServiceHealth { service, tags, .. } => Ok(instances(service, tags)),
            Query::GroupHealth(group) => Ok(instances(&group.service, &group.tags)),
            Query::Nodes { peer, .. } => {
                let is_known = *peer == types::PeerName::new("east");
                Ok(QueryResult::Nodes(Vec::from_iter(is_known.then(|| node("n1", "10.0.0.1")))))
            }
            Query::NodeServices { node: name, .. } => Ok(QueryResult::NodeServices(
                (name.as_str() == "n1").then(|| (node("n1", "10.0.0.1"), Vec::new())),
            )),
            Query::VirtualIp { .. } => Ok(QueryResult::VirtualIp(None)),
            _ => Ok(QueryResult::Executed(Default::default())),
        };
        let view = View::new(&lookup, result, &zone(), &config());
        match lookup.next(&view, &config()) {
            Some(next) => lookup = next,
            None => return Ok(view),
        }
    }
}

fn is_nxdomain(name: &str, qtype: u16) -> bool {
    matches!(resolved(name, qtype), Ok(View::NotFound) | Err(Plan::NxDomain))
}

#[test]
fn api_gateway_is_a_keyword_only_in_names_without_another_meaning() {
    use types::query::ServiceLookup;
    let asked = |name: &str, qtype| {
        let Plan::Lookup(lookup) = planned(&format!("{name}.consul"), qtype) else { return None };
        let Query::ServiceHealth { tenancy, service, lookup: ServiceLookup::ApiGateway, .. } = &lookup.query
        else {
            return None;
        };
        let datacenter = lookup.options.datacenter.as_ref().map_or("", |dc| dc.as_str());
        Some(format!("{}/{}@{datacenter}", tenancy.namespace(), service.as_str()))
    };
    for (name, expected) in [
        ("web.api-gateway", "default/web@"),
        ("Web.API-Gateway.dc1", "default/web@"),
        ("web.api-gateway.dc2", "default/web@dc2"),
        ("web.api-gateway.shop.ns.dc2.dc", "shop/web@dc2"),
    ] {
        assert_eq!(asked(name, A).as_deref(), Some(expected), "{name}");
    }
    let others = "web.service.api-gateway v1.api-gateway.service a.api-gateway.query a.api-gateway.node q.query.api-gateway \
                  _web._tcp.api-gateway web.api-gateway.virtual web.api-gateway.ingress";
    for name in others.split(' ') {
        assert!(matches!(planned(&format!("{name}.consul"), SRV), Plan::Lookup(_) | Plan::Empty), "{name}");
        assert_eq!(asked(name, SRV), None, "{name}");
    }
    for name in [
        "api-gateway.consul",
        "api-gateway.dc2.consul",
        "api-gateway.shop.ns.consul",
        "service.api-gateway.consul",
    ] {
        assert!(!is_nxdomain(name, A), "{name}");
    }
    for name in ["db.api-gateway.consul", "v1.web.api-gateway.consul", "web.api-gateway.east.peer.consul"] {
        assert!(is_nxdomain(name, A), "{name}");
    }
}

#[test]
fn no_ancestor_of_a_name_is_nxdomain() {
    let subjects = "web.service a.b.web.service _web._tcp.service _web._v1.service _web._tcp _web._v1 web.service.http.port \
                    _web._tcp.http.port web.connect web.ingress n1.node web.virtual http.web.virtual";
    let places = [
        ".",
        ".dc1.",
        ".dc2.",
        ".dc2.dc.",
        ".shop.ns.team.ap.dc2.dc.",
        ".team.ap.shop.ns.",
        ".east.peer.",
        ".shop.ns.east.peer.",
    ];
    let mut names: Vec<_> =
        subjects.split(' ').flat_map(|subject| places.map(|place| format!("{subject}{place}"))).collect();
    let others = "web.service.all.sg. a.b.web.service.shop.ns.all.sg. web.virtual.east. web.virtual.shop.east. \
                  _q._tcp.query. _q._tcp.query.dc2. 0a000001.addr. 0a000001.addr.dc2.";
    names.extend(others.split(' ').map(str::to_owned));
    let names = names.iter().flat_map(|name| ["consul", "ALT.test"].map(|domain| (name.as_str(), domain)));
    let v6 = format!("{}ip6.", "f.".repeat(32));
    for (name, domain) in names.chain([("1.0.0.10.in-addr.", "arpa"), (&v6, "arpa")]) {
        for (dot, _) in name.match_indices('.') {
            let ancestor = format!("{}{domain}", &name[dot + 1..]);
            // This world has no named ports.
            let needs_port = ancestor.contains("web.service.http.port");
            assert!(
                needs_port || !(is_nxdomain(&ancestor, A) || is_nxdomain(&ancestor, SRV)),
                "{ancestor} of {name}"
            );
        }
    }
    for name in [
        "web.consul",
        "foo.bar.consul",
        "service.dc3.consul",
        "a.web.service.consul",
        "db.service.consul",
        "300.in-addr.arpa",
    ] {
        assert!(is_nxdomain(name, A), "{name}");
    }
}

#[test]
fn a_non_terminal_has_the_soa_of_its_own_domain() {
    for (name, zone) in [("consul", "consul."), ("alt.test", "alt.test."), ("Service.ALT.test", "alt.test.")]
    {
        let (message, _) = ask(name, A, None, false, QueryResult::Kv(None));
        assert_eq!((u16::from(message.metadata.response_code), message.answers.len()), (0, 0), "{name}");
        assert_eq!(message.authorities[0].name.to_string().to_lowercase(), zone);
    }
}

/// The ports that a lookup returns. Instance `n` has port `n`, the tag `t{n}`, the minimum 50 and the n-th status.
fn ports_with_minimum(name: &str, statuses: &[&str], only_passing: bool) -> Vec<u16> {
    let Plan::Lookup(mut lookup) = planned(name, A) else { panic!("no lookup") };
    let config = DnsConfig { only_passing, ..config() };
    if let Query::GroupHealth(group) = &mut lookup.query {
        group.passing_only = only_passing;
    }
    let instance = |(status, port): (&&str, i64)| {
        let mut row = row(&format!("n{port}"), "10.0.0.1", "", port, status);
        let service = Arc::make_mut(&mut row.service);
        (service.min_health_percent, service.tags) = (50, Some(vec![format!("T{port}").into()]));
        row
    };
    loop {
        let tags = match &lookup.query {
            Query::ServiceHealth { tags, .. } => tags,
            Query::GroupHealth(group) => &group.tags,
            other => panic!("{other:?}"),
        };
        let mut rows: Vec<_> = statuses.iter().zip(0..).map(instance).collect();
        rows.retain(|row| tags.iter().all(|tag| *tag == format!("t{}", row.service.port).as_str()));
        if matches!(&lookup.query, Query::GroupHealth(group) if group.passing_only) {
            rows.retain(|row| row.checks.iter().all(|check| check.status == "passing"));
        }
        let view = View::new(&lookup, Ok(QueryResult::ServiceHealth(rows)), &zone(), &config);
        match (lookup.next(&view, &config), view) {
            (Some(next), _) => *lookup = next,
            (None, View::Service(found)) => return found.instances.iter().map(|i| i.port).collect(),
            (None, View::NotFound) => return Vec::new(),
            (None, other) => panic!("{other:?}"),
        }
    }
}

#[test]
fn the_whole_service_decides_whether_a_minimum_acts() {
    for (suffix, only_passing) in [
        ("service.consul", false),
        ("service.consul", true),
        ("service.dc2.consul", false),
        ("service.g.sg.consul", false),
    ] {
        let ports =
            |name: &str, statuses| ports_with_minimum(&format!("{name}.{suffix}"), statuses, only_passing);
        assert_eq!(ports("web", &["passing", "critical"]), [0]);
        assert_eq!(ports("t1.web", &["passing", "critical"]), [0_u16; 0]);
        assert_eq!(ports("web", &["passing", "critical", "critical"]), [0, 1, 2]);
        assert_eq!(ports("t1.web", &["passing", "critical", "critical"]), [1]);
        assert_eq!(ports("web", &["critical"]), [0]);
        assert_eq!(ports("t7.web", &["critical"]), [0_u16; 0]);
    }
    for name in ["web.service.g.sg.consul", "t0.web.service.g.sg.consul"] {
        assert_eq!(ports_with_minimum(name, &["critical"], true), [0]);
    }
}
