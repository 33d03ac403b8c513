//! Tests that an ACL explanation names the rule that allowed or denied access, and a rule that would grant it.

use crate::support::*;
use acl::{
    Authorizer, Defaults,
    Level::{self, Read, Write},
    Permission,
    Resource::{self, Intention, Key, Mesh, Operator, Service},
    explain::explain,
    resolve,
};

fn wanted(resource: Resource, level: Level, name: Option<&str>) -> Permission {
    Permission { name: name.map(Into::into), ..Permission::of(resource, level) }
}

/// Formats an explanation: `allow` or `deny`, the basis, the deciding rule and the suggested rule.
fn explained(home: &str, rules: &str, wanted: &Permission) -> String {
    let sources = resolve::sources(&resolved(home, rules), "dc1", |_, problem| panic!("{problem}"));
    let found = explain(&caller_in(home, rules).rights, &sources, wanted);
    assert_eq!(found.policy, if found.rule.is_empty() { "" } else { "p" });
    let verdict = if found.allow { "allow" } else { "deny" };
    format!("{verdict} by {} | {} | {}", found.by.as_str(), found.rule, found.grant).replace('"', "'")
}

#[test]
fn the_narrowest_rule_decides() {
    let read = wanted(Key, Read, Some("ab"));
    for (rules, expected) in [
        (
            "key b* read, node ab read, operator read",
            "deny by default policy |  | key 'ab' { policy = 'read' }",
        ),
        ("/shop key ab read, team/ key ab read", "deny by default policy |  | key 'ab' { policy = 'read' }"),
        (
            "key * deny, key a* read, key AB deny",
            "allow by prefix rule | key_prefix 'a' { policy = 'read' } | ",
        ),
        ("key ab* deny, key ab read", "allow by exact rule | key 'ab' { policy = 'read' } | "),
        ("/* key ab deny, key * read", "allow by prefix rule | key_prefix '' { policy = 'read' } | "),
        ("key ab read, key ab write, key ab list", "allow by exact rule | key 'ab' { policy = 'write' } | "),
        ("key ab list, key ab write", "allow by exact rule | key 'ab' { policy = 'write' } | "),
        ("key ab read, key ab list", "allow by exact rule | key 'ab' { policy = 'list' } | "),
        (
            "key ab write, key ab deny",
            "deny by exact rule | key 'ab' { policy = 'deny' } | key 'ab' { policy = 'read' }",
        ),
    ] {
        assert_eq!(explained("", rules, &read), expected, "{rules}");
    }
}

#[test]
fn derived_permissions_name_the_rule_that_they_come_from() {
    let intentions = "service 'db' { policy = 'read' intentions = 'read' }";
    for (rules, wanted, expected) in [
        (
            "operator read",
            wanted(Operator, Write, None),
            "deny by rule | operator = 'read' | operator = 'write'".to_owned(),
        ),
        (
            "operator read",
            wanted(Mesh, Read, None),
            "allow by operator rule | operator = 'read' | ".to_owned(),
        ),
        (
            "",
            wanted(Service, Read, None),
            "deny by default policy |  | service_prefix '' { policy = 'read' }".to_owned(),
        ),
        (
            "intentions db read",
            wanted(Intention, Read, Some("db")),
            format!("allow by exact rule | {intentions} | "),
        ),
        (
            "key db read",
            wanted(Intention, Read, Some("db")),
            format!("deny by default policy |  | {intentions}"),
        ),
        (
            "service db write, service db deny",
            wanted(Intention, Read, Some("db")),
            format!("deny by exact rule | service 'db' {{ policy = 'deny' }} | {intentions}"),
        ),
        (
            "service * write, service DB read",
            wanted(Service, Write, Some("db")),
            "deny by exact rule | service 'DB' { policy = 'read' } | service 'db' { policy = 'write' }"
                .to_owned(),
        ),
        (
            "service * write, service DB deny",
            wanted(Service, Read, Some("db")),
            "allow by prefix rule | service_prefix '' { policy = 'write' } | ".to_owned(),
        ),
        (
            "service db read, service DB write",
            wanted(Service, Write, Some("DB")),
            "allow by exact rule | service 'DB' { policy = 'write' } | ".to_owned(),
        ),
    ] {
        assert_eq!(explained("", rules, &wanted), expected, "{rules}");
    }
}

#[test]
fn no_rule_decides_for_a_server_or_outside_the_partition() {
    let read = wanted(Key, Read, Some("a"));
    assert_eq!(explained("team", "key a read", &read), "deny by partition of the token |  | ");
    assert_eq!(explain(&Authorizer::allow_all(), &[], &read).by.as_str(), "management");
    let open = Authorizer::new([], Defaults { allow: true, lists_keys: false });
    assert!(explain(&open, &[], &read).allow);
}
