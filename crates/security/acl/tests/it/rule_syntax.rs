//! What the text of a policy means, and which texts are refused.

use crate::support::*;
use acl::rules::{RulesError, read};
use types::acl::RULES_BYTES_MAX;

/// Apostrophes stand for quotes.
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
        ("", "partition 'a' { partition 'b' { } }", "cannot stand here"),
        ("", "namespace 'a' { namespace 'b' { } }", "cannot stand here"),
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
