//! Validation of tokens, policies and roles before they are proposed.

use crate::support::*;
use acl::objects::prepare;
use serde_json::{Value, json};
use types::{
    SecretToken,
    acl::{AclCommand, AclPolicy, GLOBAL_READ_ONLY, TokenPurpose, TokenWrite},
    text::is_uuid,
};

const ID: &str = "00000000-0000-4000-8000-00000000000a";
const NOW_MS: u64 = 1_000_000;

fn token(purpose: TokenPurpose, fields: Value) -> TokenWrite {
    let mut write = api::request::acl_token(&body(fields), &at("")).unwrap();
    (write.purpose, write.token.accessor, write.token.secret) = (purpose, ID.into(), SecretToken::new(ID));
    write
}

fn prepared(write: TokenWrite) -> Result<TokenWrite, String> {
    let mut command = AclCommand::TokenSet(Box::new(write));
    prepare(&mut command, NOW_MS).map_err(|e| e.to_string())?;
    let AclCommand::TokenSet(write) = command else { panic!("{command:?}") };
    Ok(*write)
}

/// Asserts that validating `command` fails with a message containing `error`, or succeeds if `error` is empty.
#[track_caller]
fn assert_outcome(mut command: AclCommand, error: &str) {
    let found = prepare(&mut command, NOW_MS).err().map(|e| e.to_string()).unwrap_or_default();
    assert!(
        found.contains(error) && found.is_empty() == error.is_empty(),
        "{found:?} is not {error:?}: {command:?}"
    );
}

fn role(fields: Value) -> AclCommand {
    AclCommand::RoleSet {
        role: Box::new(api::request::acl_role(&body(fields), &at("")).unwrap()),
        create: true,
    }
}

#[test]
fn new_ids_are_unreserved_uuids() {
    assert!(is_uuid(&ID.to_uppercase()));
    for text in [&ID[1..], &format!("{ID}0"), &ID.replace('-', "0"), &ID.replace('a', "g")] {
        assert!(!is_uuid(text), "{text}");
    }
    for (accessor, secret, error) in [
        (ID, ID, ""),
        ("x", ID, "AccessorID - not a valid UUID"),
        (ID, GLOBAL_READ_ONLY, "SecretID - UUIDs with the prefix"),
    ] {
        let (accessor, secret) = (types::Str::new(accessor), SecretToken::new(secret));
        for (purpose, error) in [(TokenPurpose::Create, error), (TokenPurpose::Update, "")] {
            let mut write = token(purpose, json!({}));
            (write.token.accessor, write.token.secret) = (accessor.clone(), secret.clone());
            assert_outcome(AclCommand::TokenSet(Box::new(write)), error);
        }
        assert_outcome(AclCommand::Bootstrap { accessor, secret, reset: None }, error);
    }
}

#[test]
fn only_a_login_sets_an_auth_method_or_a_real_node_name() {
    let node = json!({ "NodeIdentities": [{ "NodeName": "Web.example", "Datacenter": "dc1" }] });
    for (fields, error) in [(json!({ "AuthMethod": "m" }), "AuthMethod field"), (node, "invalid name")] {
        let login = token(TokenPurpose::Login, fields.clone());
        assert_eq!(prepared(login.clone()), Ok(login));
        assert!(prepared(token(TokenPurpose::Create, fields)).unwrap_err().contains(error));
    }
}

#[test]
fn a_new_token_lives_at_least_a_minute() {
    let expiry = |purpose, ttl_ms: i64, at_ms| {
        let mut write = token(purpose, json!({}));
        (write.ttl_ns, write.token.expires_at_ms) = (ttl_ms * 1_000_000, at_ms);
        prepared(write).map(|write| (write.ttl_ns, write.token.expires_at_ms))
    };
    let create = TokenPurpose::Create;
    assert_eq!(expiry(create, 0, None), Ok((0, None)));
    assert_eq!(expiry(create, 60_000, None), Ok((0, Some(NOW_MS + 60_000))));
    assert_eq!(expiry(create, 0, Some(NOW_MS + 90_000)), Ok((0, Some(NOW_MS + 90_000))));
    assert_eq!(expiry(TokenPurpose::Update, 0, Some(1)), Ok((0, Some(1))));
    for (ttl_ms, at_ms, error) in [
        (59_000, None, "less than 1m0s in the future (was 59s)"),
        (-1_000, None, "'-1s' should be > 0"),
        (60_000, Some(NOW_MS), "cannot both be set"),
        (0, Some(NOW_MS - 1), "before CreateTime"),
    ] {
        let found = expiry(create, ttl_ms, at_ms).unwrap_err();
        assert!(found.contains(error), "{found}");
    }
}

#[test]
fn identities_and_templates_have_valid_names() {
    let service = |name: &str| json!({ "ServiceIdentities": [{ "ServiceName": name }] });
    let node = |name: &str, dc: &str| json!({ "NodeIdentities": [{ "NodeName": name, "Datacenter": dc }] });
    let template = |template: &str, name: &str| json!({ "TemplatedPolicies": [{ "TemplateName": template, "TemplateVariables": { "Name": name } }] });
    let in_shop = |mut fields: Value| {
        fields["Namespace"] = "shop".into();
        fields
    };
    let only_default = "only in the default namespace";
    for (mut fields, of_token, of_role) in [
        (in_shop(service("web")), "", ""),
        (service(""), "service name field on this token", "service name field on this role"),
        (service("\" {"), "identity \"\\\" {\" has an invalid name", "identity has an invalid name"),
        (node("n", "dc1"), "", ""),
        (node("", "dc1"), "missing the node name", "missing the node name"),
        (node("n", ""), "missing the datacenter", "missing the datacenter"),
        (node("\" {", "dc1"), "invalid name", "invalid name"),
        (in_shop(node("n", "dc1")), only_default, only_default),
        (in_shop(template("builtin/node", "n")), only_default, only_default),
        (in_shop(template("builtin/service", "web")), "", ""),
        (template("builtin/dns", ""), "", ""),
        (template("builtin/service", ""), "invalid templated policy", "invalid templated policy"),
        (template("builtin/service", "\" {"), "validation error", "validation error"),
        (template("other", "web"), "no such ACL templated policy", "invalid templated name: other"),
    ] {
        assert_outcome(AclCommand::TokenSet(Box::new(token(TokenPurpose::Create, fields.clone()))), of_token);
        fields["Name"] = "r".into();
        assert_outcome(role(fields), of_role);
    }
    for (local, datacenters, is_valid) in
        [(true, json!(["dc1"]), false), (true, json!([]), true), (false, json!(["dc1"]), true)]
    {
        let identities = json!([{ "ServiceName": "web", "Datacenters": datacenters }]);
        let write = token(TokenPurpose::Create, json!({ "Local": local, "ServiceIdentities": identities }));
        assert_eq!(prepared(write).is_ok(), is_valid, "{local} {datacenters}");
    }
}

#[test]
fn duplicate_identities_are_merged_without_losing_a_datacenter() {
    let service =
        |name: &str, datacenters: &[&str]| json!({ "ServiceName": name, "Datacenters": datacenters });
    let (node, dns) =
        (json!({ "NodeName": "n", "Datacenter": "dc1" }), json!({ "TemplateName": "builtin/dns" }));
    let given = json!({
        "ServiceIdentities": [service("web", &["dc2"]), service("db", &["dc1"]), service("web", &["dc1"]), service("db", &[])],
        "NodeIdentities": [node, node],
        "TemplatedPolicies": [dns, dns],
    });
    let merged = json!({
        "ServiceIdentities": [service("web", &["dc1", "dc2"]), service("db", &[])],
        "NodeIdentities": [node],
        "TemplatedPolicies": [dns],
    });
    assert_eq!(prepared(token(TokenPurpose::Create, given)), Ok(token(TokenPurpose::Create, merged)));
}

#[test]
fn names_of_policies_and_roles() {
    let policy = |id: &str, name: &str| {
        let policy = AclPolicy { id: id.into(), name: name.into(), ..AclPolicy::default() };
        AclCommand::PolicySet { policy: Box::new(policy), create: true }
    };
    for (name, of_policy, of_role) in [
        ("Ops_1-a", "", ""),
        ("team/ops", "", "Only alphanumeric"),
        ("", "no Name", "no Name"),
        ("a b", "Only alphanumeric", "Only alphanumeric"),
        ("a/b/c", "a single '/'", "Only alphanumeric"),
        ("a/", "a single '/'", "Only alphanumeric"),
        ("/a", "cannot be prefixed", "Only alphanumeric"),
        ("builtin/a", "cannot be prefixed", "Only alphanumeric"),
        (&"a".repeat(128), "", ""),
        (&"a".repeat(129), "Length", ""),
        (&"a".repeat(256), "Length", ""),
        (&"a".repeat(257), "Length", "at most 256 of them; this name has 257"),
    ] {
        assert_outcome(policy(ID, name), of_policy);
        assert_outcome(role(json!({ "Name": name })), of_role);
    }
    assert_outcome(policy(GLOBAL_READ_ONLY, "builtin/global-read-only"), "");
}
