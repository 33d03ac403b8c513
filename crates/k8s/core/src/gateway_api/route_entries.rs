//! Makes the config entries of a route on one port of a Gateway.

use super::{
    changes::Desired,
    filters,
    gateway::{Gateway, section},
    hostnames::Scope,
    order,
    routes::Route,
    snapshot::{EntryKey, Key, Kind, items, text, without_nulls},
    status::Problem,
};
use mesh::Precedence;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};
use types::entry::{EntryBody, HttpRule};

/// The TCPRoute or TLSRoute that is served, by Gateway, port and server name.
pub(super) type TcpRoutes<'a> = BTreeMap<(Key, u16, String), &'a Key>;

impl<'a> Route<'a> {
    pub(super) fn write_tcp(
        &self,
        gateway: &Gateway<'_>,
        port: u16,
        hosts: BTreeSet<&str>,
        tcp_routes: &mut TcpRoutes<'a>,
        desired: &mut Desired<'_>,
    ) -> Result<(), Problem> {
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
        let services = self.rules.rules.first().map_or(&[][..], |rule| items(&rule.entry["Services"]));
        if services.is_empty() {
            return Err(Problem::new("Pending", "the route has no usable backend"));
        }
        let mut served = gateway.listeners.iter().filter(|l| l.port == port && l.problem().is_none());
        let is_passthrough = served.any(|listener| listener.tls_options["Passthrough"] == true);
        if !is_passthrough {
            desired.backends.policies.used_by(gateway.key, &self.rules.services);
        }
        let externals = self.externals(is_passthrough);
        let mut write = |suffix: &str, names: Option<&[&str]>| {
            let entry = json!({
                "Kind": "tcp-route",
                "Name": gateway.entry_name(suffix),
                "Services": services,
                "ServerNames": names,
                "ExternalServices": externals,
            });
            self.write(gateway, port, entry, desired)
        };
        // An entry without server names takes all connections that no other does.
        let mut outcome = if own.contains(&"") { write(&port.to_string(), None) } else { Ok(()) };
        own.retain(|host| !host.is_empty());
        if !own.is_empty() {
            outcome =
                outcome.and(write(&format!("{port}_{}_{}", self.key.namespace, self.key.name), Some(&own)));
        }
        outcome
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
        // Of equal matches, the servers prefer the entry whose name sorts first. That has to be the oldest route.
        let created =
            text(&self.object["metadata"]["creationTimestamp"]).replace(|c: char| !c.is_ascii_digit(), "");
        let kind = if self.key.kind == Kind::GRPCRoute { "_grpc" } else { "" };
        let name =
            gateway.entry_name(&format!("{port}_{created}_{}_{}{kind}", self.key.namespace, self.key.name));
        let listeners = || {
            gateway.listeners.iter().filter(|l| l.port == port && l.has_its_hostname()).map(|l| l.hostname)
        };
        let scopes = hosts.iter().map(|host| Rc::new(Scope::new(host, listeners())));
        let (exact, others): (Vec<_>, Vec<_>) = scopes.partition(|scope| scope.is_exact());
        // An entry's hostnames are exact. A second entry serves the others, as a condition of every match.
        let mut outcome = Ok(());
        for (name, scopes) in [(name.clone(), exact), (format!("{name}_any"), others)] {
            if !scopes.is_empty() {
                let entry = self.http_entry(gateway, port, &name, &scopes, desired);
                outcome = outcome.and(self.write_or_close(gateway, port, entry, desired));
            }
        }
        outcome
    }

    /// The entry for hostnames that are all exact, or all not.
    fn http_entry(
        &self,
        gateway: &Gateway<'_>,
        port: u16,
        name: &str,
        scopes: &[Rc<Scope>],
        desired: &mut Desired<'_>,
    ) -> Value {
        let (listener, place) = (gateway.port(port), Rc::<str>::from(name));
        let is_exact = scopes.iter().all(|scope| scope.is_exact());
        let mut rules = Vec::new();
        // Exact hostnames have one rank, and share their rules.
        for sharing in scopes.chunk_by(|_, _| is_exact) {
            let conditions = sharing[0].conditions();
            for original in &self.rules.rules {
                let mut rule = original.entry.clone();
                filters::derive_redirect_port(&mut rule, port);
                if let Some(headers) = rule["Matches"][0]["Headers"].as_array_mut() {
                    headers.extend(conditions.iter().cloned());
                }
                let rank = Precedence::of_gateway_api(&sharing[0].pattern, &original.ranked);
                if desired.order.is_prioritized(&listener) {
                    rule["Priority"] = order::priority(rank).into();
                }
                for scope in sharing {
                    desired.order.add(&listener, (Rc::clone(&place), rules.len()), scope, &rule, rank);
                }
                rules.push(rule);
            }
        }
        let hostnames = is_exact.then(|| Vec::from_iter(scopes.iter().map(|scope| &scope.pattern)));
        json!({
            "Kind": "http-route",
            "Name": name,
            "Namespace": gateway.namespace,
            "Hostnames": hostnames,
            "Rules": rules,
            "ExternalServices": self.externals(false),
        })
    }

    /// The entry's `ExternalServices`; `None` if there are none.
    fn externals(&self, is_passthrough: bool) -> Option<Vec<Value>> {
        let all = self.rules.externals.iter().map(|(name, external)| external.item(name, is_passthrough));
        Some(Vec::from_iter(all)).filter(|all| !all.is_empty())
    }

    /// Adds an `http-route`. If the servers have refused it, adds what servers of any version can store.
    fn write_or_close(
        &self,
        gateway: &Gateway<'_>,
        port: u16,
        mut entry: Value,
        desired: &mut Desired<'_>,
    ) -> Result<(), Problem> {
        let Some(failure) = desired.failure("http-route", &gateway.namespace, text(&entry["Name"])) else {
            return self.write(gateway, port, entry, desired);
        };
        // The stored entry may lack a guard, so then the route's requests must fail.
        let stored = desired.snapshot.entries.get(&EntryKey::of(&entry)).and_then(unordered_rules);
        let must_close = self.rules.is_guarded() && (stored.is_none() || stored != unordered_rules(&entry));
        let (nowhere, has_priorities) =
            (gateway.entry_name("unavailable"), desired.order.is_enabled(&gateway.port(port)));
        for rule in entry["Rules"].as_array_mut().into_iter().flatten() {
            let priority = if has_priorities { rule["Priority"].take() } else { Value::Null };
            if must_close {
                *rule = json!({ "Matches": rule["Matches"], "Services": [{ "Name": nowhere }] });
            }
            rule["Priority"] = priority;
        }
        // The first failure is the one to report.
        if must_close {
            entry["ExternalServices"] = Value::Null;
            let defaults = json!({ "Kind": "service-defaults", "Name": nowhere, "Protocol": "http" });
            drop(desired.entry(gateway.key, &gateway.sources, &gateway.namespace, defaults));
        }
        drop(self.write(gateway, port, entry, desired));
        Err(Problem::new("Pending", failure))
    }

    /// Adds an entry of the route. The error says why it is not in effect.
    fn write(
        &self,
        gateway: &Gateway<'_>,
        port: u16,
        mut entry: Value,
        desired: &mut Desired<'_>,
    ) -> Result<(), Problem> {
        entry["Namespace"] = gateway.namespace.as_str().into();
        entry["Parents"] =
            json!([{ "Kind": "api-gateway", "Name": gateway.key.name, "SectionName": section(port) }]);
        desired.sources.keep_tls(&mut entry);
        let policy = self.rules.externals.values().find_map(|external| external.policy.as_ref());
        let needs: Vec<_> = gateway.sources.iter().chain(policy.map(|(key, _)| key)).cloned().collect();
        let stored = desired
            .entry(self.key, &needs, &gateway.namespace, entry)
            .map_err(|e| Problem::new("Pending", e))?;
        let Some(failed) = items(&stored["Status"]["Conditions"]).iter().find(|c| c["Status"] == "False")
        else {
            return Ok(());
        };
        let message = text(&failed["Message"]);
        Err(match text(&failed["Reason"]) {
            "InvalidDiscoveryChain" => Problem::new(
                "UnsupportedProtocol",
                format!("{message}; set the backend's protocol with ServiceDefaults"),
            ),
            _ => Problem::new("Pending", message),
        })
    }
}

/// The rules of an `http-route` as the servers store them, without their priorities.
fn unordered_rules(entry: &Value) -> Option<Vec<HttpRule>> {
    let part = json!({ "Kind": "http-route", "Name": "route", "Namespace": entry["Namespace"], "Rules": entry["Rules"] });
    let EntryBody::HttpRoute(mut route) = entries::read(&without_nulls(part)).ok()?.body else { return None };
    route.rules.iter_mut().for_each(|rule| rule.priority = 0);
    Some(std::mem::take(&mut route.rules))
}
