//! Per-service summaries of instances and their health.

use api::encode::{self, Object};
use std::collections::{BTreeMap, BTreeSet};
use types::{
    PeerName, Str,
    names::fold,
    record::{CheckServiceNode, ServiceKind, status},
};

/// The metadata key that names the external system that registered a service.
const SOURCE: &str = "external-source";

/// An aggregate of all instances of a service.
#[derive(Clone, Default, Debug)]
pub(super) struct Summary {
    pub(super) name: Str,
    pub(super) kind: ServiceKind,
    datacenter: Str,
    peer: PeerName,
    tags: BTreeSet<Str>,
    nodes: BTreeSet<Str>,
    sources: BTreeSet<Str>,
    pub(super) instances: u64,
    /// Check counts by status.
    passing: u64,
    warning: u64,
    critical: u64,
    pub(super) transparent: bool,
    native: bool,
    pub(super) proxied: bool,
    /// The number of instances whose worst check status is passing. `impaired` counts those whose worst status is warning.
    pub(super) healthy: u64,
    pub(super) impaired: u64,
}

/// Summarizes instances by case-folded service name. The rows must be all local or all from one peer.
pub(super) fn summaries<'a>(rows: impl IntoIterator<Item = &'a CheckServiceNode>) -> BTreeMap<Str, Summary> {
    let mut out = BTreeMap::<Str, Summary>::new();
    let mut proxied = BTreeMap::<Str, bool>::new();
    for row in rows {
        let (service, name) = (&row.service, row.service.service.folded());
        let summary = out.entry(name).or_insert_with(|| Summary {
            name: service.service.0.clone(),
            kind: service.kind.clone(),
            datacenter: row.node.datacenter.0.clone(),
            peer: service.peer.clone(),
            ..Summary::default()
        });
        summary.instances += 1;
        summary.tags.extend(service.tags.iter().flatten().cloned());
        summary.nodes.insert(row.node.name.0.clone());
        summary.native |= service.connect.native;
        let source =
            |meta: &types::record::Map| meta.get(SOURCE).filter(|source| !source.is_empty()).cloned();
        summary.sources.extend(
            service.meta.as_ref().and_then(source).or_else(|| row.node.meta.as_ref().and_then(source)),
        );
        let (mut warned, mut failed) = (false, false);
        for check in &row.checks {
            match check.status.as_str() {
                status::PASSING => summary.passing += 1,
                status::WARNING => (summary.warning, warned) = (summary.warning + 1, true),
                _ => (summary.critical, failed) = (summary.critical + 1, true),
            }
        }
        summary.healthy += u64::from(!warned && !failed);
        summary.impaired += u64::from(warned && !failed);
        if let Some(proxy) = service.proxy.as_deref().filter(|_| service.kind == ServiceKind::ConnectProxy) {
            *proxied.entry(fold(&proxy.destination_service_name)).or_default() |= proxy.mode == "transparent";
        }
    }
    for (name, transparent) in proxied {
        if let Some(summary) = out.get_mut(&name) {
            (summary.proxied, summary.transparent) = (true, transparent);
        }
    }
    out
}

impl Summary {
    /// An empty summary for a service without instances.
    pub(super) fn without_instances(name: &Str) -> Self {
        Self { name: name.clone(), ..Self::default() }
    }

    /// A summary with only a service name and a datacenter.
    pub(super) fn of_name(name: &Str, datacenter: &str) -> Self {
        Self { datacenter: Str::new(datacenter), ..Self::without_instances(name) }
    }

    pub(super) fn in_mesh(&self) -> bool {
        self.proxied || self.native || self.kind.is_gateway()
    }

    /// Encodes the summary in Consul's format. `connected` adds the `ConnectedWith*` fields, and `extra_fields` appends any others.
    pub(super) fn write(
        &self,
        out: &mut Vec<u8>,
        connected: bool,
        extra_fields: impl FnOnce(&mut Object<'_>),
    ) {
        let mut o = Object::open(out);
        if self.kind != ServiceKind::Typical {
            encode::string(o.dynamic("Kind"), self.kind.as_str());
        }
        encode::string(o.dynamic("Name"), &self.name);
        encode::string(o.dynamic("Datacenter"), &self.datacenter);
        for (key, texts) in [("Tags", &self.tags), ("Nodes", &self.nodes), ("ExternalSources", &self.sources)]
        {
            let value = o.dynamic(key);
            if texts.is_empty() { value.extend_from_slice(b"null") } else { encode::strings(value, texts) }
        }
        encode::u64(o.dynamic("InstanceCount"), self.instances);
        encode::u64(o.dynamic("ChecksPassing"), self.passing);
        encode::u64(o.dynamic("ChecksWarning"), self.warning);
        encode::u64(o.dynamic("ChecksCritical"), self.critical);
        o.dynamic("GatewayConfig").extend_from_slice(b"{}");
        encode::bool(o.dynamic("TransparentProxy"), self.transparent);
        encode::bool(o.dynamic("ConnectNative"), self.native);
        if !self.peer.is_local() {
            encode::string(o.dynamic("PeerName"), self.peer.as_str());
        }
        if connected {
            encode::bool(o.dynamic("ConnectedWithProxy"), self.proxied);
            encode::bool(o.dynamic("ConnectedWithGateway"), false);
        }
        extra_fields(&mut o);
        o.close();
    }

    /// Encodes the compact format for Praetor's UI. Default values are omitted, because there may be ten thousand services.
    pub(super) fn write_short(&self, out: &mut Vec<u8>) {
        let mut o = Object::open(out);
        encode::string(o.dynamic("Name"), &self.name);
        if self.kind != ServiceKind::Typical {
            encode::string(o.dynamic("Kind"), self.kind.as_str());
        }
        if !self.peer.is_local() {
            encode::string(o.dynamic("Peer"), self.peer.as_str());
        }
        encode::u64(o.dynamic("Instances"), self.instances);
        encode::u64(o.dynamic("Passing"), self.healthy);
        if self.impaired > 0 {
            encode::u64(o.dynamic("Warning"), self.impaired);
        }
        if self.in_mesh() {
            encode::bool(o.dynamic("Mesh"), true);
        }
        for (key, texts) in [("Tags", &self.tags), ("Sources", &self.sources)] {
            if !texts.is_empty() {
                encode::strings(o.dynamic(key), texts);
            }
        }
        o.close();
    }
}
