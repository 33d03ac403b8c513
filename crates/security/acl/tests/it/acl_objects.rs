//! Permissions to read and write tokens, policies, roles, auth methods and binding rules.

use crate::{
    reads::{assert_seen, seen},
    support::*,
};
use acl::{needs, objects, reads, writes::Refused};
use catalog::Store;
use serde_json::json;
use types::{
    SecretToken,
    acl::{
        AclAnswer, AclCommand, AclPolicy, AclQuery, AclRole, AclToken, AuthMethod, BindingRule, TokenPurpose,
        TokenWrite,
    },
    query::{Query, QueryResult},
};

fn token(accessor: &str, tenancy: &str, purpose: TokenPurpose) -> AclCommand {
    let secret = SecretToken::new(format!("{accessor}-secret"));
    let mut token =
        AclToken { accessor: accessor.into(), secret, tenancy: at(tenancy), ..AclToken::default() };
    if purpose == TokenPurpose::Login {
        token.auth_method = "method".into();
    }
    AclCommand::TokenSet(Box::new(TokenWrite { token, purpose, ttl_ns: 0 }))
}

fn policy(id: &str, tenancy: &str) -> AclCommand {
    let policy = AclPolicy { id: id.into(), name: id.into(), tenancy: at(tenancy), ..AclPolicy::default() };
    AclCommand::PolicySet { policy: Box::new(policy), create: true }
}

fn role(id: &str, tenancy: &str) -> AclCommand {
    let role = AclRole { id: id.into(), name: id.into(), tenancy: at(tenancy), ..AclRole::default() };
    AclCommand::RoleSet { role: Box::new(role), create: true }
}

fn method(tenancy: &str) -> AclCommand {
    let method = AuthMethod { name: "method".into(), tenancy: at(tenancy), ..AuthMethod::default() };
    AclCommand::AuthMethodSet { method: Box::new(method) }
}

fn rule(id: &str, tenancy: &str) -> AclCommand {
    let rule = BindingRule {
        id: id.into(),
        auth_method: "method".into(),
        tenancy: at(tenancy),
        ..Default::default()
    };
    AclCommand::BindingRuleSet { rule: Box::new(rule), create: true }
}

/// Objects with the ID `inner` are in namespace `shop`, and all others in `default`. The `shared` objects are `shop`'s defaults.
fn objects() -> Store {
    let create = TokenPurpose::Create;
    let commands =
        [token("me", "", create), token("inner", "/shop", create), method("/shop"), rule("inner", "/shop")];
    let linked =
        [("outer", ""), ("shared", ""), ("inner", "/shop")].map(|(id, at)| [policy(id, at), role(id, at)]);
    let defaults = json!({ "PolicyDefaults": [{ "ID": "shared" }], "RoleDefaults": [{ "ID": "shared" }] });
    let shop = namespace(json!({ "Name": "shop", "ACLs": defaults }));
    store(commands.into_iter().chain(linked.into_iter().flatten()).map(acl).chain([shop]))
}

const BOTH: &str = "acl write, /shop acl write";

#[test]
fn a_write_needs_acl_write_in_the_stored_and_the_target_namespace() {
    let store = objects();
    for (command, rules) in [
        (token("new", "/shop", TokenPurpose::Create), "/shop acl write"),
        (token("inner", "", TokenPurpose::Update), BOTH),
        (AclCommand::TokenDelete { accessor: "inner".into() }, "/shop acl write"),
        (policy("new", "/shop"), "/shop acl write"),
        (policy("inner", ""), BOTH),
        (AclCommand::PolicyDelete { id: "inner".into() }, "/shop acl write"),
        (AclCommand::PolicyDelete { id: "missing".into() }, "/shop acl write"),
        (role("inner", ""), BOTH),
        (AclCommand::RoleDelete { id: "inner".into() }, "/shop acl write"),
        (method("/shop"), "/shop acl write"),
        (AclCommand::AuthMethodDelete { tenancy: at("/shop"), name: "method".into() }, "/shop acl write"),
        (rule("inner", ""), BOTH),
        (AclCommand::BindingRuleDelete { id: "inner".into() }, "/shop acl write"),
    ] {
        let command = acl(command);
        assert_needs(rules, &command, |caller| needs::check(&store, caller, &command).is_ok());
    }
}

#[test]
fn some_writes_are_refused_to_an_administrator() {
    for (command, begins) in [
        (token("missing", "", TokenPurpose::Update), "Cannot find token \"missing\""),
        (AclCommand::TokenDelete { accessor: "missing".into() }, "Cannot find token to delete"),
        (AclCommand::TokenDelete { accessor: "me".into() }, "Deletion of the request's authorization token"),
        (AclCommand::Logout { accessor: "me".into() }, "Permission denied: token wasn't created via login"),
        (AclCommand::ServerSecret(SecretToken::default()), "Permission denied"),
    ] {
        let refused = needs::check(&objects(), &caller(BOTH), &acl(command));
        assert!(
            matches!(&refused, Err(Refused::Error(e)) if e.to_string().starts_with(begins)),
            "{refused:?}"
        );
    }
}

#[test]
fn a_token_from_a_login_logs_only_itself_out() {
    let store = store(
        [method(""), token("me", "", TokenPurpose::Login), token("peer", "", TokenPurpose::Login)].map(acl),
    );
    let logout = |accessor: &str| {
        needs::check(&store, &caller(""), &acl(AclCommand::Logout { accessor: accessor.into() }))
    };
    assert_eq!((logout("me"), logout("peer")), (Ok(()), Err(acl::denied().into())));
}

#[test]
fn an_update_keeps_the_tenancy_of_the_stored_object() {
    let update = TokenPurpose::Update;
    for (mut command, pinned) in [
        (token("inner", "", update), token("inner", "/shop", update)),
        (token("inner", "", TokenPurpose::Create), token("inner", "", TokenPurpose::Create)),
        (policy("inner", ""), policy("inner", "/shop")),
        (role("inner", ""), role("inner", "/shop")),
    ] {
        objects::pin_tenancy(&objects(), &mut command);
        assert_eq!(command, pinned);
    }
}

#[test]
fn a_read_needs_acl_read_where_the_object_is() {
    let (store, none) = (objects(), types::Str::default);
    let by_id = |id: &str| AclQuery::Policy { tenancy: at(""), id: id.into(), name: none() };
    for (query, rules) in [
        (AclQuery::Token { accessor: "inner".into() }, "/shop acl read"),
        (AclQuery::Token { accessor: "missing".into() }, "/shop acl read"),
        (by_id("inner"), "/shop acl read"),
        (AclQuery::Role { tenancy: at(""), id: "inner".into(), name: none() }, "/shop acl read"),
        (AclQuery::BindingRule { id: "inner".into() }, "/shop acl read"),
        (AclQuery::AuthMethods { tenancy: at("/shop") }, "/shop acl read"),
        (AclQuery::Replica { tokens: true }, "acl read"),
        (AclQuery::ReplicaRows { keys: Vec::new() }, "acl write"),
        (AclQuery::Resolve, ""),
    ] {
        let query = Query::Acl(query);
        assert_needs(rules, &query, |caller| reads::run(&store, &query, &[], caller).is_ok());
    }
    assert_seen(&store, &Query::Acl(by_id("inner")), &[("acl read", "denied")]);
    let by_name = AclQuery::Policy { tenancy: at(""), id: none(), name: "missing".into() };
    assert_seen(&store, &Query::Acl(by_name), &[("acl read", ""), ("/shop acl read", "denied")]);
    assert_seen(&store, &Query::Acl(AclQuery::Expired { now_ms: 0 }), &[(BOTH, "denied")]);
}

#[test]
fn a_listing_of_all_namespaces_needs_the_default_one_and_leaves_out_others() {
    let roles = Query::Acl(AclQuery::Roles { tenancy: at(""), policy: "".into() });
    assert_seen(
        &objects(),
        &Query::AllNamespaces { partition: "default".into(), query: Box::new(roles) },
        &[(BOTH, "inner outer shared"), ("acl read", "outer shared …"), ("/shop acl write", "denied")],
    );
}

#[test]
fn the_defaults_of_a_namespace_are_readable_in_it() {
    let store = objects();
    for (id, rules, expected) in [
        ("shared", "/shop acl read", "shared"),
        ("outer", "/shop acl read", "denied"),
        ("shared", "team/ acl read", "denied"),
    ] {
        let policy = AclQuery::Policy { tenancy: at("/shop"), id: id.into(), name: "".into() };
        let role = AclQuery::Role { tenancy: at("/shop"), id: id.into(), name: "".into() };
        for query in [policy, role] {
            assert_seen(&store, &Query::Acl(query), &[(rules, expected)]);
        }
    }
}

#[test]
fn a_secret_needs_acl_write_unless_it_is_the_callers() {
    let store = objects();
    let inner = Query::Acl(AclQuery::Token { accessor: "inner".into() });
    assert_seen(
        &store,
        &inner,
        &[("/shop acl write", "inner:inner-secret"), ("acl write, /shop acl read", "inner:<hidden>")],
    );
    assert_eq!(seen(&store, &caller(""), &Query::Acl(AclQuery::Own)), "me:me-secret");

    let answer = |rules, query| match reads::run(&store, &Query::Acl(query), &[], &caller(rules)) {
        Ok((QueryResult::Acl(answer), _, false)) => answer,
        other => panic!("{other:?}"),
    };
    let secrets = |answer| match answer {
        AclAnswer::Replica(replica) => {
            replica.tokens.iter().any(|token| token.secret.expose() == "me-secret")
        }
        other => panic!("{other:?}"),
    };
    let (replica, summary) =
        (AclQuery::Replica { tokens: true }, AclQuery::ReplicaSummary { known: Default::default() });
    assert!(secrets(answer("acl write", replica.clone())) && !secrets(answer("acl read", replica)));
    assert!(!secrets(answer("acl read", summary.clone())), "hashes of secrets need acl:write");
    assert!(matches!(answer("acl write", summary), AclAnswer::ReplicaSummary(_)));
    assert!(
        matches!(answer("", AclQuery::Resolve), AclAnswer::Resolved(Some(own)) if own.token.accessor == "me")
    );
}
