//! Tests that replaying change queries yields the same rows as a full listing with the same token.

use crate::support::*;
use acl::{Caller, Defaults, Level, Resource, changes, exports, reads, resolve};
use catalog::Store;
use proptest::{collection::vec, prelude::*, sample::select};
use serde_json::json;
use std::sync::Arc;
use types::{
    PeerName, SecretToken, Tenancy,
    acl::{AclCommand, AclGrants, AclPolicy, AclRole, AclToken, TokenPurpose, TokenWrite},
    changes::{Changes, ChangesQuery, Gap, RowId, Rows},
    command::{Command, Deregister, KvOp},
    query::{Query, QueryResult, ServiceLookup},
};

const RULES: [&str; 4] = [
    "key a/* read, key a/b/2 deny, node n1 read, service * read",
    "key a/b* read, node * read, service web read",
    "key * read, key a/b/* deny, node N1 read, service web-proxy read",
    "key a/b/2 read, node n2 deny",
];

/// The token links the first policy directly, the second through a role, and the third through its namespace defaults.
const POLICIES: [&str; 3] = ["direct", "of-role", "default"];

fn policy(id: &str, rules: &str, create: bool) -> Command {
    let policy = AclPolicy { id: id.into(), name: id.into(), rules: hcl(rules).into(), ..Default::default() };
    acl(AclCommand::PolicySet { policy: Box::new(policy), create })
}

fn grants(policy: Option<&str>) -> AclGrants {
    AclGrants { policies: policy.into_iter().map(link).collect(), ..AclGrants::default() }
}

fn role(policy: Option<&str>, create: bool) -> Command {
    let role =
        AclRole { id: "role".into(), name: "role".into(), grants: grants(policy), ..Default::default() };
    acl(AclCommand::RoleSet { role: Box::new(role), create })
}

fn token(policy: Option<&str>, purpose: TokenPurpose) -> Command {
    let (accessor, secret) = ("me".into(), SecretToken::new("secret"));
    let token = AclToken {
        accessor,
        secret,
        grants: grants(policy),
        roles: vec![link("role")],
        ..Default::default()
    };
    acl(AclCommand::TokenSet(Box::new(TokenWrite { token, purpose, ttl_ns: 0 })))
}

fn defaults(policy: Option<&str>) -> Command {
    let links = Vec::from_iter(policy.map(|id| json!({ "ID": id })));
    namespace(json!({ "Name": "default", "ACLs": { "PolicyDefaults": links } }))
}

fn a_write() -> impl Strategy<Value = Command> {
    let kv = |op| Command::Kv { tenancy: Tenancy::default(), op };
    let key = || select(&["a/", "a/1", "a/b", "a/b/1", "a/b/2", "a/bc", "c"][..]);
    let node = || select(&["n1", "N1", "n2"][..]);
    let services = [json!({ "Service": "web" }), json!({ "Service": "db", "ID": "web" }), proxy_of("web")];
    prop_oneof![
        3 => (key(), 0..3u64).prop_map(move |(key, flags)| kv(KvOp::Set { key: key.into(), value: "v".into(), flags })),
        2 => key().prop_map(move |key| kv(KvOp::Delete { key: key.into() })),
        3 => (node(), select(services.to_vec()), select(&["passing", "critical"][..])).prop_map(|(node, service, status)| {
            register(json!({ "Node": node, "Service": service, "Check": { "Name": "c", "CheckID": "c", "Status": status } }))
        }),
        1 => node().prop_map(|node| Command::Deregister(Deregister { node: node.into(), ..Default::default() })),
    ]
}

fn a_permission_change() -> impl Strategy<Value = Command> {
    let linked = || prop::option::of(select(&POLICIES[..]));
    prop_oneof![
        (select(&POLICIES[..]), select(&RULES[..])).prop_map(|(id, rules)| policy(id, rules, false)),
        select(&POLICIES[..]).prop_map(|id| acl(AclCommand::PolicyDelete { id: id.into() })),
        Just(acl(AclCommand::RoleDelete { id: "role".into() })),
        linked().prop_map(|policy| role(policy, false)),
        linked().prop_map(|policy| token(policy, TokenPurpose::Update)),
        linked().prop_map(defaults),
    ]
}

fn listings() -> Vec<Query> {
    let (tenancy, peer) = (Tenancy::default, PeerName::default);
    let keys = |separator: &str| Query::KvKeys {
        tenancy: tenancy(),
        prefix: "a/".into(),
        separator: separator.into(),
    };
    let (plain, connect) = (ServiceLookup::Plain, ServiceLookup::Connect);
    vec![
        Query::KvList { tenancy: tenancy(), prefix: "a/".into() },
        keys("/"),
        keys(""),
        Query::ServiceHealth {
            tenancy: tenancy(),
            peer: peer(),
            service: "web".into(),
            lookup: plain,
            tags: vec![],
            passing_only: true,
        },
        Query::ServiceNodes {
            tenancy: tenancy(),
            peer: peer(),
            service: "web".into(),
            lookup: connect,
            tags: vec![],
        },
    ]
}

fn stored_caller(store: &Store) -> Caller {
    let resolved = store.resolve_token(store.acl_token("me").unwrap());
    let rights = resolve::authorizer(&resolved, "dc1", Defaults::default(), |_, problem| panic!("{problem}"));
    Caller::of(&resolved.token, Arc::new(rights))
}

proptest! {
    #[test]
    fn a_replica_equals_the_listing_and_no_hidden_name_is_reported(
        rules in prop::array::uniform3(select(&RULES[..])),
        steps in vec((vec(a_write(), 0..5), prop::option::weighted(0.25, a_permission_change())), 1..12),
    ) {
        let policies = POLICIES.into_iter().zip(rules).map(|(id, rules)| policy(id, rules, true));
        let links = [role(Some("of-role"), true), token(Some("direct"), TokenPurpose::Create), defaults(Some("default"))];
        let mut store = store(policies.chain(links));
        let mut replicas: Vec<_> = listings().into_iter().map(|listing| (ChangesQuery::new(listing), QueryResult::Kv(None))).collect();
        for (writes, permission_change) in steps {
            for command in writes.iter().chain(&permission_change) {
                store.simulate(command);
            }
            let caller = stored_caller(&store);
            for (query, replica) in &mut replicas {
                let (result, index, _) = changes::run((&store, 0), query, &[], &caller, &|_| Ok(())).unwrap();
                match query.interpret(result, index).rows {
                    Rows::Full { rows, .. } => {
                        prop_assert!(query.since == 0 || permission_change.is_some());
                        *replica = rows;
                    }
                    Rows::Delta { changed, deleted } => {
                        for id in &deleted {
                            let readable = matches!(id, RowId::Key(key) if key == "a/b/" || caller.may(Resource::Key, Level::Read, &at(""), key));
                            prop_assert!(readable || replica.row_ids().any(|known| known == *id), "{:?}", id);
                        }
                        replica.apply_delta(changed, deleted).unwrap();
                    }
                    Rows::ListAgain(gap) => prop_assert!(false, "{}", gap),
                }
                query.since = index;
                prop_assert_eq!(&*replica, &reads::run(&store, &query.listing, &[], &caller).unwrap().0);
            }
        }
    }
}

#[test]
fn a_change_query_needs_what_its_listing_needs() {
    let store = store([]);
    let is_answered = |listing: &Query, caller: &Caller| {
        let query = ChangesQuery { since: 1, relist: false, ..ChangesQuery::new(listing.clone()) };
        changes::run((&store, 0), &query, &[], caller, &|_| Ok(())).is_ok()
    };
    let lister = |rules| caller_with("", rules, Defaults { lists_keys: true, ..Defaults::default() });
    assert!(is_answered(&listings()[0], &lister("key a/* list")));
    assert!(!is_answered(&listings()[0], &lister("key a/* read")));
    assert!(!is_answered(&Query::CaConfig, &Caller::trusted("server")));
}

/// The changes, and whether ACLs have filtered them.
fn answer(state: (&Store, u64), query: &ChangesQuery, caller: &Caller) -> (Changes, bool) {
    let (result, index, filtered) = changes::run(state, query, &[], caller, &|_| Ok(())).unwrap();
    (query.interpret(result, index), filtered)
}

fn store_for(rules: &str) -> Store {
    store([policy("direct", rules, true), role(None, true), token(Some("direct"), TokenPurpose::Create)])
}

fn set(key: &str, flags: u64) -> Command {
    Command::Kv { tenancy: Tenancy::default(), op: KvOp::Set { key: key.into(), value: "v".into(), flags } }
}

#[test]
fn a_delta_continues_only_a_listing_of_the_same_log_and_token() {
    let store = store_for("key * read");
    let (me, other) = (stored_caller(&store), Caller::trusted("server"));
    let first = ChangesQuery { relist: false, ..ChangesQuery::new(listings().remove(0)) };
    let (Changes { epoch, rows, .. }, _) = answer((&store, 0), &first, &me);
    assert!(matches!(rows, Rows::Full { gap: None, .. }), "{rows:?}");

    let next = ChangesQuery { since: store.row_index(), epoch: Some(epoch), ..first };
    assert!(matches!(answer((&store, 0), &next, &me).0.rows, Rows::Delta { .. }));
    for (log_id, caller) in (0..u64::BITS).map(|bit| (1 << bit, &me)).chain([(0, &other)]) {
        assert_eq!(answer((&store, log_id), &next, caller).0.rows, Rows::ListAgain(Gap::Epoch), "{log_id}");
    }
}

#[test]
fn a_delta_says_whether_it_hides_a_change() {
    let delete = || Command::Kv { tenancy: Tenancy::default(), op: KvOp::Delete { key: "a/old".into() } };
    let web = |node| register(json!({ "Node": node, "Service": { "Service": "web" } }));
    for (listing, writes, expected) in [
        (0, vec![set("a/open", 0)], false),
        (0, vec![set("a/new", 0)], true),
        (0, vec![delete()], true),
        (0, vec![set("a/new", 0), delete()], true),
        (3, vec![web("n1")], false),
        (3, vec![web("n2")], true),
    ] {
        let mut store = store_for("key a/open read, node n1 read, service * read");
        store.simulate(&set("a/old", 0));
        let query =
            ChangesQuery { since: store.row_index(), ..ChangesQuery::new(listings().remove(listing)) };
        for write in &writes {
            store.simulate(write);
        }
        let (changes, filtered) = answer((&store, 0), &query, &stored_caller(&store));
        assert!(matches!(changes.rows, Rows::Delta { .. }), "{changes:?}");
        assert_eq!(filtered, expected, "{writes:?}");
    }
}

#[test]
fn a_delta_of_key_names_lacks_an_overwritten_key() {
    let mut store = store([set("a/1", 0)]);
    let query = ChangesQuery { since: store.row_index(), ..ChangesQuery::new(listings().remove(2)) };
    store.simulate(&set("a/1", 1));
    let nothing = Rows::Delta { changed: QueryResult::KvKeys(Vec::new()), deleted: Vec::new() };
    assert_eq!(answer((&store, 0), &query, &Caller::trusted("server")).0.rows, nothing);
}

#[test]
fn service_names_are_not_followed_where_lookups_fail_over() {
    let query = ChangesQuery::new(Query::ServiceNames { tenancy: Tenancy::default() });
    for fails_over in [false, true] {
        let members = json!([{ "Partition": "default" }, { "Partition": "team" }]);
        let store = store([set_entry(
            json!({ "Kind": "sameness-group", "Name": "all", "DefaultForFailover": fails_over, "Members": members }),
        )]);
        let result = changes::run((&store, 0), &query, &[], &Caller::trusted("server"), &|_| Ok(()));
        assert_eq!(result.is_err(), fails_over);
    }
}

#[test]
fn a_folder_is_deleted_with_its_last_key() {
    let delete =
        |key: &str| Command::Kv { tenancy: Tenancy::default(), op: KvOp::Delete { key: key.into() } };
    let mut store = store(["a/b/1", "a/b/2", "a/c", "a/cd"].map(|key| set(key, 0)));
    for (key, gone) in [("a/b/1", None), ("a/b/2", Some("a/b/")), ("a/c", Some("a/c"))] {
        let query = ChangesQuery { since: store.row_index(), ..ChangesQuery::new(listings().remove(1)) };
        store.simulate(&delete(key));
        let deleted = Vec::from_iter(gone.map(|name| RowId::Key(name.into())));
        let expected = Rows::Delta { changed: QueryResult::KvKeys(Vec::new()), deleted };
        assert_eq!(answer((&store, 0), &query, &Caller::trusted("server")).0.rows, expected, "{key}");
    }
}

#[test]
fn a_change_query_of_another_partition_watches_the_exports() {
    let importer = caller_in("team/", "service * read, node * read");
    for (tenancy, is_watched) in [("", true), ("team/", false)] {
        let query = Query::Changes(ChangesQuery::new(Query::ServiceNames { tenancy: at(tenancy) }).into());
        assert_eq!(!exports::topics(&importer, &query).is_empty(), is_watched, "{tenancy}");
    }
}
