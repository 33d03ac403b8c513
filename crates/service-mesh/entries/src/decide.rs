//! Finds the intention that applies to a connection.

use crate::intentions::Intention;
use types::{
    Tenancy,
    entry::{ConfigEntry, EntryBody, IntentionSource},
};

/// The result of evaluating intentions for a connection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Decision {
    /// Whether the connection is allowed unconditionally.
    pub allowed: bool,
    /// A human-readable description of the matching intention.
    pub text: String,
}

/// Whether connections that match no intention are allowed. An empty `default_intention_policy` falls back to `acl.default_policy`,
/// even while ACLs are disabled.
pub fn allowed_by_default(policy: &str, acl_default_policy: &str) -> bool {
    policy == "allow" || (policy.is_empty() && acl_default_policy == "allow")
}

/// Whether an intention source matches a calling service. Sameness groups must already be expanded.
///
/// `peer` is empty for a local caller. For a peer's service, pass the partition of the peering as its tenancy.
pub(crate) fn matches_source(
    source: &IntentionSource,
    destination: &Tenancy,
    peer: &str,
    (owner, name): (&Tenancy, &str),
) -> bool {
    source.peer.eq_ignore_ascii_case(peer)
        && source.sameness_group.is_empty()
        && (source.name == "*" || source.name.eq_ignore_ascii_case(name))
        && source.owner(destination).covers(owner)
}

/// Returns the decision of the highest-precedence intention that matches `source`, if any. `entries` are the service-intentions entries for
/// the destination and its wildcards.
///
/// An intention with L7 permissions or a JWT requirement counts as a deny, because the source's name alone cannot satisfy it.
pub fn decide<'a>(
    entries: impl IntoIterator<Item = &'a ConfigEntry>,
    source: (&Tenancy, &str),
) -> Option<Decision> {
    decide_for_peer(entries, "", source)
}

/// Like [`decide`], for a source in `peer`. An empty `peer` means a local source.
pub fn decide_for_peer<'a>(
    entries: impl IntoIterator<Item = &'a ConfigEntry>,
    peer: &str,
    source: (&Tenancy, &str),
) -> Option<Decision> {
    let mut best: Option<(&ConfigEntry, &IntentionSource)> = None;
    for entry in entries {
        let EntryBody::ServiceIntentions(intentions) = &entry.body else { continue };
        for s in intentions.sources.iter().filter(|s| matches_source(s, &entry.tenancy, peer, source)) {
            // Ties are broken by name, as in `intentions::all`.
            if best.is_none_or(|(_, b)| (s.precedence, &b.name) > (b.precedence, &s.name)) {
                best = Some((entry, s));
            }
        }
    }
    let (entry, s) = best?;
    let intention = Intention { entry, source: s };
    let place = |owner: &Tenancy, name: &str| match owner.partition() {
        "default" => format!("{}/{name}", owner.namespace()),
        partition => format!("{partition}/{}/{name}", owner.namespace()),
    };
    let layer = if intention.needs_http() { "L7" } else { "L4" };
    let does = match s.permissions.len() {
        0 if intention.depends_on_request() => "JWT required".to_owned(),
        0 => format!("Action: {}", s.action.to_ascii_uppercase()),
        n => format!("Permissions: {n}"),
    };
    let owner = s.owner(&entry.tenancy);
    let from = match peer {
        "" => place(&owner, &s.name),
        _ => format!("peer({})/{}/{}", s.peer, owner.namespace(), s.name),
    };
    Some(Decision {
        allowed: intention.allows_connection(),
        text: format!(
            "Matched {layer} intention: {from} => {} (Precedence: {}, {does})",
            place(&entry.tenancy, &entry.name),
            s.precedence
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(name: &str, sources: serde_json::Value) -> ConfigEntry {
        let value = serde_json::json!({"Kind": "service-intentions", "Name": name, "Sources": sources});
        crate::read(&value).unwrap()
    }

    #[test]
    fn the_default_falls_back_to_the_acl_policy() {
        assert!(allowed_by_default("", "allow") && allowed_by_default("allow", "deny"));
        assert!(!allowed_by_default("", "deny") && !allowed_by_default("deny", "allow"));
    }

    #[test]
    fn the_most_exact_pair_decides() {
        let db = entry(
            "db",
            serde_json::json!([
                {"Name": "*", "Action": "deny"},
                {"Name": "web", "Action": "allow"},
                {"Name": "api", "Permissions": [{"Action": "allow", "HTTP": {"PathPrefix": "/"}}]},
                {"Name": "far", "Peer": "p1", "Action": "allow"},
            ]),
        );
        let all = entry(
            "*",
            serde_json::json!([{"Name": "web", "Action": "deny"}, {"Name": "*", "Action": "allow"}]),
        );
        let here = Tenancy::default();
        let say = |source| decide([&all, &db], (&here, source)).unwrap();
        assert_eq!(
            say("web"),
            Decision {
                allowed: true,
                text: "Matched L4 intention: default/web => default/db (Precedence: 9, Action: ALLOW)".into()
            }
        );
        for other in ["far", "x"] {
            let text = "Matched L4 intention: default/* => default/db (Precedence: 8, Action: DENY)";
            assert_eq!(say(other), Decision { allowed: false, text: text.into() });
        }
        let api = say("api");
        assert!(!api.allowed && api.text.starts_with("Matched L7 intention: default/api"), "{api:?}");
        let text = decide([&all], (&here, "web")).unwrap().text;
        assert!(text.contains("(Precedence: 6, Action: DENY)"), "{text}");
        assert!(decide([&all], (&here, "y")).unwrap().text.contains("Precedence: 5"));
        assert_eq!(decide([&db], (&Tenancy::new("", "shop"), "web")), None, "another one of the same name");
        assert_eq!(decide([], (&here, "web")), None);
    }

    #[test]
    fn intentions_for_all_namespaces_decide_last() {
        let written = serde_json::json!({ "Kind": "service-intentions", "Name": "*", "Namespace": "*", "Sources": [
            { "Name": "*", "Namespace": "*", "Action": "deny" },
            { "Name": "*", "Action": "allow" },
            { "Name": "web", "Namespace": "shop", "Action": "allow" },
        ] });
        let wildcard = crate::read(&written).unwrap();
        let own = entry("*", serde_json::json!([{ "Name": "db", "Action": "deny" }]));
        for (namespace, name, wanted) in [
            ("", "db", "default/db => default/* (Precedence: 6, Action: DENY)"),
            ("shop", "web", "shop/web => */* (Precedence: 3, Action: ALLOW)"),
            ("", "web", "default/* => */* (Precedence: 2, Action: ALLOW)"),
            ("shop", "cart", "*/* => */* (Precedence: 1, Action: DENY)"),
        ] {
            let text = decide([&wildcard, &own], (&Tenancy::new("", namespace), name)).unwrap().text;
            assert!(text.ends_with(wanted), "{text}");
        }
        let jwt = serde_json::json!({ "Providers": [{ "Name": "okta" }] });
        for (key, value) in [("Name", "db".into()), ("JWT", jwt)] {
            let mut wrong = written.clone();
            wrong[key] = value;
            let error = crate::read(&wrong).unwrap_err().to_string();
            assert!(error.starts_with(key) && error.contains("wildcard namespace"), "{error}");
        }
    }

    #[test]
    fn sources_have_owners() {
        let db = entry(
            "db",
            serde_json::json!([
                {"Name": "*", "Namespace": "*", "Action": "deny"},
                {"Name": "*", "Namespace": "shop", "Action": "allow"},
                {"Name": "web", "Namespace": "shop", "Action": "deny"},
                {"Name": "web", "Partition": "far", "Action": "allow"},
            ]),
        );
        let all = entry("*", serde_json::json!([{"Name": "api", "Action": "allow"}]));
        let say = |partition, namespace, name| {
            decide([&all, &db], (&Tenancy::new(partition, namespace), name)).map(|d| (d.allowed, d.text))
        };
        for (partition, namespace, name, wanted) in [
            ("", "shop", "web", "L4 intention: shop/web => default/db (Precedence: 9, Action: DENY)"),
            ("", "Shop", "cart", "L4 intention: shop/* => default/db (Precedence: 8, Action: ALLOW)"),
            ("", "", "api", "L4 intention: */* => default/db (Precedence: 7, Action: DENY)"),
            ("far", "", "web", "L4 intention: far/default/web => default/db (Precedence: 9, Action: ALLOW)"),
        ] {
            let text = format!("Matched {wanted}");
            assert_eq!(say(partition, namespace, name), Some((wanted.contains("ALLOW"), text)));
        }
        assert_eq!(say("far", "shop", "web"), None);
    }
}
