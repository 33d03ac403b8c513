//! Preserves Istio's route order at an API gateway.
//!
//! Istio tries routes in order, while an API gateway tries the most specific match first. Where possible, extra matches make the two orders
//! agree. Otherwise every rule of the gateway gets a priority.
//! Extra matches are preferred because they also work with Gateway API objects and earlier releases.

use super::{
    Converter,
    gateway_route::{host_condition, http_match, path_of},
    route::{Route, are_disjoint, covers, intersection, path_start},
};
use crate::{
    budget::{ITEM_BYTES, LOOKUP_STEPS, size},
    gateway_api,
    names::Name,
    object::Object,
    validate::respond,
};
use mesh::Precedence;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Excluded, Unbounded},
};
use types::entry::{EntryKind, HttpMatch, HttpRule, RouteHttpMatch};

/// The maximum number of matches added to one route to preserve its order.
const ADDED_MATCHES_MAX: usize = 256;

/// The sort key for route matches from different objects. The most specific match sorts first, and object age only breaks ties.
pub(crate) type Specificity = Reverse<Precedence>;

/// A match's position in Istio's evaluation order. The smallest comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// The length of the wildcard host pattern, so that longer patterns sort first. Exact host names need no rank, because each has its own
    /// virtual host.
    pattern: Reverse<usize>,
    specificity: Specificity,
    /// The position of the Istio object that defines the match, with the oldest object first.
    object: usize,
    rule: usize,
}

impl Rank {
    pub fn new(pattern: usize, object: usize, route: &Route<'_>) -> Self {
        Self { pattern: Reverse(pattern), specificity: route.specificity, object, rule: route.number }
    }
}

/// An `http-route`, with the rank of each match of each rule.
pub(super) struct Ranked<'a> {
    pub name: Name,
    pub origin: &'a Object,
    pub gateways: BTreeSet<usize>,
    pub ranks: Vec<Vec<Rank>>,
}

/// The matches of one port and host, keyed by lowercase path prefix.
type Matches = BTreeMap<String, Vec<(RouteHttpMatch, Precedence, Rank)>>;

#[derive(Default)]
pub(crate) struct Order {
    /// Whether ordering by specificity alone would misroute some request.
    pub needs_priorities: bool,
    matches: BTreeMap<(u32, String), Matches>,
    /// For each (port, wildcard host pattern) that has routes, the index of a listener that serves it.
    patterns: BTreeMap<(u32, String), usize>,
}

fn precedence(route: &Route<'_>) -> Precedence {
    Precedence::of_entry(0, &http_match(&route.http))
}

/// The sort key by which an API gateway tries a route's matches: the most specific first, then by rule number.
fn gateway_order(route: &Route<'_>) -> impl Ord + use<> {
    (Reverse(precedence(route)), route.number)
}

/// Whether the route is a catch-all, which Istio moves behind the routes of other VirtualServices.
///
/// A route that rejects requests does not count if it matches everything only because its conditions could not be converted. It must keep
/// its position.
fn is_catch_all(route: &Route<'_>) -> bool {
    let http = &route.http;
    matches!(path_of(http), ("prefix", "/") | ("regex", ".*"))
        && http.methods.len() + http.header.len() + http.query_param.len() == 0
        && (!route.action.blocks() || route.field.get("match").is_converted())
}

/// Returns the route `earlier`, narrowed to the requests that `later` also matches.
fn overlap<'a>(earlier: &Route<'a>, later: &Route<'a>) -> Option<Route<'a>> {
    let mut out = Route { http: intersection(&earlier.http, &later.http)?, ..earlier.clone() };
    let (before, after) = (path_of(&earlier.http), path_of(&out.http));
    if before != after && !out.action.prefix_rewrite().is_empty() {
        let added = after.1.strip_prefix(before.1).filter(|_| after.0 != "regex")?;
        let rewrite = format!("{}{added}", out.action.prefix_rewrite());
        *out.action.prefix_rewrite() = rewrite.into();
    }
    (gateway_order(&out) <= gateway_order(later)).then_some(out)
}

/// Rewrites first-match routes to behave the same when the most specific match wins. If a later route would take requests from an earlier
/// route, the earlier route gets an extra match for the overlap. Returns `None` if a single match cannot express an overlap.
fn preserve_order<'a>(routes: &[Route<'a>]) -> Option<Vec<Route<'a>>> {
    let (mut out, mut added, mut weight) = (Vec::<(usize, Route<'_>, _)>::new(), 0, 0);
    for (position, route) in routes.iter().enumerate() {
        let mut pending = vec![(position, route.clone())];
        while let Some((position, route)) = pending.pop() {
            // Charge the import's work budget. This route is compared with each earlier route up to three times.
            if !route.field.object.work(weight, 3 * route.weight()) {
                return Some(Vec::new());
            }
            weight += route.weight();
            if out.iter().any(|(p, earlier, _)| *p < position && covers(&earlier.http, &route.http)) {
                continue;
            }
            let order = gateway_order(&route);
            for (p, earlier, _) in out.iter().filter(|(p, _, other)| *p < position && order < *other) {
                if are_disjoint(&earlier.http, &route.http) || earlier.action == route.action {
                    continue;
                }
                let both = overlap(earlier, &route).filter(|_| added < ADDED_MATCHES_MAX)?;
                if !both.reserve(2) {
                    return Some(Vec::new());
                }
                added += 1;
                pending.push((*p, both));
            }
            if !out.iter().any(|(_, other, _)| other.number == route.number && other.http == route.http) {
                out.push((position, route, order));
            }
        }
    }
    out.sort_by_key(|(position, route, _)| (route.number, *position));
    Some(out.into_iter().map(|(_, route, _)| route).collect())
}

impl Order {
    /// Converts one object's routes, where the first match wins, for an API gateway, where the most specific match wins.
    pub(super) fn arrange<'a>(&mut self, object: &Object, mut routes: Vec<Route<'a>>) -> Vec<Route<'a>> {
        if object.group == gateway_api::GROUP {
            routes.iter_mut().for_each(|route| route.specificity = gateway_api::precedence(route));
        } else {
            routes.truncate(routes.iter().position(is_catch_all).map_or(usize::MAX, |last| last + 1));
            for route in &mut routes {
                route.specificity =
                    Reverse(Precedence::of_entry((!is_catch_all(route)).into(), &HttpMatch::default()));
            }
        }
        preserve_order(&routes).unwrap_or_else(|| {
            self.needs_priorities = true;
            routes
        })
    }

    /// Records the routes that the object at `position` defines for one host. Sets `needs_priorities` if the gateway's most-specific-first
    /// order would then differ from Istio's order.
    pub(super) fn add(
        &mut self,
        (port, listener): (u32, usize),
        host: &str,
        position: usize,
        routes: &[Route<'_>],
    ) {
        if host.contains('*') {
            self.patterns.entry((port, host.to_owned())).or_insert(listener);
        }
        if self.needs_priorities {
            return;
        }
        let (seen, mut own) = (self.matches.entry((port, host.to_owned())).or_default(), Vec::new());
        for route in routes {
            let (object, start) = (route.field.object, path_start(&route.http).to_ascii_lowercase());
            let bytes = size_of::<RouteHttpMatch>() + size(&route.http) + host.len() + 4 * ITEM_BYTES;
            if !(object.reserve(1, bytes) && object.work(start.len() + 1, LOOKUP_STEPS)) {
                return;
            }
            let shorter = (0..=start.len()).filter_map(|end| seen.get(start.get(..end)?));
            let longer = seen.range::<str, _>((Excluded(start.as_str()), Unbounded));
            let longer = longer.take_while(|(other, _)| other.starts_with(&start)).map(|(_, found)| found);
            let mut rivals =
                shorter.chain(longer).flatten().take_while(|_| object.work(1, route.weight().pow(2)));
            let (precedence, rank) = (precedence(route), Rank::new(0, position, route));
            // Priorities are needed if two overlapping matches would be ordered differently than in Istio. That includes a tie, which the
            // gateway breaks by entry name.
            self.needs_priorities |= rivals.any(|(other, theirs, their_rank)| {
                their_rank.object != position
                    && precedence.cmp(theirs) != their_rank.cmp(&rank)
                    && !are_disjoint(other, &route.http)
            });
            own.push((start, (route.http.clone(), precedence, rank)));
        }
        own.into_iter().for_each(|(start, found)| seen.entry(start).or_default().push(found));
    }

    /// Returns each wildcard host pattern that lies within a broader pattern on the same port, with the index of its listener.
    fn nested(&self) -> Vec<(usize, String)> {
        let is_nested = |(port, pattern): &(u32, String)| {
            let mut wider =
                (2..=pattern.len()).filter_map(|start| Some(format!("*{}", pattern.get(start..)?)));
            wider.any(|wider| self.patterns.contains_key(&(*port, wider)))
        };
        let nested = self.patterns.iter().filter(|(key, _)| is_nested(key));
        nested.map(|((_, pattern), listener)| (*listener, pattern.clone())).collect()
    }
}

impl Converter<'_, '_> {
    /// Gives every route rule an explicit priority, on the gateways whose default match order would differ from Istio's.
    pub(super) fn write_priorities(&mut self) {
        for index in 0..self.gateways.len() {
            self.close_nested_patterns(index);
        }
        let mut ranked = std::mem::take(&mut self.ranked);
        ranked.retain(|route| route.gateways.iter().any(|&i| self.gateways[i].order.needs_priorities));
        let all: BTreeSet<Rank> =
            ranked.iter().flat_map(|route| route.ranks.iter().flatten()).copied().collect();
        let priorities: BTreeMap<Rank, i64> = all.into_iter().rev().zip(1..).collect();
        for Ranked { name, origin, gateways, ranks } in ranked {
            let rules = &mut self.cx.entries.http_route(&name, origin).rules;
            for (mut rule, ranks) in std::mem::take(rules).into_iter().zip(ranks) {
                let matches: Vec<_> = std::mem::take(&mut rule.matches).into_iter().zip(ranks).collect();
                for same in matches.chunk_by(|a, b| a.1 == b.1).take_while(|_| origin.reserve(1, size(&rule)))
                {
                    let matches = same.iter().map(|(m, _)| m.clone()).collect();
                    rules.push(HttpRule { matches, priority: priorities[&same[0].1], ..rule.clone() });
                }
            }
            if gateways.iter().any(|&i| self.gateways[i].closed) {
                origin
                    .spec()
                    .todo("its order depends on priorities: set RoutePriorities on the gateway's listeners");
            }
        }
    }

    /// Adds a 404 rule for each host pattern that a broader pattern covers. Istio tries only the routes of the longest matching pattern, so
    /// unmatched requests must not reach the broader one.
    fn close_nested_patterns(&mut self, index: usize) {
        let gateway = &mut self.gateways[index];
        let mut by_listener = BTreeMap::<usize, Vec<String>>::new();
        gateway
            .order
            .nested()
            .into_iter()
            .for_each(|(i, pattern)| by_listener.entry(i).or_default().push(pattern));
        gateway.order.needs_priorities |= !by_listener.is_empty();
        let (origin, own) = (gateway.origin, gateway.name.clone());
        for (listener, patterns) in by_listener {
            if !origin.reserve(patterns.len(), 2 * size_of::<HttpRule>()) {
                return;
            }
            let closing = |pattern: &String| {
                let http =
                    RouteHttpMatch { header: vec![host_condition(&[pattern])], ..RouteHttpMatch::default() };
                let mut rule = HttpRule { matches: vec![http_match(&http)], ..HttpRule::default() };
                *rule.filters.policy = respond(404);
                let pattern = Reverse(pattern.len());
                (
                    rule,
                    vec![Rank { pattern, specificity: Specificity::default(), object: usize::MAX, rule: 0 }],
                )
            };
            let (rules, ranks) = patterns.iter().map(closing).unzip();
            let name = self.unused_name(
                EntryKind::HttpRoute,
                &Name::new(&own.namespace, &format!("{}-unmatched", own.name)),
            );
            let parent = self.gateways[index].parent(Some(listener), &own.namespace);
            let entry = self.cx.entries.http_route(&name, origin);
            (entry.parents, entry.rules) = (vec![parent], rules);
            self.ranked.push(Ranked { name, origin, gateways: [index].into(), ranks });
        }
    }
}
