//! The services of a route that are outside the mesh.

use std::{collections::BTreeMap, net::Ipv6Addr};
use types::{
    Str,
    entry::{ConfigEntry, ExternalService, ServiceRef},
    names::fold,
};

/// The `ExternalServices` of a route, by lowercase name.
#[derive(Default)]
pub struct Externals<'a>(BTreeMap<Str, &'a ExternalService>);

impl<'a> Externals<'a> {
    /// Indexes the external services of an `http-route` or `tcp-route`.
    pub fn of(route: &'a ConfigEntry) -> Self {
        Self(route.body.external_services().iter().map(|service| (fold(&service.name), service)).collect())
    }

    /// Looks up the external service that a backend or mirror refers to. A reference with a namespace always means a mesh service.
    pub fn get(&self, service: &ServiceRef) -> Option<&'a ExternalService> {
        self.0.get(&fold(service)).copied().filter(|_| !service.has_explicit_tenancy())
    }
}

/// Splits `HOST:PORT` or `[IPV6]:PORT`.
pub fn host_and_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let host = match host.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']').filter(|ip| ip.parse::<Ipv6Addr>().is_ok())?,
        None => Some(host).filter(|host| !host.contains(':'))?,
    };
    Some((host, port.parse().ok().filter(|port| *port != 0)?))
}
