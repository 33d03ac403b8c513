//! A service in a line: where it runs, and how it is.

use api::encode::{self, Object};
use std::collections::{BTreeMap, BTreeSet};
use types::{
    PeerName, Str,
    names::fold,
    record::{CheckServiceNode, ServiceKind, status},
};

/// Metadata that says which program registered a service.
const SOURCE: &str = "external-source";

/// All instances of a name together.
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
    /// Checks by their state.
    passing: u64,
    warning: u64,
    critical: u64,
    pub(super) transparent: bool,
    native: bool,
    pub(super) proxied: bool,
    /// Instances by the worst state of their checks, and of their proxy's.
    pub(super) healthy: u64,
    pub(super) impaired: u64,
}

/// Summaries by folded name, of local instances or those of one peer.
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
    /// Of a name without instances.
    pub(super) fn of_nobody(name: &Str) -> Self {
        Self { name: name.clone(), ..Self::default() }
    }

    /// Of a name in a datacenter, without its instances.
    pub(super) fn of_name(name: &Str, datacenter: &str) -> Self {
        Self { datacenter: Str::new(datacenter), ..Self::of_nobody(name) }
    }

    /// Whether callers reach it through the mesh.
    pub(super) fn in_mesh(&self) -> bool {
        self.proxied || self.native || self.kind.is_gateway()
    }

    /// Writes the recorded form. `connected` adds what only the list of services says, `more` whatever else belongs there.
    pub(super) fn write(&self, out: &mut Vec<u8>, connected: bool, more: impl FnOnce(&mut Object<'_>)) {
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
        more(&mut o);
        o.close();
    }

    /// Writes what our own page shows, without what is as usual: there may be ten thousand.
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
