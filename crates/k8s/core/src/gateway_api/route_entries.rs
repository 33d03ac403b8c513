//! Makes the config entries of a route on one port of a Gateway.

use super::{
    changes::Desired,
    filters,
    gateway::{Gateway, section},
    hostnames,
    routes::Route,
    rules,
    snapshot::{Key, items, text},
    status::Problem,
};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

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
        let services = self.rules.rules.first().map_or(&[][..], |rule| items(&rule["Services"]));
        if services.is_empty() {
            return Err(Problem::new("Pending", "the route has no usable backend"));
        }
        let mut write = |suffix: &str, names: Option<&[&str]>| {
            let name = gateway.entry_name(suffix);
            let entry =
                json!({ "Kind": "tcp-route", "Name": name, "Services": services, "ServerNames": names });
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
        let mut rules = self.rules.rules.clone();
        if rules.is_empty() {
            return Ok(());
        }
        // Of equal matches, the servers prefer the entry whose name sorts first. That has to be the oldest route.
        let created =
            text(&self.object["metadata"]["creationTimestamp"]).replace(|c: char| !c.is_ascii_digit(), "");
        let name = gateway.entry_name(&format!("{port}_{created}_{}_{}", self.key.namespace, self.key.name));
        let names = [name.clone(), format!("{name}_any")];
        let failure = names.iter().find_map(|name| desired.failure("http-route", &gateway.namespace, name));
        // If the servers refuse the entry, the stored one may not require the token, so those requests must fail.
        if failure.is_some() && rules.iter().any(|rule| !rule["Filters"]["jwt"].is_null()) {
            rules = rules.iter().map(|rule| json!({ "Matches": rule["Matches"] })).collect();
        }
        let mut outcome = failure.map_or(Ok(()), |message| Err(Problem::new("Pending", message)));
        rules.iter_mut().for_each(|rule| filters::derive_redirect_port(rule, port));
        // Requests that must fail go to a service that has no instances, which servers of any version can store.
        let nowhere = gateway.entry_name("unavailable");
        if rules::fill_services(&mut rules, &nowhere) {
            let defaults = json!({ "Kind": "service-defaults", "Name": nowhere, "Protocol": "http" });
            let written = desired.entry(gateway.key, &gateway.sources, &gateway.namespace, defaults);
            outcome = outcome.and(written.map(drop).map_err(|message| Problem::new("Pending", message)));
        }

        let exact: Vec<_> = hosts.iter().filter(|host| !host.is_empty() && !host.starts_with('*')).collect();
        if !exact.is_empty() {
            let entry = json!({ "Kind": "http-route", "Name": name, "Hostnames": exact, "Rules": rules });
            outcome = outcome.and(self.write(gateway, port, entry, desired));
        }
        // An entry's hostnames match neither wildcards nor a `Host` with another port, such as a node port.
        // A second entry serves those, with the hostnames as a condition of every match.
        if !hosts.contains("") {
            let regex = hostnames::regex(hosts.iter().copied());
            let host = json!({ "Match": "regex", "Name": ":authority", "Value": regex });
            for headers in rules.iter_mut().filter_map(|rule| rule["Matches"][0]["Headers"].as_array_mut()) {
                headers.push(host.clone());
            }
        }
        let entry = json!({ "Kind": "http-route", "Name": names[1], "Rules": rules });
        outcome.and(self.write(gateway, port, entry, desired))
    }

    /// Adds an entry of the route. The error says why it is not in effect.
    fn write(
        &self,
        gateway: &Gateway<'_>,
        port: u16,
        mut entry: Value,
        desired: &mut Desired<'_>,
    ) -> Result<(), Problem> {
        entry["Parents"] =
            json!([{ "Kind": "api-gateway", "Name": gateway.key.name, "SectionName": section(port) }]);
        let stored = desired
            .entry(self.key, &gateway.sources, &gateway.namespace, entry)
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
