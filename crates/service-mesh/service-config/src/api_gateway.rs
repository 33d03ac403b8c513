//! Binds routes to API gateway listeners, and computes their status conditions.
//!
//! Neither is stored. Both are derived from the current entries, for API reads and gateway configuration alike.

mod external;
mod jwt;
mod router;

pub use external::{Externals, host_and_port};
pub use jwt::{default_jwt, effective_jwt, override_jwt, providers, route_jwt};
pub use router::{backends, destination, matches, redirect_port, splitter};

use crate::view::{Entries, View, is_http};
use std::collections::{BTreeMap, BTreeSet};
use types::{
    Str, Tenancy,
    entry::{
        ApiGateway, ApiGatewayListener, BoundApiGateway, BoundListener, Condition, ConfigEntry, EntryBody,
        EntryKind, EntryStatus, HttpRule, ResourceReference, ServiceRef,
    },
    names::fold,
};

/// The entry kind of inline certificates.
pub const INLINE: &str = "inline-certificate";
/// The entry kind of certificates in files on the gateway's host.
pub const FILES: &str = "file-system-certificate";
const GATEWAY: &str = "api-gateway";

/// A placeholder for `LastTransitionTime`. Clients require that field, but transition times are not tracked.
const NO_TIME: &str = "0001-01-01T00:00:00Z";

/// Kinds of entries that have a status.
pub const WITH_STATUS: [EntryKind; 3] = [EntryKind::ApiGateway, EntryKind::HttpRoute, EntryKind::TcpRoute];
/// The entry kinds that bindings and statuses depend on.
pub const STATUS_INPUTS: [EntryKind; 10] = [
    EntryKind::ApiGateway,
    EntryKind::HttpRoute,
    EntryKind::TcpRoute,
    EntryKind::InlineCertificate,
    EntryKind::FileSystemCertificate,
    EntryKind::ServiceDefaults,
    EntryKind::ProxyDefaults,
    EntryKind::JwtProvider,
    EntryKind::ServiceRouter,
    EntryKind::ServiceSplitter,
];

/// Computes API gateway bindings and statuses for one namespace.
pub struct Bindings<'a> {
    entries: &'a dyn Entries,
    view: View<'a>,
    /// The routes of all namespaces of the partition.
    routes: Vec<Route<'a>>,
}

/// A mesh service that a listener's clients can reach through one bound route.
pub struct Exposed<'g> {
    /// The listener.
    pub listener: &'g ApiGatewayListener,
    /// The service, relative to the gateway's namespace.
    pub service: ServiceRef,
    /// The host or server names that lead to it; empty if any name does.
    pub hosts: Vec<String>,
}

/// The common view of an `http-route` or `tcp-route`.
struct Route<'a> {
    kind: EntryKind,
    tenancy: &'a Tenancy,
    name: &'a Str,
    parents: &'a [ResourceReference],
    hostnames: &'a [Str],
    server_names: &'a [Str],
    /// The route's mesh services, including mirrors.
    services: Vec<ServiceRef>,
    externals: Externals<'a>,
    /// Whether the route has any backend, or a rule that responds without one.
    has_target: bool,
    rules: &'a [HttpRule],
}

impl<'a> Route<'a> {
    fn of(entry: &'a ConfigEntry) -> Option<Self> {
        let (tenancy, name, kind) = (&entry.tenancy, &entry.name, entry.kind());
        let externals = Externals::of(entry);
        let in_mesh = |service: &ServiceRef| externals.get(service).is_none();
        match &entry.body {
            EntryBody::HttpRoute(b) => Some(Self {
                kind,
                tenancy,
                name,
                parents: &b.parents,
                hostnames: &b.hostnames,
                rules: &b.rules,
                server_names: &[],
                services: b.rules.iter().flat_map(backends).filter(in_mesh).collect(),
                has_target: b.rules.iter().any(|rule| rule.responds() || backends(rule).next().is_some()),
                externals,
            }),
            EntryBody::TcpRoute(b) => Some(Self {
                kind,
                tenancy,
                name,
                parents: &b.parents,
                hostnames: &[],
                rules: &[],
                server_names: &b.server_names,
                services: b.services.iter().map(|s| s.name.clone()).filter(in_mesh).collect(),
                has_target: !b.services.is_empty(),
                externals,
            }),
            _ => None,
        }
    }

    /// Returns the route's namespace relative to `from`: empty if they are the same.
    fn namespace_from(&self, from: &Tenancy) -> Str {
        Str::new(if self.tenancy == from { "" } else { self.tenancy.namespace() })
    }

    fn reference_from(&self, from: &Tenancy) -> ResourceReference {
        ResourceReference {
            namespace: self.namespace_from(from),
            ..reference(self.kind.as_str(), self.name, "")
        }
    }
}

fn reference(kind: &str, name: &Str, section: &str) -> ResourceReference {
    let (kind, section_name) = (Str::new(kind), Str::new(section));
    ResourceReference { kind, name: name.clone(), section_name, ..ResourceReference::default() }
}

/// Whether a route's `parents` refer to `listener` of `gateway`. `route` and `owner` are the tenancies of the route and the gateway.
pub fn is_attached(
    (route, parents): (&Tenancy, &[ResourceReference]),
    (owner, gateway): (&Tenancy, &str),
    listener: &ApiGatewayListener,
) -> bool {
    parents
        .iter()
        .any(|parent| refers_to_listener(parent, gateway, listener) && parent.owner(route) == *owner)
}

fn refers_to_listener(parent: &ResourceReference, gateway: &str, listener: &ApiGatewayListener) -> bool {
    let here = parent.section_name.is_empty() || parent.section_name == listener.name;
    matches!(parent.kind.as_str(), "" | GATEWAY) && parent.name.eq_ignore_ascii_case(gateway) && here
}

/// Returns the route's hostnames that match the listener's hostname; empty if none does. A route without hostnames gets the listener's
/// hostname, or else `*`.
pub fn hosts(listener: &str, route: &[Str]) -> Vec<String> {
    if route.is_empty() {
        return vec![if listener.is_empty() { "*" } else { listener }.to_lowercase()];
    }
    let fits = |host: &&Str| match listener {
        "" | "*" => true,
        _ => match listener.strip_prefix('*') {
            Some(end) => fold(host).ends_with(&*end.to_lowercase()),
            None => host.eq_ignore_ascii_case(listener),
        },
    };
    route.iter().filter(fits).map(|host| host.to_lowercase()).collect()
}

/// Returns the gateway with its `TLS` copied into the settings that each listener leaves out.
pub fn with_inherited_tls(gateway: &ApiGateway) -> ApiGateway {
    let mut out = gateway.clone();
    let Some(all) = &gateway.tls else { return out };
    let inherit = |own: &mut Str, from: &Str| {
        if own.is_empty() {
            own.clone_from(from);
        }
    };
    for tls in out.listeners.iter_mut().map(|l| &mut l.tls).filter(|tls| !tls.passthrough) {
        inherit(&mut tls.min_version, &all.min_version);
        inherit(&mut tls.max_version, &all.max_version);
        // TLS 1.3 has no choice of suites.
        if tls.cipher_suites.is_empty() && tls.min_version != "TLSv1_3" {
            tls.cipher_suites.clone_from(&all.cipher_suites);
        }
        let Some(sds) = &all.sds else { continue };
        if let Some(own) = &mut tls.sds {
            inherit(&mut own.cluster_name, &sds.cluster_name);
            inherit(&mut own.cert_resource, &sds.cert_resource);
        } else if tls.certificates.is_empty() && !sds.cert_resource.is_empty() {
            tls.sds = Some(sds.clone());
        }
    }
    out
}

/// Returns the lowercase server names that a `tcp-route` matches at a listener. `""` is the catch-all.
pub fn server_names(
    listener: &ApiGatewayListener,
    parents: &[ResourceReference],
    route: &[Str],
) -> Vec<String> {
    // A route with server names is assumed to want TLS passthrough.
    // It binds to a TLS-terminating listener only if it names that listener explicitly.
    let is_named = parents.iter().any(|parent| parent.section_name == listener.name);
    let reads_sni = listener.tls.passthrough || (is_named && !listener.tls.certificates.is_empty());
    match route {
        [] => vec![String::new()],
        _ if reads_sni => route.iter().map(|name| name.to_ascii_lowercase()).collect(),
        _ => Vec::new(),
    }
}

/// Whether a route's status has no `Accepted` condition that is false.
pub fn is_accepted(status: &EntryStatus) -> bool {
    !status.conditions.iter().any(|c| c.condition_type == "Accepted" && c.status == "False")
}

fn condition(kind: &str, holds: bool, reason: &str, message: &str, resource: ResourceReference) -> Condition {
    Condition {
        condition_type: Str::new(kind),
        status: Str::new_static(if holds { "True" } else { "False" }),
        reason: Str::new(reason),
        message: Str::new(message),
        resource,
        last_transition_time: Str::new_static(NO_TIME),
        unknown: Default::default(),
    }
}

impl<'a> Bindings<'a> {
    /// Creates the bindings for the view's namespace. `routes` are all routes of its partition, in order.
    pub fn new(
        entries: &'a dyn Entries,
        view: View<'a>,
        routes: impl IntoIterator<Item = &'a ConfigEntry>,
    ) -> Self {
        Self { entries, view, routes: routes.into_iter().filter_map(Route::of).collect() }
    }

    /// Computes the status of an entry whose kind is in [`WITH_STATUS`].
    pub fn status(&self, entry: &ConfigEntry) -> EntryStatus {
        let conditions = match &entry.body {
            EntryBody::ApiGateway(body) => self.gateway_conditions(&entry.name, body),
            _ => Route::of(entry)
                .map(|route| self.route_conditions(&route, &providers(entry)))
                .unwrap_or_default(),
        };
        EntryStatus { conditions, unknown: Default::default() }
    }

    /// Returns the routes and certificates bound to each of a gateway's listeners.
    pub fn bound(&self, name: &str, gateway: &ApiGateway) -> BoundApiGateway {
        let (mut out, mut seen) = (BoundApiGateway::default(), BTreeSet::new());
        let here = self.view.tenancy();
        for listener in &gateway.listeners {
            let usable = self.missing_certificate(here, listener).is_none();
            let bound =
                self.routes.iter().filter(|route| usable && self.binds(route, (here, name), listener));
            let mut routes = Vec::new();
            for route in bound {
                routes.push(route.reference_from(here));
                for service in &route.services {
                    let mut service = service.clone();
                    if service.namespace.is_empty() {
                        service.namespace = route.namespace_from(here);
                    }
                    let service = Str::from(service.to_string());
                    if seen.insert((service.clone(), route.kind, route.tenancy, route.name)) {
                        out.services.entry(service).or_default().push(route.reference_from(here));
                    }
                }
            }
            let certificates = if usable { listener.tls.certificates.clone() } else { Vec::new() };
            out.listeners.push(BoundListener {
                name: listener.name.clone(),
                routes,
                certificates,
                unknown: Default::default(),
            });
        }
        out
    }

    /// Returns the services behind each of a gateway's listeners. Mirrors are left out, because they answer no client.
    pub fn exposed<'g>(&self, name: &str, gateway: &'g ApiGateway) -> Vec<Exposed<'g>> {
        let (mut out, here) = (Vec::new(), self.view.tenancy());
        for listener in gateway.listeners.iter().filter(|l| self.missing_certificate(here, l).is_none()) {
            for route in self.routes.iter().filter(|route| self.binds(route, (here, name), listener)) {
                let is_http = route.kind == EntryKind::HttpRoute;
                let mut names = match is_http {
                    true => hosts(&listener.hostname, route.hostnames),
                    false => server_names(listener, route.parents, route.server_names),
                };
                if names.iter().any(|name| matches!(name.as_str(), "" | "*")) {
                    names.clear();
                }
                let targets = route.rules.iter().flat_map(|rule| &rule.services).map(|s| &s.name);
                let in_mesh = targets.filter(|service| route.externals.get(service).is_none());
                for mut service in in_mesh.chain(route.services.iter().filter(|_| !is_http)).cloned() {
                    if service.namespace.is_empty() {
                        service.namespace = route.namespace_from(here);
                    }
                    out.push(Exposed { listener, service, hosts: names.clone() });
                }
            }
        }
        out
    }

    /// Returns the name of the listener's first certificate that does not exist.
    fn missing_certificate<'l>(
        &self,
        gateway: &Tenancy,
        listener: &'l ApiGatewayListener,
    ) -> Option<&'l Str> {
        let kind = |text: &str| {
            if text == FILES { EntryKind::FileSystemCertificate } else { EntryKind::InlineCertificate }
        };
        let certificates = &listener.tls.certificates;
        certificates
            .iter()
            .find(|c| self.entries.entry(&c.owner(gateway), kind(&c.kind), &c.name).is_none())
            .map(|c| &c.name)
    }

    /// Returns an error message for the first JWT provider that is missing from the gateway's namespace and partition.
    fn missing_provider<'n>(
        &self,
        gateway: &Tenancy,
        mut names: impl Iterator<Item = &'n Str>,
    ) -> Option<String> {
        let name = names.find(|name| self.view.of(gateway).shared(EntryKind::JwtProvider, name).is_none())?;
        Some(format!("JWT provider {name:?} not found: its tokens are not accepted"))
    }

    /// Returns the condition reason and message if a route is invalid for every listener.
    fn rejection(&self, route: &Route<'_>) -> Option<(&'static str, &'static str)> {
        if !route.has_target {
            return Some(("NoUpstreamServicesTargeted", "route must target at least one upstream service"));
        }
        let protocol = |service: &ServiceRef| {
            crate::chain::protocol(&self.view.of(&service.owner(route.tenancy)), service)
        };
        let is_mixed = |rule: &HttpRule| {
            let in_mesh = backends(rule).filter(|service| route.externals.get(service).is_none());
            in_mesh.map(|service| protocol(&service)).collect::<BTreeSet<_>>().len() > 1
        };
        let text =
            if route.services.iter().any(|s| is_http(&protocol(s)) != (route.kind == EntryKind::HttpRoute)) {
                "route protocol does not match targeted service protocol"
            } else if route.rules.iter().any(is_mixed) {
                "services of one rule must have the same protocol"
            } else {
                return None;
            };
        Some(("InvalidDiscoveryChain", text))
    }

    fn binds(&self, route: &Route<'_>, gateway: (&Tenancy, &str), listener: &ApiGatewayListener) -> bool {
        let fits =
            if route.kind == EntryKind::HttpRoute { listener.is_http() } else { listener.protocol == "tcp" };
        fits && is_attached((route.tenancy, route.parents), gateway, listener)
            && !hosts(&listener.hostname, route.hostnames).is_empty()
            && !server_names(listener, route.parents, route.server_names).is_empty()
            && self.rejection(route).is_none()
    }

    /// Returns an SNI name that more than one route claims on this TCP listener. If the port has both a passthrough and a TLS-terminating
    /// listener, the routes of both count.
    fn contested_name(
        &self,
        name: &str,
        gateway: &ApiGateway,
        listener: &ApiGatewayListener,
    ) -> Option<String> {
        if listener.protocol != "tcp" {
            return None;
        }
        let names = |listener: &ApiGatewayListener| -> Vec<String> {
            let bound =
                self.routes.iter().filter(|route| self.binds(route, (self.view.tenancy(), name), listener));
            bound.flat_map(|route| server_names(listener, route.parents, route.server_names)).collect()
        };
        let has_other_mode = |other: &&ApiGatewayListener| {
            other.port == listener.port && other.tls.passthrough != listener.tls.passthrough
        };
        let mut taken: BTreeSet<_> =
            gateway.listeners.iter().filter(has_other_mode).flat_map(names).collect();
        names(listener).into_iter().find(|name| !taken.insert(name.clone()))
    }

    fn gateway_conditions(&self, name: &Str, gateway: &ApiGateway) -> Vec<Condition> {
        // Conditions are ordered by type, then by listener name.
        let listeners: BTreeMap<&Str, &ApiGatewayListener> =
            gateway.listeners.iter().map(|listener| (&listener.name, listener)).collect();
        let (no_resource, here) = (ResourceReference::default(), self.view.tenancy());
        let no_provider = |listener| self.missing_provider(here, jwt::of_listener(listener));
        let mut out =
            vec![if listeners.values().any(|listener| self.missing_certificate(here, listener).is_some()) {
                let text = "gateway references invalid certificates";
                condition("Accepted", false, "InvalidCertificates", text, no_resource)
            } else if listeners.values().copied().any(|listener| no_provider(listener).is_some()) {
                let text = "gateway references invalid JWT providers";
                condition("Accepted", false, "InvalidJWTProviders", text, no_resource)
            } else {
                condition("Accepted", true, "Accepted", "gateway is valid", no_resource)
            }];
        for (section, listener) in &listeners {
            let resource = reference(GATEWAY, name, section);
            out.push(match self.contested_name(name, gateway, listener) {
                Some(server_name) => {
                    let text = match listener.tls.passthrough || !server_name.is_empty() {
                        true => "several routes have the same server name, or none",
                        false => "TCP-based listeners currently only support binding a single route",
                    };
                    condition("Conflicted", true, "RouteConflict", text, resource)
                }
                None => {
                    condition("Conflicted", false, "NoConflict", "listener has no route conflicts", resource)
                }
            });
        }
        for (section, listener) in &listeners {
            let resource = reference(GATEWAY, name, section);
            out.push(match (self.missing_certificate(here, listener), no_provider(listener)) {
                (Some(certificate), _) => {
                    let text = format!("certificate {certificate:?} not found");
                    condition("ResolvedRefs", false, "InvalidCertificateRef", &text, resource)
                }
                (None, Some(text)) => {
                    condition("ResolvedRefs", false, "InvalidJWTProviderRef", &text, resource)
                }
                (None, None) => condition("ResolvedRefs", true, "ResolvedRefs", "resolved refs", resource),
            });
        }
        out
    }

    fn ignores_priorities(&self, route: &Route<'_>, parent: &ResourceReference) -> bool {
        let found = self.entries.entry(&parent.owner(route.tenancy), EntryKind::ApiGateway, &parent.name);
        let Some(EntryBody::ApiGateway(gateway)) = found.map(|entry| &entry.body) else { return false };
        let mut referenced = gateway.listeners.iter().filter(|l| refers_to_listener(parent, &parent.name, l));
        referenced.any(|listener| listener.is_http() && !listener.route_priorities)
    }

    fn route_conditions(&self, route: &Route<'_>, providers: &[&Str]) -> Vec<Condition> {
        let no_resource = ResourceReference::default();
        let rejection = self.rejection(route);
        let mut out = vec![match rejection {
            Some((reason, text)) => condition("Accepted", false, reason, text, no_resource),
            None => condition("Accepted", true, "Accepted", "route is valid", no_resource),
        }];
        for parent in route.parents {
            let (resource, owner) = (parent.clone(), parent.owner(route.tenancy));
            let found =
                self.entries.entry(&owner, EntryKind::ApiGateway, &parent.name).map(|e| (&e.name, &e.body));
            let Some((name, EntryBody::ApiGateway(gateway))) = found else {
                out.push(condition("Bound", false, "GatewayNotFound", "gateway was not found", resource));
                continue;
            };
            let referenced = |l: &&ApiGatewayListener| refers_to_listener(parent, name, l);
            let listeners: Vec<_> = gateway.listeners.iter().filter(referenced).collect();
            let why = match &listeners[..] {
                _ if rejection.is_some() => "route has not been accepted".to_owned(),
                [] => format!("there is no listener {:?}", parent.section_name),
                all if all
                    .iter()
                    .any(|l| self.missing_certificate(&owner, l).is_none() && self.binds(route, (&owner, name), l)) =>
                {
                    out.push(condition("Bound", true, "Bound", "successfully bound route", resource));
                    continue;
                }
                all if all.iter().any(|l| self.missing_certificate(&owner, l).is_some()) => {
                    "a certificate of the listener is missing".to_owned()
                }
                _ if !route.server_names.is_empty() => {
                    "ServerNames needs a listener with TLS.Passthrough, or the SectionName of one with certificates".to_owned()
                }
                _ => "no listener has the protocol and a hostname of the route".to_owned(),
            };
            let text = format!("failed to bind route {} to gateway {name}: {why}", route.name);
            out.push(condition("Bound", false, "FailedToBind", &text, resource));
        }
        // A route with a missing JWT provider stays bound and denies its requests. If unbound, they would match a broader route.
        out.extend(route.parents.iter().filter_map(|parent| {
            let text = self.missing_provider(&parent.owner(route.tenancy), providers.iter().copied())?;
            Some(condition("ResolvedRefs", false, "JWTProviderNotFound", &text, parent.clone()))
        }));
        if route.rules.iter().any(|rule| rule.priority != 0) {
            let text = "Priority has no effect on a listener without RoutePriorities";
            let ignoring = route.parents.iter().filter(|parent| self.ignores_priorities(route, parent));
            out.extend(
                ignoring.map(|parent| condition("Prioritized", false, "NotEnabled", text, parent.clone())),
            );
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value as Json, json};
    use std::sync::Arc;

    #[test]
    fn routes_find_their_listeners() {
        let seen = |listener: &str, route: &[&str]| {
            hosts(listener, &route.iter().map(Str::new).collect::<Vec<_>>()).join(" ")
        };
        assert_eq!(seen("", &[]), "*");
        assert_eq!(seen("a.example", &[]), "a.example");
        assert_eq!(seen("*.example", &["A.example", "a.other"]), "a.example");
        assert_eq!(seen("a.example", &["b.example"]), "");
    }

    fn entry(kind: &str, name: &str, fields: Json) -> Arc<ConfigEntry> {
        let mut all = json!({ "Kind": kind, "Name": name });
        all.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        Arc::new(api::entry::decode(&all).unwrap())
    }

    /// Status and reason of each condition, in order.
    fn summary(status: &EntryStatus) -> String {
        status
            .conditions
            .iter()
            .map(|c| format!("{}={} {}", c.condition_type, c.status, c.reason))
            .collect::<Vec<_>>()
            .join(", ")
    }

    #[test]
    fn binding_problems_appear_in_the_status() {
        let parent =
            |listener: &str| json!([{ "Kind": "api-gateway", "Name": "GW", "SectionName": listener }]);
        let http = |name: &str, listener: &str, host: &str, service: &str| {
            entry(
                "http-route",
                name,
                json!({ "Parents": parent(listener), "Hostnames": [host], "Rules": [{ "Services": [{ "Name": service }] }] }),
            )
        };
        let tcp = |name: &str, service: &str| {
            entry("tcp-route", name, json!({ "Parents": parent("t"), "Services": [{ "Name": service }] }))
        };
        let entries = vec![
            entry("service-defaults", "web", json!({ "Protocol": "http" })),
            entry(
                "api-gateway",
                "gw",
                json!({ "Listeners": [
                { "Name": "h", "Port": 80, "Protocol": "http", "Hostname": "*.example.com" },
                { "Name": "t", "Port": 81, "Protocol": "tcp" },
                { "Name": "s", "Port": 443, "Protocol": "http", "TLS": { "Certificates": [{ "Kind": "inline-certificate", "Name": "lost" }] } } ] }),
            ),
            http("good", "h", "a.example.com", "web"),
            http("elsewhere", "h", "a.other.com", "web"),
            http("wrong", "h", "a.example.com", "db"),
            http("no-certificate", "s", "a.example.com", "web"),
            tcp("one", "db"),
            tcp("two", "db"),
            tcp("blind", "web"),
        ];
        let tenancy = Tenancy::default();
        let all = Bindings::new(&entries, View::new(&entries, &tenancy), entries.iter().map(Arc::as_ref));
        let of = |name: &str| summary(&all.status(entries.iter().find(|e| e.name == name).unwrap()));
        assert_eq!(of("good"), "Accepted=True Accepted, Bound=True Bound");
        assert_eq!(of("elsewhere"), "Accepted=True Accepted, Bound=False FailedToBind");
        assert_eq!(of("wrong"), "Accepted=False InvalidDiscoveryChain, Bound=False FailedToBind");
        assert_eq!(of("blind"), "Accepted=False InvalidDiscoveryChain, Bound=False FailedToBind");
        assert_eq!(of("no-certificate"), "Accepted=True Accepted, Bound=False FailedToBind");
        assert_eq!(of("two"), "Accepted=True Accepted, Bound=True Bound");
        assert_eq!(
            of("gw"),
            "Accepted=False InvalidCertificates, Conflicted=False NoConflict, Conflicted=False NoConflict, \
             Conflicted=True RouteConflict, ResolvedRefs=True ResolvedRefs, ResolvedRefs=False InvalidCertificateRef, \
             ResolvedRefs=True ResolvedRefs"
        );
        let Some(EntryBody::ApiGateway(gateway)) =
            entries.entry(&tenancy, EntryKind::ApiGateway, "gw").map(|e| &e.body)
        else {
            panic!()
        };
        let bound = all.bound("gw", gateway);
        let names =
            |i: usize| bound.listeners[i].routes.iter().map(|r| r.name.to_string()).collect::<Vec<_>>();
        assert_eq!(
            (names(0), names(1), names(2)),
            (vec!["good".into()], vec!["one".into(), "two".into()], vec![])
        );
        assert_eq!(bound.services.keys().map(Str::as_str).collect::<Vec<_>>(), ["db", "web"]);
    }
}
