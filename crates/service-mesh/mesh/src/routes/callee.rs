//! The parts of a service's router and route defaults that the service's own proxy applies: injected faults and timeouts.
//!
//! Only the calling proxy knows which route a request matched, so it names the fault to inject in a header. That header can select only the
//! faults that the callee's own router defines.

use crate::plan::routes::callee_fault;
use proxy_plan::{Action, FAULT_HEADER, Fault, Filter, VirtualHost};
use service_config::View;
use std::{collections::BTreeSet, time::Duration};

/// The route policy that the destination's proxy applies to inbound requests.
pub(crate) struct Callee {
    faults: BTreeSet<Fault>,
    /// The request timeout. It is zero (disabled) if callers enforce their own timeout, so that this proxy's default timeout does not fire
    /// first.
    timeout: Option<Duration>,
    idle_timeout: Option<Duration>,
}

impl Callee {
    /// Collects the inbound route policy of `service`. `view` holds the config entries of its discovery chain.
    pub(crate) fn new(view: &View<'_>, service: &str) -> Self {
        let routes = view.router(service).into_iter().flat_map(|router| &router.routes);
        let defaults = view.proxy_defaults().and_then(|d| d.route_defaults.as_ref());
        Self {
            faults: routes.filter_map(|route| callee_fault(route.destination.as_ref()?)).collect(),
            timeout: defaults.filter(|d| d.request_timeout.0 != 0).map(|_| Duration::ZERO),
            idle_timeout: defaults.filter(|d| d.idle_timeout.0 != 0).map(|_| Duration::ZERO),
        }
    }

    /// Returns a filter per fault, to be placed after authorization. Filters refer to faults by index, so editing a fault does not
    /// change the listener.
    pub(crate) fn filters(&self) -> impl Iterator<Item = Filter> {
        (0..).take(self.faults.len()).map(Filter::CalleeFault)
    }

    /// Applies the policy to the application's virtual host.
    pub(crate) fn apply(&self, host: &mut VirtualHost) {
        host.callee_faults = self.faults.iter().copied().collect();
        if !self.faults.is_empty() {
            host.headers.request.remove.push(FAULT_HEADER.into());
        }
        for route in &mut host.routes {
            if let Action::Forward(forward) = &mut route.action {
                forward.timeout = forward.timeout.or(self.timeout);
                forward.idle_timeout = forward.idle_timeout.or(self.idle_timeout);
            }
        }
    }
}
