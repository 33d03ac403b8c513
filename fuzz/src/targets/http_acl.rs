//! Fuzzes the HTTP API with an ACL token that has few permissions.

use super::http::{exchange_with, frame};
use crate::{
    fixture::state::{apply, populated},
    input::parts,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use catalog::Store;
use memchr::memmem::find;
use serde_json::json;
use std::sync::LazyLock;
use types::{
    SecretToken, Tenancy,
    acl::{ANONYMOUS, AclCommand, AclQuery, TokenPurpose},
    command::{Command, CommandResponse, KvOp},
    query::{Query, QueryResult},
};

/// The ACL rules of the anonymous token.
const RULES: &str = r#"
    key_prefix "a" { policy = "write" }
    service_prefix "web" { policy = "write" }
    node_prefix "" { policy = "read" }
    query_prefix "" { policy = "read" }
"#;
/// A management token. It is also stored in a key, a prepared query and the metadata of `db`.
const SECRET: &str = "5ec2e700-0000-4000-8000-000000000000";

static STATE: LazyLock<Store> = LazyLock::new(|| {
    let body = |value: serde_json::Value| value.to_string().into_bytes();
    let (own, id) = (Tenancy::default(), "22222222-2222-2222-2222-222222222222");
    let policy = api::request::acl_policy(&body(json!({ "ID": id, "Name": "p", "Rules": RULES })), &own);
    let anonymous = body(json!({ "AccessorID": ANONYMOUS, "Policies": [{ "ID": id }] }));
    let mut anonymous = api::request::acl_token(&anonymous, &own).expect("a token");
    anonymous.purpose = TokenPurpose::Update;
    let query = json!({ "ID": id, "Name": "hidden", "Token": SECRET, "Service": { "Service": "web" } });
    let query = api::request::prepared_query(&body(query)).expect("a query").query;
    let db = json!({ "Node": "n3", "SkipNodeUpdate": true, "Service": { "Service": "db", "Meta": { "password": SECRET } } });
    let acl = [
        AclCommand::Bootstrap { accessor: id.into(), secret: SecretToken::new(SECRET), reset: None },
        AclCommand::PolicySet { policy: Box::new(policy.expect("a policy")), create: true },
        AclCommand::TokenSet(Box::new(anonymous)),
    ];
    let others = [
        Command::Kv { tenancy: own, op: KvOp::Set { key: "hidden".into(), value: SECRET.into(), flags: 0 } },
        Command::PreparedQuerySet { query: Box::new(query), create: true },
        Command::Register(Box::new(api::request::register(&body(db)).expect("a registration"))),
    ];
    let mut store = populated();
    for command in acl.map(|command| Command::Acl(Box::new(command))).into_iter().chain(others) {
        let (response, _) = apply(&mut store, &command);
        assert!(!matches!(response, CommandResponse::Refused(_)), "{response:?}");
    }
    store
});

/// Reads the data that a token with [`RULES`] must not be able to change.
fn protected(store: &Store) -> [QueryResult; 7] {
    let (tenancy, peer) = (Tenancy::default, Default::default);
    [
        Query::KvGet { tenancy: tenancy(), key: "hidden".into() },
        Query::Nodes { tenancy: tenancy(), peer: peer() },
        Query::ServiceNodes {
            tenancy: tenancy(),
            peer: peer(),
            service: "db".into(),
            lookup: Default::default(),
            tags: Vec::new(),
        },
        Query::Sessions { tenancy: tenancy() },
        Query::Acl(AclQuery::Replica { tokens: true }),
        Query::Tenancies,
        Query::CaConfig,
    ]
    .map(|query| catalog::run_query(store, &query, &[]).0)
}

/// Input: HTTP requests in the format that [`frame`] accepts, sent without a token. No response may contain [`SECRET`], and no
/// [`protected`] data may change.
pub(super) fn http_acl(input: &[u8]) {
    let has_secret = |bytes: &[u8]| {
        [SECRET, &STANDARD.encode(SECRET)].iter().any(|text| find(bytes, text.as_bytes()).is_some())
    };
    // Skip an input that contains the secret, because a response could simply echo it. The fuzzer can learn the secret by tracing
    // comparisons.
    if has_secret(input) {
        return;
    }
    let requests = Vec::from_iter(parts(input).into_iter().map(frame));
    let (responses, changed) = exchange_with(STATE.clone(), Some(RULES), &requests, usize::MAX);
    for response in responses {
        assert!(!has_secret(&response), "{}", String::from_utf8_lossy(&response));
    }
    if let Some(store) = changed {
        assert_eq!(protected(&store), protected(&STATE));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rules_apply_and_a_manager_sees_the_secret() {
        let requests =
            ["PUT /v1/kv/a", "PUT /v1/kv/b", &format!("GET /v1/kv/hidden?raw\nX-Consul-Token: {SECRET}")];
        let requests = requests.map(|request| frame(request.as_bytes()));
        let (responses, _) = exchange_with(STATE.clone(), Some(RULES), &requests, usize::MAX);
        assert_eq!([&responses[0][9..12], &responses[1][9..12]], [b"200", b"403"]);
        assert!(responses[2].ends_with(SECRET.as_bytes()));
    }
}
