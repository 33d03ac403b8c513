//! The permissions that each command needs.

use crate::support::*;
use acl::{Caller, Defaults, needs, registrations, writes::Refused};
use catalog::Store;
use serde_json::{Value, json};
use types::{
    PeerName,
    command::{Command, CommandResponse, Deregister, EntryChange, KvOp},
    entry::EntryKind,
    export_resource::{ExportChange, ExportCommand},
    prepared::{NAME_PREFIX_MATCH, PreparedQuery},
    record::Session,
};

const ID: &str = "00000000-0000-4000-8000-00000000000a";

fn session() -> Command {
    Command::SessionCreate(Box::new(Session { id: "s".into(), node: "n".into(), ..Session::default() }))
}

fn query(id: &str, name: &str, kind: &str) -> Command {
    let mut query = PreparedQuery { id: id.into(), name: name.into(), ..PreparedQuery::default() };
    query.template.kind = kind.into();
    Command::PreparedQuerySet { query: Box::new(query), create: true }
}

/// The node `n` with all optional fields.
fn node() -> Value {
    let (map, locality) = (json!({ "k": "v" }), json!({ "Region": "r" }));
    json!({ "Node": "n", "ID": ID, "TaggedAddresses": map, "NodeMeta": map, "Locality": locality })
}

/// `n` has a session, the check `disk`, and the instance `db-1` of `db` with the check `ping`. There is a prepared query `old`.
fn state() -> Store {
    let checks = json!([{ "CheckID": "disk" }, { "CheckID": "ping", "ServiceID": "db-1" }]);
    let db = json!({ "Node": "n", "SkipNodeUpdate": true, "Service": { "ID": "db-1", "Service": "db" }, "Checks": checks });
    store([register(node()), register(db), session(), query("stored", "old", "")])
}

#[track_caller]
fn assert_all_need<const N: usize>(cases: [(Command, &str); N]) {
    let store = state();
    for (command, rules) in cases {
        assert_needs(rules, &command, |caller| needs::check(&store, caller, &command).is_ok());
    }
}

fn txn(ops: Value) -> Command {
    Command::Txn { datacenter: Default::default(), ops: api::request::txn(&body(ops), &at("")).unwrap() }
}

fn deregister(service: &str, check: &str) -> Command {
    let (node, service_id, check_id) = ("n".into(), service.into(), check.into());
    Command::Deregister(Deregister { node, service_id, check_id, tenancy: at(""), peer: PeerName::default() })
}

#[test]
fn keys_sessions_and_queries() {
    let kv = |op| Command::Kv { tenancy: at("/shop"), op };
    let delete = || KvOp::Delete { key: "k".into() };
    let operation = |verb: &str| txn(json!([{ "KV": { "Verb": verb, "Key": "k" } }]));
    let destroy = |id: &str| Command::SessionDestroy { tenancy: at(""), id: id.into() };
    assert_all_need([
        (kv(delete()), "/shop key k write"),
        (kv(KvOp::WithTtl { ttl_ms: 1, write: Box::new(delete()) }), "/shop key k write"),
        (kv(KvOp::DeleteTree { prefix: "k".into() }), "/shop key k* write"),
        (operation("set"), "key k write"),
        (operation("delete-tree"), "key k* write"),
        (operation("check-index"), "key k read"),
        (operation("get"), ""),
        (session(), "session n write"),
        (destroy("s"), "session n write"),
        (destroy("missing"), ""),
        (query("new", "q", ""), "query q write"),
        (query("new", "", ""), ""),
        (query("new", "", NAME_PREFIX_MATCH), "query * write"),
        (query("stored", "q", ""), "query old write, query q write"),
        (Command::PreparedQueryDelete { id: "stored".into() }, "query old write"),
    ]);
}

#[test]
fn cluster_settings_and_tenancies() {
    let shop = || namespace(json!({ "Name": "shop" }));
    let with_defaults = namespace(json!({ "Name": "shop", "ACLs": { "RoleDefaults": [{ "Name": "r" }] } }));
    let convert =
        ExportCommand { partition: "team".into(), change: ExportChange::Convert, version: "".into() };
    assert_all_need([
        (Command::AutopilotSet { config: Default::default(), cas: None }, "operator write"),
        (Command::FederationStateDelete { datacenter: "dc2".into() }, "operator write"),
        (Command::RestoreCommit { id: "r".into(), chunks: 1 }, "acl write"),
        (partition("new"), "operator write"),
        (shop(), "operator write"),
        (shop(), "/shop policy write"),
        (with_defaults, "operator write, acl write"),
        (Command::NamespaceDelete { partition: "team".into(), name: "x".into() }, "team/ operator write"),
        (
            Command::ManualVips { tenancy: at("team"), service: "web".into(), addresses: vec![] },
            "team/ mesh write",
        ),
        (Command::Export(Box::new(convert)), "team/ mesh write"),
        (Command::Batch(vec![shop(), session()]), "operator write, acl write, session n write"),
    ]);
    let open = caller_with("", "operator read", Defaults { allow: true, lists_keys: false });
    assert!(
        needs::check(&state(), &open, &shop()).is_err(),
        "the default policy does not override the operator rule"
    );
}

#[test]
fn only_a_server_sends_internal_commands() {
    let administrator = caller("acl write, operator write, session * write");
    for command in
        [Command::Noop, Command::CaSerial, Command::RestoreAbort, Command::Revised(Box::new(session()))]
    {
        assert_eq!(needs::check(&state(), &administrator, &command), Err(acl::denied().into()));
        assert_eq!(needs::check(&state(), &Caller::trusted("server"), &command), Ok(()));
    }
}

#[test]
fn config_entries() {
    let named = |kind: &str, name: &str| set_entry(json!({ "Kind": kind, "Name": name }));
    let delete = |tenancy, kind, name: &str| Command::ConfigEntryDelete {
        tenancy: at(tenancy),
        kind,
        name: name.into(),
        cas: None,
    };
    let redirect = |to: Value| json!({ "Kind": "service-resolver", "Name": "web", "Redirect": to });
    let change = EntryChange::Set { entry: entry(redirect(json!({ "Service": "db" }))), cas: None };
    let services = json!([{ "Name": "web", "Partition": "team" }]);
    assert_all_need([
        (named("service-defaults", "web"), "service web write"),
        (named("service-defaults", "*"), "service * write"),
        (named("service-intentions", "web"), "intentions web write"),
        (named("service-intentions", "*"), "intentions * write"),
        (set_entry(json!({ "Kind": "mesh", "Partition": "team" })), "team/ mesh write"),
        (delete("", EntryKind::RequestLimit, "limit"), "operator write"),
        (delete("/shop", EntryKind::ServiceRouter, "web").renewed(), "/shop service web write"),
        (delete("/*", EntryKind::ServiceIntentions, "*"), "/* intentions * write"),
        (Command::EntryChange(Box::new(change)), "service web write, service db read"),
        (
            set_entry(redirect(json!({ "Service": "web", "Namespace": "shop" }))),
            "service web write, /shop service web read",
        ),
        (
            set_entry(json!({ "Kind": "terminating-gateway", "Name": "*", "Services": services })),
            "mesh write, team/ mesh write",
        ),
    ]);
    for (tenancy, kind, name, rules) in [
        ("", EntryKind::ServiceIntentions, "*", "intentions * write, intentions db read"),
        ("/*", EntryKind::ServiceIntentions, "*", "/* intentions * write, /shop intentions db read"),
        ("/*", EntryKind::ServiceIntentions, "*", "intentions * write"),
        ("", EntryKind::BoundApiGateway, "edge", "mesh write, service * write"),
    ] {
        assert!(needs::check(&state(), &caller(rules), &delete(tenancy, kind, name)).is_err(), "{rules}");
    }
}

#[test]
fn registrations() {
    let on_node = |service: Value, check: Value| {
        register(json!({ "Node": "n", "SkipNodeUpdate": true, "Service": service, "Check": check }))
    };
    let web = || json!({ "Service": "web" });
    let rename = json!({ "Node": "m", "ID": ID, "Check": { "CheckID": "new", "ServiceID": "db-1" } });
    let elsewhere = json!({ "CheckID": "new", "ServiceID": "db-1" });
    assert_all_need([
        (register(json!({ "Node": "new", "SkipNodeUpdate": true })), "node new write"),
        (register(json!({ "Node": "N" })), "node n write, node N write"),
        (
            register(json!({ "Node": "n", "PeerName": "east", "Partition": "team" })),
            "team/ peering write, team/ node n write",
        ),
        (register(rename), "node m write, node n write, service db write"),
        (
            on_node(json!({ "ID": "db-1", "Service": "web" }), Value::Null),
            "service web write, service db write",
        ),
        (on_node(proxy_of("web"), Value::Null), "service web-proxy write, service web write"),
        (
            on_node(json!({ "Service": "gateway", "Proxy": { "Config": { "k": "v" } } }), Value::Null),
            "service gateway write",
        ),
        (on_node(web(), json!({ "CheckID": "new", "ServiceID": "WEB" })), "service web write"),
        (on_node(web(), elsewhere), "service web write, service db write"),
        (
            on_node(web(), json!({ "CheckID": "ping", "ServiceID": "web" })),
            "service web write, service db write",
        ),
        (on_node(web(), json!({ "Name": "disk", "ServiceID": "web" })), "service web write, node n write"),
        (on_node(Value::Null, json!({ "CheckID": "new" })), "node n write"),
        (on_node(Value::Null, json!({ "CheckID": "new", "ServiceID": "missing" })), "node n write"),
        (deregister("", ""), "node n write"),
        (deregister("db-1", ""), "node n write"),
        (deregister("db-1", ""), "service db write"),
        (deregister("", "ping"), "service db write"),
        (deregister("", "disk"), "node n write"),
    ]);
}

#[test]
fn catalog_operations() {
    let node = |verb: &str| json!({ "Node": { "Verb": verb, "Node": { "Node": "m", "ID": ID, "Address": "10.0.0.1" } } });
    let service = |verb: &str, id: &str| json!({ "Service": { "Verb": verb, "Node": "n", "Service": { "ID": id, "Service": "web" } } });
    let check = |verb: &str, id: &str, of: &str| json!({ "Check": { "Verb": verb, "Check": { "Node": "n", "CheckID": id, "ServiceID": of } } });
    let new_check = |node: &str| {
        register(
            json!({ "Node": node, "SkipNodeUpdate": true, "Check": { "CheckID": "new", "ServiceID": "web" } }),
        )
    };
    let new_service =
        register(json!({ "Node": "n", "SkipNodeUpdate": true, "Service": { "Service": "web" } }));
    assert_all_need([
        (txn(json!([node("set")])), "node m write, node n write"),
        (txn(json!([node("delete")])), "node m write"),
        (txn(json!([service("delete", "db-1")])), "service web write, service db write"),
        (txn(json!([check("delete", "ping", "db-1")])), "service db write"),
        (txn(json!([check("set", "", "db-1")])), "service db write"),
        (txn(json!([node("get"), service("get", "db-1"), check("get", "disk", "")])), ""),
        (txn(json!([service("cas", "web"), check("set", "new", "web")])), "service web write"),
        (Command::Batch(vec![new_service, new_check("n")]), "service web write"),
    ]);
    let administrator = caller("node * write, service * write");
    assert!(needs::check(&state(), &administrator, &txn(json!([check("delete", "", "")]))).is_err());
}

#[test]
fn a_transaction_reports_each_denied_operation() {
    let set = |key: &str| json!({ "KV": { "Verb": "set", "Key": key } });
    let refused = needs::check(&state(), &caller("key b write"), &txn(json!([set("a"), set("b"), set("c")])));
    let Err(Refused::Answer(CommandResponse::Txn(answer))) = refused else { panic!("{refused:?}") };
    assert_eq!(Vec::from_iter(answer.errors.iter().map(|(at, _)| *at)), [0, 2]);
}

#[test]
fn removing_a_missing_row_without_node_write_names_it() {
    for (command, text) in
        [(deregister("x", ""), "Unknown service ID 'x'"), (deregister("", "x"), "Unknown check ID 'x'")]
    {
        let refused = needs::check(&state(), &caller(""), &command);
        assert!(matches!(&refused, Err(Refused::Error(e)) if e.to_string() == text), "{refused:?}");
    }
    let whole_node = needs::check(&state(), &caller(""), &deregister("", ""));
    assert!(
        matches!(&whole_node, Err(Refused::Error(e)) if e.to_string().contains("'node:write'")),
        "{whole_node:?}"
    );
}

#[test]
fn a_node_is_preserved_only_if_the_request_repeats_it_without_permission() {
    let is_preserved = |rules: &str, request: Value| {
        let mut command = register(request);
        registrations::preserve_nodes(&state(), &caller(rules), &mut command);
        matches!(command, Command::Register(request) if request.skip_node_update)
    };
    assert!(is_preserved("", node()) && is_preserved("", json!({ "Node": "n" })));
    assert!(!is_preserved("node n write", node()));
    for (field, other) in [
        ("Node", json!("N")),
        ("Address", json!("10.0.0.2")),
        ("ID", json!(ID.replace('a', "b"))),
        ("TaggedAddresses", json!({})),
        ("NodeMeta", json!({})),
        ("Locality", json!({ "Region": "other" })),
    ] {
        let mut request = node();
        request[field] = other;
        assert!(!is_preserved("", request), "{field}");
    }
}

#[test]
fn an_atomic_write_of_entries_needs_each_of_them_and_at_least_one() {
    let set = |name| EntryChange::Set {
        entry: entry(json!({ "Kind": "service-defaults", "Name": name })),
        cas: None,
    };
    assert_all_need([(Command::EntryChanges(vec![set("a"), set("b")]), "service a write, service b write")]);
    assert!(needs::check(&state(), &caller("service * write"), &Command::EntryChanges(Vec::new())).is_err());
}
