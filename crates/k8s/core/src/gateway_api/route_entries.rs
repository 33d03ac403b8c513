//! Builds the config entries of a route on one port of a Gateway.

use super::{
    backends,
    changes::Desired,
    entry, filters,
    gateway::Gateway,
    hostnames::Scope,
    keys::{EntryKey, Key, Kind},
    listeners::Section,
    order,
    routes::Route,
    status::Problem,
};
use mesh::Precedence;
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};
use types::{
    Str,
    entry::{
        EntryBody, EntryKind, ExternalService, HttpRoute, HttpRule, ResourceReference, ServiceDefaults,
        TcpRoute, TcpService,
    },
};

/// Maps each (Gateway, port, SNI name) to the one TCPRoute or TLSRoute that serves it.
pub(super) type TcpRoutes<'a> = BTreeMap<(Key, u16, String), &'a Key>;

impl<'a> Route<'a> {
    pub(super) fn write_tcp(
        &self,
        gateway: &Gateway<'_>,
        section: Section,
        hosts: BTreeSet<&str>,
        tcp_routes: &mut TcpRoutes<'a>,
        desired: &mut Desired<'_>,
    ) -> Result<(), Problem> {
        let port = section.port;
        let (mut own, mut taken) = (Vec::new(), None);
        for host in hosts {
            match *tcp_routes.entry((gateway.key.clone(), port, host.to_owned())).or_insert(self.key) {
                first if first == self.key => own.push(host),
                first => taken = Some(first),
            }
        }
        if let Some(first) = taken.filter(|_| own.is_empty()) {
            return Err(Problem::new("NotAllowedByListeners", format!("port {port} already serves {first}")));
        }
        let Some(service) = self.rules.rules.first().and_then(|rule| rule.entry.services.first()) else {
            return Err(Problem::new("Pending", "the route has no usable backend"));
        };
        let is_passthrough = self.key.kind == Kind::TLSRoute && !section.terminates_tls_routes;
        if !is_passthrough {
            desired.backends.policies.used_by(gateway.key, &self.rules.services);
        }
        let mut write = |suffix: &str, names: &[&str]| {
            let route = TcpRoute {
                parents: parents(gateway, section),
                services: vec![TcpService {
                    name: service.name.clone(),
                    port: service.port,
                    ..TcpService::default()
                }],
                server_names: names.iter().map(Str::new).collect(),
                external_services: self.externals(is_passthrough),
                ..TcpRoute::default()
            };
            self.write(gateway, &gateway.entry_name(suffix), EntryBody::TcpRoute(Box::new(route)), desired)
        };
        // An entry without server names is the catch-all for unmatched connections.
        let mut outcome = if own.contains(&"") { write(&section.id(), &[]) } else { Ok(()) };
        own.retain(|host| !host.is_empty());
        if !own.is_empty() {
            outcome = outcome
                .and(write(&format!("{}_{}_{}", section.id(), self.key.namespace, self.key.name), &own));
        }
        if is_passthrough { outcome } else { outcome.and(self.check_backend_tls()) }
    }

    pub(super) fn write_http(
        &self,
        gateway: &Gateway<'_>,
        port: u16,
        hosts: &BTreeSet<&str>,
        desired: &mut Desired<'_>,
    ) -> Result<(), Problem> {
        if self.rules.rules.is_empty() {
            return Ok(());
        }
        desired.backends.policies.used_by(gateway.key, &self.rules.services);
        // Put the route's creation time in the entry name.
        // The servers break ties between equal matches by name, and the oldest route must win.
        let created = self.object.metadata.creation_timestamp.replace(|c: char| !c.is_ascii_digit(), "");
        let kind = if self.key.kind == Kind::GRPCRoute { "_grpc" } else { "" };
        let name =
            gateway.entry_name(&format!("{port}_{created}_{}_{}{kind}", self.key.namespace, self.key.name));
        let listeners = || {
            gateway.listeners.iter().filter(|l| l.port == port && l.reserves_hostname()).map(|l| l.hostname)
        };
        let scopes = hosts.iter().map(|host| Rc::new(Scope::new(host, listeners())));
        let (exact, others): (Vec<_>, Vec<_>) = scopes.partition(|scope| scope.is_exact());
        // An `http-route` entry's `Hostnames` cannot hold wildcards. Wildcard hostnames go into a second entry, as a header condition on
        // every match.
        let mut outcome = Ok(());
        for (name, scopes) in [(name.clone(), exact), (format!("{name}_any"), others)] {
            if !scopes.is_empty() {
                let entry = self.http_entry(gateway, port, &name, &scopes, desired);
                outcome = outcome.and(self.write_or_close(gateway, port, &name, entry, desired));
            }
        }
        outcome.and(self.check_backend_tls())
    }

    fn check_backend_tls(&self) -> Result<(), Problem> {
        let mut policies = self.rules.externals.values().flat_map(|external| &external.policy);
        match policies.find(|(_, tls)| tls.is_none()) {
            Some((key, _)) => {
                Err(Problem::new("Invalid", format!("{key} is invalid, so requests to its backend fail")))
            }
            None => Ok(()),
        }
    }

    /// Returns the comma-separated names of the mesh services that the route uses as backends or mirrors.
    fn mesh_services(&self) -> String {
        let all = self.rules.rules.iter().flat_map(|rule| service_config::api_gateway::backends(&rule.entry));
        let names: BTreeSet<_> = all.filter(|to| !to.namespace.is_empty()).map(|to| to.name).collect();
        Vec::from_iter(names).join(", ")
    }

    /// Builds the entry for a set of hostnames that are either all exact or all wildcards.
    fn http_entry(
        &self,
        gateway: &Gateway<'_>,
        port: u16,
        name: &str,
        scopes: &[Rc<Scope>],
        desired: &mut Desired<'_>,
    ) -> HttpRoute {
        let (listener, place) = (gateway.port(port), Rc::<str>::from(name));
        let is_exact = scopes.iter().all(|scope| scope.is_exact());
        let mut rules = Vec::new();
        // Exact hostnames all have the same precedence, so they share one set of rules.
        for sharing in scopes.chunk_by(|_, _| is_exact) {
            let conditions = sharing[0].conditions();
            for original in &self.rules.rules {
                let mut rule = original.entry.clone();
                filters::derive_redirect_port(&mut rule, port);
                rule.matches[0].headers.extend(conditions.iter().cloned());
                let rank = Precedence::of_gateway_api(&sharing[0].pattern, &original.ranked);
                if desired.order.is_prioritized(&listener) {
                    rule.priority = order::priority(rank);
                }
                for scope in sharing {
                    desired.order.add(
                        &listener,
                        (Rc::clone(&place), rules.len()),
                        scope,
                        &rule.matches[0],
                        rank,
                    );
                }
                rules.push(rule);
            }
        }
        let hostnames = scopes.iter().filter(|_| is_exact).map(|scope| Str::new(&scope.pattern)).collect();
        HttpRoute {
            parents: parents(gateway, Section::main(port)),
            hostnames,
            rules,
            external_services: self.externals(false),
            ..HttpRoute::default()
        }
    }

    fn externals(&self, is_passthrough: bool) -> Vec<ExternalService> {
        self.rules.externals.iter().map(|(name, external)| external.item(name, is_passthrough)).collect()
    }

    /// Adds an `http-route` entry to the desired state. If the servers have rejected that entry, adds a fallback that every server version
    /// can store instead.
    fn write_or_close(
        &self,
        gateway: &Gateway<'_>,
        port: u16,
        name: &str,
        mut route: HttpRoute,
        desired: &mut Desired<'_>,
    ) -> Result<(), Problem> {
        let key = EntryKey::new(EntryKind::HttpRoute, &gateway.namespace, name);
        let Some(failure) = desired.failure(&key) else {
            return self.write(gateway, name, EntryBody::HttpRoute(Box::new(route)), desired);
        };
        // Fail closed if the route restricts access and the stored entry has different rules, because those rules may lack the restriction.
        let stored =
            desired.snapshot.entries.get(&key).and_then(|stored| unordered(&key, entry::rules(stored)));
        let must_close =
            self.rules.is_guarded() && (stored.is_none() || stored != unordered(&key, &route.rules));
        let nowhere = gateway.entry_name("unavailable");
        let has_priorities = desired.order.is_enabled(&gateway.port(port));
        for rule in &mut route.rules {
            let priority = if has_priorities { rule.priority } else { 0 };
            if must_close {
                let services = vec![backends::service(nowhere.as_str().into(), None)];
                *rule = HttpRule { matches: rule.matches.clone(), services, ..HttpRule::default() };
            }
            rule.priority = priority;
        }
        // Report the original write error, not the fallback entry's error.
        if must_close {
            route.external_services.clear();
            let defaults =
                Box::new(ServiceDefaults { protocol: "http".into(), ..ServiceDefaults::default() });
            let defaults = entry::new(&gateway.namespace, &nowhere, EntryBody::ServiceDefaults(defaults));
            drop(desired.entry(gateway.key, &gateway.sources, defaults));
        }
        drop(self.write(gateway, name, EntryBody::HttpRoute(Box::new(route)), desired));
        Err(Problem::new("Pending", failure))
    }

    /// Adds one of the route's config entries to the desired state. Returns an error until the entry is in effect.
    fn write(
        &self,
        gateway: &Gateway<'_>,
        name: &str,
        body: EntryBody,
        desired: &mut Desired<'_>,
    ) -> Result<(), Problem> {
        let mut entry = entry::new(&gateway.namespace, name, body);
        desired.sources.keep_tls(&mut entry);
        let policy = self.rules.externals.values().find_map(|external| external.policy.as_ref());
        let needs: Vec<_> = gateway.sources.iter().chain(policy.map(|(key, _)| key)).cloned().collect();
        let stored = desired.entry(self.key, &needs, entry).map_err(|e| Problem::new("Pending", e))?;
        let Some(failed) = entry::conditions(stored).iter().find(|c| c.status == "False") else {
            return Ok(());
        };
        let message = failed.message.as_str();
        Err(match failed.reason.as_str() {
            "InvalidDiscoveryChain" => Problem::new(
                "UnsupportedProtocol",
                format!("{message}; set the protocol of {} with ServiceDefaults", self.mesh_services()),
            ),
            _ => Problem::new("Pending", message),
        })
    }
}

/// The rules of an `http-route` as the servers store them, without their priorities.
fn unordered(key: &EntryKey, rules: &[HttpRule]) -> Option<Vec<HttpRule>> {
    let rules = rules.iter().map(|rule| HttpRule { priority: 0, ..rule.clone() });
    entry::prepared_rules(&key.namespace, rules.collect()).ok()
}

fn parents(gateway: &Gateway<'_>, section: Section) -> Vec<ResourceReference> {
    let whole = entry::reference(EntryKind::ApiGateway, &gateway.key.name);
    vec![ResourceReference { section_name: section.name().into(), ..whole }]
}
