//! Parsing and validation of policy rules.

use crate::support::*;
use acl::rules::{RulesError, read};
use types::acl::RULES_BYTES_MAX;

/// Parses a policy that is written with single quotes in place of double quotes.
fn parse(home: &str, text: &str) -> Result<acl::rules::Rules, RulesError> {
    read(&text.replace('\'', "\""), &at(home))
}

#[test]
fn text_without_effect_grants_nothing() {
    for (text, warning) in [
        ("operator = ''", ""),
        ("identity 'web' { policy = 'write' }", ""),
        ("policy = 'write'", "there is no resource \"policy\""),
        ("namespace 'a' { policy_prefix = 'write' }", "there is no resource \"policy_prefix\""),
        ("operator_prefix = 'write'", "there is no resource \"operator_prefix\""),
        ("intention 'web' { policy = 'write' }", "there is no resource \"intention\""),
        ("intention = 'write'", "there is no resource \"intention\""),
    ] {
        let found = parse("", text).unwrap();
        assert_eq!(found.rules, [], "{text}");
        let warnings = found.warnings.concat();
        assert!(
            warnings.contains(warning) && warnings.is_empty() == warning.is_empty(),
            "{text}: {warnings}"
        );
    }
    for text in [
        "node 'a' { policy = 'read' intentions = 'write' }",
        "service 'a' { policy = 'read' intentions = '' }",
    ] {
        assert_eq!(parse("", text).unwrap().rules[0].intentions, None, "{text}");
    }
}

#[test]
fn blocks_nest_only_from_partition_to_namespace() {
    assert!(parse("", "partition 'a' { namespace 'b' { acl = 'read' } }").unwrap().has_tenancy_blocks);
    for (home, text, error) in [
        ("", "partition 'a' { partition 'b' { } }", "is not allowed here"),
        ("", "namespace 'a' { namespace 'b' { } }", "is not allowed here"),
        ("", "namespace { a = 'read' }", "a block was expected after \"a\""),
        ("", "namespace 'a' { policy = 'list' }", "Invalid namespace policy"),
        ("", "operator = 'list'", "Invalid operator policy"),
        ("/shop", "namespace 'shop' { }", "only policies of the namespace \"default\""),
    ] {
        let found = parse(home, text).unwrap_err().to_string();
        assert!(found.contains(error), "{text}: {found}");
    }
}

#[test]
fn a_namespace_can_deny_but_not_grant_what_belongs_to_its_partition() {
    for (rule, is_valid) in [
        ("mesh read", false),
        ("event e read", false),
        ("keyring read", false),
        ("query q read", false),
        ("node n write", false),
        ("node n read", true),
        ("key k write", true),
        ("mesh deny", true),
    ] {
        assert_eq!(read(&hcl(rule), &at("/shop")).is_ok(), is_valid, "{rule}");
        assert_eq!(read(&hcl(&format!("/shop {rule}")), &at("")).is_ok(), is_valid, "{rule}");
    }
}

#[test]
fn a_partition_prefix_warns_outside_the_default_partition() {
    for (home, rule, warnings) in
        [("team", "*/ mesh read", 1), ("team", "team/ mesh read", 0), ("", "*/ mesh read", 0)]
    {
        assert_eq!(read(&hcl(rule), &at(home)).unwrap().warnings.len(), warnings, "{home}: {rule}");
    }
}

#[test]
fn the_length_of_a_policy_is_limited() {
    assert!(parse("", &" ".repeat(RULES_BYTES_MAX)).is_ok());
    assert_eq!(parse("", &" ".repeat(RULES_BYTES_MAX + 1)), Err(RulesError::TooLong(RULES_BYTES_MAX + 1)));
}

#[test]
fn a_refusal_has_the_line_and_the_remedy() {
    let form = "line 1: a rule has one name and a policy, as in service 'web' { policy = 'read' }";
    for (text, ending) in [
        (
            "key 'a' {\n policy = 'rw' }",
            "line 2: policy must be 'read', 'list', 'write' or 'deny', not 'rw'; did you mean 'write'?",
        ),
        ("node 'a' { policy = 'list' }", "line 1: policy must be 'read', 'write' or 'deny', not 'list'"),
        ("node 'a' { policy = 'read-only' }", "did you mean 'read'?"),
        ("node 'a' { policy = ['read'] }", "line 1: policy must be 'read', 'write' or 'deny'"),
        ("node 'a' {\n polcy = 'read' }", "line 2: there is no field 'polcy'; did you mean 'policy'?"),
        (
            "service 'a' { policy = 'read'\n intentions = 'allow' }",
            "line 2: intentions must be 'read', 'write' or 'deny', not 'allow'",
        ),
        ("service 'a' { }", form),
        ("service 'a' 'b' { policy = 'read' }", form),
        ("service { name = 'web' policy = 'read' }", form),
        (
            "\nacl = 'wirte'",
            "line 2: acl must be 'read', 'write' or 'deny', not 'wirte'; did you mean 'write'?",
        ),
        ("mesh { policy = 'read' }", "line 1: mesh takes only a level, as in mesh = 'read'"),
    ] {
        let error = parse("", text).unwrap_err().to_string().replace('"', "'");
        assert!(error.ends_with(ending), "{text}: {error}");
    }
}

#[test]
fn a_rule_that_matches_less_than_it_seems_is_accepted_with_a_warning() {
    for (head, ending) in [
        ("key 'web/*'", "line 1: key 'web/*': * is not a wildcard; did you mean key_prefix 'web/'?"),
        ("key_prefix '/web/**'", "did you mean key_prefix 'web/'?"),
        ("service '*'", "did you mean service_prefix ''?"),
        ("service '*-proxy'", "a rule matches one name or a prefix"),
        ("key_prefix '/web'", "without a leading slash; did you mean 'web'?"),
        ("key 'web/'", "did you mean key_prefix 'web/'?"),
        ("node ''", "did you mean node_prefix ''?"),
        ("services 'web'", "did you mean 'service'?"),
        ("key-prefix 'web'", "did you mean 'key_prefix'?"),
        ("kv 'web'", "did you mean 'key'?"),
        ("intention 'web'", "in the service rule of the destination"),
        ("key_prefix 'web/'", ""),
        ("node_prefix ''", ""),
        ("event '/a/'", ""),
    ] {
        let found = parse("", &format!("{head} {{ policy = 'read' }}")).unwrap();
        let warning = found.warnings.concat().replace('"', "'");
        assert!(warning.ends_with(ending) && warning.is_empty() == ending.is_empty(), "{head}: {warning}");
        assert_eq!(found.rules.is_empty(), warning.contains("is ignored"), "{head}");
    }
}

#[test]
fn the_first_warnings_about_unknown_words_have_a_hint() {
    for (text, ending) in [
        ("path 'a' { policy = 'read' }", "; did you mean 'key_prefix'?"),
        ("policy = 'read'", "; it belongs in a block, as in service 'web' { policy = 'read' }"),
        ("rules = 'a'", "; give only the rules, not a whole policy"),
        ("service 'a' { policy = 'read' intention = 'read' }", "; did you mean 'intentions'?"),
        ("node 'a' { policy = 'read' intention = 'read' }", "; only service rules have intentions"),
    ] {
        let warning = parse("", text).unwrap().warnings.concat().replace('"', "'");
        assert!(warning.ends_with(ending), "{text}: {warning}");
    }
    let many =
        Vec::from_iter((0..30).map(|n| format!("service 's{n}' {{ policy = 'read' intention = 'read' }}\n")))
            .concat();
    let warnings = parse("", &many).unwrap().warnings;
    assert_eq!(
        (warnings.len(), warnings.iter().filter(|one| one.contains("did you mean")).count()),
        (30, 20)
    );
}
