//! The routes and certificates that an API gateway may use, across the namespaces of its partition.

use crate::input::{Inputs, entry_rows};
use service_config::api_gateway::{FILES, INLINE, is_accepted};
use std::{collections::BTreeSet, sync::Arc};
use types::{
    Str, Tenancy,
    entry::{Certificate, ConfigEntry, EntryBody, EntryKind, HttpRoute, TcpRoute},
    query::QueryResult,
};

const ROUTES: [EntryKind; 2] = [EntryKind::HttpRoute, EntryKind::TcpRoute];
const CERTIFICATES: [EntryKind; 2] = [EntryKind::InlineCertificate, EntryKind::FileSystemCertificate];

/// The route and certificate entries. Those in the gateway's namespace come first, and the rest are sorted by namespace and name.
pub(super) struct Referenced(Vec<Arc<ConfigEntry>>);

impl Referenced {
    /// Returns `None` until all entries are loaded. If a route were missing, its requests would match a broader route and bypass the
    /// missing route's access rules.
    pub(super) fn read(inputs: &Inputs<'_>, own: &Tenancy, gateway: &Str) -> Option<Self> {
        // Request all inputs before checking any, so that they load concurrently.
        let here = ROUTES.into_iter().chain(CERTIFICATES).map(|kind| inputs.entries(own, kind));
        let mut results: Vec<_> = here.collect();
        let entries =
            [EntryKind::ApiGateway, EntryKind::BoundApiGateway].map(|kind| inputs.entry(own, kind, gateway));
        let mut others = BTreeSet::new();
        for result in entries {
            let QueryResult::ConfigEntry(Some(found)) = result.as_deref()? else { continue };
            let (references, kinds): (Vec<_>, _) = match &found.body {
                EntryBody::ApiGateway(body) => {
                    let of_listeners = body.listeners.iter().flat_map(|l| &l.tls.certificates);
                    (of_listeners.chain(&body.backend_certificate).collect(), CERTIFICATES)
                }
                EntryBody::BoundApiGateway(body) => {
                    (body.listeners.iter().flat_map(|l| &l.routes).collect(), ROUTES)
                }
                _ => continue,
            };
            let owners = references.into_iter().map(|r| r.owner(own)).filter(|owner| owner != own);
            others.extend(owners.flat_map(|owner| kinds.map(|kind| (owner.clone(), kind))));
        }
        results.extend(others.iter().map(|(owner, kind)| inputs.entries(owner, *kind)));
        let results = results.into_iter().collect::<Option<Vec<_>>>()?;
        Some(Self(results.iter().flat_map(|result| entry_rows(result)).cloned().collect()))
    }

    /// The HTTP routes, each with whether it is accepted.
    pub(super) fn http_routes(&self) -> impl Iterator<Item = (&ConfigEntry, &HttpRoute, bool)> {
        self.0.iter().filter_map(|entry| match &entry.body {
            EntryBody::HttpRoute(body) => Some((&**entry, &**body, is_accepted(&body.status))),
            _ => None,
        })
    }

    pub(super) fn tcp_routes(&self) -> impl Iterator<Item = (&ConfigEntry, &TcpRoute)> {
        self.0.iter().filter_map(|entry| match &entry.body {
            EntryBody::TcpRoute(body) if is_accepted(&body.status) => Some((&**entry, &**body)),
            _ => None,
        })
    }

    /// Looks up a certificate config entry by name. `kind` is [`INLINE`] or [`FILES`].
    pub(super) fn certificate(&self, owner: &Tenancy, kind: &str, name: &str) -> Option<&Certificate> {
        let name = types::names::fold(name);
        let mut named = self.0.iter().filter(|e| e.tenancy == *owner && types::names::fold(&e.name) == name);
        named.find_map(|entry| match (&entry.body, kind) {
            (EntryBody::InlineCertificate(body), INLINE)
            | (EntryBody::FileSystemCertificate(body), FILES) => Some(&**body),
            _ => None,
        })
    }
}
