//! ACL filtering of each query.

use crate::support::*;
use acl::{Caller, Defaults, Resource, exports, reads};
use catalog::Store;
use serde_json::{Value, json};
use std::sync::Arc;
use types::{
    PeerName, RequestError,
    acl::AclAnswer,
    ca::CaConfig,
    command::{Command, KvOp},
    coordinate::CoordinateRow,
    entry::{EntryBody, EntryKind},
    kv_history::HistoryRows,
    peering::{PeeringQuery, PeeringRows},
    prepared::{Execute, ExecuteTarget, NAME_PREFIX_MATCH, PreparedQuery},
    query::{GroupLookup, IntentionsAbout, Query, QueryResult, ServiceLookup, TxnRead},
    record::{CheckServiceNode, FederationState, Node, NodeService, Session},
    txn::TxnResult,
};

/// The names in a result. An instance is `SERVICE@NODE`, and an intention `SOURCE>DESTINATION`.
fn names(result: &QueryResult) -> Vec<String> {
    fn each<T, N: ToString>(rows: impl IntoIterator<Item = T>, name: impl Fn(T) -> N) -> Vec<String> {
        rows.into_iter().map(|row| name(row).to_string()).collect()
    }
    let instance = |node: &Node, service: &NodeService| format!("{}@{}", service.service, node.name);
    let instances = |rows: &[CheckServiceNode]| each(rows, |row| instance(&row.node, &row.service));
    let nodes = |rows: &[Arc<Node>]| each(rows, |node| &node.name);
    let services = |rows: &[Arc<NodeService>]| each(rows, |service| &service.service);
    let queries =
        |rows: &[Arc<PreparedQuery>]| each(rows, |query| format!("{}:{}", query.id, query.token.expose()));
    match result {
        QueryResult::Nodes(rows) => nodes(rows),
        QueryResult::Services(rows) => each(rows.keys(), |name| name),
        QueryResult::ServiceNodes(rows) => each(rows, |row| instance(&row.node, &row.service)),
        QueryResult::ServiceHealth(rows) => instances(rows),
        QueryResult::NodeServices(found) => found
            .iter()
            .flat_map(|(node, rows)| [vec![node.name.to_string()], services(rows)].concat())
            .collect(),
        QueryResult::Checks(rows) => each(rows, |check| &check.check_id),
        QueryResult::Failing(rows) => each(rows, |row| &row.check.check_id),
        QueryResult::ByAddress { nodes: found, services } => {
            [nodes(found), each(services, |row| instance(&row.node, &row.service))].concat()
        }
        QueryResult::NodeState(state) => {
            let checks = each(&state.checks, |check| &check.check_id);
            [nodes(state.node.as_slice()), services(&state.services), checks].concat()
        }
        QueryResult::KvList(rows) => each(rows, |row| &row.key),
        QueryResult::KvKeys(keys) => each(keys, |key| key),
        QueryResult::VirtualIp(address) => each(address, |_| "address"),
        QueryResult::Chain(parts) => each(&parts.entries, |entry| &entry.name),
        QueryResult::ConfigEntries(rows) => (rows.iter())
            .flat_map(|entry| match &entry.body {
                EntryBody::ServiceIntentions(body) => {
                    each(body.sources.iter().chain(&body.dry_run_sources), |s| {
                        format!("{}>{}", s.name, entry.name)
                    })
                }
                _ => vec![entry.name.to_string()],
            })
            .collect(),
        QueryResult::GatewayServices(rows) => each(rows, |row| &row.service.name),
        QueryResult::FederationStates(rows) => (rows.iter())
            .flat_map(|state| [vec![state.datacenter.to_string()], instances(&state.mesh_gateways)].concat())
            .collect(),
        QueryResult::Sessions(rows) => each(rows, |session| &session.node),
        QueryResult::Txn(answer) => each(&answer.results, |row| match row {
            TxnResult::Kv(entry, _) => entry.key.to_string(),
            TxnResult::Node(node) => node.name.to_string(),
            TxnResult::Service(service) => service.service.to_string(),
            TxnResult::Check(check) => check.check_id.to_string(),
        }),
        QueryResult::Partitions(rows) => each(rows, |row| &row.name),
        QueryResult::PartitionDetails(rows) => each(rows, |details| &details.row.name),
        QueryResult::Namespaces(rows) => each(rows, |row| &row.name),
        QueryResult::Coordinates(rows) => each(rows, |row| &row.node),
        QueryResult::PreparedQueries(rows) => queries(rows),
        QueryResult::Executed(found) => instances(&found.nodes),
        QueryResult::Peering(PeeringRows::Imports(rows)) => each(rows, |row| &row.service),
        QueryResult::Acl(AclAnswer::Tokens(rows)) => {
            each(rows, |t| format!("{}:{}", t.accessor, t.secret.expose()))
        }
        QueryResult::Acl(AclAnswer::Policies(rows)) => each(rows, |policy| &policy.id),
        QueryResult::Acl(AclAnswer::Roles(rows)) => each(rows, |role| &role.id),
        QueryResult::KvHistory(HistoryRows::Prefixes(rows)) => each(rows, |row| &row.prefix),
        QueryResult::KvHistory(HistoryRows::Versions(rows)) => each(rows, |row| &row.key),
        QueryResult::KvReplicas(rows) => each(rows, |row| &row.prefix),
        other => panic!("no names in {other:?}"),
    }
}

/// Runs `query` as `caller`. Returns the sorted names in the result, plus `…` if ACLs filtered it, or else `denied`.
pub fn seen(store: &Store, caller: &Caller, query: &Query) -> String {
    match reads::run(store, query, &[], caller) {
        Ok((result, _, filtered)) => {
            let mut names = names(&result);
            names.sort();
            names.extend(filtered.then(|| "…".to_owned()));
            names.join(" ")
        }
        Err(RequestError::PermissionDenied(_)) => "denied".to_owned(),
        Err(other) => panic!("{other}"),
    }
}

/// Checks each case: the rules of a token in the default namespace, and the expected result.
#[track_caller]
pub fn assert_seen(store: &Store, query: &Query, cases: &[(&str, &str)]) {
    for (rules, expected) in cases {
        assert_eq!(seen(store, &caller(rules), query), *expected, "with {rules:?}: {query:?}");
    }
}

const CATALOG: &str = "node * read, service * read";
const LOCAL: PeerName = PeerName(None);

fn instance(node: &str, name: &str) -> Value {
    let check = json!({ "CheckID": format!("{name}-check"), "ServiceID": name, "Status": "critical" });
    json!({ "Node": node, "Service": { "Service": name }, "Check": check })
}

fn with(mut object: Value, key: &str, value: impl Into<Value>) -> Value {
    object[key] = value.into();
    object
}

/// `n1` has `web`, `db` and a node check. `n2` has the sidecar of `web`. The peer `east` has `pay` with a sidecar.
fn catalog() -> Store {
    let imported = |request| with(request, "PeerName", "east");
    let requests = [
        instance("n1", "web"),
        instance("n1", "db"),
        json!({ "Node": "n1", "Check": { "CheckID": "disk", "Status": "critical" } }),
        json!({ "Node": "n2", "Address": "10.0.0.2", "Service": with(proxy_of("web"), "Address", "10.0.0.3") }),
        imported(instance("e1", "pay")),
        imported(json!({ "Node": "e1", "Service": proxy_of("pay") })),
    ];
    store(requests.map(register))
}

fn health(tenancy: &str, peer: &str, service: &str, lookup: ServiceLookup) -> Query {
    let (tenancy, peer, service) = (at(tenancy), PeerName::new(peer), service.into());
    Query::ServiceHealth { tenancy, peer, service, lookup, tags: Vec::new(), passing_only: false }
}

fn service_nodes(tenancy: &str, peer: &str, service: &str, lookup: ServiceLookup) -> Query {
    let (tenancy, peer, service) = (at(tenancy), PeerName::new(peer), service.into());
    Query::ServiceNodes { tenancy, peer, service, lookup, tags: Vec::new() }
}

fn group_health(tenancy: &str, lookup: ServiceLookup) -> Query {
    let (tenancy, group, service) = (at(tenancy), "g".into(), "web".into());
    Query::GroupHealth(Box::new(GroupLookup {
        tenancy,
        group,
        service,
        lookup,
        tags: vec![],
        passing_only: false,
    }))
}

#[test]
fn a_query_without_filtered_rows_needs_its_permission() {
    let own = || at("");
    let entry = |kind, name: &str| Query::ConfigEntry { tenancy: own(), kind, name: name.into() };
    let intentions = |about| Query::Intentions { tenancy: own(), about, names: vec!["a".into(), "b".into()] };
    let peering = |query: fn(types::Str) -> PeeringQuery| Query::Peering(query("team".into()));
    let store = store([]);
    for (query, rules) in [
        (Query::KvGet { tenancy: at("/shop"), key: "k".into() }, "/shop key k read"),
        (Query::KvList { tenancy: own(), prefix: "k".into() }, ""),
        (health("", "", "web", ServiceLookup::Connect), "service web read"),
        (health("", "", "web", ServiceLookup::Ingress), "service web read"),
        (health("", "", "web", ServiceLookup::ApiGateway), "service web read"),
        (health("", "east", "web", ServiceLookup::Connect), "/shop service any write"),
        (health("", "east", "web", ServiceLookup::Connect), "service * read"),
        (Query::Merged(Box::new(health("", "", "web", ServiceLookup::Connect))), "service web read"),
        (group_health("", ServiceLookup::Connect), "service web read"),
        (Query::GatewayServices { tenancy: own(), gateway: "edge".into() }, "service edge read"),
        (Query::Chain { tenancy: own(), service: "web".into() }, "service web read"),
        (Query::Coordinates { tenancy: at("/shop"), node: Some("n".into()), segment: None }, "node n read"),
        (Query::Autopilot, "operator read"),
        (Query::AllConfigEntries, "operator read"),
        (Query::FederationStates, "operator read"),
        (Query::CaConfig, "operator write"),
        (Query::CaRoots, ""),
        (Query::Tenancies, "operator read"),
        (Query::Tenancies, "acl write"),
        (Query::ExportResources { partition: "team".into() }, "team/ mesh read"),
        (entry(EntryKind::ProxyDefaults, "global"), ""),
        (entry(EntryKind::RequestLimit, "limit"), "operator read"),
        (entry(EntryKind::ServiceIntentions, "web"), "intentions web read"),
        (entry(EntryKind::ServiceRouter, "web"), "service web read"),
        (entry(EntryKind::InlineCertificate, "key"), "mesh read"),
        (entry(EntryKind::JwtProvider, "idp"), "mesh read"),
        (entry(EntryKind::JwtProvider, "idp"), "/shop service any write"),
        (intentions(IntentionsAbout::Source), "intentions a read, intentions b read"),
        (intentions(IntentionsAbout::Decision), "service a read"),
        (intentions(IntentionsAbout::Any), ""),
        (peering(|partition| PeeringQuery::Peerings { partition, name: None }), "team/ peering read"),
        (peering(|partition| PeeringQuery::Exports { partition }), "team/ mesh read"),
    ] {
        assert_needs(rules, &query, |caller| reads::run(&store, &query, &[], caller).is_ok());
    }
}

#[test]
fn a_proxy_reads_no_other_mesh_entry_than_a_jwt_provider() {
    let store = store([]);
    for (tenancy, kind, rules, allowed) in [
        ("", EntryKind::InlineCertificate, "service web write", false),
        ("/shop", EntryKind::InlineCertificate, "/shop service web write", false),
        ("/shop", EntryKind::JwtProvider, "/shop service web write", true),
        ("/shop", EntryKind::JwtProvider, "service web write", false),
    ] {
        let query = Query::ConfigEntry { tenancy: at(tenancy), kind, name: "x".into() };
        assert_eq!(reads::run(&store, &query, &[], &caller(rules)).is_ok(), allowed, "{rules}: {query:?}");
    }
}

#[test]
fn only_a_server_reads_deadlines() {
    let (store, query) = (store([]), Query::Deadlines { keys_max: 1 });
    assert_eq!(seen(&store, &caller("acl write, operator write"), &query), "denied");
    let server = Caller::trusted("server");
    assert!(reads::run(&store, &query, &[], &server).is_ok());
    assert_eq!(acl::needs::need(&query, false).check(&server), Ok(()));
}

#[test]
fn instances_need_their_node_and_their_service() {
    let store = catalog();
    let (node, service) = ("node n1 read", "service web read");
    let both = "node n1 read, service web read";
    assert_seen(
        &store,
        &Query::Nodes { tenancy: at(""), peer: LOCAL },
        &[(CATALOG, "n1 n2"), (node, "n1 …")],
    );
    let services = Query::Services { tenancy: at(""), peer: LOCAL };
    assert_seen(&store, &services, &[(CATALOG, "db web web-proxy"), (both, "web …"), (service, "…")]);
    for lookup in [health, service_nodes] {
        let plain = lookup("", "", "web", ServiceLookup::Plain);
        for query in [Query::Merged(Box::new(plain.clone())), plain] {
            assert_seen(&store, &query, &[(both, "web@n1"), (node, "…"), (service, "…")]);
        }
    }
    let on_node = Query::NodeServices { tenancy: at(""), peer: LOCAL, node: "n1".into() };
    assert_seen(&store, &on_node, &[(CATALOG, "db n1 web"), (both, "n1 web …"), (service, "…")]);
    assert_seen(
        &store,
        &Query::NodeServices { tenancy: at(""), peer: LOCAL, node: "none".into() },
        &[("", "")],
    );
    let at_address = |last| Query::ByAddress { address: [10, 0, 0, last].into() };
    assert_seen(&store, &at_address(1), &[(node, "n1"), (service, "…")]);
    assert_seen(&store, &at_address(3), &[(CATALOG, "web-proxy@n2"), ("node * read", "…")]);
}

#[test]
fn a_filter_of_service_names_sees_only_readable_instances() {
    let query = Query::Services { tenancy: at(""), peer: LOCAL };
    for (caller, expected) in
        [(Caller::trusted("server"), "db web-proxy"), (caller("node * read, service web* read"), "web-proxy")]
    {
        let (result, ..) = reads::services(&catalog(), &query, &[], &caller, &mut |row| {
            row.service.service.as_str() != "web"
        });
        assert_eq!(names(&result).join(" "), expected);
    }
}

#[test]
fn a_mesh_lookup_needs_the_service_and_its_proxy() {
    assert_seen(
        &catalog(),
        &service_nodes("", "", "web", ServiceLookup::Connect),
        &[
            (CATALOG, "web-proxy@n2"),
            ("node * read, service web read", "…"),
            ("node * read, service web-proxy read", "…"),
        ],
    );
}

#[test]
fn checks_need_their_node_and_their_service() {
    let store = catalog();
    let of_node = Query::NodeChecks { tenancy: at(""), peer: LOCAL, node: "n1".into() };
    for query in [of_node, Query::Failing { tenancy: at("") }] {
        let web = "node n1 read, service web read";
        let cases =
            [(CATALOG, "db-check disk web-check"), (web, "disk web-check …"), ("service * read", "…")];
        assert_seen(&store, &query, &cases);
    }
}

#[test]
fn the_state_of_a_node_is_filtered_in_each_part() {
    let query = |node: &str| Query::NodeState { tenancy: at(""), node: node.into() };
    assert_seen(
        &catalog(),
        &query("n1"),
        &[
            (CATALOG, "db db-check disk n1 web web-check"),
            ("node n1 read, service web read", "disk n1 web web-check …"),
            ("service web read", "web …"),
        ],
    );
    assert_seen(&catalog(), &query("n2"), &[("node * read", "n2 …"), ("service * read", "web-proxy …")]);
}

#[test]
fn a_virtual_ip_needs_its_service() {
    let query = Query::VirtualIp { tenancy: at(""), peer: LOCAL, service: "web".into() };
    assert_seen(&catalog(), &query, &[("service web read", "address"), ("service db write", "…")]);
}

#[test]
fn imported_rows_need_more_than_their_names() {
    let (store, peer) = (catalog(), PeerName::new("east"));
    let by_name = "node e1 read, service pay* read";
    for (query, rows) in [
        (Query::Nodes { tenancy: at(""), peer: peer.clone() }, "e1"),
        (Query::ServiceChecks { tenancy: at(""), peer, service: "pay".into() }, "pay-check"),
        (service_nodes("", "east", "pay", ServiceLookup::Connect), "pay-proxy@e1"),
    ] {
        assert_seen(&store, &query, &[(CATALOG, rows), ("service web write", rows), (by_name, "…")]);
    }
}

#[test]
fn keys_are_filtered_by_name_and_listed_by_level() {
    let set = |key: &str| Command::Kv {
        tenancy: at(""),
        op: KvOp::Set { key: key.into(), value: "".into(), flags: 0 },
    };
    let store = store(["a/1", "a/2", "b"].map(set));
    let list = Query::KvList { tenancy: at(""), prefix: "a/".into() };
    let keys = Query::KvKeys { tenancy: at(""), prefix: "a/".into(), separator: "".into() };
    for query in [list, keys] {
        assert_seen(&store, &query, &[("key a* read", "a/1 a/2"), ("key a* read, key a/2 deny", "a/1 …")]);
        let listing = |rules| caller_with("", rules, Defaults { allow: false, lists_keys: true });
        assert_eq!(seen(&store, &listing("key a* read"), &query), "denied");
        assert_eq!(seen(&store, &listing("key a* list"), &query), "a/1 a/2");
    }
}

#[test]
fn sessions_and_coordinates_are_filtered_by_node() {
    let mut store = catalog();
    for node in ["n1", "n2"] {
        let session = Session { id: node.into(), node: node.into(), ..Session::default() };
        let (segment, coordinate) = Default::default();
        let row = CoordinateRow { node: node.into(), segment, coordinate, tenancy: at("") };
        store.simulate(&Command::Batch(vec![
            Command::SessionCreate(session.into()),
            Command::CoordinateUpdates(vec![row]),
        ]));
    }
    let sessions = [("session * read", "n1 n2"), ("session n2 read", "n2 …"), (CATALOG, "…")];
    assert_seen(&store, &Query::Sessions { tenancy: at("") }, &sessions);
    let coordinates = Query::Coordinates { tenancy: at(""), node: None, segment: None };
    assert_seen(&store, &coordinates, &[(CATALOG, "n1 n2"), ("node n2 read", "n2 …")]);
}

#[test]
fn a_transaction_returns_only_readable_rows() {
    let mut store = catalog();
    store.simulate(&Command::Kv {
        tenancy: at(""),
        op: KvOp::Set { key: "k".into(), value: "".into(), flags: 0 },
    });
    let ops = json!([
        { "KV": { "Verb": "get", "Key": "k" } },
        { "Node": { "Verb": "get", "Node": { "Node": "n1" } } },
        { "Service": { "Verb": "get", "Node": "n1", "Service": { "ID": "web" } } },
        { "Check": { "Verb": "get", "Check": { "Node": "n1", "CheckID": "db-check" } } },
    ]);
    assert_seen(
        &store,
        &Query::Txn(TxnRead(api::request::txn(&body(ops), &at("")).unwrap())),
        &[("key k read, node * read, service * read", "db-check k n1 web"), ("", "…")],
    );
}

#[test]
fn a_gateway_lists_its_own_routes_without_mesh_read() {
    let route = |kind, name, parent| json!({ "Kind": kind, "Name": name, "Parents": [{ "Name": parent }] });
    let entries = [
        json!({ "Kind": "proxy-defaults", "Name": "global" }),
        json!({ "Kind": "service-defaults", "Name": "web" }),
        json!({ "Kind": "jwt-provider", "Name": "idp" }),
        json!({ "Kind": "inline-certificate", "Name": "key" }),
        json!({ "Kind": "file-system-certificate", "Name": "paths" }),
        route("http-route", "http", "edge"),
        route("tcp-route", "tcp", "edge"),
        route("http-route", "foreign", "other"),
    ];
    let store = store(entries.map(set_entry));
    assert_seen(
        &store,
        &Query::ConfigEntries { tenancy: at(""), kind: None },
        &[
            ("", "global …"),
            ("service * read", "global web …"),
            ("service edge write", "global http idp paths tcp …"),
            ("mesh read, service web read", "foreign global http idp key paths tcp web"),
        ],
    );
    let all = "foreign global http idp key paths tcp web";
    assert_seen(&store, &Query::AllConfigEntries, &[("operator read", all)]);
}

#[test]
fn an_intention_is_listed_with_its_source_or_its_destination() {
    let allow = |name: &str| json!({ "Name": name, "Action": "allow" });
    let to = |name: &str, sources: Value| json!({ "Kind": "service-intentions", "Name": name, "Sources": sources });
    let mut trial = entry(to("queue", json!([allow("web"), allow("cron")])));
    let EntryBody::ServiceIntentions(sources) = &mut trial.body else { panic!("{trial:?}") };
    sources.dry_run_sources = std::mem::take(&mut sources.sources);
    let store = store([
        set_entry(to("db", json!([allow("web"), allow("cron"), with(allow("api"), "Peer", "east")]))),
        set_entry(to("cache", json!([allow("web")]))),
        Command::ConfigEntrySet { entry: Box::new(trial), cas: None },
    ]);
    let query = |about, names: &[&str]| Query::Intentions {
        tenancy: at(""),
        about,
        names: names.iter().map(|&n| n.into()).collect(),
    };
    assert_seen(
        &store,
        &query(IntentionsAbout::Any, &[]),
        &[
            ("service * read", "api>db cron>db cron>queue web>cache web>db web>queue"),
            ("service web read", "web>cache web>db web>queue …"),
            ("service db read", "api>db cron>db web>db …"),
            (
                "service web read, service cron read, service db read",
                "api>db cron>db cron>queue web>cache web>db web>queue",
            ),
            ("service api read", "…"),
        ],
    );
    let (nothing, ..) = reads::run(&store, &query(IntentionsAbout::Any, &[]), &[], &caller("")).unwrap();
    assert_eq!(
        nothing,
        QueryResult::ConfigEntries(Vec::new()),
        "an entry without sources would reveal its name"
    );
    let by_source = seen(&store, &caller("service web read"), &query(IntentionsAbout::Source, &["web"]));
    assert!(by_source.contains("web>cache") && !by_source.contains('…'), "{by_source}");
    let entries = Query::ConfigEntries { tenancy: at(""), kind: Some(EntryKind::ServiceIntentions) };
    assert_seen(&store, &entries, &[("service web read, service cache read", "web>cache …")]);
}

#[test]
fn gateways_reveal_only_readable_services() {
    let gateway = |node: &str| CheckServiceNode {
        node: Arc::new(Node { name: node.into(), ..Node::default() }),
        service: Arc::new(NodeService { service: "wan".into(), ..NodeService::default() }),
        checks: Vec::new(),
    };
    let state = |datacenter: &str, nodes: &[&str]| {
        let mesh_gateways = nodes.iter().copied().map(gateway).collect();
        let state = FederationState { datacenter: datacenter.into(), mesh_gateways, ..Default::default() };
        Command::FederationStateSet { state: Box::new(state) }
    };
    let services = json!([{ "Name": "web" }, { "Name": "db" }]);
    let store = store([
        set_entry(json!({ "Kind": "terminating-gateway", "Name": "out", "Services": services })),
        state("dc2", &["a", "b"]),
        state("dc3", &["c"]),
    ]);
    assert_seen(
        &store,
        &Query::GatewayServices { tenancy: at(""), gateway: "out".into() },
        &[("service * read", "db web"), ("service out read, service db read", "db …")],
    );
    let all = "dc2 dc3 wan@a wan@b wan@c";
    assert_seen(
        &store,
        &Query::MeshGateways,
        &[
            ("operator read", all),
            (CATALOG, all),
            ("node a read, service wan read", "dc2 wan@a …"),
            ("node a read, node c read, service wan read", "dc2 dc3 wan@a wan@c …"),
        ],
    );
}

#[test]
fn a_namespace_or_partition_is_listed_with_any_permission_in_it() {
    let store = store([]);
    let namespaces = Query::Namespaces { partition: "default".into(), name: None };
    assert_seen(
        &store,
        &namespaces,
        &[
            ("", "…"),
            ("/shop key * deny, /shop acl deny", "…"),
            ("/shop key a read", "shop …"),
            ("/shop acl read", "shop …"),
            ("acl read", "default shop"),
            ("operator read", "default shop"),
        ],
    );
    let open = caller_with("", "operator deny", Defaults { allow: true, lists_keys: false });
    assert_eq!(seen(&store, &open, &namespaces), "default shop");
    assert_seen(&store, &Query::PartitionDetails { name: None }, &[("team/ key a read", "team …")]);
}

fn prepared_queries() -> Store {
    let set = |id: &str, name: &str, kind: &str, token: &str| {
        let mut query = PreparedQuery { id: id.into(), name: name.into(), ..PreparedQuery::default() };
        (query.template.kind, query.service.service) = (kind.into(), "web".into());
        query.token = types::SecretToken::new(token);
        Command::PreparedQuerySet { query: Box::new(query), create: true }
    };
    let web = |node| register(json!({ "Node": node, "Service": { "Service": "web" } }));
    store([
        set("named", "q", "", "secret"),
        set("plain", "", "", ""),
        set("template", "", NAME_PREFIX_MATCH, ""),
        web("a"),
        web("b"),
        web("c"),
    ])
}

#[test]
fn a_prepared_query_needs_its_name_and_its_token_needs_acl_write() {
    let store = prepared_queries();
    assert_seen(
        &store,
        &Query::PreparedQueries { id: None },
        &[
            ("acl write", "named:secret plain: template:"),
            ("query * read", "named:<hidden> template:"),
            ("query q read", "named:<hidden> …"),
            ("query * read, query q deny", "template: …"),
        ],
    );
    let by_id = |id: &str| Query::PreparedQueries { id: Some(id.into()) };
    assert_seen(&store, &by_id("plain"), &[("", "plain:")]);
    assert_seen(&store, &by_id("named"), &[("", "denied"), ("query q read", "named:<hidden>")]);
    assert_seen(&store, &by_id("template"), &[("", "denied"), ("query * read", "template:")]);
}

#[test]
fn executing_a_query_returns_readable_instances_up_to_the_limit() {
    let store = prepared_queries();
    let execute = |explain, limit| {
        Query::Execute(Box::new(Execute { explain, limit, ..Execute::new(ExecuteTarget::Named("q".into())) }))
    };
    assert_seen(&store, &execute(false, 0), &[(CATALOG, "web@a web@b web@c"), ("", "…")]);
    for node in ["a", "b", "c"] {
        let rules = format!("node {node} read, service web read");
        assert_seen(&store, &execute(false, 1), &[(&rules, &format!("web@{node} …"))]);
    }
    assert_eq!(seen(&store, &caller(CATALOG), &execute(false, 2)).split(' ').count(), 2);

    assert_seen(&store, &execute(true, 0), &[(CATALOG, "denied")]);
    let (explained, ..) = reads::run(&store, &execute(true, 0), &[], &caller("query q read")).unwrap();
    let QueryResult::Executed(found) = explained else { panic!("{explained:?}") };
    assert_eq!(found.query.unwrap().token.expose(), "<hidden>");
}

/// The partition `other` exports `web` to `team`, but not `db`. Both have a sidecar and a resolver, and there is a mesh gateway.
fn exporting() -> Store {
    let there = |value| with(value, "Partition", "other");
    let service = |service| register(there(json!({ "Node": "n1", "Service": service })));
    let exports = json!([{ "Name": "web", "Consumers": [{ "Partition": "team" }] }]);
    store([
        register(there(instance("n1", "web"))),
        register(there(instance("n1", "db"))),
        service(proxy_of("web")),
        service(proxy_of("db")),
        service(json!({ "Kind": "mesh-gateway", "Service": "gateway", "Port": 1 })),
        set_entry(there(json!({ "Kind": "service-resolver", "Name": "web" }))),
        set_entry(there(json!({ "Kind": "service-resolver", "Name": "db" }))),
        set_entry(there(
            json!({ "Kind": "terminating-gateway", "Name": "out", "Services": [{ "Name": "web" }] }),
        )),
        service(json!({ "Kind": "terminating-gateway", "Service": "out", "Port": 1 })),
        set_entry(there(json!({ "Kind": "exported-services", "Name": "other", "Services": exports }))),
    ])
}

const IMPORTER: &str = "service app write";

#[test]
fn an_export_reveals_its_service_to_the_proxies_of_its_consumer() {
    let store = exporting();
    let other = || at("other");
    let checks = |name: &str| Query::ServiceChecks { tenancy: other(), peer: LOCAL, service: name.into() };
    let chain = |name: &str| Query::Chain { tenancy: other(), service: name.into() };
    let address = |name: &str| Query::VirtualIp { tenancy: other(), peer: LOCAL, service: name.into() };
    let services = Query::Services { tenancy: other(), peer: LOCAL };
    let everywhere = Query::AllNamespaces { partition: "other".into(), query: Box::new(services.clone()) };
    let plain = |name| health("other", "", name, ServiceLookup::Plain);
    for (query, exported, otherwise) in [
        (services, "gateway web web-proxy …", "…"),
        (everywhere, "gateway web web-proxy …", "…"),
        (Query::Instances { tenancy: other() }, "gateway@n1 web-proxy@n1 web@n1 …", "…"),
        (plain("web"), "web@n1", "…"),
        (Query::Merged(Box::new(plain("web"))), "web@n1", "…"),
        (plain("db"), "…", "…"),
        (health("other", "", "web", ServiceLookup::Connect), "out@n1 web-proxy@n1", "denied"),
        (health("other", "", "db", ServiceLookup::Connect), "…", "denied"),
        (health("other", "", "web", ServiceLookup::Ingress), "denied", "denied"),
        (health("other", "", "web", ServiceLookup::ApiGateway), "denied", "denied"),
        (health("other", "east", "web", ServiceLookup::Connect), "denied", "denied"),
        (group_health("other", ServiceLookup::Connect), "denied", "denied"),
        (checks("web"), "web-check", "…"),
        (checks("db"), "…", "…"),
        (chain("web"), "other web", "denied"),
        (chain("db"), "…", "denied"),
        (address("web"), "address", "…"),
        (address("db"), "…", "…"),
        (Query::Nodes { tenancy: other(), peer: LOCAL }, "…", "…"),
        (Query::Partitions { name: None }, "other team …", "team …"),
        (Query::Merged(Box::new(chain("web"))), "denied", "denied"),
    ] {
        for rules in [IMPORTER, CATALOG] {
            assert_eq!(seen(&store, &caller_in("team", rules), &query), exported, "{rules}: {query:?}");
        }
        for rules in ["service * read", "node * read, service web read"] {
            assert_eq!(seen(&store, &caller_in("team", rules), &query), otherwise, "{rules}: {query:?}");
        }
    }
    assert_seen(&store, &Query::Instances { tenancy: other() }, &[(IMPORTER, "…")]);
}

#[test]
fn a_chain_reveals_only_the_exports_to_the_callers_proxies() {
    let there = |value| set_entry(with(value, "Partition", "other"));
    let group = |name, member| there(json!({ "Kind": "sameness-group", "Name": name, "Members": [member] }));
    let exports = json!([
        { "Name": "web", "Consumers": [{ "Peer": "east" }, { "Partition": "default" }, { "SamenessGroup": "peers" }] },
        { "Name": "web", "Consumers": [{ "Partition": "Team" }, { "SamenessGroup": "teams" }] },
        { "Name": "db", "Consumers": [{ "Peer": "east" }, { "SamenessGroup": "unrelated" }] },
        { "Name": "api", "Consumers": [{ "Partition": "*" }] },
    ]);
    let store = store([
        group("peers", json!({ "Peer": "west" })),
        group("teams", json!({ "Partition": "team" })),
        group("unrelated", json!({ "Partition": "team" })),
        there(
            json!({ "Kind": "exported-services", "Name": "other", "Meta": { "k": "v" }, "Services": exports }),
        ),
    ]);
    let query = Query::Chain { tenancy: at("other"), service: "web".into() };
    let everything = "web:east,default,peers web:Team,teams db:east,unrelated api:*";
    for (home, rules, expected) in [
        ("team", IMPORTER, "web:Team,teams api:*"),
        ("other", "service web read", "api:*"),
        ("", "other/ service web read, service app write", "web:default api:*"),
        ("other", "service web read, mesh read", everything),
    ] {
        let (result, _, filtered) = reads::run(&store, &query, &[], &caller_in(home, rules)).unwrap();
        let QueryResult::Chain(parts) = result else { panic!("{result:?}") };
        let entry = parts.entries.iter().find(|entry| entry.kind() == EntryKind::ExportedServices).unwrap();
        let EntryBody::ExportedServices(exports) = &entry.body else { panic!("{entry:?}") };
        let rows = exports.services.iter().map(|row| {
            let consumers =
                row.consumers.iter().map(|c| format!("{}{}{}", c.peer, c.partition, c.sameness_group));
            format!("{}:{}", row.name, Vec::from_iter(consumers).join(","))
        });
        assert_eq!(Vec::from_iter(rows).join(" "), expected, "{rules}");
        assert_eq!((!entry.meta.is_empty(), filtered), (expected == everything, false), "{rules}");
        assert_eq!((entry.name.as_str(), &entry.tenancy), ("other", &at("other")));
        assert_ne!(entry.index.modify, 0);
    }
}

#[test]
fn imports_are_decided_for_each_partition_and_resource() {
    let rights = caller("team/ node * read, other/ service * read").rights;
    for (resource, partition, allowed) in [
        (Resource::Node, "team", true),
        (Resource::Service, "team", false),
        (Resource::Node, "other", false),
        (Resource::Service, "other", true),
        (Resource::Node, "team", true),
        (Resource::Node, "", false),
    ] {
        assert_eq!(rights.reads_imports(resource, partition), allowed, "{resource:?} in {partition}");
    }
}

#[test]
fn a_hidden_chain_keeps_the_trust_domain() {
    let config = CaConfig { cluster_id: "c1".into(), ..CaConfig::default() };
    let store = store([Command::CaSet { expect_index: 0, config, state: Default::default(), roots: vec![] }]);
    let query = Query::Chain { tenancy: at("other"), service: "db".into() };
    let (result, _, filtered) = reads::run(&store, &query, &[], &caller_in("team", IMPORTER)).unwrap();
    assert!(filtered && matches!(result, QueryResult::Chain(parts) if parts.trust_domain == "c1.consul"));
}

#[test]
fn a_deny_overrides_an_export() {
    let store = exporting();
    let checks = Query::ServiceChecks { tenancy: at("other"), peer: LOCAL, service: "web".into() };
    let mesh = health("other", "", "web", ServiceLookup::Connect);
    let plain = health("other", "", "web", ServiceLookup::Plain);
    for (deny, query, expected) in [
        ("service web", &mesh, "…"),
        ("service web", &checks, "…"),
        ("service web-proxy", &mesh, "out@n1 …"),
        ("node n1", &plain, "…"),
        ("node n1", &checks, "…"),
    ] {
        let caller = caller_in("team", &format!("{IMPORTER}, */ {deny} deny, */ key * read"));
        assert_eq!(seen(&store, &caller, query), expected, "{deny}: {query:?}");
    }
}

#[test]
fn a_read_through_an_export_follows_the_index_of_the_export() {
    let (store, importer) = (exporting(), caller_in("team", IMPORTER));
    let services = |tenancy| Query::Services { tenancy: at(tenancy), peer: LOCAL };
    for query in [services("other"), health("other", "", "db", ServiceLookup::Plain)] {
        assert_eq!(reads::run(&store, &query, &[], &importer).unwrap().1, store.index());
    }
    let execute = Query::Execute(Box::new(Execute::new(ExecuteTarget::Named("q".into()))));
    for (query, depends) in [
        (services("other"), true),
        (execute, true),
        (services("team"), false),
        (Query::Instances { tenancy: at("team") }, false),
    ] {
        assert_eq!(!exports::topics(&importer, &query).is_empty(), depends, "{query:?}");
    }
}

#[test]
fn imports_are_listed_for_proxies_and_mesh_operators() {
    let query = Query::Peering(PeeringQuery::Imports { partition: "team".into() });
    assert_seen(
        &exporting(),
        &query,
        &[
            ("team/ service app write", "web"),
            ("team/ mesh read", "web"),
            ("other/ service web read", "web"),
            ("mesh read", "…"),
        ],
    );
}

#[test]
fn an_exported_service_can_be_the_target_of_an_entry() {
    let (store, importer) = (exporting(), caller_in("team", IMPORTER));
    for (target, allowed) in [("web", true), ("db", false)] {
        let redirect = json!({ "Service": target, "Partition": "other" });
        let write = set_entry(
            json!({ "Kind": "service-resolver", "Name": "app", "Partition": "team", "Redirect": redirect }),
        );
        assert_eq!(acl::needs::check(&store, &importer, &write).is_ok(), allowed, "{target}");
    }
}

#[test]
fn service_names_need_their_services() {
    let cases = [("service * read", "db web web-proxy"), ("service db read", "db …")];
    assert_seen(&catalog(), &Query::ServiceNames { tenancy: at("") }, &cases);
}

#[test]
fn an_external_checker_writes_all_nodes_and_reads_all_services() {
    let is_allowed = |caller: &Caller| acl::needs::Need::Checker("default".into()).check(caller).is_ok();
    assert_needs("node * write, /* service * read", &"a checker", is_allowed);
}
