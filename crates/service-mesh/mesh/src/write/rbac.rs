//! Translates an access plan into Envoy's RBAC rules.
//!
//! The rules agree with [`Access::allows`], which a property test checks. A filter's action is the opposite of the default: an allow
//! list under default deny, and a deny list under default allow.

mod condition;
mod first_match;

use super::{Writer, json::some, jwt};
use crate::{
    peers::{ANY_COMPONENT, component, id_prefix, literal},
    plan::access::{services_of, wildcards},
};
use condition::{Condition, PERMISSIONS, PRINCIPALS, object};
use first_match::{Rule, first_match};
use ipnet::{IpNet, Ipv4Net};
use proxy_plan::{
    Guard, XFCC,
    access::{self, Access, Decision, Gateways, Permission, Services, Source, Text},
};
use serde_json::{Map, Value as Json, json};
use std::collections::BTreeMap;

/// The name of Envoy's network RBAC filter.
pub(crate) const CONNECTIONS: &str = "envoy.filters.network.rbac";
/// The name of Envoy's HTTP RBAC filter, which is also the key of its per-route configuration.
pub(crate) const REQUESTS: &str = "envoy.filters.http.rbac";
/// The filter for the `Access` of an API gateway listener. Its distinct name prevents per-route rules from overriding it.
pub(crate) const LISTENER_ACCESS: &str = "praetor.listener_access";

#[derive(Default)]
struct Policies(Map<String, Json>);

impl Policies {
    fn add(&mut self, name: &str, callers: &Condition, requests: &Condition) {
        let (callers, requests) = (callers.alternatives(&PRINCIPALS), requests.alternatives(&PERMISSIONS));
        if !callers.is_empty() && !requests.is_empty() {
            let policy = object([("permissions", requests.into()), ("principals", callers.into())]);
            self.0.insert(format!("consul-intentions-{name}"), policy);
        }
    }

    fn rules(self, default: bool) -> Json {
        some(object([
            ("action", if default { "DENY".into() } else { Json::Null }),
            ("policies", if self.0.is_empty() { Json::Null } else { Json::Object(self.0) }),
        ]))
    }
}

impl Writer {
    /// The configuration of an RBAC filter: the enforced rules, and shadow rules for dry-run intentions.
    pub(crate) fn rbac(self, guard: &Guard) -> Json {
        let shadow = guard.dry_run.as_ref().map(|rules| self.rules(rules));
        some(object([("rules", self.rules(&guard.rules)), ("shadow_rules", shadow.into())]))
    }

    /// RBAC `rules` that allow exactly the requests whose JWTs satisfy the condition `tokens`.
    pub(super) fn require(self, tokens: &access::Condition) -> Json {
        let mut policies = Policies::default();
        policies.add("jwt", &self.condition(tokens), &Condition::Constant(true));
        policies.rules(false)
    }

    pub(crate) fn rules(self, access: &Access) -> Json {
        let (default, mut policies) = (access.default, Policies::default());
        let (mut layer4, mut unidentified) = (Vec::new(), None);
        // Collects the callers whose intentions have no L7 permissions, grouped by their entry's JWT requirement.
        let mut by_token = BTreeMap::new();
        for (place, (rule, mut callers)) in access.rules.iter().zip(effective(access)).enumerate() {
            let (token, permissions) = match &rule.decision {
                Decision::Conditional { token, permissions } => (token, permissions),
                Decision::Always(allow) => {
                    match rule.source {
                        _ if *allow == default => {}
                        Source::Unidentified(..) => unidentified = Some(callers),
                        _ => layer4.push(callers),
                    }
                    continue;
                }
            };
            if let Some((entry, token)) = token {
                let (token, group) =
                    by_token.entry(entry).or_insert_with(|| (self.condition(token), Vec::new()));
                if default || permissions.is_empty() {
                    group.push(callers.clone());
                } else {
                    callers = Condition::all([callers, token.clone()]);
                }
            }
            let mut requests = self.permissions(permissions, default);
            // If a permission has an address condition, move all conditions into the principal, because only principals match on addresses.
            if permissions.iter().any(|p| has_address(&p.when)) {
                callers =
                    Condition::all([callers, std::mem::replace(&mut requests, Condition::Constant(true))]);
            }
            policies.add(&format!("layer7-{place}"), &callers, &requests);
        }
        layer4.extend(by_token.into_values().map(|(token, group)| {
            Condition::all([Condition::any(group), if default { !token } else { token }])
        }));
        layer4.extend(unidentified);
        policies.add("layer4", &Condition::any(layer4), &Condition::Constant(true));
        policies.rules(default)
    }

    /// Builds a condition for the requests whose first matching permission has the opposite action to `default`.
    fn permissions(self, permissions: &[Permission], default: bool) -> Condition {
        let rule = |p: &Permission| Rule {
            matches: self.condition(&p.when),
            result: p.allow != default,
            scope: scope(&p.when).unwrap_or_default(),
        };
        first_match(permissions.iter().map(rule).collect())
    }

    fn condition(self, condition: &access::Condition) -> Condition {
        use access::Condition as Plan;
        let header = |name: &str, regex: &str| json!({ "header": { "name": name, "string_match": { "safe_regex": { "regex": regex } } } });
        Condition::matcher(match condition {
            Plan::Constant(value) => return Condition::Constant(*value),
            Plan::All(all) => return Condition::all(all.iter().map(|c| self.condition(c))),
            Plan::Any(any) => return Condition::any(any.iter().map(|c| self.condition(c))),
            Plan::Not(inner) => return !self.condition(inner),
            Plan::Address(network) => json!({ "direct_remote_ip": range(network) }),
            Plan::ClientAddress(network) => return client_address(*network),
            Plan::Path(path) => json!({ "url_path": { "path": string_match(path) } }),
            Plan::Method(methods) => header(":method", &methods.join("|")),
            Plan::Header { name, value, invert } => json!({ "header": some(json!({
                "name": name.as_str(),
                "present_match": value.is_none().then_some(true),
                "string_match": value.as_ref().map(string_match),
                "invert_match": invert.then_some(true),
            })) }),
            Plan::Host(pattern) => {
                let host = pattern.split('*').map(literal).collect::<Vec<_>>().join("[^:]*");
                header(":authority", &format!(r"(?i:{host})\.?(?::.*)?"))
            }
            Plan::ValidHost => header(":authority", Plan::VALID_HOST),
            Plan::Claim { provider, path, value, in_list } => {
                let keys =
                    std::iter::once(jwt::payload(provider)).chain(path.iter().map(ToString::to_string));
                let path: Vec<Json> = keys.map(|key| json!({ "key": key })).collect();
                let value = json!({ "string_match": { "exact": value.as_str() } });
                let value = if *in_list { json!({ "list_match": { "one_of": value } }) } else { value };
                let matcher = json!({ "filter": jwt::FILTER, "path": path, "value": value });
                match self.sourced_metadata {
                    true => json!({ "sourced_metadata": { "metadata_matcher": matcher } }),
                    false => json!({ "metadata": matcher }),
                }
            }
        })
    }
}

fn range(network: &IpNet) -> Json {
    json!({ "address_prefix": network.addr().to_string(), "prefix_len": network.prefix_len() })
}

/// Matches clients in `network`, treating an IPv4-mapped IPv6 address as IPv4. Dual-stack proxies write such addresses into
/// `X-Forwarded-For`, and Envoy parses them as IPv6.
fn client_address(network: IpNet) -> Condition {
    let within = |network: IpNet| Condition::matcher(json!({ "remote_ip": range(&network) }));
    let mapped = |v4: Ipv4Net| IpNet::new_assert(v4.addr().to_ipv6_mapped().into(), v4.prefix_len() + 96);
    let all_mapped = mapped(Ipv4Net::default());
    match network {
        IpNet::V4(v4) => Condition::any([network, mapped(v4)].map(within)),
        IpNet::V6(_) if network.contains(&all_mapped) => {
            Condition::all([within(network), !within(all_mapped)])
        }
        IpNet::V6(_) => within(network),
    }
}

/// Returns a condition for the callers that each rule applies to. RBAC policies are unordered, so each condition excludes the narrower
/// sources of earlier rules.
fn effective(access: &Access) -> impl Iterator<Item = Condition> {
    let mut exceptions = BTreeMap::<Services, Vec<Condition>>::new();
    access.rules.iter().map(move |rule| {
        let own = principal(&rule.source);
        let Some(services) = services_of(&rule.source) else { return own };
        let others = exceptions.remove(services).unwrap_or_default();
        for wildcard in wildcards(services) {
            exceptions.entry(wildcard).or_default().push(!own.clone());
        }
        Condition::all([own].into_iter().chain(others.into_iter().rev()))
    })
}

fn principal(source: &Source) -> Condition {
    let gateway = |g: &Gateways| {
        authenticated(&format!("{}/gateway/mesh/dc/[^/]+", id_prefix(&g.trust_domain, &g.partition)))
    };
    match source {
        Source::Services(services) => authenticated(&id(services)),
        Source::Forwarded(gateways, services) => Condition::all([gateway(gateways), first_hop(services)]),
        Source::Unidentified(gateways, known) => {
            Condition::all([gateway(gateways), !Condition::any(known.iter().map(first_hop))])
        }
        // Plaintext callers have their own filter chain, so every caller matches.
        Source::Plaintext => Condition::Constant(true),
    }
}

/// An unanchored regular expression for the SPIFFE IDs of these services.
fn id(services: &Services) -> String {
    let any = if services.peer.is_empty() { "[^/]+" } else { ANY_COMPONENT };
    let [namespace, name] = [&services.namespace, &services.name]
        .map(|name| if name == "*" { any.to_owned() } else { component(name) });
    format!("{}/ns/{namespace}/dc/{any}/svc/{name}", id_prefix(&services.trust_domain, &services.partition))
}

/// Matches callers whose certificate has a name that matches `id`.
fn authenticated(id: &str) -> Condition {
    let regex = format!("^{id}$");
    Condition::matcher(json!({ "authenticated": { "principal_name": { "safe_regex": { "regex": regex } } } }))
}

/// Matches an [`XFCC`] header whose first element is in a mesh gateway's format and has a single URI. `id` is the regex for that URI, and
/// `rest` is the regex for the remainder of the header.
pub(crate) fn forwarded_for(id: &str, rest: &str) -> Json {
    let regex = format!("^By=[^;,]+;Hash=[0-9a-f]+;URI={id}{rest}$");
    json!({ "header": { "name": XFCC, "string_match": { "safe_regex": { "regex": regex } } } })
}

/// Matches requests whose first `x-forwarded-client-cert` element names one of `services`. The destination's proxy may have appended a
/// second element.
fn first_hop(services: &Services) -> Condition {
    Condition::matcher(forwarded_for(&id(services), "(?:,.*)?"))
}

pub(crate) fn string_match(text: &Text) -> Json {
    let (how, text, ignore_case) = match text {
        Text::Exact(text, ignore_case) => ("exact", text, ignore_case),
        Text::Prefix(text, ignore_case) => ("prefix", text, ignore_case),
        Text::Suffix(text, ignore_case) => ("suffix", text, ignore_case),
        Text::Contains(text, ignore_case) => ("contains", text, ignore_case),
        Text::Regex(regex) => return json!({ "safe_regex": { "regex": regex.as_str() } }),
    };
    some(json!({ how: text.as_str(), "ignore_case": ignore_case.then_some(true) }))
}

/// Returns a prefix shared by all paths that `condition` can match. An exact path gets a trailing NUL, so that it prefixes no other path.
fn scope(condition: &access::Condition) -> Option<String> {
    match condition {
        access::Condition::All(all) => all.iter().find_map(scope),
        access::Condition::Path(Text::Exact(path, false)) => Some(format!("{path}\0")),
        access::Condition::Path(Text::Prefix(path, false)) => Some(path.to_string()),
        _ => None,
    }
}

fn has_address(condition: &access::Condition) -> bool {
    match condition {
        access::Condition::All(inner) | access::Condition::Any(inner) => inner.iter().any(has_address),
        access::Condition::Not(inner) => has_address(inner),
        other => matches!(other, access::Condition::Address(_) | access::Condition::ClientAddress(_)),
    }
}

#[cfg(test)]
mod tests;
