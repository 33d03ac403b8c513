//! The `http` routes of a VirtualService.

mod fields;

use super::{
    Converter, NETWORKING, decimal, exported_to,
    route::{Action, Backend, Route, covers_path, intersection, matches_of},
    virtual_service::Audience,
};
use crate::{
    budget::{LOOKUP_STEPS, size},
    names::Name,
    object::Field,
};
use fields::{cors, direct_response, fault, header_changes, percent, redirect, request_matches, retries};
use types::{
    Str,
    entry::{HeaderModifiers, Mirror, RegexRewrite, RouteHttpMatch},
};

/// Most `withoutHeaders` with a value in one match. Each doubles the routes.
const INVERTED_HEADERS_MAX: usize = 4;

/// Fits a prefix rewrite to the match, because an entry allows one only with an exact path or a prefix.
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

type Matches<'a> = Vec<(RouteHttpMatch, Audience<'a>)>;

/// The estimated memory of a match, with the spare capacity of the lists in it and around it.
fn match_bytes(http: &RouteHttpMatch, audience: &Audience<'_>) -> usize {
    2 * (size_of::<RouteHttpMatch>() + size(http) + audience.bytes())
}

/// How many conditions of a match are compared with those of another.
fn conditions(http: &RouteHttpMatch, audience: &Audience<'_>) -> usize {
    1 + http.header.len() + http.query_param.len() + audience.conditions()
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
    /// The routes of a VirtualService in order, with its delegates written out.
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
                // While the list doubles, it needs three times its size.
                let route_bytes = 3 * size_of::<Route<'_>>() + action.bytes();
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

    fn delegated(
        &mut self,
        root: &Field<'a>,
        reference: &Field<'a>,
    ) -> Vec<(Field<'a>, Matches<'a>, Action)> {
        let here = root.object.namespace.as_str();
        let name = Name::new(reference.get("namespace").str().unwrap_or(here), &reference.get("name").text());
        let Some(delegate) = self.cx.object(NETWORKING, "VirtualService", &name) else {
            reference.lost(format!("{name} is not in the input, so its requests get 503"));
            return vec![(root.clone(), rule_matches(root, true), Action::status(503))];
        };
        let has_hosts = !delegate.spec().get("hosts").items().is_empty();
        if has_hosts || exported_to(delegate).is_some_and(|namespaces| !namespaces.contains(&here)) {
            root.ignored(format!("{name} has hosts or is not exported here, so it is no delegate"));
            return Vec::new();
        }
        let mut out = Vec::new();
        for rule in delegate.spec().get("http").items() {
            rule.get("name").skip();
            let action = self.action(&rule, Some(root));
            let (outer, mut joined) = (rule_matches(root, action.blocks()), Vec::new());
            let outer_bytes: usize = outer.iter().map(|(http, audience)| match_bytes(http, audience)).sum();
            let outer_conditions: usize = outer.iter().map(|(http, wider)| conditions(http, wider)).sum();
            root.object.reserve(1, action.bytes());
            for (inner, audience) in rule_matches(&rule, action.blocks()) {
                let bytes = match_bytes(&inner, &audience);
                let cost = outer_conditions.saturating_mul(conditions(&inner, &audience));
                if !(root.object.work(cost, LOOKUP_STEPS)
                    && root.object.has_room(outer_bytes + outer.len() * bytes))
                {
                    return out;
                }
                let has_path =
                    [&inner.path_exact, &inner.path_prefix, &inner.path_regex].iter().any(|p| !p.is_empty());
                let before = joined.len();
                let within = outer.iter().filter(|(outer, _)| !has_path || covers_path(outer, &inner));
                joined.extend(within.filter_map(|(outer, wider)| {
                    Some((intersection(outer, &inner)?, audience.within(wider)?))
                }));
                root.object.reserve(
                    1,
                    joined[before..].iter().map(|(http, audience)| match_bytes(http, audience)).sum(),
                );
                if joined.len() == before {
                    rule.get("match")
                        .ignored(format!("a match lies outside those of {}", root.object.title()));
                }
            }
            out.push((rule, joined, action));
        }
        out
    }

    /// The action of a rule. The rule that delegates to it, if any, supplies the settings that it lacks.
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

    /// The weighted destinations of a route; `None` if none is left.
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
