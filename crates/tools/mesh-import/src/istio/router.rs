//! Converts service-to-service routes to router, splitter and resolver entries.

use super::{
    Converter,
    route::{Action, Backend, Route, covers},
};
use crate::{
    budget::LOOKUP_STEPS,
    names::{Name, percentages},
    object::{Field, Object},
};
use types::entry::{self, EntryKind, Redirect, RouteDestination, RouteHttpMatch, RouteMatch, Split};

/// How calls to one service are routed.
#[allow(clippy::large_enum_variant, reason = "there is one per routed service")]
pub(crate) enum Router<'a> {
    Http {
        origin: &'a Object,
        routes: Vec<Route<'a>>,
        /// The protocol to assume if no Kubernetes Service declares one.
        protocol: &'static str,
        /// Whether the routes apply to every caller. If so, a request that matches none of them gets a 404.
        complete: bool,
    },
    Tcp(Field<'a>, Backend),
}

impl Route<'_> {
    fn matches_all(&self) -> bool {
        self.callers.is_empty() && covers(&self.http, &RouteHttpMatch::default())
    }
}

fn splits(backends: &[Backend], from: &Name) -> Vec<Split> {
    let weights: Vec<u32> = backends.iter().map(|backend| backend.weight).collect();
    let mut splits: Vec<Split> = Vec::new();
    for (backend, weight) in backends.iter().zip(percentages(&weights)) {
        let (service, namespace) = backend.service.relative_to(from);
        let split = Split {
            weight,
            service,
            namespace,
            service_subset: backend.subset.clone(),
            request_headers: backend.request_headers.clone(),
            response_headers: backend.response_headers.clone(),
            ..Split::default()
        };
        // A splitter may list each destination only once, so add up the weights of duplicates.
        match splits.iter_mut().find(|other| Split { weight, ..(**other).clone() } == split) {
            Some(other) => other.weight.0 += weight.0,
            None => splits.push(split),
        }
    }
    splits
}

impl<'a> Converter<'_, 'a> {
    pub(super) fn write_routers(&mut self) {
        let routers = std::mem::take(&mut self.routers);
        for (service, router) in &routers {
            let Router::Http { routes, .. } = router else { continue };
            for route in routes {
                let is_own_split = route.matches_all() && route.action.backends.len() > 1;
                let whole = route.action.backends.iter().filter(|backend| backend.subset.is_empty());
                let whole = whole.filter(|backend| !(is_own_split && backend.service == *service));
                self.reached_whole.extend(whole.map(|backend| backend.service.clone()));
            }
        }
        for (service, router) in routers {
            match router {
                Router::Http { origin, routes, protocol, complete } => {
                    let backends = routes.iter().flat_map(|route| &route.action.backends).map(|b| &b.service);
                    let protocol = self.http_protocol(backends).unwrap_or(protocol);
                    self.write_router(&service, origin, routes, protocol, complete);
                }
                Router::Tcp(field, backend) => self.write_redirect(&service, &field, backend),
            }
        }
    }

    fn write_router(
        &mut self,
        service: &Name,
        origin: &'a Object,
        routes: Vec<Route<'a>>,
        protocol: &'static str,
        complete: bool,
    ) {
        let protocol = self.settle_protocol(service, protocol, origin);
        if protocol == "tcp" {
            return origin
                .spec()
                .differs(format!("{service} has only TCP ports, so no HTTP route applies to it"));
        }
        self.cx.entries.router(service, origin).unmatched = if complete { 404 } else { 0 };
        for mut route in routes {
            // Charge the budget for comparing each split with all earlier splits.
            if !route.field.object.work(route.action.backends.len().pow(2), LOOKUP_STEPS) {
                break;
            }
            self.settle_route(&mut route, protocol);
            let (origin, last) = (route.field.object, route.matches_all());
            let destination = self.destination(service, &route, protocol);
            let http = Some(route.http).filter(|http| *http != RouteHttpMatch::default());
            let matches = Some(RouteMatch { http, callers: route.callers, ..Default::default() })
                .filter(|m| *m != RouteMatch::default());
            let router = self.cx.entries.router(service, origin);
            router.routes.push(entry::Route {
                matches,
                destination: Some(destination),
                ..Default::default()
            });
            if last {
                router.unmatched = 0;
                break;
            }
        }
    }

    fn destination(&mut self, service: &Name, route: &Route<'a>, protocol: &'static str) -> RouteDestination {
        let (Action { backends, settings, .. }, origin) = (&route.action, route.field.object);
        let mut out = settings.clone();
        for mirror in &mut out.policy.mirrors {
            (mirror.service, mirror.namespace) =
                Name::new(&mirror.namespace, &mirror.service).relative_to(service);
        }
        match &backends[..] {
            [] => {}
            [one] => {
                (out.service, out.namespace) = one.service.relative_to(service);
                out.service_subset = one.subset.clone();
            }
            _ if route.matches_all() && !self.reached_whole.contains(service) => {
                self.cx.entries.splitter(service, origin).splits = splits(backends, service);
            }
            _ => {
                // Prefer to route to a generated service that has a `service-splitter`. Weights inside the route itself would need a
                // Praetor-only field.
                let name = Name::new(&origin.namespace, &format!("{}-split-{}", origin.name, route.number));
                let shares = splits(backends, &name);
                let is_usable = match self.cx.entries.get(EntryKind::ServiceSplitter, &name) {
                    Some(entry::EntryBody::ServiceSplitter(existing)) => existing.splits == shares,
                    _ => self.unused_name(EntryKind::ServiceDefaults, &name) == name,
                };
                if is_usable {
                    self.cx.entries.defaults(&name, origin).protocol = protocol.into();
                    self.cx.entries.splitter(&name, origin).splits = shares;
                    (out.service, out.namespace) = name.relative_to(service);
                } else {
                    out.splits = splits(backends, service);
                }
            }
        }
        out
    }

    fn write_redirect(&mut self, service: &Name, field: &Field<'a>, backend: Backend) {
        if self.settle_protocol(service, "tcp", field.object) != "tcp" {
            return field.lost(format!("{service} speaks HTTP, so no TCP route applies to it"));
        }
        if backend.service == *service && backend.subset.is_empty() {
            return;
        }
        if self.reached_whole.contains(service) {
            field.differs(format!("it also applies to other routes that lead to {service}"));
        }
        let resolver = self.cx.entries.resolver(service, field.object);
        if backend.service == *service {
            resolver.default_subset = backend.subset;
        } else {
            // Drop this resolver's policy: the redirect target's policy applies instead, as in Istio.
            resolver.policy = None;
            let (target, namespace) = backend.service.relative_to(service);
            let redirect = Redirect {
                service: target,
                namespace,
                service_subset: backend.subset,
                ..Redirect::default()
            };
            resolver.redirect = Some(redirect);
        }
    }
}
