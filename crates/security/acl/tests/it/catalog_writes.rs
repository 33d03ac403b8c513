//! An authorized catalog write changes only rows that its token may write.

use crate::support::caller_hcl;
use acl::{Caller, Level, Resource, needs, registrations};
use catalog::{Store, run_query};
use proptest::{collection::vec, option, prelude::*, sample::select};
use std::collections::BTreeMap;
use types::{
    PeerName, Str, Tenancy,
    acl::AclCommand,
    command::{Command, Deregister, Register},
    query::{Query, QueryResult},
    record::{HealthCheck, Locality, Namespace, Node, NodeService, Partition, Session},
    txn::{RowVerb, TxnOp},
};

const NODES: [&str; 4] = ["a", "b", "c", "B"];
const IDS: [&str; 3] = ["", "00000000-0000-4000-8000-00000000000a", "00000000-0000-4000-8000-00000000000b"];
const ROW_IDS: [&str; 4] = ["", "x", "y", "X"];
const SERVICES: [&str; 2] = ["api", "db"];
const OWNERS: [(&str, &str); 3] = [("default", "default"), ("default", "team"), ("p", "default")];

fn owners() -> [Tenancy; 3] {
    OWNERS.map(|(partition, namespace)| Tenancy::new(partition, namespace))
}

fn an_owner() -> impl Strategy<Value = Tenancy> {
    select(&[0, 0, 0, 1, 1, 2][..]).prop_map(|at| owners()[at].clone())
}

fn a_service() -> impl Strategy<Value = NodeService> {
    (select(&ROW_IDS[..]), select(&SERVICES[..]), an_owner()).prop_map(|(id, name, tenancy)| NodeService {
        id: id.into(),
        service: name.into(),
        tenancy,
        port: 2,
        ..NodeService::default()
    })
}

fn a_check() -> impl Strategy<Value = HealthCheck> {
    (select(&ROW_IDS[..]), select(&ROW_IDS[..]), an_owner()).prop_map(|(id, service, tenancy)| HealthCheck {
        check_id: id.into(),
        service_id: service.into(),
        tenancy,
        ..HealthCheck::default()
    })
}

/// Builds a node registration. The bits of `fields` select the optional fields to set.
fn node(name: &str, id: &str, fields: u8, tenancy: Tenancy) -> Register {
    let map = || [(Str::from("k"), Str::from("v"))].into_iter().collect();
    Register {
        node: name.into(),
        id: id.into(),
        address: "10.0.0.1".into(),
        tagged_addresses: (fields & 1 != 0).then(map),
        node_meta: (fields & 2 != 0).then(map),
        locality: (fields & 4 != 0).then(|| Locality { region: "r".into(), ..Locality::default() }),
        tenancy,
        ..Register::default()
    }
}

fn a_row_write() -> impl Strategy<Value = Command> {
    let row = (select(&NODES[..]), select(&IDS[..]), 0..8u8, an_owner());
    let register = (row, any::<bool>(), option::of(a_service()), vec(a_check(), 0..2)).prop_map(
        |((name, id, fields, owner), skip_node_update, service, checks)| {
            let (service, node) = (service.map(Box::new), node(name, id, fields, owner));
            Command::Register(Box::new(Register { skip_node_update, service, checks, ..node }))
        },
    );
    let deregister = (select(&NODES[..]), a_check()).prop_map(|(node, check)| {
        let HealthCheck { service_id, check_id, tenancy, .. } = check;
        Command::Deregister(Deregister {
            node: node.into(),
            service_id,
            check_id,
            tenancy,
            ..Default::default()
        })
    });
    prop_oneof![4 => register, 1 => deregister]
}

fn an_operation() -> impl Strategy<Value = TxnOp> {
    let verb = select(vec![RowVerb::Set, RowVerb::Set, RowVerb::Cas, RowVerb::Delete]);
    let target = (0..3, select(&NODES[..]), select(&IDS[..]));
    (verb, target, a_service(), a_check()).prop_map(|(verb, (kind, name, id), service, check)| match kind {
        0 => {
            let (address, tenancy) = ("10.0.0.2".into(), service.tenancy);
            let node = Node { id: id.into(), name: name.into(), address, tenancy, ..Node::default() };
            TxnOp::Node { verb, node: Box::new(node) }
        }
        1 => TxnOp::Service { verb, node: name.into(), service: Box::new(service) },
        _ => TxnOp::Check { verb, check: Box::new(HealthCheck { node: name.into(), ..check }) },
    })
}

fn a_write() -> impl Strategy<Value = Command> {
    prop_oneof![
        a_row_write(),
        vec(a_row_write(), 2..4).prop_map(Command::Batch),
        (a_row_write(), a_row_write())
            .prop_map(|(nested, last)| Command::Batch(vec![Command::Batch(vec![nested]), last])),
        vec(an_operation(), 1..4).prop_map(txn)
    ]
}

fn txn(ops: Vec<TxnOp>) -> Command {
    Command::Txn { datacenter: Default::default(), ops }
}

/// Nodes `a` and `b` in each partition. In each namespace, one node has the service `api` with ID `x` and `db` with ID `y`. The other node
/// has the IDs swapped.
fn populated() -> Store {
    let mut store = Store::new();
    store.simulate(&Command::PartitionSet(Box::new(Partition { name: "p".into(), ..Default::default() })));
    let team = Namespace { partition: "default".into(), name: "team".into(), ..Default::default() };
    store.simulate(&Command::NamespaceSet(Box::new(team)));
    for owner in owners() {
        for at in 0..2 {
            for (id, name) in [("x", SERVICES[at]), ("y", SERVICES[1 - at])] {
                let service = NodeService { id: id.into(), service: name.into(), ..Default::default() };
                let check = HealthCheck { check_id: id.into(), service_id: id.into(), ..Default::default() };
                let node = node(NODES[at], IDS[at + 1], 7, owner.clone());
                let request = Register { service: Some(Box::new(service)), checks: vec![check], ..node };
                store.simulate(&Command::Register(Box::new(request)));
            }
        }
    }
    assert_eq!(rows(&store).len(), 4 + 24);
    store
}

fn caller(text: &str) -> Caller {
    caller_hcl("", text)
}

fn a_token() -> impl Strategy<Value = String> {
    let mut all = Vec::new();
    for (partition, namespace) in OWNERS {
        let within = |rule: String| format!("partition {partition:?} {{ {rule} }}\n");
        let write = |resource: &str, name: &str| format!("{resource} {name:?} {{ policy = \"write\" }}");
        all.extend(
            SERVICES.map(|name| within(format!("namespace {namespace:?} {{ {} }}", write("service", name)))),
        );
        if namespace == "default" {
            all.extend(NODES.map(|name| within(write("node", name))));
        }
    }
    let count = all.len();
    prop::sample::subsequence(all, 0..=count).prop_map(|rules| rules.concat())
}

#[derive(Clone, PartialEq, Debug)]
struct Row {
    tenancy: Tenancy,
    node: Str,
    /// The service that owns the row; `None` if the node owns it.
    service: Option<Str>,
    /// The row's fields, without the node name and indexes, which change when a node is renamed.
    content: String,
}

/// All catalog rows visible to readers, each under a unique key.
fn rows(store: &Store) -> BTreeMap<String, Row> {
    let mut rows = BTreeMap::new();
    for (owner, name) in owners().iter().flat_map(|owner| ["a", "b", "c"].map(|name| (owner, name))) {
        let query = Query::NodeState { tenancy: owner.clone(), node: name.into() };
        let QueryResult::NodeState(state) = run_query(store, &query, &[]).0 else { panic!("another result") };
        let Some(node) = state.node else { continue };
        let mut add = |id: String, tenancy: &Tenancy, service: Option<&str>, content: String| {
            let (node, service) = (Str::new(&node.name), service.map(Str::new));
            rows.insert(
                format!("{tenancy:?} {name} {id}"),
                Row { tenancy: tenancy.clone(), node, service, content },
            );
        };
        add(String::new(), &node.tenancy, None, format!("{node:?}"));
        for s in &state.services {
            let content = NodeService { index: Default::default(), ..NodeService::clone(s) };
            add(format!("service {}", s.id.folded()), &s.tenancy, Some(&s.service), format!("{content:?}"));
        }
        for c in &state.checks {
            let content = HealthCheck { index: Default::default(), node: "".into(), ..HealthCheck::clone(c) };
            let service = (!c.service_id.is_empty()).then_some(c.service_name.as_str());
            add(format!("check {}", c.check_id.folded()), &c.tenancy, service, format!("{content:?}"));
        }
    }
    rows
}

/// Authorizes and applies `command` as the leader would. Returns the new state, or `None` if it is denied.
fn submit(store: &Store, caller: &Caller, mut command: Command) -> Option<Store> {
    registrations::preserve_nodes(store, caller, &mut command);
    needs::check(store, caller, &command).ok()?;
    let mut after = store.clone();
    after.simulate(&command);
    Some(after)
}

/// Returns the changed rows that the caller may not write.
/// With `node:write`, the caller may also remove a node's rows, or move them to another writable node.
fn violations(caller: &Caller, before: &BTreeMap<String, Row>, after: &BTreeMap<String, Row>) -> Vec<Row> {
    let writes_node =
        |row: &Row| caller.may(Resource::Node, Level::Write, &row.tenancy.node_scope(), &row.node);
    let owns = |row: &Row| match &row.service {
        Some(service) => caller.may(Resource::Service, Level::Write, &row.tenancy, service),
        None => writes_node(row),
    };
    let moved = |row: &Row| {
        writes_node(row) && before.values().any(|old| old.content == row.content && writes_node(old))
    };
    let removed =
        before.iter().filter(|(key, row)| after.get(*key) != Some(row) && !owns(row) && !writes_node(row));
    let added = after.iter().filter(|(key, row)| before.get(*key) != Some(row) && !owns(row) && !moved(row));
    removed.chain(added).map(|(_, row)| row.clone()).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[test]
    fn a_write_changes_only_rows_that_its_token_may_write(
        history in vec(a_row_write(), 0..3), token in a_token(), writes in vec(a_write(), 1..40),
    ) {
        let (mut store, caller) = (populated(), caller(&token));
        for command in &history {
            store.simulate(command);
        }
        let before = rows(&store);
        for write in writes {
            if let Some(after) = submit(&store, &caller, write.clone()) {
                prop_assert_eq!(violations(&caller, &before, &rows(&after)), [], "{:?}", write);
            }
        }
    }
}

const API: &str = r#"service "api" { policy = "write" }"#;

#[test]
fn a_service_token_registers_on_a_node_that_it_describes_in_part() {
    let (store, own, local) = (populated(), Tenancy::default(), PeerName::default());
    let service = Some(Box::new(NodeService { service: "api".into(), ..Default::default() }));
    for (id, fields) in IDS[..2].iter().flat_map(|id| (0..8).map(move |fields| (id, fields))) {
        let request = Register { service: service.clone(), ..node("a", id, fields, own.clone()) };
        let one = Command::Register(Box::new(request));
        for command in [one.clone(), Command::Batch(vec![one])] {
            let after = submit(&store, &caller(API), command).unwrap();
            assert_eq!(after.node(&own, &local, "a"), store.node(&own, &local, "a"));
            assert!(after.service_on(&own, &local, "a", "api").is_some());
        }
    }
}

#[test]
fn renaming_a_node_needs_both_names() {
    let rename = || Command::Register(Box::new(node("c", IDS[1], 0, Tenancy::default())));
    let new = r#"node "c" { policy = "write" }"#;
    assert!(submit(&populated(), &caller(new), rename()).is_none());
    let both = format!("{new}\nnode \"a\" {{ policy = \"write\" }}");
    assert!(submit(&populated(), &caller(&both), rename()).is_some());
}

#[test]
fn an_operation_is_authorized_after_the_earlier_ones() {
    let set_check = |node: &str, service: &str| {
        let check = HealthCheck {
            node: node.into(),
            check_id: "new".into(),
            service_id: service.into(),
            ..Default::default()
        };
        TxnOp::Check { verb: RowVerb::Set, check: Box::new(check) }
    };
    let service = Box::new(NodeService { service: "api".into(), ..Default::default() });
    let add = TxnOp::Service { verb: RowVerb::Set, node: "a".into(), service };
    assert!(submit(&populated(), &caller(API), txn(vec![add, set_check("a", "api")])).is_some());

    let node = Box::new(Node {
        id: IDS[1].into(),
        name: "c".into(),
        address: "10.0.0.1".into(),
        ..Default::default()
    });
    let ops = vec![TxnOp::Node { verb: RowVerb::Set, node }, set_check("c", "y")];
    assert!(submit(&populated(), &caller(r#"node_prefix "" { policy = "write" }"#), txn(ops)).is_none());
}

#[test]
fn a_batch_cannot_bootstrap_acls() {
    let bootstrap = Command::Acl(Box::new(AclCommand::Bootstrap {
        accessor: IDS[1].into(),
        secret: Default::default(),
        reset: Some(1),
    }));
    assert!(submit(&populated(), &caller(""), Command::Batch(vec![bootstrap])).is_none());
}

/// A nested batch or a transaction that removes `db` may fail when applied, so a later command must not be authorized as if `db` were gone.
#[test]
fn a_nested_batch_or_a_transaction_grants_nothing_to_later_commands() {
    let caller = caller("node \"a\" { policy = \"write\" }\nservice \"api\" { policy = \"write\" }");
    let remove = Deregister { node: "a".into(), service_id: "y".into(), ..Default::default() };
    let remove = Command::Deregister(remove);
    let service = NodeService { id: "y".into(), service: "api".into(), ..NodeService::default() };
    let replace = Register { service: Some(Box::new(service)), ..node("a", IDS[1], 7, Tenancy::default()) };
    let is_allowed_after = |first: Command| {
        let batch = Command::Batch(vec![first, Command::Register(Box::new(replace.clone()))]);
        submit(&populated(), &caller, batch).is_some()
    };
    assert!(is_allowed_after(remove.clone()));
    assert!(!is_allowed_after(Command::Batch(vec![remove])));
    let node = Box::new(Node { name: "a".into(), ..Default::default() });
    let remove = txn(vec![TxnOp::Node { verb: RowVerb::Delete, node }]);
    assert!(submit(&populated(), &caller, Command::Batch(vec![remove.clone()])).is_some());
    assert!(!is_allowed_after(remove));
}

#[test]
fn another_spelling_of_a_node_grants_no_session_on_it() {
    let create =
        |node: &str| Command::SessionCreate(Box::new(Session { node: node.into(), ..Default::default() }));
    let caller = caller("session_prefix \"\" { policy = \"write\" }\nsession \"b\" { policy = \"deny\" }");
    assert!(submit(&populated(), &caller, create("A")).is_some());
    assert!(submit(&populated(), &caller, create("B")).is_none());
}

#[test]
fn another_spelling_of_a_service_escapes_no_narrower_rule() {
    let rule =
        |(kind, label, level): (&str, &str, &str)| format!("{kind} {label:?} {{ policy = {level:?} }}\n");
    let all = ("service_prefix", "", "write");
    for (rules, denied, allowed) in [
        (vec![all, ("service", "db", "deny")], &["db", "DB", "Db"][..], &["dbs", "API"][..]),
        (vec![all, ("service", "DB", "read")], &["db", "DB", "Db"], &["dbs"]),
        (vec![all, ("service_prefix", "Pay", "read")], &["payments", "PAY"], &["pa"]),
        (vec![all, ("service", "db", "deny"), ("service", "DB", "write")], &["db", "Db"], &["DB"]),
        (vec![("service_prefix", "", "read"), ("service", "Web", "write")], &["web", "WEB"], &["Web"]),
    ] {
        let text: String = rules.into_iter().map(rule).collect();
        let is_registered = |name: &&str| {
            let service = NodeService { id: "new".into(), service: (*name).into(), ..NodeService::default() };
            let register =
                Register { service: Some(Box::new(service)), ..node("a", "", 0, Tenancy::default()) };
            submit(&populated(), &caller(&text), Command::Register(Box::new(register))).is_some()
        };
        assert!(allowed.iter().all(is_registered) && !denied.iter().any(is_registered), "{text}");
    }
}
