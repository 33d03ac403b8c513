//! The config entries visible to a namespace: its own, and the partition-wide ones.

use crate::{
    sameness::{self, Member},
    settings::PROTOCOL,
};
use std::collections::{BTreeMap, BTreeSet};
use types::{
    Str, Tenancy,
    entry::{
        ConfigEntry, EntryBody, EntryKind, ExportConsumer, MESH_NAME, Mesh, PROXY_DEFAULTS_NAME,
        ProxyDefaults, ServiceDefaults, ServiceResolver, ServiceRouter, ServiceSplitter,
    },
    format::Rules,
    names::fold,
};

const DEFAULT_PROTOCOL: &str = "tcp";

/// Whether a protocol is HTTP-based.
pub fn is_http(protocol: &str) -> bool {
    matches!(protocol, "http" | "http2" | "grpc")
}

/// A source of config entries.
pub trait Entries {
    /// Looks up an entry by tenancy, kind and case-insensitive name.
    fn entry(&self, owner: &Tenancy, kind: EntryKind, name: &str) -> Option<&ConfigEntry>;
    /// Returns the partition's sameness group that has `DefaultForFailover`. `partition` is the tenancy of its default namespace.
    fn default_group(&self, partition: &Tenancy) -> Option<&ConfigEntry>;
}

/// Linear lookup in a short list, such as a query result.
impl<T: AsRef<ConfigEntry>> Entries for Vec<T> {
    fn entry(&self, owner: &Tenancy, kind: EntryKind, name: &str) -> Option<&ConfigEntry> {
        let own =
            |e: &&ConfigEntry| e.kind() == kind && e.name.eq_ignore_ascii_case(name) && e.tenancy == *owner;
        self.iter().map(AsRef::as_ref).find(own)
    }

    fn default_group(&self, partition: &Tenancy) -> Option<&ConfigEntry> {
        self.iter().map(AsRef::as_ref).find(|e| sameness::is_default(e) && e.tenancy == *partition)
    }
}

/// A view of the config entries from one namespace.
#[derive(Clone)]
pub struct View<'a> {
    entries: &'a dyn Entries,
    tenancy: Tenancy,
    alone: bool,
    rules: Rules,
    default_protocol: Str,
}

macro_rules! body {
    ($view:expr, $kind:ident, $name:expr) => {
        match $view.entries.entry(&$view.tenancy, EntryKind::$kind, $name).map(|e| &e.body) {
            Some(EntryBody::$kind(b)) => Some(&**b),
            _ => None,
        }
    };
}

impl<'a> View<'a> {
    /// Creates the view for a tenancy.
    pub fn new(entries: &'a dyn Entries, tenancy: &Tenancy) -> Self {
        Self::make(entries, tenancy.clone(), false)
    }

    /// Creates an isolated view, in which references to other namespaces and partitions resolve to `tenancy`.
    pub fn alone(entries: &'a dyn Entries, tenancy: &Tenancy) -> Self {
        Self::make(entries, tenancy.clone(), true)
    }

    /// Selects the version of the rules for compiling chains, so that old Raft log entries replay with their original result.
    /// The default is `Rules::Revised`.
    #[must_use]
    pub fn by(self, rules: Rules) -> Self {
        Self { rules, ..self }
    }

    /// The rules by which chains are compiled.
    pub fn rules(&self) -> Rules {
        self.rules
    }

    /// Whether the view was created by [`Self::alone`].
    pub fn is_alone(&self) -> bool {
        self.alone
    }

    /// Returns a view of the same entries from another tenancy.
    pub fn of(&self, owner: &Tenancy) -> Self {
        if *owner == self.tenancy {
            self.clone()
        } else {
            Self::make(self.entries, owner.clone(), self.alone).by(self.rules)
        }
    }

    /// Resolves a reference's tenancy. An empty `namespace` or `partition` defaults to that of `from`.
    pub fn owner(&self, from: &Tenancy, namespace: &str, partition: &str) -> Tenancy {
        if self.alone {
            return from.clone();
        }
        from.named(partition, namespace)
    }

    fn make(entries: &'a dyn Entries, tenancy: Tenancy, alone: bool) -> Self {
        let mut view =
            Self { entries, tenancy, alone, rules: Rules::Revised, default_protocol: Str::default() };
        let config = view.proxy_defaults().and_then(|d| d.config.as_ref()).map(types::Opaque::to_json);
        let protocol = config.as_ref().and_then(|c| c.get(PROTOCOL)?.as_str().map(fold));
        view.default_protocol = protocol.unwrap_or_default();
        view
    }

    /// Returns the view's tenancy.
    pub fn tenancy(&self) -> &Tenancy {
        &self.tenancy
    }
    /// Looks up an entry in this namespace, falling back to the partition-wide one.
    pub fn shared(&self, kind: EntryKind, name: &str) -> Option<&'a ConfigEntry> {
        let of = |owner: &Tenancy| self.entries.entry(owner, kind, name);
        of(&self.tenancy).or_else(|| of(&self.tenancy.node_scope()))
    }
    /// Returns the proxy-defaults entry.
    pub fn proxy_defaults(&self) -> Option<&'a ProxyDefaults> {
        match &self.shared(EntryKind::ProxyDefaults, PROXY_DEFAULTS_NAME)?.body {
            EntryBody::ProxyDefaults(body) => Some(body),
            _ => None,
        }
    }
    /// Returns the `mesh` entry.
    pub fn mesh(&self) -> Option<&'a Mesh> {
        match &self.shared(EntryKind::Mesh, MESH_NAME)?.body {
            EntryBody::Mesh(body) => Some(body),
            _ => None,
        }
    }
    /// Returns a service's service-defaults.
    pub fn defaults(&self, service: &str) -> Option<&'a ServiceDefaults> {
        body!(self, ServiceDefaults, service)
    }
    /// Returns the ports on which a service accepts plaintext. A port's value is true if intentions apply to its plaintext traffic. The
    /// caller must still check that the proxy is transparent and that the `mesh` entry permits plaintext.
    pub fn plaintext_ports(&self, service: &str, default_port: Option<u16>) -> BTreeMap<u16, bool> {
        let own = self.defaults(service);
        let modes = [own.map(|d| &d.mutual_tls_mode), self.proxy_defaults().map(|d| &d.mutual_tls_mode)];
        let is_permissive = |of_port: Option<&Str>| {
            let mut all = of_port.into_iter().chain(modes.into_iter().flatten());
            all.find(|mode| !mode.is_empty()).is_some_and(|mode| mode == "permissive")
        };
        let guarded = own.is_some_and(|d| d.plaintext_intentions);
        let default = default_port.filter(|_| is_permissive(None));
        let mut out: BTreeMap<u16, bool> = default.map(|port| (port, guarded)).into_iter().collect();
        for settings in own.iter().flat_map(|d| &d.ports) {
            let Ok(port) = u16::try_from(settings.port) else { continue };
            match is_permissive(Some(&settings.mutual_tls_mode)) {
                true => out.insert(port, true),
                false => out.remove(&port),
            };
        }
        out
    }
    /// Returns a service's whole service-defaults entry, including its name and metadata.
    pub fn defaults_entry(&self, service: &str) -> Option<&'a ConfigEntry> {
        self.entries.entry(&self.tenancy, EntryKind::ServiceDefaults, service)
    }
    /// Returns a service's router.
    pub fn router(&self, service: &str) -> Option<&'a ServiceRouter> {
        body!(self, ServiceRouter, service)
    }
    /// Returns a service's splitter.
    pub fn splitter(&self, service: &str) -> Option<&'a ServiceSplitter> {
        body!(self, ServiceSplitter, service)
    }
    /// Returns a service's resolver.
    pub fn resolver(&self, service: &str) -> Option<&'a ServiceResolver> {
        body!(self, ServiceResolver, service)
    }

    /// The members of a sameness group of this partition, in failover order. A group that does not exist has none.
    pub fn group(&self, name: &str) -> Vec<Member> {
        let group = self.entries.entry(&self.tenancy.node_scope(), EntryKind::SamenessGroup, name);
        group.map(sameness::members).unwrap_or_default()
    }

    /// The sameness group of this partition that has `DefaultForFailover`.
    pub fn default_group(&self) -> Option<&'a ConfigEntry> {
        self.entries.default_group(&self.tenancy.node_scope())
    }

    /// Expands an export consumer into peers and other partitions.
    pub fn expand(&self, consumer: &ExportConsumer) -> Vec<Member> {
        let mut members = match consumer.sameness_group.as_str() {
            "" => Member::new(&consumer.partition, &consumer.peer).into_iter().collect(),
            group => self.group(group),
        };
        members.retain(|m| !matches!(m, Member::Partition(name) if name == self.tenancy.partition()));
        members
    }

    /// The peers and other partitions to which a service is exported. The partition `*` stands for all.
    pub fn consumers(&self, service: &str) -> BTreeSet<Member> {
        let partition = self.tenancy.node_scope();
        let entry = self.entries.entry(&partition, EntryKind::ExportedServices, partition.partition());
        let Some(EntryBody::ExportedServices(exports)) = entry.map(|e| &e.body) else {
            return BTreeSet::new();
        };
        exports.consumers(self.tenancy.namespace(), service).flat_map(|c| self.expand(c)).collect()
    }

    /// Returns the other partitions that a service is exported to; `*` means all.
    pub fn exported_to(&self, service: &str) -> Vec<Str> {
        let partition = |consumer| match consumer {
            Member::Partition(name) => Some(name),
            Member::Peer(_) => None,
        };
        self.consumers(service).into_iter().filter_map(partition).collect()
    }

    /// Returns a service's protocol. A service with a service-defaults entry does not inherit the protocol from proxy-defaults.
    pub fn protocol(&self, service: &str) -> &str {
        let protocol = self.defaults(service).map_or(&self.default_protocol, |d| &d.protocol);
        if protocol.is_empty() { DEFAULT_PROTOCOL } else { protocol }
    }

    /// Returns the protocol for an upstream's configuration, or `""`. Unlike [`Self::protocol`], it falls back to `proxy-defaults` even if
    /// the service has a service-defaults entry.
    pub fn upstream_protocol(&self, service: &str) -> &str {
        let own = self.defaults(service).map(|d| &d.protocol);
        own.filter(|protocol| !protocol.is_empty()).unwrap_or(&self.default_protocol)
    }

    /// Returns the mesh gateway mode (`""`, `none`, `local` or `remote`) configured for a destination service.
    pub fn gateway_mode(&self, service: &str) -> Str {
        let own = self.defaults(service).map(|d| &d.mesh_gateway.mode);
        let all = self.proxy_defaults().map(|d| &d.mesh_gateway.mode);
        own.into_iter().chain(all).find(|mode| !mode.is_empty()).cloned().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_partition_is_closed_to_others_until_it_exports_something() {
        let mut entry =
            api::entry::decode(&json!({ "Kind": "exported-services", "Name": "team", "Services": [
            { "Name": "web", "Consumers": [{ "Partition": "One" }, { "Peer": "far" }] },
            { "Name": "*", "Namespace": "shop", "Consumers": [{ "Partition": "two" }] },
            { "Name": "consul", "Consumers": [{ "Partition": "two" }] },
            { "Name": "web", "Namespace": "*", "Consumers": [{ "Partition": "three" }] },
        ] }))
            .unwrap();
        entry.tenancy = Tenancy::new("team", "");
        let entries = vec![std::sync::Arc::new(entry)];
        let open = |partition: &str, namespace: &str, service: &str| {
            View::new(&entries, &Tenancy::new(partition, namespace)).exported_to(service).join(" ")
        };
        assert_eq!(open("team", "", "WEB"), "one three");
        assert_eq!(open("team", "shop", "web"), "three two");
        assert_eq!(open("team", "shop", "api"), "two");
        assert_eq!((open("team", "", "api"), open("team", "", "consul")), (String::new(), String::new()));
        assert_eq!(open("default", "", "web"), "");
    }
}
