//! The inputs of proxies in a cluster with two peers, `alpha` and `beta`.

#![allow(clippy::unwrap_used, reason = "a failing test panics")]

use crate::{
    AgentContext, Configured, Input, InputSource, InputValue, Kind, Proxy, ProxyKind, Resources, configure,
};
use serde_json::{Value as Json, json};
use std::sync::Arc;
use types::{
    PeerName, Str, Tenancy,
    ca::{CaRoot, CaRoots, ServiceLeaf},
    entry::{ConfigEntry, EntryKind},
    peering::{Export, ImportedService, PeerMeta, Peering, PeeringQuery, PeeringRows, TrustBundle},
    query::{ChainParts, GatewayService, Query, QueryResult, VirtualAddresses},
    record::{CheckServiceNode, FederationState, Node, NodeService, ServiceKind},
};

#[derive(Default)]
pub(crate) struct World {
    pub(crate) default_allow: bool,
    /// Whether peering queries never return.
    pub(crate) old_servers: bool,
    /// A namespace whose config entry queries never return.
    pub(crate) pending_namespace: Option<&'static str>,
    /// The proxy kind; `None` for Envoy.
    pub(crate) kind: Option<ProxyKind>,
    pub(crate) bundles: Vec<TrustBundle>,
    pub(crate) peerings: Vec<Peering>,
    pub(crate) exports: Vec<Export>,
    pub(crate) entries: Vec<Arc<ConfigEntry>>,
    /// The services that have a virtual IP, assigned in order from `240.0.0.1`.
    pub(crate) virtual_services: Vec<&'static str>,
    pub(crate) rows: Vec<CheckServiceNode>,
    /// The mesh gateways of other datacenters.
    pub(crate) states: Vec<Arc<FederationState>>,
    /// The metadata of the proxy's registration.
    pub(crate) meta: Json,
}

fn instance(service: &Json) -> NodeService {
    let body = json!({ "Node": "n", "Address": "10.0.0.1", "Service": service });
    *api::request::register(body.to_string().as_bytes()).unwrap().service.unwrap()
}

impl World {
    pub(crate) fn new() -> Self {
        let bundle = |peer: &str| TrustBundle {
            peer: peer.into(),
            trust_domain: format!("{peer}.consul").into(),
            root_pems: vec![format!("ROOT of {peer}").into()],
            exported_partition: "default".into(),
            ..TrustBundle::default()
        };
        Self { bundles: ["alpha", "beta"].map(bundle).into(), ..Self::default() }
    }

    /// Returns inputs for the built-in proxy, with no peers.
    pub(crate) fn planned() -> Self {
        Self { kind: Some(ProxyKind::Planned { format: 1, has_bootstrap: true }), ..Self::default() }
    }

    pub(crate) fn write(&mut self, entry: Json) {
        self.entries.push(Arc::new(entries::read(&entry).unwrap()));
    }

    pub(crate) fn export(&mut self, service: &str, peers: &[&str]) {
        let peers = peers.iter().map(Str::new).collect();
        self.exports.push(Export { service: service.into(), peers, in_mesh: true, ..Export::default() });
    }

    fn add(&mut self, service: NodeService) {
        let node = Arc::new(Node::default());
        self.rows.push(CheckServiceNode { node, service: Arc::new(service), checks: Default::default() });
    }

    pub(crate) fn register(&mut self, service: Json) {
        self.add(instance(&service));
    }

    /// Imports an instance of `db` from `alpha`.
    pub(crate) fn import(&mut self, (address, port): (&str, u16), meta: &PeerMeta) {
        let mut service = instance(&json!({
            "Service": "db-sidecar-proxy", "Kind": "connect-proxy", "Address": address, "Port": port,
            "TaggedAddresses": { "consul-virtual": { "Address": "240.0.0.7" } },
            "Proxy": { "DestinationServiceName": "db" },
        }));
        service.peer = PeerName::new("alpha");
        service.peer_meta = Some(Arc::new(meta.clone()));
        self.add(service);
    }

    pub(crate) fn configure(&self, kind: &str, proxy: Json) -> Configured {
        let given = instance(
            &json!({ "Service": "p", "Kind": kind, "Port": 21000, "Meta": self.meta, "Proxy": proxy }),
        );
        let agent = AgentContext {
            datacenter: "dc1".into(),
            default_allow: self.default_allow,
            ..AgentContext::default()
        };
        let proxy = Proxy {
            node: "n".into(),
            id: "p".into(),
            tenancy: Tenancy::default(),
            version: None,
            tracer: Str::default(),
            given: Some(Arc::new(given)),
            kind: self.kind.unwrap_or(ProxyKind::Envoy),
        };
        configure(&agent, &proxy, self)
    }

    pub(crate) fn proxy(&self, kind: &str, proxy: Json) -> Resources {
        let resources = self.configure(kind, proxy).resources.unwrap();
        for kind in Kind::ALL {
            for (_, resource) in resources.of_kind(kind) {
                envoy::validate(kind.message(), &resource.to_json(kind)).unwrap();
            }
        }
        resources
    }

    fn entries(&self, kind: Option<EntryKind>) -> Vec<Arc<ConfigEntry>> {
        self.entries.iter().filter(|entry| kind.is_none_or(|kind| entry.kind() == kind)).cloned().collect()
    }

    fn addresses(&self, service: &str) -> Option<VirtualAddresses> {
        let at = self.virtual_services.iter().position(|name| *name == service)?;
        Some(VirtualAddresses { own: format!("240.0.0.{}", at + 1).into(), manual: Vec::new() })
    }

    fn instances(&self, wanted: impl Fn(&NodeService) -> bool) -> QueryResult {
        QueryResult::ServiceHealth(self.rows.iter().filter(|row| wanted(&row.service)).cloned().collect())
    }

    fn peering(&self, query: &PeeringQuery) -> PeeringRows {
        match query {
            PeeringQuery::Peerings { .. } => {
                PeeringRows::Peerings(self.peerings.iter().cloned().map(Arc::new).collect())
            }
            PeeringQuery::TrustBundles { service, .. } => {
                let consumes = |name: &str, peer: &Str| {
                    self.exports.iter().any(|export| *export.service == *name && export.peers.contains(peer))
                };
                let rows = self
                    .bundles
                    .iter()
                    .filter(|b| service.as_ref().is_none_or(|s| consumes(&s.name, &b.peer)));
                PeeringRows::TrustBundles(rows.cloned().map(Arc::new).collect())
            }
            PeeringQuery::Exports { .. } => PeeringRows::Exports(self.exports.clone()),
            PeeringQuery::Imports { .. } => PeeringRows::Imports(vec![ImportedService {
                peer: PeerName::new("alpha"),
                service: "db".into(),
                in_mesh: true,
                ..ImportedService::default()
            }]),
        }
    }

    fn answer(&self, query: &Query) -> Option<QueryResult> {
        let trust_domain = Str::new("local.consul");
        Some(match query {
            Query::Peering(query) if !self.old_servers => QueryResult::Peering(self.peering(query)),
            Query::CaRoots => {
                let roots = vec![CaRoot { root_cert: "ROOT".into(), ..CaRoot::default() }];
                QueryResult::CaRoots(CaRoots { trust_domain, roots, ..CaRoots::default() })
            }
            Query::ConfigEntry { kind, .. } => QueryResult::ConfigEntry(self.entries(Some(*kind)).pop()),
            Query::ConfigEntries { tenancy, .. } if self.pending_namespace == Some(tenancy.namespace()) => {
                return None;
            }
            Query::ConfigEntries { kind, .. } => QueryResult::ConfigEntries(self.entries(*kind)),
            Query::Intentions { .. } => {
                QueryResult::ConfigEntries(self.entries(Some(EntryKind::ServiceIntentions)))
            }
            Query::Chain { service, .. } => QueryResult::Chain(
                ChainParts {
                    entries: self.entries(None),
                    trust_domain,
                    addresses: self.addresses(&service.0),
                }
                .into(),
            ),
            Query::ServiceHealth { peer, service, .. } => self.instances(|row| {
                let name = row.proxy.as_ref().map_or(&row.service.0, |proxy| &proxy.destination_service_name);
                row.peer == *peer && *name == service.0
            }),
            Query::KindHealth { kind: ServiceKind::MeshGateway, .. } => {
                self.instances(|row| row.kind == ServiceKind::MeshGateway)
            }
            Query::GatewayServices { .. } => QueryResult::GatewayServices(vec![GatewayService {
                service: "web".into(),
                ..Default::default()
            }]),
            Query::Services { .. } => QueryResult::Services(
                self.virtual_services.iter().map(|name| (Str::new(name), Vec::new())).collect(),
            ),
            Query::MeshGateways => QueryResult::FederationStates(self.states.clone()),
            Query::Namespaces { .. } => QueryResult::Namespaces(Vec::new()),
            _ => return None,
        })
    }
}

impl Resources {
    pub(crate) fn decoded_plans(&self) -> impl Iterator<Item = proxy_plan::Resource> {
        self.plans().map(|(_, resource)| serde_json::from_slice(&resource.bytes).unwrap())
    }
}

impl InputSource for World {
    fn get(&self, input: &Input) -> Option<InputValue> {
        match input {
            Input::Read { query, .. } => self.answer(query).map(|result| InputValue::Read(Arc::new(result))),
            Input::Leaf { service, .. } => Some(InputValue::Leaf(Arc::new(ServiceLeaf {
                service: service.clone(),
                ..ServiceLeaf::default()
            }))),
            Input::Checks { .. } => None,
        }
    }
}
