//! The intermediate representation of routes, shared by the VirtualService and Gateway API converters.

use super::{Converter, gateway_order::Specificity};
use crate::{budget::size, names::Name, object::Field};
use std::collections::btree_map::Entry;
use types::{
    Str,
    entry::{
        Decimal, DirectResponse, HeaderMatch, HeaderModifiers, Mirror, RouteCaller, RouteDestination,
        RouteHttpMatch, Span, Subset,
    },
};

/// A service that a route sends traffic to.
#[derive(Clone, PartialEq)]
pub(crate) struct Backend {
    pub service: Name,
    pub subset: Str,
    pub weight: u32,
    pub request_headers: Option<HeaderModifiers>,
    pub response_headers: Option<HeaderModifiers>,
}

impl Backend {
    pub fn new(service: Name, subset: Str) -> Self {
        Self { service, subset, weight: 1, request_headers: None, response_headers: None }
    }

    /// The estimated memory use.
    pub fn bytes(&self) -> usize {
        let text = self.service.namespace.len() + self.service.name.len() + self.subset.len();
        size_of::<Self>() + text + size(&self.request_headers) + size(&self.response_headers)
    }

    /// Builds a mirror to this backend, with an explicit namespace.
    pub fn mirror(self) -> Mirror {
        let Name { namespace, name: service } = self.service;
        Mirror { service, namespace, service_subset: self.subset, ..Mirror::default() }
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum DerivedPort {
    ProtocolDefault,
    Request,
}

#[derive(Clone, Default, PartialEq)]
pub(crate) struct Action {
    /// The services to forward to. Empty if the proxy sends the response itself.
    pub backends: Vec<Backend>,
    /// The destination settings, without the service.
    pub settings: RouteDestination,
    /// The redirect's `derivePort` setting. It is resolved to a port later, once the listener or service is known.
    pub derived_port: Option<DerivedPort>,
}

impl Action {
    /// An action that forwards to `backends` with Istio's defaults: no timeout, and two retries.
    pub fn forward(backends: Vec<Backend>) -> Self {
        let retry_on = ["connect-failure", "refused-stream", "unavailable", "cancelled"];
        let settings = RouteDestination {
            request_timeout: Span(-1_000_000_000),
            num_retries: 2,
            retry_on: retry_on.map(Str::new_static).into(),
            ..RouteDestination::default()
        };
        Self { backends, settings, derived_port: None }
    }

    /// The estimated memory use.
    pub fn bytes(&self) -> usize {
        size(&self.settings) + self.backends.iter().map(Backend::bytes).sum::<usize>()
    }

    /// An action that sends a direct response with `status` and no body.
    pub fn status(status: u32) -> Self {
        let mut action = Self::default();
        action.settings.policy.direct_response =
            Some(DirectResponse { status, body: Str::default(), ..Default::default() });
        action
    }

    /// Whether the action keeps requests from reaching the backends. To fail closed, conversion may widen the match of such a route, but
    /// never narrow it.
    pub fn blocks(&self) -> bool {
        let abort = self.settings.policy.fault.as_ref().and_then(|fault| fault.abort.as_ref());
        self.backends.is_empty() || abort.is_some_and(|abort| abort.percent == Some(Decimal::HUNDRED))
    }

    /// The replacement of the matched prefix, in the forwarded path or in the redirect.
    pub fn prefix_rewrite(&mut self) -> &mut Str {
        match &mut self.settings.policy.redirect {
            Some(redirect) => &mut redirect.prefix_rewrite,
            None => &mut self.settings.prefix_rewrite,
        }
    }

    /// Replaces the whole path.
    pub fn rewrite_path(&mut self, path: &str) {
        let substitution = path.replace('\\', r"\\").into();
        let rewrite = types::entry::RegexRewrite {
            pattern: Str::new_static("^.*$"),
            substitution,
            ..Default::default()
        };
        self.settings.policy.path_regex_rewrite = Some(rewrite);
    }

    /// If the route has a single backend, moves that backend's header modifiers to the route. The route's own modifiers win on a conflict.
    pub fn hoist_headers(&mut self) {
        let [backend] = &mut self.backends[..] else { return };
        for (own, route) in [
            (backend.request_headers.take(), &mut self.settings.request_headers),
            (backend.response_headers.take(), &mut self.settings.response_headers),
        ] {
            let Some(mut all) = own else { continue };
            let outer = route.take().unwrap_or_default();
            all.add.retain(|name, _| !outer.remove.contains(name));
            all.set.retain(|name, _| !outer.remove.contains(name));
            all.add.extend(outer.add);
            all.set.extend(outer.set);
            all.remove.extend(outer.remove);
            *route = Some(all);
        }
    }
}

/// An HTTP route: one request match and the action taken for it.
#[derive(Clone)]
pub(crate) struct Route<'a> {
    /// The source rule.
    pub field: Field<'a>,
    /// The 1-based position of the source rule.
    pub number: usize,
    pub http: RouteHttpMatch,
    /// False if the exact path was expanded from a prefix match.
    pub is_exact: bool,
    /// The precedence of the match. Used only for gateway routes.
    pub specificity: Specificity,
    /// The callers that the route applies to. Empty means all callers.
    pub callers: Vec<RouteCaller>,
    pub action: Action,
}

impl<'a> Route<'a> {
    /// Charges the memory budget for `count` copies of the route. Returns false if the budget is exhausted.
    pub fn reserve(&self, count: usize) -> bool {
        let (object, own) = (self.field.object, size_of::<Self>() + self.field.path().len());
        object.work(1, 1)
            && object.reserve(count, own + size(&self.http) + size(&self.callers) + self.action.bytes())
    }

    /// The cost of comparing this route's match with one condition of another route, in steps of the import's work budget.
    pub fn weight(&self) -> usize {
        1 + self.http.header.len()
            + self.http.query_param.len()
            + path_start(&self.http).len() / 32
            + self.http.path_regex.len() / 8
    }

    /// A route for all callers.
    pub fn new(field: &Field<'a>, number: usize, http: RouteHttpMatch, action: Action) -> Self {
        let (field, specificity) = (field.clone(), Specificity::default());
        Self { field, number, http, is_exact: true, specificity, callers: Vec::new(), action }
    }
}

/// Converts each of a rule's matches with `read`. For a rule without matches, `read` is called once with an absent field. A match with an
/// unconvertible condition is dropped, unless the rule `blocks` requests.
pub(crate) fn matches_of<'a, T>(
    rule: &Field<'a>,
    key: &str,
    blocks: bool,
    read: impl Fn(&Field<'a>) -> Vec<T>,
) -> Vec<T> {
    let list = rule.get(key);
    let (items, mut out) = (list.items(), Vec::new());
    if items.is_empty() {
        let is_misspelt =
            |(other, _): &(&str, _)| *other != key && other.to_ascii_lowercase().starts_with("ma");
        if !blocks && (!list.is_converted() || rule.members().iter().any(is_misspelt)) {
            rule.differs("it is left out, because its matches cannot be read");
            return out;
        }
        return read(&rule.get(&format!("{key}[0]")));
    }
    for item in items {
        let alternatives = read(&item);
        match (item.is_converted() || alternatives.is_empty(), blocks) {
            (true, _) => {}
            (false, true) => {
                item.differs("it matches without the condition that is lost, so it stops more requests");
            }
            (false, false) => {
                item.differs("the match is left out, because one of its conditions is lost");
                continue;
            }
        }
        out.extend(alternatives);
    }
    out
}

pub(crate) fn is_standard_method(method: &str) -> bool {
    ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "CONNECT", "OPTIONS", "TRACE"].contains(&method)
}

pub(crate) fn require_method(http: &mut RouteHttpMatch, method: &str) {
    match is_standard_method(method) {
        true => http.methods = vec![method.into()],
        false => {
            http.header.push(HeaderMatch {
                name: ":method".into(),
                exact: method.into(),
                ..Default::default()
            });
        }
    }
}

fn has_any_path(m: &RouteHttpMatch) -> bool {
    m.path_exact.is_empty() && m.path_regex.is_empty() && matches!(m.path_prefix.as_str(), "" | "/")
}

/// Returns a literal prefix of every matching path.
pub(super) fn path_start(m: &RouteHttpMatch) -> &str {
    if m.path_regex.is_empty() {
        return if m.path_exact.is_empty() { &m.path_prefix } else { &m.path_exact };
    }
    let regex = m.path_regex.strip_prefix('^').unwrap_or(&m.path_regex);
    let end = regex.find(|c: char| !c.is_ascii_alphanumeric() && !"/-_".contains(c)).unwrap_or(regex.len());
    // `?`, `*` and `{` can make the preceding character optional, so exclude it from the literal prefix.
    let end = end.saturating_sub(usize::from(regex[end..].starts_with(['?', '*', '{'])));
    if regex.contains('|') { "" } else { &regex[..end] }
}

/// Whether every path that `inner` matches is known to match `outer`.
pub(crate) fn covers_path(outer: &RouteHttpMatch, inner: &RouteHttpMatch) -> bool {
    if has_any_path(outer) {
        true
    } else if inner.case_insensitive && !outer.case_insensitive {
        false
    } else if outer.path_prefix.is_empty() {
        outer.path_exact == inner.path_exact && outer.path_regex == inner.path_regex
    } else {
        path_start(inner).starts_with(outer.path_prefix.as_str())
    }
}

/// Whether every request that `inner` matches is known to match `outer`.
pub(crate) fn covers(outer: &RouteHttpMatch, inner: &RouteHttpMatch) -> bool {
    covers_path(outer, inner)
        && (outer.methods.is_empty() || outer.methods == inner.methods)
        && outer.header.iter().all(|header| inner.header.contains(header))
        && outer.query_param.iter().all(|parameter| inner.query_param.contains(parameter))
}

/// Whether no request can match both `a` and `b`.
pub(crate) fn are_disjoint(a: &RouteHttpMatch, b: &RouteHttpMatch) -> bool {
    let continues = |short: &RouteHttpMatch, long: &RouteHttpMatch| {
        let (start, text) = (path_start(short), path_start(long));
        let same = |head: &str| {
            head == start || ((a.case_insensitive || b.case_insensitive) && head.eq_ignore_ascii_case(start))
        };
        text.get(..start.len()).is_some_and(same)
            && (short.path_exact.is_empty() || text.len() == start.len())
    };
    let contradict = |x: &HeaderMatch, y: &HeaderMatch| {
        let is_exact = |h: &HeaderMatch| !h.invert && !h.exact.is_empty();
        x.name == y.name && is_exact(x) && is_exact(y) && x.exact != y.exact
    };
    !(continues(a, b) || continues(b, a))
        || (!a.methods.is_empty() && !b.methods.is_empty() && a.methods != b.methods)
        || a.header.iter().any(|x| b.header.iter().any(|y| contradict(x, y)))
}

pub(crate) fn has_intersection(a: &RouteHttpMatch, b: &RouteHttpMatch) -> bool {
    (covers_path(a, b) || covers_path(b, a)) && !are_disjoint(a, b)
}

/// Returns a match for the requests that match both `a` and `b`. `None` if they are disjoint or need more than one match.
pub(crate) fn intersection(a: &RouteHttpMatch, b: &RouteHttpMatch) -> Option<RouteHttpMatch> {
    if !has_intersection(a, b) {
        return None;
    }
    let (narrow, wide) = if covers_path(a, b) { (b, a) } else { (a, b) };
    let mut both = narrow.clone();
    both.header.extend(wide.header.iter().filter(|header| !narrow.header.contains(header)).cloned());
    both.query_param.extend(wide.query_param.iter().filter(|q| !narrow.query_param.contains(q)).cloned());
    if both.methods.is_empty() {
        both.methods.clone_from(&wide.methods);
    }
    Some(both)
}

impl<'a> Converter<'_, 'a> {
    /// Adds a note if a route names a port of a service that has several, because converted routes always go to the default port.
    pub fn check_port(&self, service: &Name, field: &Field<'a>) {
        let ports = self.cx.cluster.services.get(service).map_or(&[][..], |service| &service.ports);
        if field.u32().is_some() && ports.len() > 1 {
            field.differs(format!("{service} has several ports, and routes lead to its default port"));
        }
    }

    /// Ensures that the backend's subset exists. If no DestinationRule defines it, assumes that it selects by the label `version`.
    pub(super) fn require_subset(&mut self, backend: &Backend, field: &Field<'a>) {
        let Backend { service, subset, .. } = backend;
        if subset.is_empty() {
            return;
        }
        if let Entry::Vacant(slot) =
            self.cx.entries.resolver(service, field.object).subsets.entry(subset.clone())
        {
            let filter = crate::names::meta_filter(&[("version", subset.as_str())].into());
            slot.insert(Subset { filter, ..Subset::default() });
            if self.assumed_subsets.insert(service.clone()) {
                field.todo(format!("no DestinationRule defines {subset} of {service}; such a subset is taken to select by the label version"));
            }
        }
    }

    /// Returns the first protocol other than `tcp` that one of `services` is known to use.
    pub(super) fn http_protocol<'n>(
        &self,
        services: impl IntoIterator<Item = &'n Name>,
    ) -> Option<&'static str> {
        services.into_iter().filter_map(|service| self.protocol(service)).find(|protocol| *protocol != "tcp")
    }

    /// Sets `protocol` on all of a route's backends, because a discovery chain must use a single protocol. If a backend already has a
    /// different one, the route returns 503 instead.
    pub(super) fn settle_route(&mut self, route: &mut Route<'a>, protocol: &'static str) {
        let field = &route.field;
        let mut differs = |service: &Name| self.settle_protocol(service, protocol, field.object) != protocol;
        if let Some(other) = route.action.backends.iter().find(|backend| differs(&backend.service)) {
            field.lost(format!("{} does not speak {protocol}, so the route answers 503", other.service));
            route.action = Action::status(503);
        }
        route.action.settings.policy.mirrors.retain(|mirror| {
            let service = Name::new(&mirror.namespace, &mirror.service);
            let differs = differs(&service);
            if differs {
                field.lost(format!("{service} does not speak {protocol}, so it gets no mirrored requests"));
            }
            !differs
        });
    }

    /// Picks the highest-weighted backend, because a TCP route can have only one.
    pub fn tcp_backend(&mut self, backends: Vec<Backend>, field: &Field<'a>) -> Option<Backend> {
        let several = backends.len() > 1;
        let backend = backends.into_iter().rev().max_by_key(|backend| backend.weight)?;
        if self.settle_protocol(&backend.service, "tcp", field.object) != "tcp" {
            field.lost(format!("{} speaks HTTP, so a TCP route cannot lead to it", backend.service));
            return None;
        }
        if several {
            field.lost("TCP connections cannot be split; the destination with the largest weight gets all");
        }
        Some(backend)
    }
}
