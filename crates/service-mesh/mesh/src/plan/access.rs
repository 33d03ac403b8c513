//! Builds access plans from intentions.

use crate::peers::{self, Peer};
use entries::intentions::{Intention, conditions::network};
use ipnet::IpNet;
use proxy_plan::access::{Access, Condition, Decision, Gateways, Permission, Rule, Services, Source, Text};
use std::collections::{BTreeMap, BTreeSet};
use types::{
    Str, Tenancy,
    entry::{IntentionConditions, IntentionHeaderMatch, IntentionHttp, IntentionJwt, IntentionPermission},
    names::{ANY, fold},
};

/// The callers that a filter chain accepts.
#[derive(Clone, Copy)]
pub(crate) enum Callers<'a> {
    /// Callers with a certificate from the local CA.
    Mesh {
        trust_domain: &'a str,
        /// The peers whose requests a mesh gateway forwards.
        forwarded: &'a [Peer],
    },
    /// Callers with a certificate from one peer's CA.
    Peer(&'a Peer),
    /// Callers without TLS, treated as an unnamed service in the destination's namespace.
    Plaintext,
}

/// Properties shared by all connections of a filter chain.
#[derive(Clone, Copy)]
pub(crate) struct Chain<'a> {
    pub(crate) callers: Callers<'a>,
    /// Whether the chain parses HTTP.
    pub(crate) http: bool,
    /// The application port that the chain forwards to, if there is exactly one.
    pub(crate) port: Option<u16>,
    pub(crate) trusted_hops: u32,
}

/// The name and issuer of each usable JWT provider, keyed by case-folded name.
pub(crate) type Issuers = BTreeMap<Str, (Str, Str)>;

/// Builds the access plan for a filter chain of a service in `tenancy`. The intentions must be sorted by precedence.
pub(crate) fn of_service(
    chain: Chain<'_>,
    tenancy: &Tenancy,
    default: bool,
    issuers: &Issuers,
    intentions: &[Intention<'_>],
) -> Access {
    let planner = Planner { chain, tenancy, default, issuers };
    let (mut seen, mut rules) = (BTreeSet::new(), Vec::new());
    // Skip sameness groups, which the servers have already expanded into their members.
    for intention in intentions.iter().filter(|i| i.source.sameness_group.is_empty()) {
        let Some(source) = planner.source(intention) else { continue };
        let is_reachable = match services_of(&source) {
            Some(own) => seen.is_disjoint(&wildcards(own)) && seen.insert(own.clone()),
            None => rules.is_empty(),
        };
        if is_reachable {
            rules.push(Rule { source, decision: planner.decision(intention) });
        }
    }
    let unidentified = planner.unidentified(intentions);
    rules.extend(unidentified.map(|source| Rule { source, decision: Decision::Always(false) }));
    Access { default, rules }
}

/// Plans what one intention decides for its source.
pub(crate) fn of_intention(
    chain: Chain<'_>,
    default: bool,
    issuers: &Issuers,
    intention: &Intention<'_>,
) -> Decision {
    Planner { chain, tenancy: &intention.entry.tenancy, default, issuers }.decision(intention)
}

/// Plans one permission of an intention, which can take several in the plan.
pub(crate) fn of_permission(
    chain: Chain<'_>,
    default: bool,
    issuers: &Issuers,
    permission: &IntentionPermission,
) -> Vec<Permission> {
    Planner { chain, tenancy: &Tenancy::default(), default, issuers }.permission(permission)
}

/// Builds the access rules for the `Access` list of an API gateway's listener or route rule, and for that route rule's JWT requirement.
///
/// A request that lacks a permission's JWT falls through to the next permission, whereas an intention would deny it.
pub(crate) fn of_gateway(
    list: &[IntentionPermission],
    jwt: Option<&IntentionJwt>,
    trusted_hops: Option<u32>,
    issuers: &Issuers,
) -> Access {
    // Add one hop, because the gateway appends the connection's address to `X-Forwarded-For`.
    let trusted_hops = trusted_hops.filter(|hops| *hops > 0).map_or(0, |hops| hops + 1);
    let chain = Chain { callers: Callers::Plaintext, http: true, port: None, trusted_hops };
    let planner = Planner { chain, tenancy: &Tenancy::default(), default: false, issuers };
    let permission = |p: &IntentionPermission| {
        let all = std::iter::once(planner.matches(p)).chain(p.jwt.iter().map(|jwt| token(issuers, jwt)));
        Permission { when: Condition::All(all.collect()), allow: p.action == "allow" }
    };
    // A deny permission, or the `Not` of an allow, may rely on a JWT provider that is unusable. Its JWT condition would never match, and so
    // block nothing. Fail closed: drop that condition and make the permission a deny.
    let unknown = |jwt: &IntentionJwt| jwt.providers.iter().any(|p| !issuers.contains_key(&fold(&p.name)));
    let is_unverifiable = |p: &IntentionPermission| match p.action == "allow" {
        true => p.not.iter().flat_map(|not| &not.jwt).any(unknown),
        false => p.jwt.iter().any(unknown),
    };
    let plan = |p: &IntentionPermission| match is_unverifiable(p) {
        true => {
            let not = p.not.iter().filter(|not| not.jwt.is_none()).cloned().collect();
            permission(&IntentionPermission { action: "deny".into(), jwt: None, not, ..p.clone() })
        }
        false => permission(p),
    };
    let decision = Decision::Conditional {
        token: jwt.map(|jwt| (Str::default(), token(issuers, jwt))),
        permissions: list.iter().map(plan).collect(),
    };
    Access { default: false, rules: vec![Rule { source: Source::Plaintext, decision }] }
}

pub(crate) fn services_of(source: &Source) -> Option<&Services> {
    match source {
        Source::Services(services) | Source::Forwarded(_, services) => Some(services),
        Source::Unidentified(..) | Source::Plaintext => None,
    }
}

/// Returns the namespace and partition wildcards that cover these services.
pub(crate) fn wildcards(services: &Services) -> BTreeSet<Services> {
    let namespaces = [services.namespace.clone(), ANY.into()];
    namespaces.map(|namespace| Services { namespace, name: ANY.into(), ..services.clone() }).into()
}

fn of_peer(peer: &Peer, namespace: Str, name: Str) -> Services {
    let (trust_domain, partition) = (peer.trust_domain().into(), peer.partition().into());
    Services { peer: fold(peer.name()), trust_domain, partition, namespace, name }
}

struct Planner<'a> {
    chain: Chain<'a>,
    tenancy: &'a Tenancy,
    default: bool,
    issuers: &'a Issuers,
}

impl Planner<'_> {
    /// Converts an intention's source. Returns `None` if this filter chain cannot identify such callers.
    fn source(&self, Intention { entry, source }: &Intention<'_>) -> Option<Source> {
        let owner = source.owner(&entry.tenancy);
        // Lowercase only ASCII: other letters are percent-encoded in certificates, so their case is significant.
        let (namespace, name) = (Str::new(owner.namespace()), Str::from(source.name.to_ascii_lowercase()));
        match self.chain.callers {
            Callers::Plaintext => (source.peer.is_empty() && name == ANY && owner.covers(self.tenancy))
                .then_some(Source::Plaintext),
            Callers::Peer(peer) => (source.peer.eq_ignore_ascii_case(peer.name()))
                .then(|| Source::Services(of_peer(peer, namespace, name))),
            Callers::Mesh { trust_domain, .. } if source.peer.is_empty() => {
                let (trust_domain, partition) = (trust_domain.into(), owner.partition().into());
                Some(Source::Services(Services {
                    peer: Str::default(),
                    trust_domain,
                    partition,
                    namespace,
                    name,
                }))
            }
            Callers::Mesh { trust_domain, forwarded } => {
                let peer = peers::named(forwarded, &source.peer).filter(|_| self.chain.http)?;
                Some(Source::Forwarded(self.gateways(trust_domain), of_peer(peer, namespace, name)))
            }
        }
    }

    fn gateways(&self, trust_domain: &str) -> Gateways {
        Gateways { trust_domain: trust_domain.into(), partition: self.tenancy.partition().into() }
    }

    /// Returns an extra source to deny under default allow: requests that a mesh gateway forwards from anyone but a peer that the service
    /// is exported to.
    ///
    /// Returns `None` if the filter chain cannot identify forwarded callers and no intention restricts a peer. It then suffices that the
    /// gateway checks the export.
    fn unidentified(&self, intentions: &[Intention<'_>]) -> Option<Source> {
        let Callers::Mesh { trust_domain, forwarded } = self.chain.callers else { return None };
        let known = if self.chain.http { forwarded } else { &[] };
        let restricts = |i: &Intention<'_>| !i.source.peer.is_empty() && !i.allows_connection();
        if !self.default || known.is_empty() && !intentions.iter().any(restricts) {
            return None;
        }
        let known = known.iter().map(|peer| of_peer(peer, ANY.into(), ANY.into()));
        Some(Source::Unidentified(self.gateways(trust_domain), known.collect()))
    }

    /// Translates an intention into an access decision. Denies the source if the intention's conditions cannot be evaluated.
    fn decision(&self, intention: &Intention<'_>) -> Decision {
        let can_evaluate =
            (self.chain.http || !intention.needs_http()) && entries::has_valid_regexes(intention.source);
        if !(intention.depends_on_request() && can_evaluate) {
            return Decision::Always(intention.allows_connection());
        }
        Decision::Conditional {
            token: intention.jwt().map(|jwt| (intention.entry.name.clone(), token(self.issuers, jwt))),
            permissions: intention.source.permissions.iter().flat_map(|p| self.permission(p)).collect(),
        }
    }

    /// The condition under which an intention's permission matches, leaving out the permission's JWT requirement.
    fn matches(&self, permission: &IntentionPermission) -> Condition {
        let allow = permission.action == "allow";
        let mut all = self.conditions(&permission.conditions, permission.http.as_ref(), allow);
        for not in &permission.not {
            let mut excluded = self.conditions(&not.conditions, not.http.as_ref(), !allow);
            excluded.extend(not.jwt.iter().map(|jwt| token(self.issuers, jwt)));
            all.push(!Condition::All(excluded));
        }
        Condition::All(all)
    }

    fn permission(&self, permission: &IntentionPermission) -> Vec<Permission> {
        let (allow, when) = (permission.action == "allow", self.matches(permission));
        let jwt = permission.jwt.as_ref().filter(|jwt| !jwt.providers.is_empty());
        match jwt.map(|jwt| token(self.issuers, jwt)) {
            // Deny a matching request that lacks the JWT, so that it does not fall through to a broader permission.
            Some(token) if allow => vec![
                Permission { when: Condition::All(vec![when.clone(), !token]), allow: false },
                Permission { when, allow },
            ],
            Some(token) if self.default => {
                vec![Permission { when: Condition::All(vec![when, token]), allow }]
            }
            _ => vec![Permission { when, allow }],
        }
    }

    /// Builds a permission's conditions. `permits` is true if a match leads to an allow. Conditions that cannot be evaluated fail
    /// closed: they match only if `permits` is false.
    fn conditions(
        &self,
        c: &IntentionConditions,
        http: Option<&IntentionHttp>,
        permits: bool,
    ) -> Vec<Condition> {
        let fail_closed = || Condition::Constant(!permits);
        let within = |list: &[Str], address: fn(IpNet) -> Condition| {
            let each = list.iter().map(|text| network(text).map_or_else(fail_closed, address));
            (!list.is_empty()).then(|| Condition::Any(each.collect()))
        };
        let mut out = http.map(|http| request(http, permits)).unwrap_or_default();
        out.extend(within(&c.ips, Condition::Address));
        // Wraps `condition` so that it fails closed unless `certain` matches. `certain` tests whether `condition` is reliable for the
        // request.
        let guarded = |condition: Condition, certain: Condition| match permits {
            true => Condition::All(vec![condition, certain]),
            false => Condition::Any(vec![condition, !certain]),
        };
        out.extend(match self.chain.trusted_hops {
            // With no trusted hops, use the connection's address. Envoy would otherwise trust the client's `X-Forwarded-For`.
            0 => within(&c.remote_ips, Condition::Address),
            hops => {
                within(&c.remote_ips, Condition::ClientAddress).map(|c| guarded(c, readable_client(hops)))
            }
        });
        if !c.ports.is_empty() {
            let listed = |port: u16| Condition::Constant(c.ports.contains(&port.into()));
            out.push(self.chain.port.map_or_else(fail_closed, listed));
        }
        if !c.hosts.is_empty() {
            let listed = Condition::Any(c.hosts.iter().cloned().map(Condition::Host).collect());
            out.push(guarded(listed, Condition::ValidHost));
        }
        let has_certificate = !matches!(self.chain.callers, Callers::Plaintext);
        out.extend(c.mutual_tls.map(|wanted| Condition::Constant(wanted == has_certificate)));
        out
    }
}

/// Returns a regex for the IP address formats that Envoy parses.
fn bare_address() -> String {
    let (octet, group) = ("(?:25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])", "[0-9A-Fa-f]{1,4}");
    let groups = |least: usize, most: usize| match (least, most) {
        (_, 0) => String::new(),
        (0, _) => format!("(?:{group}(?::{group}){{0,{}}})?", most - 1),
        _ => format!("{group}(?::{group}){{{}}}", most - 1),
    };
    let compressed = (0..=7).map(|before| format!("{}::{}", groups(before, before), groups(0, 7 - before)));
    let others = [format!(r"(?i:::ffff:)?(?:{octet}\.){{3}}{octet}"), groups(8, 8)];
    compressed.chain(others).collect::<Vec<_>>().join("|")
}

/// Builds a condition that holds if the client's address in `X-Forwarded-For`, `hops` entries from the end, is a bare IP address. Envoy
/// cannot parse other forms, such as an address with a port. It would then use the connection's address, and so mistake a trusted proxy for
/// the client.
fn readable_client(hops: u32) -> Condition {
    let later = hops - 1;
    let mut regex = format!(r"(?:.*,)?[ \t]*(?:{})[ \t]*(?:,[^,]*){{{later}}}", bare_address());
    if later > 0 {
        // Also accept an `X-Forwarded-For` header that lists fewer than `hops` addresses.
        regex = format!("{regex}|[^,]*(?:,[^,]*){{0,{}}}", later - 1);
    }
    let header = |value| Condition::Header { name: "x-forwarded-for".into(), value, invert: false };
    Condition::Any(vec![!header(None), header(Some(Text::Regex(regex.into())))])
}

/// A condition that requires a verified JWT from one of the providers in `jwt`, with all claims listed for that provider.
pub(crate) fn token(issuers: &Issuers, jwt: &IntentionJwt) -> Condition {
    let each = jwt.providers.iter().filter_map(|wanted| {
        let (provider, issuer) = issuers.get(&fold(&wanted.name))?;
        let claim = |path: &[Str], value: &Str, in_list: bool| match path.iter().any(Str::is_empty) {
            // Never match a claim path that has an empty key. A stored entry may have one, and Envoy would reject it.
            true => Condition::Constant(false),
            false => Condition::Claim {
                provider: provider.clone(),
                path: path.to_vec(),
                value: value.clone(),
                in_list,
            },
        };
        let claims = wanted.verify_claims.iter().map(|c| match c.contains.is_empty() {
            true => claim(&c.path, &c.value, false),
            // Issuers may encode a single-element list, such as `aud`, as a string.
            false => Condition::Any([true, false].map(|in_list| claim(&c.path, &c.contains, in_list)).into()),
        });
        Some(Condition::All([claim(&["iss".into()], issuer, false)].into_iter().chain(claims).collect()))
    });
    Condition::Any(each.collect())
}

fn request(http: &IntentionHttp, permits: bool) -> Vec<Condition> {
    let given = |text: &Str| (!text.is_empty()).then(|| text.clone());
    let path = (given(&http.path_exact).map(|path| Text::Exact(path, false)))
        .or_else(|| given(&http.path_prefix).map(|path| Text::Prefix(path, false)))
        .or_else(|| given(&http.path_regex).map(|regex| Text::Regex(regex.into())));
    let methods = (!http.methods.is_empty()).then(|| Condition::Method(http.methods.clone()));
    path.map(Condition::Path)
        .into_iter()
        .chain(http.header.iter().map(|h| header(h, permits)))
        .chain(methods)
        .collect()
}

/// Builds a header condition. `permits` is true if a match leads to an allow. If the header is missing, an inverted condition matches only
/// when that leads to a deny, so it fails closed.
fn header(h: &IntentionHeaderMatch, permits: bool) -> Condition {
    let text =
        |text: &Str, how: fn(Str, bool) -> Text| (!text.is_empty()).then(|| how(text.clone(), h.ignore_case));
    let value = text(&h.exact, Text::Exact)
        .or_else(|| text(&h.prefix, Text::Prefix))
        .or_else(|| text(&h.suffix, Text::Suffix))
        .or_else(|| text(&h.contains, Text::Contains))
        .or_else(|| text(&h.regex, |regex, _| Text::Regex(regex.into())));
    // Proxies store `Host` under its HTTP/2 name.
    let name = if h.name.eq_ignore_ascii_case("host") { ":authority".into() } else { h.name.clone() };
    let condition = Condition::Header { name, value, invert: h.invert && permits };
    if h.invert && !permits { !condition } else { condition }
}

#[cfg(test)]
mod tests;
