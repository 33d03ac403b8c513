//! Converts Istio objects to config entries.
//!
//! Istio and Gateway API routes are read into a common form ([`route`]). They are written as `service-router` entries ([`router`]) or as
//! API gateway routes ([`gateway_route`]).
//! Policies are converted last, because they depend on the protocols and gateways that result from the routes.

mod authorization;
mod authorizer;
mod destination_rule;
mod extension;
pub(crate) mod gateway;
pub(crate) mod gateway_order;
pub(crate) mod gateway_route;
mod host;
mod http_route;
mod mesh_config;
mod passes;
mod peer_authentication;
mod redirect;
mod request_authentication;
mod restriction;
pub(crate) mod route;
pub(crate) mod router;
mod scope;
mod server;
mod service_entry;
mod sidecar;
mod telemetry;
#[cfg(test)]
pub(crate) mod tests;
mod virtual_service;

pub(crate) use passes::convert;

use crate::{
    Context,
    budget::{Cost, LOOKUP_STEPS},
    cluster::Port,
    names::Name,
    object::{Field, Object},
};
use gateway::Gateway;
use host::Host;
use mesh_config::MeshConfig;
use router::Router;
use std::collections::{BTreeMap, BTreeSet};
use types::{
    Str,
    entry::{Decimal, EntryKind},
};

const NETWORKING: &str = "networking.istio.io";
const SECURITY: &str = "security.istio.io";

pub(crate) struct Converter<'c, 'a> {
    pub cx: &'c mut Context<'a>,
    pub gateways: Vec<Gateway<'a>>,
    /// The `http-route` entries generated so far, kept so that their rules can be given priorities later.
    ranked: Vec<gateway_order::Ranked<'a>>,
    pub routers: BTreeMap<Name, Router<'a>>,
    config: MeshConfig,
    /// The hosts of ServiceEntries.
    hosts: BTreeMap<String, Host<'a>>,
    /// The known services that are backed by pods.
    services: BTreeSet<Name>,
    /// The services that routes reference but the input does not define.
    unlisted: BTreeSet<Name>,
    /// The protocol written to each service's `service-defaults`.
    protocols: BTreeMap<Name, &'static str>,
    /// Services that some route targets without naming a subset. They must not get a splitter or default subset, which would divert that
    /// traffic.
    reached_whole: BTreeSet<Name>,
    /// Services with a subset that no DestinationRule defines.
    assumed_subsets: BTreeSet<Name>,
}

impl<'a> Converter<'_, 'a> {
    /// Returns the objects of a kind, oldest first. The oldest wins a conflict.
    pub fn by_age(&self, group: &str, kind: &str) -> Vec<&'a Object> {
        let mut objects: Vec<_> = self.cx.objects(group, kind).iter().collect();
        objects.sort_by_key(|object| (object.created().is_empty(), object.created()));
        objects
    }

    /// Resolves a host in `namespace` to a mesh service.
    fn service(&self, host: &str, namespace: &str) -> Option<Name> {
        match self.hosts.get(&host.to_ascii_lowercase()) {
            Some(host) => host.service.clone(),
            None => self.cx.host(host, namespace),
        }
    }

    fn services_in(&self, namespace: &str) -> Vec<Name> {
        let from = self.services.range(Name::new(namespace, "")..);
        from.take_while(|name| name.namespace == namespace).cloned().collect()
    }

    /// Returns a service's protocol, if it was already written or its ports declare one. An HTTP port takes precedence.
    fn protocol(&self, service: &Name) -> Option<&'static str> {
        self.protocols.get(service).copied().or_else(|| {
            let known = self.cx.cluster.services.get(service)?;
            let ports = known.object.work(known.ports.len(), 1).then_some(&known.ports)?;
            let http = ports.iter().filter_map(|port| port.protocol).find(|protocol| *protocol != "tcp");
            http.or_else(|| ports.iter().all(|port| port.protocol.is_some()).then_some("tcp"))
        })
    }

    /// Writes and returns a service's protocol. Uses `wanted` if the protocol is not already known.
    fn settle_protocol(&mut self, service: &Name, wanted: &'static str, origin: &'a Object) -> &'static str {
        let protocol = self.protocol(service).unwrap_or(wanted);
        if self.protocols.insert(service.clone(), protocol).is_none()
            && let Some(known) = self.cx.cluster.services.get(service)
            && known.ports.iter().any(|port| port.protocol.is_some_and(|other| other != protocol))
        {
            let ports = known.object.spec().get("ports");
            ports.differs(format!("a service has one protocol, so all of these ports carry {protocol}"));
        }
        self.services.insert(service.clone());
        self.cx.entries.defaults(service, origin).protocol = Str::new_static(protocol);
        protocol
    }

    /// Writes the protocol that a Service's ports declare, if any.
    fn declare_protocol(&mut self, service: &Name, origin: &'a Object) {
        if let Some(protocol) = self.protocol(service) {
            self.settle_protocol(service, protocol, origin);
        }
    }

    /// Returns `wanted`, with a numeric suffix if a service or an entry of `kind` already has that name.
    fn unused_name(&self, kind: EntryKind, wanted: &Name) -> Name {
        let is_taken = |name: &Name| {
            self.cx.entries.get(kind, name).is_some()
                || (kind == EntryKind::ServiceDefaults && self.services.contains(name))
        };
        self.numbered(wanted, is_taken)
    }

    /// Like [`numbered`], but charges each attempt to the budget.
    fn numbered(&self, wanted: &Name, is_taken: impl Fn(&Name) -> bool) -> Name {
        numbered(wanted, |name| {
            self.cx.budget.spend(Cost::work(4, LOOKUP_STEPS + name.name.len() / 8)) && is_taken(name)
        })
    }

    /// Returns the ports of the Kubernetes Service; empty if it is not in the input.
    fn ports(&self, service: &Name) -> &'a [Port] {
        let known =
            self.cx.cluster.services.get(service).filter(|known| known.object.work(known.ports.len(), 1));
        known.map_or(&[], |known| &known.ports)
    }
}

/// The first of `NAME`, `NAME-2`, `NAME-3` and so on that is not taken.
fn numbered(wanted: &Name, is_taken: impl Fn(&Name) -> bool) -> Name {
    let (mut name, mut number) = (wanted.clone(), 1);
    while is_taken(&name) {
        number += 1;
        name.name = format!("{}-{number}", wanted.name).into();
    }
    name
}

/// Converts text to a lowercase name of letters, digits and dashes.
fn slug(text: &str) -> String {
    text.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-").trim_matches('-').to_owned()
}

fn decimal(field: &Field<'_>, max: f64) -> Option<Decimal> {
    let value = field.parse(&format!("a number from 0 to {max}"), |text| {
        text.parse::<f64>().ok().filter(|value| (0.0..=max).contains(value))
    })?;
    Some(Decimal((value * 10_000.0).round() as i64))
}

/// The namespaces that `exportTo` limits an object to; `None` if it is visible everywhere.
fn exported_to(object: &Object) -> Option<Vec<&str>> {
    let field = object.spec().get("exportTo");
    let given = field.strings();
    if field.is_converted() && (given.is_empty() || given.contains(&"*")) {
        return None;
    }
    let namespaces = given.into_iter().filter(|namespace| !matches!(*namespace, "~" | "*" | ""));
    let namespaces = namespaces.map(|namespace| if namespace == "." { &object.namespace } else { namespace });
    Some(namespaces.collect::<BTreeSet<_>>().into_iter().collect())
}

/// Reports a field that Istio ignores because the older object `winner` overrides it. Without creation timestamps, the report says that the
/// order was guessed.
fn superseded(field: &Field<'_>, winner: &Object) {
    match winner.created().is_empty() || field.object.created().is_empty() {
        true => field.lost(format!("Istio applies only the oldest; {} was taken to be that", winner.title())),
        false => field.ignored(format!("{} takes precedence", winner.title())),
    }
}
