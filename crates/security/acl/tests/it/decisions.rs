//! Checks ACL decisions against a reference model, for random rule sets.

use crate::support::caller_with;
use acl::{Authorizer, Caller, Defaults, Level, Resource, needs, reads, rules, rules::Rule};
use catalog::{ApplyCtx, ChangeSet, Store};
use proptest::{collection::vec, prelude::*};
use std::sync::Arc;
use types::{
    PeerName, ServiceName, Tenancy,
    command::{Command, KvOp, Register},
    entry::{ConfigEntry, EntryBody, EntryKind, LinkedService, ServiceRef, TerminatingGateway},
    query::{Query, QueryResult, ServiceLookup, TxnRead},
    record::{HealthCheck, NodeService},
    txn::{KvVerb, TxnOp},
};

const NAMES: [&str; 6] = ["", "a", "ab", "abc", "b", "ac"];
const LEVELS: [&str; 4] = ["deny", "read", "list", "write"];

/// A rule as (resource, is prefix, label, level).
type RuleSpec = (&'static str, bool, &'static str, &'static str);

fn a_rule() -> impl Strategy<Value = RuleSpec> {
    let resource = prop::sample::select(vec!["key", "service", "node"]);
    (resource, any::<bool>(), prop::sample::select(&NAMES[..]), 0..4usize).prop_map(
        |(resource, prefix, name, level)| {
            let level = if resource == "key" { level } else { [0, 1, 1, 3][level] };
            (resource, prefix, name, LEVELS[level])
        },
    )
}

fn read(rules: &[RuleSpec]) -> Vec<Rule> {
    let one = |(resource, prefix, name, level): &RuleSpec| {
        format!("{resource}{} {name:?} {{ policy = {level:?} }}\n", if *prefix { "_prefix" } else { "" })
    };
    let text: String = rules.iter().map(one).collect();
    rules::read(&text, &Tenancy::default()).unwrap().rules
}

/// The documented precedence: exact label, longest prefix, then default policy. For equal labels, `deny` wins, then the highest
/// level.
fn model(rules: &[RuleSpec], resource: &str, name: &str, wanted: &str, default: bool) -> bool {
    let rank = |level: &str| LEVELS.iter().position(|l| *l == level).unwrap();
    let merged = |prefix: bool, label: &str| -> Option<usize> {
        let of = rules.iter().filter(|(r, p, l, _)| *r == resource && *p == prefix && *l == label);
        let levels: Vec<usize> = of.map(|(.., level)| rank(level)).collect();
        if levels.contains(&0) { Some(0) } else { levels.into_iter().max() }
    };
    let longest = || (0..=name.len()).rev().find_map(|n| merged(true, &name[..n]));
    merged(false, name).or_else(longest).map_or(default, |level| level >= rank(wanted))
}

fn authorizer(rules: &[RuleSpec], allow: bool) -> Authorizer {
    Authorizer::new(&read(rules), Defaults { allow, lists_keys: false })
}

fn failing_check(verb: KvVerb, key: &str) -> TxnOp {
    TxnOp::Kv {
        tenancy: Tenancy::default(),
        verb,
        key: key.into(),
        value: Default::default(),
        flags: 0,
        index: u64::MAX,
        session: "none".into(),
    }
}

proptest! {
    #[test]
    fn decisions_match_the_model(rules in vec(a_rule(), 0..8), default in any::<bool>()) {
        let rights = authorizer(&rules, default);
        for (resource, word) in [(Resource::Key, "key"), (Resource::Service, "service"), (Resource::Node, "node")] {
            for name in NAMES {
                for (level, wanted) in [(Level::Read, "read"), (Level::List, "list"), (Level::Write, "write")] {
                    let allowed = rights.allows(resource, level, &Tenancy::default(), Some(name));
                    prop_assert_eq!(allowed, model(&rules, word, name, wanted, default), "{} {} {}", word, name, wanted);
                }
            }
        }
    }

    #[test]
    fn rule_order_is_irrelevant(rules in vec(a_rule(), 0..8)) {
        let mut turned = rules.clone();
        turned.reverse();
        let (one, other) = (authorizer(&rules, false), authorizer(&turned, false));
        for name in NAMES {
            for resource in [Resource::Key, Resource::Service, Resource::Node, Resource::Intention] {
                let level = |rights: &Authorizer| rights.level(resource, &Tenancy::default(), Some(name));
                prop_assert_eq!(level(&one), level(&other));
            }
        }
    }

    /// Write access to a whole prefix implies write access to every key under it.
    #[test]
    fn prefix_access_covers_every_key_under_it(rules in vec(a_rule(), 0..8)) {
        let (rights, own) = (authorizer(&rules, false), Tenancy::default());
        for prefix in NAMES.into_iter().filter(|p| rights.allows_prefix(Resource::Key, Level::Write, &own, p)) {
            for name in NAMES.into_iter().filter(|n| n.starts_with(prefix)) {
                prop_assert!(rights.allows(Resource::Key, Level::Write, &own, Some(name)), "{} {}", prefix, name);
            }
        }
    }

    /// A listing contains exactly the rows that individual reads would allow.
    #[test]
    fn lists_and_single_reads_agree(rules in vec(a_rule(), 0..8)) {
        let caller = Caller::named("t".into(), Arc::new(authorizer(&rules, false)));
        let (mut store, own, mut index) = (Store::new(), Tenancy::default, 0);
        let mut apply = |command: Command| {
            index += 1;
            store.apply(&ApplyCtx { index, proposed_at_ms: 1 }, &command, &mut ChangeSet::new());
        };
        for name in &NAMES[1..] {
            let set = KvOp::Set { key: (*name).into(), value: "v".into(), flags: 0 };
            apply(Command::Kv { tenancy: own(), op: set });
            let service = NodeService { service: (*name).into(), id: (*name).into(), ..NodeService::default() };
            apply(Command::Register(Box::new(Register {
                node: (*name).into(),
                address: "10.0.0.1".into(),
                service: Some(Box::new(service)),
                ..Register::default()
            })));
        }
        let ask = |query: Query| reads::run(&store, &query, &[], &caller).map(|(result, ..)| result);
        let Ok(QueryResult::KvList(keys)) = ask(Query::KvList { tenancy: own(), prefix: "".into() }) else {
            panic!("no keys")
        };
        let cut = Query::KvKeys { tenancy: own(), prefix: "".into(), separator: "".into() };
        let Ok(QueryResult::KvKeys(cut)) = ask(cut) else { panic!("no keys") };
        prop_assert_eq!(keys.iter().map(|e| e.key.clone()).collect::<Vec<_>>(), cut);
        let names = Query::Services { tenancy: own(), peer: PeerName::default() };
        let Ok(QueryResult::Services(services)) = ask(names) else { panic!("no services") };
        for name in &NAMES[1..] {
            let single = ask(Query::KvGet { tenancy: own(), key: (*name).into() });
            prop_assert_eq!(single.is_ok(), keys.iter().any(|e| e.key == *name));
            for verb in [KvVerb::CheckIndex, KvVerb::CheckSession, KvVerb::CheckNotExists] {
                let Ok(QueryResult::Txn(answer)) = ask(Query::Txn(TxnRead(vec![failing_check(verb, name)]))) else {
                    panic!("no transaction")
                };
                prop_assert_eq!(answer.errors[0].1.starts_with("Permission denied"), single.is_err());
            }
            let instances = ask(Query::ServiceHealth {
                tenancy: own(),
                peer: PeerName::default(),
                service: ServiceName::new(name),
                lookup: ServiceLookup::Plain,
                tags: vec![],
                passing_only: false,
            });
            let Ok(QueryResult::ServiceHealth(rows)) = instances else { panic!("no rows") };
            prop_assert_eq!(!rows.is_empty(), services.contains_key(*name));
        }
    }

    #[test]
    fn a_prefix_or_any_name_is_decided_as_its_names_are(own in vec(a_rule(), 0..5), wider in vec(a_rule(), 0..5), allow in any::<bool>()) {
        let mut all = read(&wider);
        for rule in &mut all {
            rule.zone.namespace = rules::Label::Prefix("".into());
        }
        all.extend(read(&own));
        let (rights, tenancy) = (Authorizer::new(&all, Defaults { allow, lists_keys: false }), Tenancy::default());
        for prefix in NAMES {
            let names = NAMES.iter().filter(|name| name.starts_with(prefix)).flat_map(|name| [(*name).to_owned(), format!("{name}z")]);
            let allowed: Vec<_> = names.map(|name| rights.allows(Resource::Key, Level::Write, &tenancy, Some(&name))).collect();
            let each = !allowed.contains(&false);
            let whole = rights.allows_prefix(Resource::Key, Level::Write, &tenancy, prefix);
            prop_assert_eq!(whole, each, "{}", prefix);
            if prefix.is_empty() {
                prop_assert_eq!(rights.allows_any(Resource::Key, Level::Write, &tenancy), allowed.contains(&true));
            }
        }
    }

    #[test]
    fn any_text_is_parsed_or_rejected(text in ".{0,120}", rulish in "[a-z_\" {}=\\n]{0,120}") {
        for text in [text, rulish] {
            let _ = rules::read(&text, &Tenancy::default());
        }
    }
}

#[test]
fn error_messages_and_warnings() {
    let own = Tenancy::default();
    let refused = |text: &str| rules::read(text, &own).unwrap_err().to_string();
    for (text, begins) in [
        ("bogus {", "Failed to parse ACL rules: At 1:8: object expected closing RBRACE got: EOF"),
        (
            "operator = \"read\"\noperator = \"write\"",
            "Failed to parse ACL rules: The argument \"operator\" at 2:1 was already set. Each argument can only be defined once",
        ),
        ("operator = \"x\"", "Invalid operator policy: \"x\""),
        ("operator { }", "Failed to parse ACL rules: "),
        ("service = \"read\"", "Failed to parse ACL rules: "),
        (
            "key \"a\" { policy = \"bogus\" }",
            "Invalid key policy: &acl.KeyRule{Prefix:\"a\", Policy:\"bogus\", EnterpriseRule:acl.EnterpriseRule{}}",
        ),
        ("service \"a\" { policy = \"list\" }", "Invalid service policy: "),
        ("service \"a\" { policy = \"read\" intentions = \"list\" }", "Invalid service intentions policy: "),
        ("key \"a\" { policy = \"write\" sentinel { code = \"\" } }", "Failed to parse ACL rules: "),
    ] {
        assert!(refused(text).starts_with(begins), "{text}: {}", refused(text));
    }
    let told = |text: &str| rules::read(text, &own).unwrap().warnings.join("; ");
    assert_eq!(told("key \"a\" { policy = \"read\" }\nnode_prefix \"\" { policy = \"read\" }"), "");
    assert!(told("frob \"a\" { policy = \"read\" }").contains("no resource \"frob\""));
    assert!(told("service { policy = \"read\" }").contains("no label"));
    assert!(told("operator = \"READ\"").contains("read as \"read\""));
    assert!(told("key \"a\" { policy = \"read\" colour = 1 }").contains("no field \"colour\""));
    let json = rules::read("{\"operator\":\"read\",\"key\":{\"k\":{\"policy\":\"write\"}}}", &own).unwrap();
    assert_eq!((json.rules.len(), json.warnings.len()), (2, 0));
}

#[test]
fn permissions_implied_by_a_rule() {
    let rights = |text: &str, allow| {
        let rules = rules::read(text, &Tenancy::default()).unwrap().rules;
        Authorizer::new(&rules, Defaults { allow, lists_keys: false })
    };
    let own = Tenancy::default();
    let service = rights("service \"web\" { policy = \"write\" }", false);
    assert!(service.allows(Resource::Intention, Level::Read, &own, Some("web")));
    assert!(!service.allows(Resource::Intention, Level::Write, &own, Some("web")));
    assert!(service.allows(Resource::Intention, Level::Read, &own, Some("*")));
    assert!(!service.allows(Resource::Intention, Level::Read, &own, Some("db")));
    assert!(!service.allows(Resource::Service, Level::Read, &own, Some("*")));
    assert!(!rights("", false).allows(Resource::Intention, Level::Read, &own, Some("*")));
    let operator = rights("operator = \"write\"", false);
    assert!(operator.allows(Resource::Mesh, Level::Write, &own, None));
    assert!(!operator.allows(Resource::Keyring, Level::Read, &own, None));
    let both = rights("operator = \"write\"\nmesh = \"read\"", false);
    assert!(!both.allows(Resource::Mesh, Level::Write, &own, None));
    let open = rights("", true);
    assert!(open.allows(Resource::Key, Level::Write, &own, Some("k")));
    assert!(!open.allows(Resource::Acl, Level::Read, &own, None));
}

#[test]
fn a_rule_applies_in_its_own_namespace_or_its_block() {
    let text =
        "key_prefix \"\" { policy = \"read\" }\nnamespace \"team\" { key \"a\" { policy = \"write\" } }";
    let rules = rules::read(text, &Tenancy::default()).unwrap().rules;
    let rights = Authorizer::new(&rules, Defaults::default());
    let may =
        |namespace: &str, level| rights.allows(Resource::Key, level, &Tenancy::new("", namespace), Some("a"));
    assert!(may("", Level::Read) && !may("", Level::Write));
    assert!(may("team", Level::Write) && !may("other", Level::Read));
    let inner = rules::read("operator = \"read\"", &Tenancy::new("", "team")).unwrap_err().to_string();
    assert!(inner.contains("not scoped to a namespace"), "{inner}");
}

#[test]
fn a_partition_gives_no_right_in_another() {
    let mine = "partition \"mine\" { mesh = \"write\" node_prefix \"\" { policy = \"write\" } \
                service_prefix \"\" { policy = \"write\" } }";
    let rules = rules::read(mine, &Tenancy::default()).unwrap().rules;
    let caller = Caller::named("a".into(), Arc::new(Authorizer::new(&rules, Defaults::default())));
    let mut store = Store::default();
    let node = Register { node: "n1".into(), address: "10.0.0.1".into(), ..Register::default() };
    let ctx = ApplyCtx { index: 1, proposed_at_ms: 0 };
    store.apply(&ctx, &Command::Register(Box::new(node.clone())), &mut ChangeSet::new());

    // A row is stored in the request's partition, regardless of its own tenancy field.
    let tenancy = Tenancy::new("mine", "");
    let service = NodeService { service: "web".into(), tenancy: tenancy.clone(), ..NodeService::default() };
    let check = HealthCheck { check_id: "c".into(), tenancy: tenancy.clone(), ..HealthCheck::default() };
    let base = Register { skip_node_update: true, ..node };
    let rows = [
        Register { service: Some(Box::new(service)), ..base.clone() },
        Register { checks: vec![check], ..base },
    ];
    for request in rows {
        let other = Command::Register(Box::new(request.clone()));
        assert!(needs::check(&store, &caller, &other).is_err(), "{request:?}");
        let own = Command::Register(Box::new(Register { tenancy: tenancy.clone(), ..request }));
        assert_eq!(needs::check(&store, &caller, &own), Ok(()));
    }

    // A gateway entry needs permission in the partitions of its linked services.
    for (partition, may) in [("", true), ("mine", true), ("default", false), ("other", false)] {
        let name = ServiceRef { name: "web".into(), partition: partition.into(), ..ServiceRef::default() };
        let services = vec![LinkedService { name, ..LinkedService::default() }];
        let mut entry = ConfigEntry::new(EntryKind::TerminatingGateway, "out");
        entry.body =
            EntryBody::TerminatingGateway(Box::new(TerminatingGateway { services, ..Default::default() }));
        entry.tenancy = tenancy.clone();
        let write = Command::ConfigEntrySet { entry: Box::new(entry), cas: None };
        assert_eq!(needs::check(&store, &caller, &write).is_ok(), may, "{partition}");
    }
}

#[test]
fn the_rules_in_the_manual_are_accepted() {
    let page = concat!(
        include_str!("../../../../../docs/how-to/access-control.md"),
        include_str!("../../../../../docs/reference/acl-rules.md")
    );
    let blocks: Vec<_> =
        page.split("```hcl policy\n").skip(1).map(|b| b.split("```").next().unwrap()).collect();
    assert!(!blocks.is_empty());
    for block in blocks {
        let read = rules::read(block, &Tenancy::default()).unwrap();
        assert!(read.warnings.is_empty(), "{block}");
    }
}

#[test]
fn a_wrapper_does_not_bypass_filtering() {
    let caller = Caller::named("t".into(), Arc::new(authorizer(&[], false)));
    let keys =
        || Box::new(Query::KvKeys { tenancy: Tenancy::default(), prefix: "".into(), separator: "".into() });
    let names = || Box::new(Query::Services { tenancy: Tenancy::default(), peer: PeerName::default() });
    let spanning = |query| Query::AllNamespaces { partition: "default".into(), query };
    for query in [
        Query::Merged(keys()),
        Query::Merged(names()),
        Query::Merged(Box::new(spanning(names()))),
        spanning(keys()),
        spanning(Box::new(Query::Merged(names()))),
        spanning(Box::new(spanning(names()))),
    ] {
        assert!(reads::run(&Store::new(), &query, &[], &caller).is_err(), "{query:?}");
    }
    assert!(reads::run(&Store::new(), &spanning(names()), &[], &caller).is_ok());
}

#[test]
fn only_a_service_rule_that_withholds_write_guards_other_spellings() {
    let (service, key) = (Resource::Service, Resource::Key);
    for (rules, allow, resource, name, expected) in [
        ("service db deny", true, service, "DB", false),
        ("service * write, service db write", false, service, "DB", true),
        ("service * write, service d* deny, service DB write", false, service, "Db", false),
        ("default/default service DB write, */* service db deny", false, service, "DB", true),
        ("key * write, key a deny", false, key, "A", true),
    ] {
        let caller = caller_with("", rules, Defaults { allow, lists_keys: false });
        assert_eq!(
            caller.may(resource, Level::Write, &Tenancy::default(), name),
            expected,
            "{rules}: {name}"
        );
    }
}
