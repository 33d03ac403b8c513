//! Determines which registered services can call which upstreams.

use super::version::Version;
use crate::cluster::ServiceId;
use service_config::{is_http, merge, settings::Settings};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};
use types::{
    Str,
    entry::{ConfigEntry, EntryBody, EntryKind},
    names::{ANY, SERVER_SERVICE},
    record::{NodeService, ServiceKind},
};

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Upstream {
    pub(super) service: ServiceId,
    /// Empty for the local datacenter.
    pub(super) datacenter: Str,
    /// Whether this is the TCP copy of the upstream. A caller has two copies if some of its instances use TCP for the upstream and others
    /// use HTTP.
    is_tcp_variant: bool,
}

impl fmt::Display for Upstream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = if self.datacenter.is_empty() { "" } else { " in " };
        let variant = if self.is_tcp_variant { " over TCP" } else { "" };
        write!(f, "{}{place}{}{variant}", self.service, self.datacenter)
    }
}

/// How a service calls an upstream.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CallMode {
    /// The caller's proxy routes the call through the upstream's discovery chain.
    Routed,
    /// The caller's proxy uses the upstream's discovery chain in TCP mode, which skips routers and splitters.
    Tcp,
    /// A transparent proxy routes the call through the discovery chain, if intentions allow the upstream.
    Transparent,
    /// The caller is Connect-native and dials without a proxy.
    Native,
}

#[derive(Default)]
pub(super) struct Callers {
    /// All upstreams, each with the services that declare it.
    pub(super) explicit: BTreeMap<Upstream, BTreeMap<ServiceId, CallMode>>,
    /// The services that can call any local upstream.
    pub(super) implicit: BTreeMap<ServiceId, CallMode>,
}

impl Callers {
    pub(super) fn new(version: &Version<'_>) -> Self {
        let (mut callers, mut services) = (Self::default(), BTreeSet::new());
        for instance in version.cluster.instances.iter().map(|row| &*row.service) {
            let Some(service) = ServiceId::in_mesh(instance) else { continue };
            if instance.kind == ServiceKind::ConnectProxy {
                callers.add_sidecar(version, &service, instance);
            } else {
                callers.implicit.entry(service.clone()).or_insert(CallMode::Native);
            }
            services.insert(service);
        }
        callers.add_ingress_gateways(version, &services);

        let is_virtual = |entry: &&Arc<ConfigEntry>| {
            matches!(
                entry.kind(),
                EntryKind::ServiceRouter | EntryKind::ServiceSplitter | EntryKind::ServiceResolver
            ) || matches!(&entry.body, EntryBody::ServiceDefaults(body) if body.destination.is_some())
        };
        services.extend(
            version
                .entries
                .iter()
                .filter(is_virtual)
                .map(|entry| ServiceId::new(&entry.tenancy, &entry.name)),
        );
        let outside = version.cluster.services(&ServiceKind::Typical).into_iter();
        services
            .extend(outside.filter(|one| one.name != SERVER_SERVICE && !version.gateways_to(one).is_empty()));
        for service in services {
            callers.of(service, "");
        }
        callers
    }

    fn of(&mut self, service: ServiceId, datacenter: &str) -> &mut BTreeMap<ServiceId, CallMode> {
        self.explicit
            .entry(Upstream { service, datacenter: datacenter.into(), is_tcp_variant: false })
            .or_default()
    }

    fn add(&mut self, source: &ServiceId, service: ServiceId, datacenter: &str, call_mode: CallMode) {
        let known = self.of(service.clone(), datacenter).entry(source.clone()).or_insert(call_mode);
        if *known != call_mode {
            *known = CallMode::Routed;
            let variant = Upstream { service, datacenter: datacenter.into(), is_tcp_variant: true };
            self.explicit.entry(variant).or_default().insert(source.clone(), CallMode::Tcp);
        }
    }

    fn add_sidecar(&mut self, version: &Version<'_>, source: &ServiceId, instance: &NodeService) {
        let merged = merge::merged(&version.view(&source.tenancy), instance);
        let Some(proxy) = &merged.as_ref().unwrap_or(instance).proxy else { return };
        if proxy.mode == "transparent" {
            self.implicit.insert(source.clone(), CallMode::Transparent);
        }
        for upstream in &proxy.upstreams {
            let has_chain =
                upstream.destination_type != "prepared_query" && upstream.destination_peer.is_empty();
            if !has_chain || upstream.destination_name == ANY {
                continue;
            }
            let tenancy =
                source.tenancy.named(&upstream.destination_partition, &upstream.destination_namespace);
            let datacenter =
                if upstream.datacenter == version.cluster.datacenter { "" } else { &upstream.datacenter };
            let protocol = Settings::new(upstream.config.as_ref()).text("protocol").to_ascii_lowercase();
            let call_mode =
                if protocol.is_empty() || is_http(&protocol) { CallMode::Routed } else { CallMode::Tcp };
            self.add(source, ServiceId::new(&tenancy, &upstream.destination_name), datacenter, call_mode);
        }
    }

    fn add_ingress_gateways(&mut self, version: &Version<'_>, in_mesh: &BTreeSet<ServiceId>) {
        let registered = version.cluster.services(&ServiceKind::IngressGateway);
        for entry in version.entries {
            let EntryBody::IngressGateway(body) = &entry.body else { continue };
            let Some(gateway) = registered.get(&ServiceId::new(&entry.tenancy, &entry.name)) else {
                continue;
            };
            let exposed: BTreeSet<_> = (body.listeners.iter())
                .flat_map(|listener| {
                    listener.services.iter().map(|service| (&listener.protocol, &service.name))
                })
                .map(|(protocol, name)| (protocol, ServiceId::new(&name.owner(&entry.tenancy), name)))
                .collect();
            for (protocol, name) in exposed {
                let is_covered = |one: &&ServiceId| {
                    name.tenancy.covers(&one.tenancy)
                        && version.view(&one.tenancy).protocol(&one.name) == *protocol
                };
                let services =
                    if name.name == ANY { in_mesh.iter().filter(is_covered).collect() } else { vec![&name] };
                for service in services {
                    self.add(
                        gateway,
                        service.clone(),
                        "",
                        if is_http(protocol) { CallMode::Routed } else { CallMode::Tcp },
                    );
                }
            }
        }
    }

    pub(super) fn call_mode(&self, source: &ServiceId, upstream: &Upstream) -> Option<CallMode> {
        let is_local =
            upstream.datacenter.is_empty() && !upstream.is_tcp_variant && upstream.service != *source;
        self.explicit
            .get(upstream)?
            .get(source)
            .or_else(|| self.implicit.get(source).filter(|_| is_local))
            .copied()
    }
}
