//! The HTTP listeners of an API gateway and their routes.

use super::{
    Chains, Gateway, Port,
    access::{Guard, Required},
    backends::Served,
};
use crate::{Precedence, http, kind::Kind, paths, resources::Resources, routes};
use proxy_plan::{Action, ForwardedFor, Handler, Route, RouteTable, VirtualHost};
use service_config::api_gateway::{Externals, effective_jwt, hosts};
use std::{
    borrow::Cow,
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};
use types::entry::{ConfigEntry, DirectResponse, HttpMatch, HttpRule};

/// A rule of a route that is attached to a listener.
struct Rule<'a> {
    route: &'a ConfigEntry,
    externals: Rc<Externals<'a>>,
    hosts: BTreeSet<String>,
    rule: Cow<'a, HttpRule>,
    required: Required<'a>,
}

pub(super) fn denies(rule: &HttpRule) -> bool {
    let is_error = |response: &DirectResponse| response.status >= 400;
    rule.authenticates() || rule.filters.policy.direct_response.as_ref().is_some_and(is_error)
}

/// Builds a rule that returns 503. It replaces an access-restricted rule that cannot be served, so that requests do not fall through to a
/// broader rule.
fn unavailable(rule: &HttpRule) -> HttpRule {
    let mut out = HttpRule { matches: rule.matches.clone(), priority: rule.priority, ..HttpRule::default() };
    out.filters.policy.direct_response = Some(DirectResponse { status: 503, ..DirectResponse::default() });
    out
}

impl Gateway<'_> {
    fn rules(&self, port: &Port<'_>) -> Vec<Rule<'_>> {
        let mut out = Vec::new();
        for (route, body, accepted) in
            self.referenced.http_routes().filter(|(e, r, _)| self.is_bound(e, &r.parents, port))
        {
            let parents = self.parents(route, &body.parents, port);
            let hosts: BTreeSet<_> =
                parents.iter().flat_map(|listener| hosts(&listener.hostname, &body.hostnames)).collect();
            let externals = Rc::new(Externals::of(route));
            for rule in body
                .rules
                .iter()
                .filter(|rule| !hosts.is_empty() && (rule.responds() || !rule.services.is_empty()))
            {
                let required = Required {
                    jwt: effective_jwt(port.listener, &rule.filters),
                    access: &rule.filters.access,
                };
                // Keep a redirect or direct-response rule even if its route is not accepted, because the rule may exist to block requests.
                let rule = match accepted || rule.responds() {
                    true => Cow::Borrowed(rule),
                    false if rule.authenticates() => Cow::Owned(unavailable(rule)),
                    false => continue,
                };
                out.push(Rule {
                    route,
                    externals: Rc::clone(&externals),
                    hosts: hosts.clone(),
                    rule,
                    required,
                });
            }
        }
        out
    }

    /// The filter chains of an HTTP listener; `None` if no route rule is attached, or until its JWT providers have been fetched.
    pub(super) fn requests(&self, out: &mut Resources, port: &Port<'_>) -> Result<Option<Chains>, String> {
        let (listener, rules, match_all) = (port.listener, self.rules(port), HttpMatch::default());
        let required: Vec<_> = rules.iter().map(|rule| &rule.required).collect();
        let Some(guard) = self.guard(out, listener, &required).filter(|_| !rules.is_empty()) else {
            return Ok(None);
        };
        let mut by_host = BTreeMap::<&str, Vec<(&HttpMatch, &Rule<'_>)>>::new();
        for rule in &rules {
            for host in &rule.hosts {
                let own = rule.rule.matches.iter().chain(rule.rule.matches.is_empty().then_some(&match_all));
                by_host.entry(host).or_default().extend(own.map(|m| (m, rule)));
            }
        }
        let (mut virtual_hosts, mut added, mut protocol) =
            (Vec::new(), BTreeSet::new(), if listener.is_http2() { "http2" } else { "http" });
        for (host, mut rules) in by_host {
            let priority = |rule: &Rule<'_>| if listener.route_priorities { rule.rule.priority } else { 0 };
            // Sort by descending precedence, because the proxy uses the first matching route.
            rules.sort_by_key(|(m, rule)| Reverse(Precedence::of_entry(priority(rule), m)));
            // Request all inputs before checking any, so that they load concurrently.
            let all: Vec<_> = rules.iter().map(|(m, rule)| self.served(out, m, rule)).collect();
            // A host whose inputs are still loading gets an empty virtual host, so that its requests do not fall through to a
            // wildcard host.
            let all = all.into_iter().collect::<Option<Vec<_>>>().unwrap_or_default();
            let mut routes = Vec::new();
            for (served, (_, rule)) in all.into_iter().zip(&rules) {
                let served = served.map_err(|why| format!("{host}: {why}"))?;
                if served.http2 {
                    protocol = "http2";
                }
                routes.extend(routes_of(out, &served, &guard, rule));
                // Rules share clusters, so add each only once.
                let mut chain = served.without_placeholders();
                chain.nodes.retain(|key, _| added.insert(key.clone()));
                self.clusters.add_all(out, &chain, &self.limits(&[]));
            }
            virtual_hosts.push(VirtualHost { domains: vec![host.into()], ..routes::any_host(host, routes) });
        }
        // The CORS filter comes first, because a preflight request carries no JWT.
        let mut filters = routes::filters(virtual_hosts.iter().flat_map(|host| &host.routes));
        filters.extend(guard.filters());
        let table = RouteTable {
            // Ignore the port in `Host`, because it differs from the listener's port behind a NodePort or load balancer.
            ignore_port: true,
            access: guard.of_listener(),
            ..routes::table(&guard.route_name(), virtual_hosts)
        };
        let handler = |out: &mut Resources, table: RouteTable| {
            let routes = out.add_routes(table);
            let mut http = http::routed(
                &format!("ingress_upstream_{}", listener.port),
                &listener.protocol,
                routes,
                self.logs,
            );
            self.set_headers(&mut http, listener);
            http.filters.clone_from(&filters);
            http.forwarded_for = listener.trusted_hops.map(ForwardedFor::Append);
            paths::protect_gateway(&mut http, self.mesh, true);
            guard.normalize(&mut http.normalize);
            Handler::Http(http)
        };
        let name = "http".to_owned();
        if port.hostnames().len() == 1 {
            let serving = (name, handler(out, table), protocol);
            return self.secured(out, port, serving).map(Some);
        }
        let mut misdirected = Route { action: Action::Respond(421, "".into()), ..Route::default() };
        guard.protect(&mut misdirected, &Required { jwt: None, access: &[] });
        Ok(Some((name, self.chains_by_hostname(out, port, &table, &misdirected, &handler)?)))
    }

    /// Compiles one match of a rule. On failure, retries without the rule's mirrors.
    fn served(&self, out: &mut Resources, m: &HttpMatch, rule: &Rule<'_>) -> Option<Result<Served, String>> {
        let route = (rule.route, &*rule.externals);
        match self.serve(out, route, m, &rule.rule)? {
            Err(why) if !rule.rule.filters.policy.mirrors.is_empty() => {
                out.report(Kind::Route, &rule.route.name, format!("mirrors left out: {why}"));
                let mut plain = HttpRule::clone(&rule.rule);
                plain.filters.policy.mirrors.clear();
                self.serve(out, route, m, &plain)
            }
            served => Some(served),
        }
    }
}

fn routes_of(out: &mut Resources, served: &Served, guard: &Guard<'_>, rule: &Rule<'_>) -> Vec<Route> {
    let mut routes = routes::of_chain(out, &served.chain);
    for route in &mut routes {
        guard.protect(route, &rule.required);
        if let Action::Forward(forward) = &mut route.action {
            forward.missing_cluster_is_500 = served.has_unresolved();
        }
    }
    routes
}
