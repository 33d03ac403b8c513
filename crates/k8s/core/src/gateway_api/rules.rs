//! Translates the rules of a route: backends, matches and filters.

use super::{
    backends::{self, Backend, Backends, External},
    entry,
    failing::{self, INVALID},
    filters::{self, Filters},
    keys::{Key, Kind, MeshName},
    matches,
    snapshot::Snapshot,
    spec::{
        meta::Reference,
        policy::RoutePolicyFilter,
        route::{Action, BackendRef, Filter, FilterType, RouteSpec, RuleSpec},
    },
    status::Problem,
};
use std::collections::{BTreeMap, BTreeSet};
use types::entry::{HttpMatch, HttpRule, HttpService, Mirror, ServiceRef};

/// The proxies that a route applies to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Callers {
    Gateway,
    /// All sidecars that call a Service in the route's namespace.
    All,
    /// Only the sidecars in the route's namespace. Used for a consumer route, whose parent Service is in another namespace.
    OwnNamespace,
}

/// The rules of a route in the shape of an `http-route` entry, independent of any Gateway.
#[derive(Default)]
pub(super) struct Rules {
    /// The translated rules: each match of a Gateway API rule becomes a rule of its own.
    pub(super) rules: Vec<Rule>,
    /// Why the route is not accepted. If set, no rule has `Services`.
    pub(super) rejected: Option<Problem>,
    /// The first reference that cannot be resolved.
    pub(super) unresolved: Option<Problem>,
    /// The problem with the first mesh backend that has no instances. The backend stays in the rules, so that it serves as soon as an
    /// instance appears.
    pub(super) unreachable: Option<Problem>,
    /// The route's non-mesh backends, by name.
    pub(super) externals: BTreeMap<String, External>,
    /// The Services that the route may use.
    pub(super) services: BTreeSet<Key>,
}

pub(super) struct Rule {
    /// The config entry rule. It has one match, or none for a TCPRoute or TLSRoute.
    pub(super) entry: HttpRule,
    /// The match that determines the rule's precedence.
    pub(super) ranked: HttpMatch,
}

impl Rules {
    /// Whether the route restricts access or is rejected. An outdated config entry for such a route may be too permissive.
    pub(super) fn is_guarded(&self) -> bool {
        self.rejected.is_some() || self.rules.iter().any(|rule| rule.entry.authenticates())
    }

    /// Whether a rule, or an object that it needs, is malformed.
    pub(super) fn has_malformed_input(&self) -> bool {
        self.rejected.iter().chain(&self.unresolved).any(|problem| problem.is_malformed)
    }
}

pub(super) struct Translator<'a, 'b> {
    backends: &'a mut Backends<'b>,
    pub(super) snapshot: &'a Snapshot,
    pub(super) route: &'a Key,
    callers: Callers,
    out: Rules,
}

pub(super) fn translate(
    backends: &mut Backends<'_>,
    key: &Key,
    route: &RouteSpec,
    callers: Callers,
) -> Rules {
    let snapshot = backends.snapshot;
    let mut translator = Translator { backends, snapshot, route: key, callers, out: Rules::default() };
    let (mut rules, mut rejected) = (Vec::new(), None);
    let specs = &route.rules;
    for (i, spec) in specs.iter().enumerate() {
        let translated = match (&spec.action.0, key.kind) {
            (Err(error), _) => Err(error.to_string()),
            (Ok(action), Kind::TCPRoute | Kind::TLSRoute) => translator.tcp_rule(action, specs.len()),
            (Ok(action), _) => translator.http_rule(spec, action),
        };
        match translated.and_then(|translated| validate(&translated).map(|()| translated)) {
            Ok(translated) => rules.extend(translated),
            Err(why) => {
                let problem = rejected
                    .get_or_insert_with(|| Problem::new("UnsupportedValue", format!("rules[{i}]: {why}")));
                problem.is_malformed |= spec.action.0.is_err();
            }
        }
    }
    if rejected.is_some() {
        // Fail closed: omitting the route would let a broader route serve the requests that its filters should restrict.
        rules = specs.iter().flat_map(|spec| translator.failing_rules(spec)).collect();
        rules.retain(|rule| validate(std::slice::from_ref(rule)).is_ok());
    }
    let mut out = Rules { rules, rejected, ..translator.out };
    out.rules.iter_mut().for_each(|rule| fail_without_backend(key.kind, &mut rule.entry));
    let used: BTreeSet<&str> = out.rules.iter().flat_map(|rule| external_names(&rule.entry)).collect();
    out.externals.retain(|name, _| used.contains(name.as_str()));
    out
}

fn lacks_backend(rule: &HttpRule) -> bool {
    rule.services.is_empty() && !rule.responds()
}

/// Sets an error response on a rule that has no valid backend.
fn fail_without_backend(route: Kind, rule: &mut HttpRule) {
    if matches!(route, Kind::HTTPRoute | Kind::GRPCRoute) && lacks_backend(rule) {
        *rule = failing::rule(route, rule);
    }
}

fn external_names(rule: &HttpRule) -> impl Iterator<Item = &str> {
    let services = rule.services.iter().filter(|to| to.name.namespace.is_empty());
    let mirrors = rule.filters.policy.mirrors.iter().filter(|to| to.namespace.is_empty());
    services.map(|to| to.name.as_str()).chain(mirrors.map(|to| to.service.as_str()))
}

fn validate(rules: &[Rule]) -> Result<(), String> {
    let with_backend = |rule: &Rule| {
        let mut rule = rule.entry.clone();
        if lacks_backend(&rule) {
            rule.services.push(backends::service(INVALID.into(), None));
        }
        rule
    };
    entry::prepared_rules("", rules.iter().map(with_backend).collect())
        .map(drop)
        .map_err(|refusal| refusal.to_string())
}

impl Translator<'_, '_> {
    fn tcp_rule(&mut self, action: &Action, rule_count: usize) -> Result<Vec<Rule>, String> {
        let used =
            |backend: &BackendRef| self.backend(&backend.reference).filter(|_| backend.weight != Some(0));
        let mut services: Vec<_> = action.backend_refs.iter().filter_map(used).collect();
        if rule_count > 1 || services.len() > 1 {
            return Err(format!("a {} can have only one rule with one backend", self.route.kind));
        }
        // Give a TLSRoute without valid backends a placeholder backend.
        // Otherwise a route with a broader hostname would get its connections.
        if services.is_empty() && self.route.kind == Kind::TLSRoute {
            services.push(self.invalid_backend());
        }
        Ok(vec![Rule { entry: HttpRule { services, ..HttpRule::default() }, ranked: HttpMatch::default() }])
    }

    /// Returns the weighted `Services` of a rule. Empty if no backend is valid.
    fn weighted(&mut self, backends: &[BackendRef]) -> Result<Vec<HttpService>, String> {
        let mut services = Vec::new();
        let mut has_valid = false;
        for backend in backends {
            let is_header_modifier = |filter: &Filter| {
                matches!(filter.r#type, FilterType::RequestHeaders | FilterType::ResponseHeaders)
            };
            if !backend.filters.iter().all(is_header_modifier) {
                return Err("a backend can have only header modifiers as filters".to_owned());
            }
            let filters = Filters::read(&backend.filters, self)?;
            let found = self.backend(&backend.reference);
            let weight = backend.weight.unwrap_or(1).into();
            if weight != 0 {
                has_valid |= found.is_some();
                let service = found.unwrap_or_else(|| self.invalid_backend());
                services.push(HttpService {
                    weight,
                    filters: filters.request,
                    response_filters: filters.response,
                    ..service
                });
            }
        }
        Ok(if has_valid { services } else { Vec::new() })
    }

    fn http_rule(&mut self, spec: &RuleSpec, action: &Action) -> Result<Vec<Rule>, String> {
        let services = self.weighted(&action.backend_refs)?;
        if action.session_persistence.is_some() {
            return Err("sessionPersistence is not supported".to_owned());
        }
        let mut filters = Filters::read(&action.filters, self)?;
        filters.read_rule(action)?;
        if self.route.kind == Kind::GRPCRoute && !services.is_empty() {
            filters.allow_streams();
        }
        let mut rules = Vec::new();
        for spec in matches::of_rule(spec).iter() {
            let mut translated = matches::translate(self.route.kind, spec)?;
            filters.rank(&mut translated.original);
            for matched in translated.expanded {
                let mut entry = filters.rule(spec, matched)?;
                if self.callers != Callers::Gateway && entry.authenticates() {
                    return Err(
                        "only a Gateway applies jwt and access; guard a Service with intentions".to_owned()
                    );
                }
                entry.services.clone_from(&services);
                rules.push(Rule { entry, ranked: translated.original.clone() });
            }
        }
        Ok(rules)
    }

    /// Whether a filter of the rule might make path matching case-insensitive. True when in doubt.
    fn may_ignore_case(&self, spec: &RuleSpec) -> bool {
        let Ok(action) = &spec.action.0 else { return true };
        let references = action.filters.iter().flat_map(|filter| &filter.extension_ref);
        references.filter(|to| to.is(Kind::RoutePolicyFilter, Kind::Service)).any(|to| {
            let found =
                self.snapshot.get(&Key::new(Kind::RoutePolicyFilter, &self.route.namespace, &to.name));
            found
                .and_then(|filter| filter.content::<RoutePolicyFilter>().ok())
                .is_none_or(|filter| filter.case_insensitive)
        })
    }

    /// Builds fail-closed replacements for the invalid rule `spec`. They have no backends, and match every request that `spec` might have
    /// been meant to match.
    fn failing_rules(&self, spec: &RuleSpec) -> Vec<Rule> {
        let may_ignore_case = self.may_ignore_case(spec);
        let mut rules = Vec::new();
        for translated in matches::of_rule(spec).iter().flat_map(|m| matches::translate(self.route.kind, m)) {
            for mut matched in translated.expanded {
                if may_ignore_case {
                    filters::ignore_case(&mut matched);
                }
                rules.push(Rule {
                    entry: HttpRule { matches: vec![matched], ..HttpRule::default() },
                    ranked: translated.original.clone(),
                });
            }
        }
        rules
    }

    /// Resolves the Consul namespace of a RoutePolicyFilter's mirror. Returns `None` if a required ReferenceGrant is missing.
    pub(super) fn mirror(&mut self, mirror: Mirror) -> Option<Mirror> {
        let namespace =
            if mirror.namespace.is_empty() { self.route.namespace.as_str() } else { &mirror.namespace };
        let key = Key::new(Kind::Service, namespace, &mirror.service);
        self.backends.grants.require(self.route, &key).map_err(|problem| self.note(problem)).ok()?;
        Some(Mirror { namespace: self.backends.release.namespaces.of(&key.namespace).into(), ..mirror })
    }

    /// Resolves the backend of a `RequestMirror`. Returns `None` if the backend must not receive requests.
    pub(super) fn mirror_backend(&mut self, reference: &Reference) -> Option<ServiceRef> {
        let name = self.backend(reference)?.name;
        let external = self.out.externals.get(name.as_str());
        (!external.is_some_and(External::has_invalid_policy)).then_some(name)
    }

    /// Resolves a backend reference to a `Services` item, or `None` if it cannot be resolved.
    fn backend(&mut self, reference: &Reference) -> Option<HttpService> {
        self.service(reference).map_err(|problem| self.note(problem)).ok()
    }

    fn service(&mut self, reference: &Reference) -> Result<HttpService, Problem> {
        let port = reference.port.unwrap_or(0);
        // A consumer route needs no ReferenceGrant: it only reroutes calls from its own namespace, whose pods could dial the backend
        // anyway.
        let needs_grant = self.callers != Callers::OwnNamespace;
        let key = self.backends.find(self.route, reference, needs_grant)?;
        if self.callers != Callers::Gateway {
            let service = self.backends.resolve_for_sidecars(self.route.kind, &key, port)?;
            self.check_instances(&key, &service.name);
            self.out.services.extend((key.kind == Kind::Service).then_some(key));
            return Ok(service);
        }
        let backend = self.backends.resolve(self.route.kind, &key, port);
        if let Ok(Backend::Mesh(name, _)) = &backend {
            self.check_instances(&key, name);
        }
        self.out.services.insert(key);
        Ok(match backend? {
            Backend::Mesh(name, port) => backends::service(name, port),
            Backend::External(name, external) => self.external(name, external),
        })
    }

    fn check_instances(&mut self, backend: &Key, service: &ServiceRef) {
        let name = MeshName::new(&service.namespace, &service.name);
        if let Some(why) = self.backends.membership.why_unreachable(backend, name) {
            self.out.unreachable.get_or_insert(Problem::new("BackendNotFound", why));
        }
    }

    fn invalid_backend(&mut self) -> HttpService {
        self.external(INVALID.to_owned(), External::invalid(self.route.kind))
    }

    fn external(&mut self, name: String, external: External) -> HttpService {
        let service = backends::service(name.as_str().into(), None);
        self.out.externals.insert(name, external);
        service
    }

    /// Records an unresolved reference and returns its message.
    pub(super) fn note(&mut self, problem: Problem) -> String {
        self.out.unresolved.get_or_insert_with(|| problem.clone());
        problem.message
    }
}
