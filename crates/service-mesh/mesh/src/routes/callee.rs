//! What a service's router and the route defaults ask of its own proxy.
//!
//! Only the caller knows which route a request took, so it names the route's fault in a header. The callee injects no fault that its own
//! router lacks, whatever the header says.

use crate::plan::routes::callee_fault;
use proxy_plan::{Action, FAULT_HEADER, Fault, Filter, VirtualHost};
use service_config::View;
use std::{collections::BTreeSet, time::Duration};

/// The route policy of the proxy in front of a service.
pub(crate) struct Callee {
    faults: BTreeSet<Fault>,
    /// Zero if callers enforce the timeout, so that the proxy's default does not end a request here first.
    timeout: Option<Duration>,
    idle_timeout: Option<Duration>,
}

impl Callee {
    /// `view` has the entries of the service's chain.
    pub(crate) fn new(view: &View<'_>, service: &str) -> Self {
        let routes = view.router(service).into_iter().flat_map(|router| &router.routes);
        let defaults = view.proxy_defaults().and_then(|d| d.route_defaults.as_ref());
        Self {
            faults: routes.filter_map(|route| callee_fault(route.destination.as_ref()?)).collect(),
            timeout: defaults.filter(|d| d.request_timeout.0 != 0).map(|_| Duration::ZERO),
            idle_timeout: defaults.filter(|d| d.idle_timeout.0 != 0).map(|_| Duration::ZERO),
        }
    }

    /// A filter for each fault; they belong after authorization. They refer to faults by position, so that changing one leaves the
    /// listener as it is.
    pub(crate) fn filters(&self) -> impl Iterator<Item = Filter> {
        (0..).take(self.faults.len()).map(Filter::CalleeFault)
    }

    /// Completes the virtual host that leads to the application.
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
