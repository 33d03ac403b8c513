//! HTTPS listeners that share a port but have different hostnames. The SNI selects a listener, and requests for another listener's
//! host get a 421.

use super::{Gateway, Port};
use crate::{http, resources::Resources, routes};
use proxy_plan::{Chain, Handler, Route, RouteTable, VirtualHost};
use std::collections::{BTreeMap, BTreeSet};
use types::{Str, names::fold};

/// The hostname patterns that match `host` (which may itself be a wildcard), most specific first.
pub(super) fn covering(host: &str) -> impl Iterator<Item = String> {
    let wildcards = host.match_indices('.').map(|(dot, _)| format!("*{}", &host[dot..]));
    [host.to_owned()].into_iter().chain(wildcards).chain(["*".to_owned()])
}

impl Port<'_> {
    /// Returns the hostnames of the port's listeners, including the empty hostname.
    pub(super) fn hostnames(&self) -> BTreeSet<Str> {
        self.merged.iter().map(|listener| fold(&listener.hostname)).collect()
    }
}

impl Gateway<'_> {
    /// Builds a filter chain per hostname. `table` holds the routes of the whole port. `handler` adds a route table to the resources and
    /// returns the HTTP handler that uses it.
    pub(super) fn chains_by_hostname(
        &self,
        out: &mut Resources,
        port: &Port<'_>,
        table: &RouteTable,
        misdirected: &Route,
        handler: &dyn Fn(&mut Resources, RouteTable) -> Handler,
    ) -> Result<Vec<Chain>, String> {
        let hostnames = port.hostnames();
        let mut chains = Vec::new();
        for hostname in &hostnames {
            let own_table = match hostname.as_str() {
                "" if hostnames.contains("*") => continue,
                "" => table.clone(),
                _ => RouteTable {
                    name: format!("{}:{hostname}", table.name).into(),
                    hosts: virtual_hosts(hostname, &hostnames, &table.hosts, misdirected),
                    access: table.access.clone(),
                    ..*table
                },
            };
            let listeners = port.merged.iter().copied().filter(|l| l.hostname.eq_ignore_ascii_case(hostname));
            let certificates = self.add_certificates(out, listeners)?;
            // Offering HTTP/2 is safe, because a client that reuses the connection for another listener's host gets a 421.
            let chain = self.terminating(port, certificates, handler(out, own_table), "http2");
            let server_name = Some(hostname).filter(|name| !matches!(name.as_str(), "" | "*"));
            chains.push(Chain { matches: http::server_names(server_name), ..chain });
        }
        Ok(chains)
    }
}

/// Selects from `all` the virtual hosts that belong to the listener with hostname `own`. Each virtual host in `all` must be named after its
/// domain.
fn virtual_hosts(
    own: &Str,
    hostnames: &BTreeSet<Str>,
    all: &[VirtualHost],
    misdirected: &Route,
) -> Vec<VirtualHost> {
    let by_domain: BTreeMap<&str, &VirtualHost> = all.iter().map(|host| (host.name.as_str(), host)).collect();
    let is_served = |host: &&VirtualHost| {
        let listener = covering(&host.name).find(|pattern| hostnames.contains(pattern.as_str()));
        listener.is_none_or(|hostname| hostname == *own)
    };
    let mut hosts: Vec<_> = all.iter().filter(is_served).cloned().collect();
    if !by_domain.contains_key(own.as_str()) {
        // Add a virtual host for the listener's own hostname. Otherwise its requests would match a wildcard virtual host that returns 421.
        let wider = covering(own).find_map(|pattern| by_domain.get(pattern.as_str()));
        let routes = wider.map(|host| host.routes.clone()).unwrap_or_default();
        hosts.push(VirtualHost { domains: vec![own.clone()], ..routes::any_host(own, routes) });
    }
    let domains: Vec<_> =
        hostnames.iter().filter(|other| !other.is_empty() && *other != own).cloned().collect();
    if !domains.is_empty() {
        hosts.push(VirtualHost { domains, ..routes::any_host("_misdirected", vec![misdirected.clone()]) });
    }
    hosts
}
