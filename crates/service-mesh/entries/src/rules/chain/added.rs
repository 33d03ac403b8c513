//! The fields of a service-router that Consul lacks.

use super::check_splits;
use crate::{
    proxy::{
        headers::is_host_rewrite,
        route_policy::{Context, check_policy, status},
    },
    refusal::{Checked, ensure},
    rules::patterns::entry_budget,
};
use types::{
    entry::{RouteCaller, RouteDestination, ServiceRouter},
    names::fold,
};

/// Maximum routes per router that inject a fault at the callee. Each adds a filter to the callee's listener.
const CALLEE_FAULTS_MAX: usize = 16;

pub(super) fn check(name: &str, router: &ServiceRouter) -> Checked {
    if router.unmatched != 0 {
        status("Unmatched", router.unmatched)?;
    }
    let (mut budget, mut callee_faults) = (entry_budget(), 0);
    for (i, route) in router.routes.iter().enumerate() {
        for (j, caller) in route.matches.iter().flat_map(|m| &m.callers).enumerate() {
            check_caller(caller).map_err(|why| format!("Routes[{i}].Match.Callers[{j}]{why}"))?;
        }
        let Some(to) = &route.destination else { continue };
        let at = format!("Routes[{i}].Destination");
        let is_named =
            [&to.service, &to.service_subset, &to.namespace, &to.partition].iter().any(|n| !n.is_empty());
        if !to.splits.is_empty() {
            ensure(!is_named, || {
                format!("{at}.Splits cannot be combined with Service, ServiceSubset, Namespace or Partition")
            })?;
            check_splits(name, &to.splits).map_err(|why| format!("{at}.Splits: {why}"))?;
        }
        let headers = to.splits.iter().flat_map(|s| &s.request_headers).chain(&to.request_headers);
        let sets_host = headers.flat_map(|h| &h.set).any(|(k, v)| is_host_rewrite(k, v));
        ensure(!sets_host || to.policy.host_rewrite.is_empty(), || {
            format!("{at}.HostRewrite cannot be combined with Host in RequestHeaders")
        })?;
        check_policy(&at, &to.policy, context(name, to), &mut budget)?;
        callee_faults += usize::from(to.policy.fault.as_ref().is_some_and(|fault| fault.at == "callee"));
        ensure(callee_faults <= CALLEE_FAULTS_MAX, || {
            format!("{at}.Fault: more than {CALLEE_FAULTS_MAX} routes have a fault at the callee")
        })?;
    }
    Ok(())
}

fn context(name: &str, to: &RouteDestination) -> Context {
    // Compare only the service names, not their namespaces, because the API request may still override the entry's namespace. A route that
    // turns out to cross namespaces is reported when proxies are configured.
    let is_own = |service: &str| service.is_empty() || fold(service) == fold(name);
    let stays_in_service = is_own(&to.service) && to.splits.iter().all(|s| is_own(&s.service));
    Context { stays_in_service, ..Context::of(to) }
}

fn check_caller(caller: &RouteCaller) -> Result<(), &'static str> {
    if *caller == RouteCaller::default() {
        return Err(" needs Name, Namespace, Subset or Meta");
    }
    if [&caller.name, &caller.namespace, &caller.subset].iter().any(|name| name.contains('*')) {
        return Err(" cannot contain a wildcard; an unset field matches any caller");
    }
    if caller.meta.keys().any(|key| key.is_empty()) { Err(".Meta has an empty key") } else { Ok(()) }
}
