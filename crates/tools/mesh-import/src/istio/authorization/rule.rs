//! Parses the rules of an AuthorizationPolicy into alternative clauses, each a conjunction of conditions.

use super::identity::{Pattern, Subject};
use crate::{
    budget::ITEM_BYTES,
    object::{Field, Labels, Object},
};
use std::rc::Rc;

#[derive(Clone, PartialEq)]
pub(super) enum Attribute<'a> {
    Caller(Subject),
    Ip,
    RemoteIp,
    Port,
    Host,
    Method,
    Path,
    Header(&'a str),
    RequestPrincipal,
    Claim(Vec<&'a str>),
    /// An attribute that cannot be converted.
    Unknown,
}

impl Attribute<'_> {
    pub fn is_http(&self) -> bool {
        !matches!(self, Self::Caller(_) | Self::Ip | Self::RemoteIp | Self::Port | Self::Unknown)
    }
}

/// A condition: the attribute has one of the values or, if `negated`, none of them.
pub(super) struct Term<'a> {
    pub field: Field<'a>,
    pub attribute: Attribute<'a>,
    pub negated: bool,
    pub values: Vec<&'a str>,
    /// The values parsed as identity patterns, if the condition tests the caller's identity.
    pub patterns: Vec<Pattern>,
}

impl Term<'_> {
    /// The cost of comparing the condition's values with one caller or request, in steps of the import's work budget.
    fn weight(&self) -> usize {
        1 + self.values.iter().map(|value| 1 + value.len() / 32).sum::<usize>()
    }
}

/// A conjunction of conditions from one AuthorizationPolicy rule.
pub(super) struct Clause<'a> {
    pub rule: Field<'a>,
    pub terms: Vec<Rc<Term<'a>>>,
}

impl Clause<'_> {
    /// Charges `steps` to the work budget for each value in the clause. Returns false if the budget is exhausted.
    pub fn visit(&self, steps: usize) -> bool {
        let object = self.rule.object;
        object.work(1, steps) && object.work(self.terms.iter().map(|term| term.weight()).sum(), steps)
    }
}

pub(super) struct Policy<'a> {
    pub object: &'a Object,
    /// Whether the policy allows matching requests, as opposed to denying them.
    pub allows: bool,
    /// Whether an external authorizer decides on matching requests.
    pub is_custom: bool,
    pub dry_run: bool,
    /// The policy's namespace and selector labels. Policies with equal values select the same pods.
    pub selector: (&'a str, Labels<'a>),
    pub clauses: Vec<Clause<'a>>,
    /// Whether the policy has conditions on anything other than the caller's identity.
    pub has_conditions: bool,
    pub reads_requests: bool,
    pub reads_forwarded_for: bool,
}

/// The maximum number of alternatives per rule, which is its `from` items times its `to` items.
const ALTERNATIVES_MAX: usize = 4096;

const SOURCE_FIELDS: [(&str, &str, Attribute<'static>); 7] = [
    ("principals", "notPrincipals", Attribute::Caller(Subject::Principal)),
    ("namespaces", "notNamespaces", Attribute::Caller(Subject::Namespace)),
    ("serviceAccounts", "notServiceAccounts", Attribute::Caller(Subject::Account)),
    ("trustDomains", "notTrustDomains", Attribute::Caller(Subject::TrustDomain)),
    ("requestPrincipals", "notRequestPrincipals", Attribute::RequestPrincipal),
    ("ipBlocks", "notIpBlocks", Attribute::Ip),
    ("remoteIpBlocks", "notRemoteIpBlocks", Attribute::RemoteIp),
];
const OPERATION_FIELDS: [(&str, &str, Attribute<'static>); 4] = [
    ("hosts", "notHosts", Attribute::Host),
    ("ports", "notPorts", Attribute::Port),
    ("methods", "notMethods", Attribute::Method),
    ("paths", "notPaths", Attribute::Path),
];

fn when_key(key: &str) -> Option<Attribute<'_>> {
    let bracketed = |prefix: &str| {
        key.strip_prefix(prefix)?.strip_prefix('[')?.strip_suffix(']').filter(|name| !name.is_empty())
    };
    Some(match key {
        "source.ip" => Attribute::Ip,
        "remote.ip" => Attribute::RemoteIp,
        "destination.port" => Attribute::Port,
        "source.principal" => Attribute::Caller(Subject::Principal),
        "source.namespace" => Attribute::Caller(Subject::Namespace),
        "source.serviceAccount" => Attribute::Caller(Subject::Account),
        "source.trustDomain" => Attribute::Caller(Subject::TrustDomain),
        "request.auth.principal" => Attribute::RequestPrincipal,
        "request.auth.audiences" => Attribute::Claim(vec!["aud"]),
        "request.auth.presenter" => Attribute::Claim(vec!["azp"]),
        _ => match bracketed("request.headers") {
            Some(name) => Attribute::Header(name),
            None => Attribute::Claim(bracketed("request.auth.claims")?.split("][").collect()),
        },
    })
}

fn unknown<'a>(field: &Field<'a>) -> Rc<Term<'a>> {
    let (values, patterns) = (Vec::new(), Vec::new());
    Rc::new(Term { field: field.clone(), attribute: Attribute::Unknown, negated: false, values, patterns })
}

struct Reader<'t> {
    trust_domains: &'t [String],
}

impl Reader<'_> {
    /// Reads the conditions in a field and in its negated form, such as `paths` and `notPaths`.
    fn pair<'a>(&self, parent: &Field<'a>, keys: [&str; 2], attribute: &Attribute<'a>) -> Vec<Rc<Term<'a>>> {
        let term = |(key, negated): (&str, bool)| {
            let field = parent.get(key);
            let values = field.strings();
            if !field.is_converted() || values.len() < field.items().len() || values.contains(&"") {
                return Some(unknown(&field));
            }
            // Charge the import's budget for storing the values, and for comparing each with the trust domains.
            let (object, count) = (field.object, values.len() + usize::from(!values.is_empty()));
            if !(object.reserve(count, ITEM_BYTES) && object.work(count, self.trust_domains.len())) {
                return None;
            }
            let patterns = match attribute {
                Attribute::Caller(subject) => {
                    let namespace = &field.object.namespace;
                    values
                        .iter()
                        .map(|value| Pattern::parse(*subject, value, namespace, self.trust_domains))
                        .collect()
                }
                _ => Vec::new(),
            };
            (!values.is_empty())
                .then(|| Rc::new(Term { field, attribute: attribute.clone(), negated, values, patterns }))
        };
        keys.into_iter().zip([false, true]).filter_map(term).collect()
    }

    /// Reads a rule's `from` or `to` list, whose items are alternatives (ORed).
    fn alternatives<'a>(
        &self,
        list: &Field<'a>,
        key: &str,
        fields: &[(&str, &str, Attribute<'static>)],
    ) -> Vec<Vec<Rc<Term<'a>>>> {
        let alternative = |item: &Field<'a>| {
            let inner = item.get(key);
            let mut terms: Vec<_> = fields
                .iter()
                .flat_map(|(is, not, attribute)| self.pair(&inner, [is, not], attribute))
                .collect();
            // Treat an empty or partly converted item as an unknown condition. An empty one must not match everything, because Istio
            // rejects it.
            if terms.is_empty() || !item.is_converted() {
                terms.push(unknown(item));
            }
            terms
        };
        match &list.items()[..] {
            [] if list.exists() => vec![vec![unknown(list)]],
            [] => vec![Vec::new()],
            items => items.iter().map(alternative).collect(),
        }
    }

    fn clauses<'a>(&self, rule: &Field<'a>) -> Vec<Clause<'a>> {
        let mut shared = Vec::new();
        let when = rule.get("when");
        for item in when.items() {
            let attribute = item.get("key").str().and_then(when_key);
            let terms = attribute
                .map(|attribute| self.pair(&item, ["values", "notValues"], &attribute))
                .unwrap_or_default();
            if terms.is_empty() || !item.is_converted() {
                item.lost("intentions have no such condition");
                shared.push(unknown(&item));
            }
            shared.extend(terms);
        }
        let has_other_keys = rule.members().iter().any(|(key, _)| !["from", "to", "when"].contains(key));
        let from = self.alternatives(&rule.get("from"), "source", &SOURCE_FIELDS);
        let to = self.alternatives(&rule.get("to"), "operation", &OPERATION_FIELDS);
        let is_malformed = !rule.exists()
            || (rule.members().is_empty() && !rule.is_converted())
            || (when.items().is_empty() && !when.is_converted());
        if has_other_keys || is_malformed {
            shared.push(unknown(rule));
        }
        if from.len() * to.len() > ALTERNATIVES_MAX {
            rule.lost(format!("it has more than {ALTERNATIVES_MAX} combinations of from and to"));
            return vec![Clause { rule: rule.clone(), terms: vec![unknown(rule)] }];
        }
        // Charge the budget up front, because each clause is later scanned several times for callers and conditions.
        let weight = |terms: &[Rc<Term<'a>>]| terms.iter().map(|term| term.weight()).sum::<usize>();
        let total = |all: &[Vec<Rc<Term<'a>>>]| all.iter().map(|terms| weight(terms)).sum::<usize>();
        let count = from.len() * to.len();
        let steps = total(&from) * to.len() + total(&to) * from.len() + weight(&shared) * count;
        if !(rule.object.work(steps, 4) && rule.object.reserve(count, 3 * ITEM_BYTES + 8 * shared.len())) {
            return Vec::new();
        }
        let clause = |from: &Vec<_>, to: &Vec<_>| Clause {
            rule: rule.clone(),
            terms: [&from[..], to, &shared].concat(),
        };
        from.iter().flat_map(|from| to.iter().map(|to| clause(from, to))).collect()
    }
}

impl<'a> Policy<'a> {
    fn new(object: &'a Object, allows: bool, clauses: Vec<Clause<'a>>) -> Self {
        let any = |test: fn(&Attribute<'a>) -> bool| {
            clauses.iter().flat_map(|c| &c.terms).any(|term| test(&term.attribute))
        };
        let annotations = object.root().at("metadata.annotations");
        let dry_run = annotations.get("istio.io/dry-run").str();
        Self {
            object,
            allows,
            is_custom: false,
            dry_run: matches!(dry_run, Some("true" | "True" | "TRUE" | "t" | "T" | "1")),
            selector: (&object.namespace, object.spec().at("selector.matchLabels").labels()),
            has_conditions: any(|attribute| !matches!(attribute, Attribute::Caller(_))),
            reads_requests: any(Attribute::is_http),
            reads_forwarded_for: any(|attribute| *attribute == Attribute::RemoteIp),
            clauses,
        }
    }

    pub fn deny_all(object: &'a Object) -> Self {
        Self::new(object, false, vec![Clause { rule: object.spec(), terms: Vec::new() }])
    }

    /// Reads a policy. Returns `None` if it does not affect access.
    pub fn read(object: &'a Object, trust_domains: &[String]) -> Option<Self> {
        let spec = object.spec();
        let (field, rules) = (spec.get("action"), spec.get("rules"));
        let action = field.word(&["ALLOW", "DENY", "AUDIT", "CUSTOM"]);
        if action == Some("AUDIT") {
            spec.lost("requests are not marked for audit; see AccessLogs in proxy-defaults");
            return None;
        }
        let is_unknown = |(key, _): &(&str, _)| {
            !["selector", "targetRef", "targetRefs", "action", "provider", "rules"].contains(key)
        };
        let is_readable = field.is_converted()
            && !spec.members().iter().any(is_unknown)
            && (!spec.members().is_empty() || spec.is_converted())
            && (!rules.items().is_empty() || rules.is_converted())
            && (spec.exists()
                || object
                    .root()
                    .members()
                    .iter()
                    .all(|(key, _)| ["apiVersion", "kind", "metadata", "status", "spec"].contains(key)));
        if !is_readable {
            rules.skip();
            spec.differs("it has an unknown or malformed field, so it denies everything");
            return Some(Self::deny_all(object));
        }
        let clauses = rules.items().iter().flat_map(|rule| Reader { trust_domains }.clauses(rule)).collect();
        let policy = Self::new(object, matches!(action, None | Some("ALLOW")), clauses);
        Some(Self { is_custom: action == Some("CUSTOM"), ..policy })
    }
}
