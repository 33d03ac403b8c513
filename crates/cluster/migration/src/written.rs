//! Tells which of the bridge's copies a forwarded write changes.

use catalog::{Copied, Store};
use percent_encoding::percent_decode_str;
use rpc::migration::HttpCall;
use serde_json::Value;
use types::{
    SecretToken, Str,
    entry::{EntryKey, EntryKind},
    names::fold,
};

/// A field of a JSON object. Consul accepts its name in any case.
fn member<'a>(object: &'a Value, name: &str) -> Option<&'a Value> {
    Some(object.as_object()?.iter().find(|(key, _)| key.eq_ignore_ascii_case(name))?.1)
}

fn field(json: &[u8], name: &str) -> Option<Str> {
    member(&serde_json::from_slice(json).ok()?, name)?.as_str().map(Str::new)
}

/// The node of a transaction's last operation.
fn last_node(transaction: &[u8]) -> Option<Str> {
    // A forwarded transaction has only keys or none, so the first operation saves reading a large one.
    let listed = transaction.trim_ascii_start().strip_prefix(b"[")?;
    let first: Value = serde_json::Deserializer::from_slice(listed).into_iter().next()?.ok()?;
    if member(&first, "KV").is_some_and(Value::is_object) {
        return None;
    }
    let ops: Vec<Value> = serde_json::from_slice(transaction).ok()?;
    let op = ops.last()?;
    let paths: [&[&str]; 3] = [&["Node", "Node", "Node"], &["Service", "Node"], &["Check", "Check", "Node"]];
    paths.iter().find_map(|path| path.iter().copied().try_fold(op, member)?.as_str().map(Str::new))
}

fn entry(kind: EntryKind, name: &str) -> Copied {
    Copied::Entry(EntryKey::new(kind, if kind.is_named() { name } else { kind.as_str() }))
}

/// Returns `None` if no copy changes: the data is read in Consul, a check-and-set has failed, or there was nothing to delete.
pub(crate) fn object(
    token: &SecretToken,
    call: &HttpCall,
    response: &[u8],
    before: &Store,
) -> Option<Copied> {
    let decoded = |text: &str| Str::new(percent_decode_str(text).decode_utf8_lossy());
    let id = |name, rest: &[&str]| field(response, name).or_else(|| rest.first().map(|id| fold(id)));
    let object = match *Vec::from_iter(call.path.strip_prefix("/v1/")?.splitn(3, '/')) {
        _ if response.trim_ascii() == b"false" => return None,
        ["acl", "token" | "login", ref rest @ ..] => Copied::Token(id("AccessorID", rest)?),
        ["acl", "logout"] => Copied::Token(before.acl_token_by_secret(token.expose())?.accessor.clone()),
        ["acl", "policy", ref rest @ ..] => Copied::Policy(id("ID", rest)?),
        ["acl", "role", ref rest @ ..] => Copied::Role(id("ID", rest)?),
        ["acl", "binding-rule", ref rest @ ..] => Copied::BindingRule(id("ID", rest)?),
        ["acl", "auth-method"] => Copied::AuthMethod(field(response, "Name")?),
        ["acl", "auth-method", name] => Copied::AuthMethod(decoded(name)),
        ["query", ref rest @ ..] => Copied::Query(id("ID", rest)?),
        ["config"] => entry(
            EntryKind::parse(&field(&call.body, "Kind")?)?,
            &field(&call.body, "Name").unwrap_or_default(),
        ),
        ["config", kind, name] => entry(EntryKind::parse(kind)?, &decoded(name)),
        ["connect", "intentions", ..] => {
            let named = call.query.split('&').find_map(|pair| pair.strip_prefix("destination="));
            let destination = named.map(decoded).or_else(|| field(&call.body, "DestinationName"));
            // A destination may begin with its partition and namespace.
            let name = destination.as_deref().and_then(|name| name.rsplit('/').next());
            name.map_or(Copied::Intentions, |name| entry(EntryKind::ServiceIntentions, name))
        }
        ["catalog", _] => Copied::Node(field(&call.body, "Node")?),
        ["txn"] => Copied::Node(last_node(&call.body)?),
        _ => return None,
    };
    (call.method != "DELETE" || before.copied_index(&object).is_some()).then_some(object)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rpc::migration::Effect;
    use types::acl::GLOBAL_READ_ONLY;

    #[test]
    fn each_write_names_its_own_object() {
        let intentions = |name| Some(entry(EntryKind::ServiceIntentions, name));
        let builtin = format!("DELETE /v1/acl/policy/{GLOBAL_READ_ONLY}");
        for (request, body, response, expected) in [
            ("PUT /v1/acl/token/a/clone", "", r#"{"AccessorID":"b"}"#, Some(Copied::Token("b".into()))),
            ("POST /v1/acl/login", "", r#"{"AccessorID":"b"}"#, Some(Copied::Token("b".into()))),
            ("PUT /v1/acl/role", "", r#"{"ID":"b"}"#, Some(Copied::Role("b".into()))),
            ("PUT /v1/acl/auth-method/a%2Db", "", "{}", Some(Copied::AuthMethod("a-b".into()))),
            (&builtin, "", "true", Some(Copied::Policy(GLOBAL_READ_ONLY.into()))),
            ("DELETE /v1/acl/policy/absent", "", "true", None),
            ("PUT /v1/query/A", "", "", Some(Copied::Query("a".into()))),
            ("PUT /v1/config", r#"{"kind":"service-intentions","name":"Db"}"#, "true", intentions("db")),
            ("PUT /v1/config?cas=1", r#"{"Kind":"mesh"}"#, "false\n", None),
            (
                "PUT /v1/connect/intentions/exact?destination=default%2Fdb&source=a",
                "",
                "true",
                intentions("db"),
            ),
            ("POST /v1/connect/intentions", r#"{"DestinationName":"db"}"#, r#"{"ID":"b"}"#, intentions("db")),
            ("PUT /v1/connect/intentions/b", "{}", "", Some(Copied::Intentions)),
            ("PUT /v1/catalog/deregister", r#"{"node":"n"}"#, "true", Some(Copied::Node("n".into()))),
            (
                "PUT /v1/txn",
                r#" [{"KV":null,"check":{"Check":{"Node":"n"}}}]"#,
                "{}",
                Some(Copied::Node("n".into())),
            ),
            ("PUT /v1/txn", r#"[{"KV":{"Key":"n"}}]"#, "{}", None),
            ("PUT /v1/kv/config", "", "true", None),
            ("PUT /v1/session/create", "", r#"{"ID":"b"}"#, None),
        ] {
            let (method, target) = request.split_once(' ').unwrap();
            let (path, query) = target.split_once('?').unwrap_or((target, ""));
            let (method, path, query) = (Str::new(method), Str::new(path), Str::new(query));
            let call = HttpCall { method, path, query, body: body.into(), effect: Effect::Write };
            let found = object(&SecretToken::default(), &call, response.as_bytes(), &Store::new());
            assert_eq!(found, expected, "{request}");
        }
    }
}
