//! Hints for error messages about common mistakes in ACL rules.

use crate::permission::Resource;
use syntax::{Member, nearest};

/// The words that start a rule or a block of rules.
const KEYWORDS: &str = "acl agent agent_prefix event event_prefix key key_prefix keyring mesh namespace namespace_prefix \
    node node_prefix operator partition partition_prefix peering query query_prefix service service_prefix session session_prefix";

fn suggestion(word: Option<&str>) -> String {
    word.map(|word| format!("; did you mean {word:?}?")).unwrap_or_default()
}

/// Returns the hint to append to an unknown-resource warning. `written` is in lower case.
pub(super) fn resource(written: &str) -> String {
    match written {
        "kv" => suggestion(Some("key")),
        "kv_prefix" | "path" => suggestion(Some("key_prefix")),
        "intention" | "intentions" => "; set intentions in the service rule of the destination".to_owned(),
        "policy" => "; it belongs in a block, as in service \"web\" { policy = \"read\" }".to_owned(),
        "rules" => "; give only the rules, not a whole policy".to_owned(),
        _ => suggestion(nearest(written, KEYWORDS.split(' '))),
    }
}

/// Returns the hint to append to an unknown-field warning.
pub(super) fn field(written: &str, resource: Resource) -> String {
    match nearest(written, ["policy", "intentions"]) {
        Some("intentions") if resource != Resource::Service => {
            "; only service rules have intentions".to_owned()
        }
        word => suggestion(word),
    }
}

/// A hint that lists the access levels valid for `field` in a rule for `resource`.
pub(super) fn levels(field: &str, written: &str, resource: Resource) -> String {
    let list = (resource == Resource::Key).then_some("list");
    let meant = match written.to_ascii_lowercase().replace(['-', '_', ',', ' '], "").as_str() {
        "rw" | "readwrite" => Some("write"),
        "ro" | "readonly" => Some("read"),
        _ => nearest(written, ["read", "write", "deny"].into_iter().chain(list)),
    };
    let list = if list.is_some() { "\"list\", " } else { "" };
    let found = if written.is_empty() { String::new() } else { format!(", not {written:?}") };
    format!("{field} must be \"read\", {list}\"write\" or \"deny\"{found}{}", suggestion(meant))
}

/// Returns the hint for a rule block on `line` that has no valid `policy` field.
pub(super) fn policy(line: u32, fields: &[&Member], written: &str, resource: Resource) -> String {
    if let Some(field) = fields.iter().rfind(|field| field.key.eq_ignore_ascii_case("policy")) {
        return format!("line {}: {}", field.line, levels("policy", written, resource));
    }
    match fields.iter().find(|field| nearest(&field.key, ["policy"]).is_some()) {
        Some(Member { line, key, .. }) => {
            format!("line {line}: there is no field {key:?}{}", suggestion(Some("policy")))
        }
        None => format!("line {line}: {}", form(resource)),
    }
}

/// Shows the syntax of a rule for a labelled resource.
pub(super) fn form(resource: Resource) -> String {
    format!("a rule has one name and a policy, as in {} \"web\" {{ policy = \"read\" }}", resource.name())
}

/// Returns a warning if a label matches fewer names than its author probably intended.
pub(super) fn label(resource: Resource, label: &str, is_prefix: bool) -> Option<String> {
    let word = resource.name();
    let is_key = resource == Resource::Key;
    let name = if is_key { label.trim_start_matches('/') } else { label };
    let problem = if let Some((start, rest)) = name.split_once('*') {
        // Suggest a prefix rule only for a trailing wildcard. With a wildcard in the middle, a prefix rule would grant more than intended.
        if rest.trim_start_matches('*').is_empty() {
            format!("* is not a wildcard; did you mean {word}_prefix {start:?}?")
        } else {
            "* is not a wildcard; a rule matches one name or a prefix".to_owned()
        }
    } else if name != label {
        format!("keys are written without a leading slash; did you mean {name:?}?")
    } else if !is_prefix && (name.is_empty() || (is_key && name.ends_with('/'))) {
        format!("only this exact name matches; did you mean {word}_prefix {name:?}?")
    } else {
        return None;
    };
    Some(format!("{word}{} {label:?}: {problem}", if is_prefix { "_prefix" } else { "" }))
}
