//! Evaluates `Match.Callers` against a proxy.

use crate::input::{Inputs, Proxy, health};
use service_config::View;
use types::{
    Str, Tenancy,
    entry::RouteCaller,
    names::fold,
    query::{QueryResult, ServiceLookup},
    record::{NodeService, ServiceKind},
};

/// The calling proxy for which routes are built: a sidecar or an ingress gateway.
#[derive(Clone, Copy)]
pub(crate) struct Caller<'a> {
    pub(crate) inputs: &'a Inputs<'a>,
    /// The proxy's registration.
    pub(crate) instance: &'a NodeService,
    pub(crate) proxy: &'a Proxy,
}

/// Whether `wanted`, an item of a route's `Callers`, names a service, whatever it asks of the instance. `owner` is the router's tenancy.
pub fn names_service(wanted: &RouteCaller, owner: &Tenancy, tenancy: &Tenancy, service: &str) -> bool {
    let fits = |wanted: &str, own: &str| wanted.is_empty() || fold(wanted) == fold(own);
    tenancy.partition() == owner.partition()
        && fits(&wanted.namespace, tenancy.namespace())
        && fits(&wanted.name, service)
}

impl Caller<'_> {
    /// Whether this proxy matches `wanted`, an item of a route's `Callers`. `owner` is the service-router's tenancy.
    pub(super) fn is(&self, wanted: &RouteCaller, owner: &Tenancy) -> bool {
        let tenancy = &self.instance.tenancy;
        let (service, lookup) = match &self.instance.proxy {
            Some(proxy) if self.instance.kind == ServiceKind::ConnectProxy => {
                (&proxy.destination_service_name, ServiceLookup::Connect)
            }
            _ => (&self.instance.service.0, ServiceLookup::Plain),
        };
        names_service(wanted, owner, tenancy, service)
            && wanted
                .meta
                .iter()
                .all(|(key, value)| self.instance.meta.as_ref().and_then(|meta| meta.get(key)) == Some(value))
            && (wanted.subset.is_empty() || self.is_in(service, lookup, &wanted.subset) == Some(true))
    }

    /// Whether the calling instance is in the service-resolver `subset`, ignoring health; `None` if there is no such subset.
    fn is_in(&self, service: &Str, lookup: ServiceLookup, subset: &Str) -> Option<bool> {
        let tenancy = &self.instance.tenancy;
        let chain = self.inputs.chain_parts(tenancy, service)?;
        let QueryResult::Chain(parts) = &*chain else { return None };
        let filter = &View::new(&parts.entries, tenancy).resolver(service)?.subsets.get(subset)?.filter;
        let query = health(tenancy, service, lookup);
        let found = self.inputs.read_in(None, query, filter)?;
        let QueryResult::ServiceHealth(rows) = &*found else { return None };
        Some(rows.iter().any(|row| {
            row.service.id == self.instance.id && fold(&row.node.name.0) == fold(&self.proxy.node.0)
        }))
    }
}
