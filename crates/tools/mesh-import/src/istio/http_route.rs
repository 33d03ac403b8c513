//! The `http` routes of a VirtualService.

mod fields;

use super::{
    Converter, NETWORKING, decimal, exported_to,
    route::{Action, Backend, Route, covers_path, has_intersection, intersection, matches_of},
    virtual_service::Audience,
};
use crate::{
    budget::{LOOKUP_STEPS, size},
    names::Name,
    object::Field,
};
use fields::{
    cors, derived_port, direct_response, fault, header_changes, percent, redirect, request_matches, retries,
};
use types::{
    Str,
    entry::{HeaderModifiers, Mirror, RegexRewrite, RouteHttpMatch},
};

/// The maximum number of `withoutHeaders` entries with a value in one match. Each such entry doubles the number of routes.
const INVERTED_HEADERS_MAX: usize = 4;

/// Adjusts a route whose prefix rewrite has no exact or prefix path match, because config entries do not allow that combination.
fn fit_rewrite(http: &mut RouteHttpMatch, action: &mut Action) {
    if action.prefix_rewrite().is_empty() || !http.path_exact.is_empty() || !http.path_prefix.is_empty() {
        return;
    }
    if http.path_regex.is_empty() {
        http.path_prefix = "/".into();
        return;
    }
    let path = std::mem::take(action.prefix_rewrite());
    match &mut action.settings.policy.redirect {
        Some(redirect) => redirect.path = path,
        None => action.rewrite_path(&path),
    }
}

type Match<'a> = (RouteHttpMatch, Audience<'a>);
type Matches<'a> = Vec<Match<'a>>;
type Rule<'a> = (Field<'a>, Matches<'a>, Action);

/// The estimated memory of a match. It is doubled to allow for spare `Vec` capacity.
fn match_bytes(http: &RouteHttpMatch, audience: &Audience<'_>) -> usize {
    2 * (size_of::<RouteHttpMatch>() + size(http) + audience.bytes())
}

fn total_bytes(matches: &[Match<'_>]) -> usize {
    matches.iter().map(|(http, audience)| match_bytes(http, audience)).sum()
}

/// The estimated memory of a route, excluding its match. The struct counts three times, because a `Vec` briefly needs that much while it
/// grows.
fn route_bytes(action: &Action) -> usize {
    3 * size_of::<Route<'_>>() + action.bytes()
}

/// Returns the total number of conditions in the matches, to estimate the cost of comparing them.
fn total_conditions(matches: &[Match<'_>]) -> usize {
    matches
        .iter()
        .map(|(http, audience)| 1 + http.header.len() + http.query_param.len() + audience.conditions())
        .sum()
}

/// Returns the root VirtualService's matches that cover a match of its delegate.
fn enclosing<'m, 'a>(outer: &'m [Match<'a>], (inner, audience): &Match<'a>) -> Vec<&'m Match<'a>> {
    let has_path = [&inner.path_exact, &inner.path_prefix, &inner.path_regex].iter().any(|p| !p.is_empty());
    let encloses = |(outer, wider): &&Match<'a>| {
        (!has_path || covers_path(outer, inner))
            && has_intersection(outer, inner)
            && !audience.contradicts(wider)
    };
    outer.iter().filter(encloses).collect()
}

/// Intersects the matches of a delegate VirtualService with those of its root. `outer` holds the root's matches twice: for rules that
/// forward requests, then for rules that reject them.
///
/// The pairs are counted first, so that nothing is built if the result would exceed the memory budget.
fn join<'a>(root: &Field<'a>, outer: &[Matches<'a>; 2], rules: Vec<Rule<'a>>) -> Vec<Rule<'a>> {
    let (mut paired, mut least_bytes) = (Vec::new(), 0_usize);
    for (rule, matches, action) in rules {
        let (mut pairs, route_bytes) = (Vec::new(), route_bytes(&action));
        for inner in matches {
            let within = enclosing(&outer[usize::from(action.blocks())], &inner);
            let bytes = route_bytes + match_bytes(&inner.0, &inner.1);
            least_bytes = least_bytes.saturating_add(within.len().saturating_mul(bytes));
            if !root.object.has_room(least_bytes) {
                return Vec::new();
            }
            match within.is_empty() {
                true => rule
                    .get("match")
                    .ignored(format!("a match lies outside those of {}", root.object.title())),
                false => pairs.push((inner, within)),
            }
        }
        paired.push((rule, pairs, action));
    }
    let mut out = Vec::new();
    for (rule, pairs, action) in paired {
        let mut joined = Vec::new();
        for ((inner, audience), within) in pairs {
            let both = within
                .into_iter()
                .filter_map(|(outer, wider)| Some((intersection(outer, &inner)?, audience.within(wider)?)));
            joined.extend(
                both.take_while(|(http, audience)| root.object.reserve(1, match_bytes(http, audience))),
            );
        }
        out.push((rule, joined, action));
    }
    out
}

fn rule_matches<'a>(rule: &Field<'a>, blocks: bool) -> Matches<'a> {
    let total = std::cell::Cell::new(0);
    let has_room = |http: &RouteHttpMatch, audience: &Audience<'a>| {
        let bytes = match_bytes(http, audience);
        total.set(total.get() + bytes);
        rule.object.work(1, bytes / 32) && rule.object.has_room(total.get())
    };
    matches_of(rule, "match", blocks, |item| {
        item.get("statPrefix")
            .present()
            .iter()
            .for_each(|f| f.ignored("routes have no statistics of their own"));
        let audience = Audience::read(item, blocks);
        let alternatives = request_matches(item).into_iter();
        alternatives
            .take_while(|http| has_room(http, &audience))
            .map(|http| (http, audience.clone()))
            .collect()
    })
}

impl<'a> Converter<'_, 'a> {
    /// Returns the routes of a VirtualService in order, with delegates inlined.
    pub(super) fn http_routes(&mut self, spec: &Field<'a>) -> Vec<(Route<'a>, Audience<'a>)> {
        let (mut out, mut number) = (Vec::new(), 0);
        for rule in spec.get("http").items() {
            rule.get("name").skip();
            let own = match rule.get("delegate").present() {
                Some(reference) => self.delegated(&rule, &reference),
                None => {
                    let action = self.action(&rule, None);
                    vec![(rule.clone(), rule_matches(&rule, action.blocks()), action)]
                }
            };
            for (field, matches, action) in own {
                number += 1;
                let route_bytes = route_bytes(&action);
                for (mut http, audience) in matches {
                    if !spec.object.reserve(1, route_bytes + match_bytes(&http, &audience)) {
                        return out;
                    }
                    let mut action = action.clone();
                    fit_rewrite(&mut http, &mut action);
                    out.push((Route::new(&field, number, http, action), audience));
                }
            }
        }
        out
    }

    fn delegated(&mut self, root: &Field<'a>, reference: &Field<'a>) -> Vec<Rule<'a>> {
        let here = root.object.namespace.as_str();
        let name = Name::new(reference.get("namespace").str().unwrap_or(here), &reference.get("name").text());
        let Some(delegate) = self.cx.object(NETWORKING, "VirtualService", &name) else {
            reference.lost(format!("{name} is not in the input, so its requests get 503"));
            return vec![(root.clone(), rule_matches(root, true), Action::status(503))];
        };
        let has_hosts = !delegate.spec().get("hosts").items().is_empty();
        if has_hosts || exported_to(delegate).is_some_and(|namespaces| !namespaces.contains(&here)) {
            root.ignored(format!("{name} has hosts or is not exported here, so it cannot be a delegate"));
            return Vec::new();
        }
        // Cache the converted matches of the root VirtualService's route. There are two variants, for delegate rules that forward requests
        // and for those that reject them.
        let mut outer = [None, None];
        let (mut rules, mut held) = (Vec::new(), 0);
        for rule in delegate.spec().get("http").items() {
            rule.get("name").skip();
            let action = self.action(&rule, Some(root));
            let (_, outer_conditions) = outer[usize::from(action.blocks())].get_or_insert_with(|| {
                let matches = rule_matches(root, action.blocks());
                held += total_bytes(&matches);
                let conditions = total_conditions(&matches);
                (matches, conditions)
            });
            let inner = rule_matches(&rule, action.blocks());
            held += total_bytes(&inner);
            let comparisons = outer_conditions.saturating_mul(total_conditions(&inner));
            if !(root.object.reserve(1, action.bytes())
                && root.object.work(comparisons, LOOKUP_STEPS)
                && root.object.has_room(held))
            {
                return Vec::new();
            }
            rules.push((rule, inner, action));
        }
        join(root, &outer.map(|read| read.map(|(matches, _)| matches).unwrap_or_default()), rules)
    }

    /// Reads a rule's action. Unset settings are inherited from the delegating rule `root`, if any.
    fn action(&mut self, rule: &Field<'a>, root: Option<&Field<'a>>) -> Action {
        let setting = |key: &str| match (rule.get(key), root.map(|root| root.get(key))) {
            (own, Some(inherited)) if !own.exists() => inherited,
            (own, inherited) => {
                inherited.iter().for_each(Field::skip);
                own
            }
        };
        let mut action = Action::default();
        if let Some(field) = rule.get("redirect").present() {
            action.settings.policy.redirect = Some(redirect(&field));
            action.derived_port = derived_port(&field.get("derivePort"));
        } else if let Some(field) = rule.get("directResponse").present() {
            action.settings.policy.direct_response = Some(direct_response(&field));
        } else if let Some(backends) = self.backends(&rule.get("route"), true) {
            action = Action::forward(backends);
        } else {
            rule.differs("it has no destination in the mesh, so its requests get 503");
            action = Action::status(503);
        }
        let (headers, out) = (setting("headers"), &mut action.settings);
        out.response_headers = header_changes(&headers.get("response"));
        out.policy.fault = fault(&setting("fault"));
        if action.backends.is_empty() {
            let moot = [setting("timeout"), setting("retries"), headers.get("request")];
            moot.iter().filter(|f| f.exists()).for_each(|f| f.ignored("the request is not forwarded"));
            return action;
        }
        out.request_headers = header_changes(&headers.get("request"));
        if let Some(timeout) = setting("timeout").duration().filter(|timeout| timeout.0 > 0) {
            out.request_timeout = timeout;
        }
        setting("retries").present().iter().for_each(|field| retries(field, out));
        out.policy.cors = setting("corsPolicy").present().and_then(|field| cors(&field));
        let rewrite = setting("rewrite");
        out.policy.host_rewrite = rewrite.get("authority").text();
        match rewrite.get("uriRegexRewrite").present() {
            Some(regex) => {
                let (pattern, substitution) = (regex.get("match").text(), regex.get("rewrite").text());
                out.policy.path_regex_rewrite =
                    Some(RegexRewrite { pattern, substitution, ..Default::default() });
            }
            None => out.prefix_rewrite = rewrite.get("uri").text(),
        }
        let legacy = decimal(&setting("mirrorPercent"), 100.0);
        let mut mirrors = vec![(setting("mirror"), percent(&setting("mirrorPercentage")).or(legacy))];
        let listed = setting("mirrors").items();
        mirrors.extend(listed.iter().map(|item| (item.get("destination"), percent(&item.get("percentage")))));
        for (destination, percent) in mirrors.into_iter().filter(|(destination, _)| destination.exists()) {
            let mirror = self.backend(&destination).map(Backend::mirror);
            out.policy.mirrors.extend(mirror.map(|mirror| Mirror { percent, ..mirror }));
        }
        action.hoist_headers();
        if let Some(headers) = &mut action.settings.request_headers {
            let is_host = |name: &&Str| name.eq_ignore_ascii_case("host") || *name == ":authority";
            let name = headers.set.keys().find(is_host).cloned();
            if let Some(host) = name.and_then(|name| headers.set.remove(&name)) {
                action.settings.policy.host_rewrite = host;
            }
        }
        action.settings.request_headers.take_if(|headers| *headers == HeaderModifiers::default());
        action
    }

    /// Returns the weighted destinations of a route, or `None` if none can be converted.
    pub(super) fn backends(&mut self, list: &Field<'a>, http: bool) -> Option<Vec<Backend>> {
        let (mut out, mut weighted) = (Vec::new(), false);
        for item in list.items() {
            let weight = item.get("weight").u32().unwrap_or_default();
            weighted |= weight > 0;
            let Some(mut backend) = self.backend(&item.get("destination")) else { continue };
            if http {
                backend.request_headers = header_changes(&item.at("headers.request"));
                backend.response_headers = header_changes(&item.at("headers.response"));
            }
            list.object.reserve(1, backend.bytes());
            out.push(Backend { weight, ..backend });
        }
        if weighted {
            out.retain(|backend| backend.weight > 0);
        }
        (!out.is_empty()).then_some(out)
    }

    fn backend(&mut self, destination: &Field<'a>) -> Option<Backend> {
        let host = destination.get("host").str().unwrap_or_default();
        let Some(service) = self.service(host, &destination.object.namespace) else {
            destination.lost(format!("{host:?} is not a service of the mesh"));
            return None;
        };
        self.check_port(&service, &destination.at("port.number"));
        let backend = Backend::new(service, destination.get("subset").text());
        self.require_subset(&backend, &destination.get("subset"));
        Some(backend)
    }
}
