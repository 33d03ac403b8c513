//! Fallbacks for when a proxy NACKs a listener or route configuration that has access rules.
//!
//! After a NACK the proxy keeps the old resource, and with it the outdated access rules. It is therefore offered, in order:
//!
//! 1. The new resource without its dry-run rules.
//! 2. The new resource without user-supplied conditions. Clients that depend on such conditions are denied.
//! 3. The old resource with the simplified rules of step 2.
//! 4. A resource that denies everything.
//!
//! Fallbacks are computed from finished resources, and only after a NACK.

use crate::{
    kind::{Kind, ROOTS},
    resources::{Resource, Resources},
    write::{
        jwt::{CLAIM_HEADERS, FILTER as TOKENS},
        rbac::{CONNECTIONS, LISTENER_ACCESS, REQUESTS},
    },
};
use proxy_plan::XFCC;
use serde_json::{Map, Value as Json, json};
use std::{collections::VecDeque, sync::Arc};
use types::Str;

const MANAGER: &str = "envoy.filters.network.http_connection_manager";

/// Returns the replacements to try, best first, after a proxy has rejected the resource `refused`. A `None` item means removing the
/// resource from the proxy.
pub(crate) fn fallbacks(
    kind: Kind,
    name: &str,
    refused: &Resource,
    previous: Option<&Resource>,
) -> VecDeque<Option<Arc<Resource>>> {
    let make = |value: &Json, like: &Resource| Resource::new(kind, value, like.children.clone()).ok();
    let mut plain = refused.to_json(kind);
    let dry_runs =
        rbac_settings(kind, &mut plain).into_iter().filter_map(|s| s.remove("shadow_rules")).count();
    let enforced = (dry_runs > 0).then(|| make(&plain, refused)).flatten();
    simplify(kind, &mut plain);
    let old = previous.and_then(|previous| {
        let mut value = previous.to_json(kind);
        replace(kind, &mut value, &plain)?;
        make(&value, previous)
    });
    let plain =
        make(&plain, refused).filter(|plain| plain.version != enforced.as_ref().unwrap_or(refused).version);
    let offers = enforced.into_iter().chain(plain).chain(old).map(|resource| Some(Arc::new(resource)));
    let nobody = match kind {
        Kind::Route => make(&closed(name), refused).map(|resource| Some(Arc::new(resource))),
        _ => Some(None),
    };
    offers.chain(nobody).collect()
}

pub(crate) const NO_ROOTS_VERSION: &str = "refused";

/// Builds a placeholder secret for use after a proxy has rejected a peer's CA roots. It holds the local roots, because Envoy requires at
/// least one certificate.
///
/// No certificate passes with it: the TLS contexts that use it require a peer's identity, which the local CA never signs.
pub(crate) fn no_peer_roots(resources: &Resources, name: &str) -> Option<Resource> {
    let mut secret = resources.get(Kind::Secret, &Str::new_static(ROOTS))?.to_json(Kind::Secret);
    secret["name"] = name.into();
    let resource = Resource::new(Kind::Secret, &secret, Vec::new()).ok()?;
    Some(Resource { version: Str::new_static(NO_ROOTS_VERSION), ..resource })
}

/// Iterates over a repeated field, given its protobuf and JSON names.
fn items<'a>(of: &'a Json, names: [&str; 2]) -> impl Iterator<Item = &'a Json> + Clone {
    let found = names.into_iter().find_map(|name| of.get(name)?.as_array());
    found.into_iter().flatten()
}

/// The access rules of a virtual host or route.
fn own_rules(of: &Json) -> Option<&Json> {
    of["typed_per_filter_config"].get(REQUESTS)
}

/// Returns the listener-level access rules of a route configuration, which apply to all its routes.
fn listener_rules(routes: &Json) -> Option<&Json> {
    routes["typed_per_filter_config"].get(LISTENER_ACCESS)
}

/// The RBAC rules of a listener or route configuration, as text for comparison; `None` if it has none.
pub(crate) fn guards(kind: Kind, value: &Json) -> Option<String> {
    let found: Vec<(&Json, Vec<&Json>)> = match kind {
        Kind::Listener => items(value, ["filter_chains", "filterChains"]).map(guards_of_chain).collect(),
        Kind::Route => {
            let hosts = items(value, ["virtual_hosts", "virtualHosts"]);
            let of_routes = hosts.clone().flat_map(|host| items(host, ["routes"; 2]));
            let of_routes = of_routes.filter_map(|route| Some((&route["match"], vec![own_rules(route)?])));
            hosts
                .map(|host| (&host["domains"], own_rules(host).into_iter().collect()))
                .chain(of_routes)
                .chain(listener_rules(value).map(|rules| (&value["name"], vec![rules])))
                .collect()
        }
        Kind::Secret | Kind::Cluster | Kind::Endpoints => Vec::new(),
    };
    let any = found.iter().any(|(_, guards)| !guards.is_empty());
    any.then(|| serde_json::to_string(&found).unwrap_or_default())
}

fn guards_of_chain(chain: &Json) -> (&Json, Vec<&Json>) {
    let is = |filter: &&Json| {
        filter["name"].as_str().is_some_and(|name| {
            [CONNECTIONS, REQUESTS, LISTENER_ACCESS, TOKENS, CLAIM_HEADERS].contains(&name)
        })
    };
    let mut out = Vec::new();
    for filter in items(chain, ["filters"; 2]) {
        let settings = ["typed_config", "typedConfig"].iter().find_map(|name| filter.get(name));
        let inner = settings.into_iter().flat_map(|of| items(of, ["http_filters", "httpFilters"]));
        out.extend(std::iter::once(filter).chain(inner).filter(is));
    }
    (&chain["filter_chain_match"], out)
}

/// A route configuration that denies every request.
pub(crate) fn closed(name: &str) -> Json {
    let route = json!({ "match": { "prefix": "/" }, "direct_response": { "status": 403 } });
    json!({ "name": name, "virtual_hosts": [{ "name": "nobody", "domains": ["*"], "routes": [route] }] })
}

fn list<'a>(of: &'a mut Json, field: &str) -> impl Iterator<Item = &'a mut Json> {
    of.get_mut(field).and_then(Json::as_array_mut).into_iter().flatten()
}

/// The HTTP filter lists of a filter chain.
fn requests(chain: &mut Json) -> impl Iterator<Item = &mut Vec<Json>> {
    list(chain, "filters")
        .filter(|filter| filter["name"] == MANAGER)
        .filter_map(|manager| manager["typed_config"].get_mut("http_filters")?.as_array_mut())
}

/// Returns the RBAC filter settings of a listener, or their per-virtual-host overrides in a route configuration.
fn rbac_settings(kind: Kind, value: &mut Json) -> Vec<&mut Map<String, Json>> {
    if kind == Kind::Route {
        let pointer = format!("/typed_per_filter_config/{REQUESTS}/rbac");
        return list(value, "virtual_hosts")
            .filter_map(|host| host.pointer_mut(&pointer)?.as_object_mut())
            .collect();
    }
    let mut filters = Vec::new();
    for filter in list(value, "filter_chains").flat_map(|chain| list(chain, "filters")) {
        match filter["name"] == MANAGER {
            true => filters.extend(list(&mut filter["typed_config"], "http_filters")),
            false => filters.push(filter),
        }
    }
    filters.retain(|filter| filter["name"] == CONNECTIONS || filter["name"] == REQUESTS);
    filters.into_iter().filter_map(|filter| filter["typed_config"].as_object_mut()).collect()
}

/// Removes user-supplied conditions, which the proxy may reject, from a resource's RBAC rules.
fn simplify(kind: Kind, value: &mut Json) {
    for filters in list(value, "filter_chains").flat_map(requests) {
        // Remove the JWT filter too. No token is then verified, so the RBAC rules treat every request as having no token.
        filters.retain(|filter| filter["name"] != TOKENS);
    }
    rbac_settings(kind, value).into_iter().filter_map(|s| s.get_mut("rules")).for_each(simplify_rules);
}

fn simplify_rules(rules: &mut Json) {
    let denies = rules["action"] == "DENY";
    let Some(Json::Object(policies)) = rules.get_mut("policies") else { return };
    policies.retain(|_, policy| {
        list(policy, "principals").for_each(|principal| simplify_principal(principal, denies));
        let plain = policy["permissions"].as_array().is_some_and(|all| all.iter().all(is_plain));
        if !plain && denies {
            policy["permissions"] = json!([{ "any": true }]);
        }
        plain || denies
    });
}

/// Replaces the user-supplied header and path conditions in an RBAC principal with the constant `value`. Such conditions appear in a
/// principal when the intention's permissions also match on addresses.
fn simplify_principal(principal: &mut Json, value: bool) {
    let plain = is_plain(principal);
    let Some((kind, of)) = principal.as_object_mut().and_then(|fields| fields.iter_mut().next()) else {
        return;
    };
    match kind.as_str() {
        "and_ids" | "or_ids" => list(of, "ids").for_each(|inner| simplify_principal(inner, value)),
        "not_id" => simplify_principal(of, !value),
        "header" if of["name"] == XFCC => {}
        "header" | "url_path" if !plain => {
            *principal = if value { json!({ "any": true }) } else { json!({ "not_id": { "any": true } }) };
        }
        _ => {}
    }
}

/// Whether an RBAC condition is sure to be accepted by any proxy: it has no regular expression and no user-supplied header name.
fn is_plain(rule: &Json) -> bool {
    let Some((kind, of)) = rule.as_object().and_then(|rule| rule.iter().next()) else { return false };
    match kind.as_str() {
        "any" | "metadata" | "sourced_metadata" => true,
        "and_rules" | "or_rules" => of["rules"].as_array().is_some_and(|all| all.iter().all(is_plain)),
        "not_rule" => is_plain(of),
        "url_path" => of["path"].get("safe_regex").is_none(),
        "header" => {
            let regex = of["string_match"]["safe_regex"]["regex"].as_str().unwrap_or_default();
            of["name"] == ":method" && regex.bytes().all(|b| b.is_ascii_uppercase() || b == b'|')
        }
        _ => false,
    }
}

/// Copies the RBAC rules of `new` into `old`. Drops filter chains that are absent from `new` or cannot hold the rules.
fn replace(kind: Kind, old: &mut Json, new: &Json) -> Option<()> {
    if kind == Kind::Route {
        // Give up if `old` or `new` has an API gateway's access rules,
        // because those cannot be copied reliably between route configurations.
        let hosts = [&*old, new].into_iter().flat_map(|of| items(of, ["virtual_hosts"; 2]));
        let of_routes =
            hosts.flat_map(|host| items(host, ["routes"; 2])).any(|route| own_rules(route).is_some());
        if of_routes || listener_rules(old).or(listener_rules(new)).is_some() {
            return None;
        }
        let rules = &new["virtual_hosts"][0]["typed_per_filter_config"][REQUESTS];
        list(old, "virtual_hosts").for_each(|host| host["typed_per_filter_config"][REQUESTS] = rules.clone());
        return Some(());
    }
    let new = new["filter_chains"].as_array()?;
    let chains = old.get_mut("filter_chains")?.as_array_mut()?;
    chains.retain_mut(|chain| {
        let same = new.iter().find(|new| new["filter_chain_match"] == chain["filter_chain_match"]);
        same.is_some_and(|new| replace_rules(chain, &mut new.clone()))
    });
    (!chains.is_empty()).then_some(())
}

fn replace_rules(old: &mut Json, new: &mut Json) -> bool {
    let rules = |filters: &Vec<Json>, name: &str| filters.iter().find(|f| f["name"] == name).cloned();
    let of_connections = new["filters"].as_array().and_then(|filters| rules(filters, CONNECTIONS));
    let of_requests = requests(new).find_map(|filters| rules(filters, REQUESTS));
    let claim_headers = requests(new).find_map(|filters| rules(filters, CLAIM_HEADERS));
    let Some(Json::Array(filters)) = old.get_mut("filters") else { return false };
    filters.retain(|filter| filter["name"] != CONNECTIONS);
    match (of_connections, of_requests) {
        (Some(rules), _) => {
            filters.insert(0, rules);
            true
        }
        (None, Some(rules)) => {
            let mut any = false;
            for filters in requests(old) {
                filters.retain(|filter| {
                    [REQUESTS, TOKENS, CLAIM_HEADERS].iter().all(|name| filter["name"] != *name)
                });
                filters.splice(0..0, claim_headers.iter().chain([&rules]).cloned());
                any = true;
            }
            any
        }
        // The filter chain has no access rules.
        (None, None) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::write::json::typed;

    fn rules(permission: &Json, callers: &[&str]) -> Json {
        let principals: Vec<Json> = callers
            .iter()
            .map(|name| json!({ "authenticated": { "principal_name": { "exact": name } } }))
            .collect();
        let mut policies =
            json!({ "layer7": { "permissions": [permission], "principals": [{ "any": true }] } });
        if !callers.is_empty() {
            policies["layer4"] = json!({ "permissions": [{ "any": true }], "principals": principals });
        }
        json!({ "policies": policies })
    }

    fn routes(rules: &Json, timeout: &str) -> Resource {
        let per_route = typed(
            "envoy.extensions.filters.http.rbac.v3.RBACPerRoute",
            json!({ "rbac": { "rules": rules } }),
        );
        let route = json!({ "match": { "prefix": "/" }, "route": { "cluster": "c", "timeout": timeout } });
        let host = json!({ "name": "h", "domains": ["*"], "routes": [route], "typed_per_filter_config": { REQUESTS: per_route } });
        Resource::new(Kind::Route, &json!({ "name": "r", "virtual_hosts": [host] }), Vec::new()).unwrap()
    }

    fn listener(callers: &[&str], prefix: &str) -> Resource {
        let rules = rules(&json!({ "any": true }), callers);
        let rbac = typed(
            "envoy.extensions.filters.network.rbac.v3.RBAC",
            json!({ "stat_prefix": "a", "rules": rules }),
        );
        let proxy = typed(
            "envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy",
            json!({ "stat_prefix": prefix, "cluster": "c" }),
        );
        let filters =
            json!([{ "name": CONNECTIONS, "typed_config": rbac }, { "name": "tcp", "typed_config": proxy }]);
        let value = json!({ "name": "l", "filter_chains": [{ "filters": filters }] });
        Resource::new(Kind::Listener, &value, Vec::new()).unwrap()
    }

    #[test]
    fn user_supplied_conditions_are_dropped_first() {
        let regex = json!({ "url_path": { "path": { "safe_regex": { "regex": "/\\p{Nope}" } } } });
        let (new, previous) =
            (routes(&rules(&regex, &["web"]), "1s"), routes(&rules(&regex, &["shop"]), "2s"));
        assert_ne!(new.guard(), previous.guard());
        let offers = fallbacks(Kind::Route, "r", &new, Some(&previous));
        let texts: Vec<String> =
            offers.iter().map(|offer| offer.as_ref().unwrap().to_json(Kind::Route).to_string()).collect();
        let [plain, old, closed] = &texts[..] else { panic!("{texts:?}") };
        for text in [plain, old] {
            assert!(!text.contains("layer7") && text.contains("web") && !text.contains("shop"), "{text}");
        }
        assert!(plain.contains("\"1s\"") && old.contains("\"2s\"") && closed.contains("403"));
    }

    #[test]
    fn where_some_are_denied_all_of_a_doubtful_source_is() {
        let mut denying = rules(&json!({ "header": { "name": "x", "present_match": true } }), &[]);
        denying["action"] = "DENY".into();
        simplify_rules(&mut denying);
        assert_eq!(denying["policies"]["layer7"]["permissions"], json!([{ "any": true }]));
    }

    #[test]
    fn conditions_beside_an_address_are_simplified_towards_denial() {
        let (address, any) = (json!({ "direct_remote_ip": {} }), json!({ "any": true }));
        let beside = |excluded: &Json| json!({ "and_ids": { "ids": [address, { "not_id": excluded }] } });
        for (denies, constant) in [(false, any.clone()), (true, json!({ "not_id": any }))] {
            let mut principal = beside(&json!({ "header": { "name": "x", "present_match": true } }));
            simplify_principal(&mut principal, denies);
            assert_eq!(principal, beside(&constant));
        }
    }

    #[test]
    fn a_dry_run_is_left_out_before_any_enforced_rule() {
        let header = rules(&json!({ "header": { "name": "x", "present_match": true } }), &["web"]);
        let enforced = routes(&header, "1s");
        let mut value = enforced.to_json(Kind::Route);
        rbac_settings(Kind::Route, &mut value)[0].insert("shadow_rules".into(), header);
        let refused = Resource::new(Kind::Route, &value, Vec::new()).unwrap();
        assert_eq!(fallbacks(Kind::Route, "r", &refused, None)[0].as_ref().unwrap().bytes, enforced.bytes);
    }

    #[test]
    fn an_old_listener_gets_new_rules() {
        let (new, previous) = (listener(&["web"], "new"), listener(&["shop"], "old"));
        let offers = fallbacks(Kind::Listener, "l", &new, Some(&previous));
        assert_eq!(offers.len(), 2);
        let old = offers[0].as_ref().unwrap();
        assert_eq!(old.bytes, listener(&["web"], "old").bytes);
        assert_eq!(offers[1], None, "the last resort");
        assert_eq!(fallbacks(Kind::Listener, "l", &new, None).len(), 1);
    }
}
