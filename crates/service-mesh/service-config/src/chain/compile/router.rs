//! Compiles a chain's router: the destinations and mirrors of each route.

use super::{Compiler, TargetRef};
use crate::chain::{CompiledSplit, Node, Routed};
use types::{
    Str,
    entry::{DirectResponse, Route, RouteDestination, RouteHttpMatch, RouteMatch, ServiceRouter, Split},
};

impl Compiler<'_, '_> {
    /// Adds the router and all nodes behind it, and returns its key.
    pub(super) fn route(&mut self, router: &ServiceRouter) -> Result<Str, String> {
        self.require_http()?;
        let (here, own) = (self.view.tenancy(), self.request.service);
        let mut out = Vec::with_capacity(router.routes.len() + 1);
        for (i, route) in router.routes.iter().enumerate() {
            let (mut next, mut splits) = (Str::default(), Vec::new());
            for (to, split) in self.destinations(route) {
                next = match to.subset.is_empty() {
                    true => self.split_or_resolve(&to.owner, &to.service, &mut Vec::new())?,
                    false => self.resolve(to)?,
                };
                splits.extend(split.map(|s| CompiledSplit {
                    split: s.clone(),
                    weight: s.weight,
                    next: next.clone(),
                }));
            }
            if !splits.is_empty() {
                next = format!("{}/routes/{i}", Self::key("splitter", here, own)).into();
                self.nodes.insert(next.clone(), Node::Splitter { splits, load_balancer: None });
            }
            let mirrors =
                self.mirrors(route).into_iter().map(|to| self.resolve(to)).collect::<Result<_, _>>()?;
            out.push(Routed { route: route.clone(), next, mirrors });
        }
        // Compile the service's own splitter or resolver even if the router's `Unmatched` setting bypasses it, because other chains can
        // still target it.
        let service = self.split_or_resolve(here, own, &mut Vec::new())?;
        let next = if router.unmatched == 0 { service } else { Str::default() };
        out.push(Routed { route: self.catch_all(router.unmatched), next, mirrors: Vec::new() });
        let key = Self::key("router", here, own);
        self.nodes.insert(key.clone(), Node::Router(out));
        Ok(key)
    }

    /// Returns a route's destinations. A route has one per split, one if it has no splits, and none if the proxy responds itself. A
    /// destination's own splitter applies unless the destination names a subset.
    pub(super) fn destinations<'r>(&self, route: &'r Route) -> Vec<(TargetRef, Option<&'r Split>)> {
        let Some(to) = &route.destination else { return vec![(self.named("", "", "", ""), None)] };
        if to.policy.redirect.is_some() || to.policy.direct_response.is_some() {
            return Vec::new();
        }
        if to.splits.is_empty() {
            return vec![(self.named(&to.service, &to.service_subset, &to.namespace, &to.partition), None)];
        }
        let target_ref = |s: &Split| self.named(&s.service, &s.service_subset, &s.namespace, &s.partition);
        to.splits.iter().map(|split| (target_ref(split), Some(split))).collect()
    }

    /// The mirrors of a route. Envoy mirrors to one cluster, so splitters do not apply.
    pub(super) fn mirrors(&self, route: &Route) -> Vec<TargetRef> {
        let mirrors = route.destination.iter().flat_map(|to| &to.policy.mirrors);
        mirrors.map(|m| self.named(&m.service, &m.service_subset, &m.namespace, &m.partition)).collect()
    }

    /// Builds a target reference from a route. Empty fields default to the router's own.
    fn named(&self, service: &str, subset: &str, namespace: &str, partition: &str) -> TargetRef {
        let service = if service.is_empty() { self.request.service } else { service };
        self.target_ref(&self.view.owner(self.view.tenancy(), namespace, partition), service, subset)
    }

    /// The route for requests that match no other.
    fn catch_all(&self, unmatched: u32) -> Route {
        let mut to = RouteDestination::default();
        if unmatched == 0 {
            to.service = Str::new(self.request.service);
            to.namespace = Str::new(self.view.tenancy().namespace());
            to.partition = Str::new(self.view.tenancy().partition());
        } else {
            to.policy.direct_response =
                Some(DirectResponse { status: unmatched, body: Str::default(), unknown: Default::default() });
        }
        let http = RouteHttpMatch { path_prefix: Str::new_static("/"), ..RouteHttpMatch::default() };
        Route {
            matches: Some(RouteMatch { http: Some(http), callers: Vec::new(), unknown: Default::default() }),
            destination: Some(to),
            unknown: Default::default(),
        }
    }
}
