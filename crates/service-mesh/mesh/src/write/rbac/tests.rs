#![allow(clippy::unwrap_used, clippy::panic, reason = "a failing test panics")]

use super::*;
use crate::plan::access::{Callers, Chain, Issuers, of_service};
use connect_ca::SpiffeId;
use proptest::{collection::vec, prelude::*};
use proxy_plan::access::{Caller, Request};
use regex::Regex;
use std::{cell::RefCell, sync::Arc};
use types::{
    Tenancy,
    entry::{ConfigEntry, EntryBody, IntentionPermission},
};

mod conditions;

const TRUST: &str = "11111111-2222-3333-4444-555555555555.consul";

thread_local! {
    static COMPILED: RefCell<BTreeMap<String, Regex>> = RefCell::default();
}

/// A request, or a connection when it has no path.
struct Call<'a> {
    from: (&'a Tenancy, &'a str),
    path: Option<&'a str>,
}

fn allows(rules: &Json, call: &Call<'_>) -> bool {
    let id = SpiffeId::service(TRUST, call.from.0, "dc1", call.from.1).to_string();
    let request = call.path.map(|path| Request { path, ..Request::default() });
    envoy_allows(rules, Caller { id: Some(&id), address: None }, request.as_ref())
}

/// Evaluates RBAC rules as Envoy does.
fn envoy_allows(rules: &Json, caller: Caller<'_>, request: Option<&Request<'_>>) -> bool {
    let any = |of: &Json| of.as_array().unwrap().iter().any(|rule| holds(rule, caller, request));
    let policies = rules["policies"].as_object();
    let matched =
        policies.is_some_and(|p| p.values().any(|p| any(&p["permissions"]) && any(&p["principals"])));
    matched != (rules["action"] == "DENY")
}

fn holds(rule: &Json, caller: Caller<'_>, request: Option<&Request<'_>>) -> bool {
    let (kind, of) = rule.as_object().unwrap().iter().next().unwrap();
    let each = |key: &str| of[key].as_array().unwrap().iter().map(|rule| holds(rule, caller, request));
    let range = || {
        format!("{}/{}", of["address_prefix"].as_str().unwrap(), of["prefix_len"]).parse::<IpNet>().unwrap()
    };
    match kind.as_str() {
        "any" => true,
        "and_ids" => each("ids").all(|holds| holds),
        "and_rules" => each("rules").all(|holds| holds),
        "or_ids" => each("ids").any(|holds| holds),
        "or_rules" => each("rules").any(|holds| holds),
        "not_id" | "not_rule" => !holds(of, caller, request),
        "authenticated" => caller.id.is_some_and(|id| is_match(&of["principal_name"], id)),
        "direct_remote_ip" => range().contains(&caller.address.unwrap()),
        "remote_ip" => range().contains(&request.unwrap().client.or(caller.address).unwrap()),
        "url_path" => is_match(&of["path"], request.unwrap().path),
        "header" => {
            let forwarded = request.unwrap().forwarded_id.map(|id| format!("By=gateway;Hash=0;URI={id}"));
            let (name, invert) = (of["name"].as_str().unwrap(), of["invert_match"] == true);
            let found = request
                .unwrap()
                .headers
                .header(name)
                .map(String::from)
                .or(forwarded.filter(|_| name == XFCC));
            match of.get("string_match") {
                Some(matcher) => found.is_some_and(|value| is_match(matcher, &value) != invert),
                None => found.is_some() != invert,
            }
        }
        "metadata" => request.unwrap().tokens.iter().any(|(provider, claims)| {
            let (all, keys) = (json!({ jwt::payload(provider): claims }), of["path"].as_array().unwrap());
            let claim = keys.iter().fold(&all, |of, step| &of[step["key"].as_str().unwrap()]);
            match of["value"].pointer("/list_match/one_of/string_match/exact") {
                Some(item) => claim.as_array().is_some_and(|items| items.contains(item)),
                None => *claim == of["value"]["string_match"]["exact"],
            }
        }),
        other => panic!("{other} is not known to this test"),
    }
}

fn is_match(matcher: &Json, text: &str) -> bool {
    if let Some(regex) = matcher["safe_regex"]["regex"].as_str() {
        let compile = || Regex::new(&format!("^(?:{regex})$")).unwrap();
        return COMPILED
            .with_borrow_mut(|all| all.entry(regex.to_owned()).or_insert_with(compile).is_match(text));
    }
    matcher["exact"] == text || matcher["prefix"].as_str().is_some_and(|prefix| text.starts_with(prefix))
}

const WRITER: Writer = Writer {
    fetch_timeout: None,
    sourced_metadata: false,
    reads_metadata: false,
    embeds_access: false,
    max_request_headers_kb: None,
};

fn plan(entries: &[Arc<ConfigEntry>], default: bool, chain: Chain<'_>) -> Access {
    let issuers = Issuers::from([("okta".into(), ("okta".into(), "issuer".into()))]);
    of_service(chain, &Tenancy::default(), default, &issuers, &entries::intentions::all(entries))
}

fn rules(entries: &[Arc<ConfigEntry>], default: bool, http: bool) -> Json {
    let callers = Callers::Mesh { trust_domain: TRUST, forwarded: &[] };
    WRITER.rules(&plan(entries, default, Chain { callers, http, port: None, trusted_hops: 0 }))
}

const SERVICES: [&str; 4] = ["web", "Cron", "a.b", "axb"];
/// Source partitions and namespaces. The first is the destination's tenancy, which may be left implicit.
const OWNERS: [(&str, &str); 4] = [("", ""), ("", "shop"), ("far", ""), ("far", "shop")];
const PATHS: [&str; 4] = ["/", "/admin", "/admin/x", "/secret"];

fn source() -> impl Strategy<Value = Json> {
    let name = prop_oneof![3 => (0..SERVICES.len()).prop_map(|i| SERVICES[i]), 1 => Just("*")];
    let action = || any::<bool>().prop_map(|allow| if allow { "allow" } else { "deny" });
    let permission = (action(), 0..PATHS.len(), any::<bool>()).prop_map(|(action, path, exact)| {
        let how = if exact { "PathExact" } else { "PathPrefix" };
        json!({ "Action": action, "HTTP": { how: PATHS[path] } })
    });
    let owner = (0..OWNERS.len(), any::<bool>());
    (name, owner, action(), prop_oneof![1 => Just(Vec::new()), 3 => vec(permission, 1..12)]).prop_map(
        |(name, (owner, all), action, permissions)| {
            let (partition, namespace) = OWNERS[owner];
            let namespace = if all && name == "*" { "*" } else { namespace };
            let mut out = json!({ "Name": name, "Namespace": namespace, "Partition": partition });
            match permissions.len() {
                0 => out["Action"] = action.into(),
                _ => out["Permissions"] = permissions.into(),
            }
            out
        },
    )
}

/// Generates intentions for `db` and for the wildcard. Wildcard intentions have no permissions.
fn intentions() -> impl Strategy<Value = Vec<Arc<ConfigEntry>>> {
    (vec(source(), 0..5), vec(source(), 0..4)).prop_map(|(own, all)| {
        let entry = |name: &str, mut sources: Vec<Json>| {
            let mut seen = Vec::new();
            sources.retain(|s| {
                let text = |key: &str| s[key].as_str().unwrap().to_lowercase();
                let own = (text("Name"), text("Namespace"), text("Partition"));
                let fits = !seen.contains(&own) && (name != "*" || s.get("Permissions").is_none());
                seen.push(own);
                fits
            });
            let body = json!({ "Kind": "service-intentions", "Name": name, "Sources": sources });
            (!sources.is_empty()).then(|| Arc::new(entries::read(&body).unwrap()))
        };
        entry("db", own).into_iter().chain(entry("*", all)).collect()
    })
}

/// The reference model: the highest-precedence intention applies, and within it the first matching permission.
fn expected(entries: &[Arc<ConfigEntry>], default: bool, call: &Call<'_>) -> bool {
    let all = entries::intentions::all(entries);
    let Some(found) = all.iter().find(|i| i.is_from(call.from.0, call.from.1)) else { return default };
    let fits = |p: &&IntentionPermission| {
        let (http, path) = (p.http.as_ref().unwrap(), call.path.unwrap());
        if http.path_exact.is_empty() {
            path.starts_with(http.path_prefix.as_str())
        } else {
            path == http.path_exact
        }
    };
    match found.source.permissions.is_empty() {
        true => found.source.action == "allow",
        false => found.source.permissions.iter().find(fits).map_or(default, |p| p.action == "allow"),
    }
}

fn callers() -> impl Iterator<Item = (Tenancy, &'static str)> {
    let owners = OWNERS.map(|(partition, namespace)| Tenancy::new(partition, namespace));
    owners.into_iter().flat_map(|owner| SERVICES.map(|name| (owner.clone(), name)))
}

proptest! {
    #[test]
    fn connections_are_decided_as_the_api_says(entries in intentions(), default in any::<bool>()) {
        let rules = rules(&entries, default, false);
        for (owner, name) in callers() {
            let from = (&owner, name);
            let decision = entries::decide(entries.iter().map(Arc::as_ref), from);
            let expected = decision.map_or(default, |d| d.allowed);
            prop_assert_eq!(allows(&rules, &Call { from, path: None }), expected, "{:?} by {}", from, rules);
        }
    }

    #[test]
    fn requests_are_decided_by_the_first_that_fits(entries in intentions(), default in any::<bool>()) {
        let rules = rules(&entries, default, true);
        for (owner, name) in callers() {
            let from = (&owner, name);
            for path in PATHS {
                let call = Call { from, path: Some(path) };
                let expected = expected(&entries, default, &call);
                prop_assert_eq!(allows(&rules, &call), expected, "{:?} to {} by {}", from, path, rules);
            }
        }
    }
}

#[test]
fn tokens_are_asked_for_and_never_forgotten() {
    let body = json!({ "Kind": "service-intentions", "Name": "db", "JWT": { "Providers": [{ "Name": "okta" }] },
        "Sources": [{ "Name": "web", "Action": "allow" }] });
    let entries = [Arc::new(entries::read(&body).unwrap())];
    let text = |default, http| rules(&entries, default, http).to_string();
    assert!(text(false, true).contains("jwt_payload_okta"));
    assert!(text(true, true).contains("jwt_payload_okta"), "who has none is denied");
    let here = Tenancy::default();
    let call = Call { from: (&here, "web"), path: None };
    for default in [true, false] {
        assert!(!allows(&rules(&entries, default, false), &call), "a connection has no token");
    }
}

#[test]
fn a_source_that_cannot_be_evaluated_is_denied() {
    let permission = json!({ "Action": "allow", "HTTP": { "PathRegex": "/a.*" } });
    let body = json!({ "Kind": "service-intentions", "Name": "db", "Sources": [
        { "Name": "web", "Permissions": [permission] }, { "Name": "api", "Action": "allow" }] });
    let mut entry = entries::read(&body).unwrap();
    if let EntryBody::ServiceIntentions(body) = &mut entry.body {
        let of_web = body.sources.iter_mut().flat_map(|s| &mut s.permissions);
        of_web.for_each(|p| p.http.as_mut().unwrap().path_regex = "/a(b".into());
    }
    let (entries, here) = ([Arc::new(entry)], Tenancy::default());
    for default in [true, false] {
        let rules = rules(&entries, default, true);
        assert!(!rules.to_string().contains("/a(b"), "a proxy would refuse all of it");
        let may = |name| allows(&rules, &Call { from: (&here, name), path: Some("/admin") });
        assert!(!may("web") && may("api"));
    }
}

fn with_permissions(permissions: Json, jwt: Json) -> [Arc<ConfigEntry>; 1] {
    let source = object([("Name", "web".into()), ("Permissions", permissions)]);
    let body = json!({ "Kind": "service-intentions", "Name": "db", "JWT": jwt, "Sources": [source] });
    [Arc::new(entries::read(&body).unwrap())]
}

#[test]
fn the_jwt_of_an_entry_applies_beside_permissions() {
    let permissions = json!([{ "Action": "allow", "HTTP": { "PathPrefix": "/x" } }]);
    for provider in ["okta", "unusable"] {
        let entries = with_permissions(permissions.clone(), json!({ "Providers": [{ "Name": provider }] }));
        for (default, path) in [(true, "/x"), (true, "/other"), (false, "/x")] {
            let call = Call { from: (&Tenancy::default(), "web"), path: Some(path) };
            assert!(!allows(&rules(&entries, default, true), &call), "{provider} {default} {path}");
        }
    }
}

#[test]
fn rules_grow_with_the_number_of_permissions() {
    // `most` bounds the RBAC matchers per permission. It is higher for alternating `PathRegex` permissions, which cannot be reordered
    // because any two regexes may match the same path.
    for (kind, actions, most) in [
        ("PathRegex", ["allow", "allow"], 1),
        ("PathExact", ["deny", "allow"], 1),
        ("PathPrefix", ["deny", "allow"], 1),
        ("PathRegex", ["deny", "allow"], 4),
    ] {
        let permission = |i: usize| json!({ "Action": actions[i % 2], "HTTP": { kind: format!("/{i}/") } });
        let rules = rules(&with_permissions((0..2000).map(permission).collect(), Json::Null), false, true);
        let matchers = rules.to_string().matches("url_path").count();
        assert!((1000..=most * 2000).contains(&matchers), "{kind} {actions:?}: {matchers}");
        envoy::encode("envoy.config.rbac.v3.RBAC", &rules).unwrap();
    }
}

#[test]
fn a_required_token_allows_only_requests_that_have_it() {
    let (provider, path) = ("okta".into(), vec!["iss".into()]);
    let claim = access::Condition::Claim { provider, path, value: "issuer".into(), in_list: false };
    let rules = WRITER.require(&claim);
    for (issuer, expected) in [("issuer", true), ("other", false)] {
        let request = Request { tokens: &[("okta".into(), json!({ "iss": issuer }))], ..Request::default() };
        assert_eq!(envoy_allows(&rules, Caller::default(), Some(&request)), expected, "{issuer}");
    }
}

#[test]
fn a_path_is_matched_by_the_permissions_of_a_policy() {
    let permissions = json!([{ "Action": "allow", "HTTP": { "PathPrefix": "/x" } }]);
    let rules = rules(&with_permissions(permissions, Json::Null), false, true);
    let policy = &rules["policies"]["consul-intentions-layer7-0"];
    assert_eq!(policy["permissions"], json!([{ "url_path": { "path": { "prefix": "/x" } } }]));
}

#[test]
fn mapped_addresses_are_excluded_only_from_ipv6_networks_that_contain_them() {
    let written = |network: &str| client_address(network.parse().unwrap()).alternatives(&PRINCIPALS);
    assert_eq!(
        written("2001:db8::/32"),
        [json!({ "remote_ip": { "address_prefix": "2001:db8::", "prefix_len": 32 } })]
    );
    for (client, expected) in [("2001:db8::1", true), ("::ffff:10.1.2.3", false)] {
        let request = Request { client: client.parse().ok(), ..Request::default() };
        assert_eq!(holds(&written("::/0")[0], Caller::default(), Some(&request)), expected, "{client}");
    }
}

#[test]
fn a_gateways_unknown_callers_are_denied_once_an_intention_denies_a_peer() {
    let gateway = format!("spiffe://{TRUST}/gateway/mesh/dc/dc1");
    for (peer, action, expected) in [("west", "deny", false), ("west", "allow", true), ("", "deny", true)] {
        let sources = json!([{ "Name": "web", "Peer": peer, "Action": action }]);
        let entry = json!({ "Kind": "service-intentions", "Name": "db", "Sources": sources });
        let rules = rules(&[Arc::new(entries::read(&entry).unwrap())], true, false);
        let allowed = envoy_allows(&rules, Caller { id: Some(&gateway), address: None }, None);
        assert_eq!(allowed, expected, "{action} of peer {peer:?}");
    }
}

#[test]
fn a_gateways_unknown_callers_are_the_last_principal() {
    let sources =
        json!([{ "Name": "web", "Peer": "west", "Action": "deny" }, { "Name": "api", "Action": "allow" }]);
    let jwt = json!({ "Providers": [{ "Name": "okta" }] });
    let entry = json!({ "Kind": "service-intentions", "Name": "db", "Sources": sources, "JWT": jwt });
    let rules = rules(&[Arc::new(entries::read(&entry).unwrap())], true, true);
    let principals = rules["policies"]["consul-intentions-layer4"]["principals"].as_array().unwrap();
    let is_gateway = |principal: &Json| principal.to_string().contains("/gateway/mesh/");
    assert_eq!(Vec::from_iter(principals.iter().map(is_gateway)), [false, true]);
}

#[test]
fn nested_operators_of_one_kind_are_merged() {
    let operands = |names: &[&str]| Vec::from_iter(names.iter().map(|name| Condition::matcher(json!(name))));
    for join in [Condition::all, Condition::any] {
        let nested = join(vec![join(operands(&["a", "b"])), join(operands(&["c", "d"]))]);
        let flat = join(operands(&["a", "b", "c", "d"]));
        assert_eq!(nested.alternatives(&PRINCIPALS), flat.alternatives(&PRINCIPALS));
    }
}

#[test]
fn a_deny_that_overlaps_no_allow_is_left_out() {
    let rule =
        |scope: &str, result| Rule { matches: Condition::matcher(json!(scope)), result, scope: scope.into() };
    assert_eq!(first_match(vec![rule("a", false), rule("b", true)]).alternatives(&PRINCIPALS), [json!("b")]);
}

#[test]
fn twice_as_many_runs_are_nested_one_level_deeper() {
    fn depth(condition: &Condition) -> usize {
        match condition {
            Condition::Constant(_) | Condition::Matcher(_) => 0,
            Condition::Not(operand) => 1 + depth(operand),
            Condition::All(all) | Condition::Any(all) => 1 + all.iter().map(depth).max().unwrap(),
        }
    }
    let rule =
        |i: usize| Rule { matches: Condition::matcher(json!(i)), result: i % 2 == 1, scope: String::new() };
    let [few, many] = [16, 16 << 4].map(|runs| depth(&first_match((0..runs).map(rule).collect())));
    assert_eq!(many, few + 4);
}
