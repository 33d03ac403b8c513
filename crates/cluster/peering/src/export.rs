//! Decides what to send to a peer.
//!
//! [`Exporter::refresh`] compares state store indexes to find the resources that may have changed. [`Exporter::next_batch`] encodes them
//! from the same version of the state.
//! The exporter keeps a digest of each sent resource, and does not resend a resource whose encoding is unchanged.

use crate::{
    addresses,
    error::Refusal,
    message::Kind,
    names::{display_name, wire_name},
    protocol::Subscriptions,
    read::{self, Watch},
    resource::{self, encode},
};
use catalog::{Store, TableTopic, Topic, run_query, topics_of, wake_topics};
use connect_ca::{Identity, SpiffeId};
use prost::bytes::Bytes;
use service_config::{
    View,
    chain::{self, EntryIndex, Overrides},
};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    hash::{DefaultHasher, Hasher as _},
    sync::Arc,
};
use types::{
    PeerName, Str, Tenancy,
    names::SERVER_SERVICE,
    peering::{Export, PeerMeta, Peering, PeeringQuery, PeeringRows, SIDECAR_SUFFIX},
    query::{Query, QueryResult},
    record::CheckServiceNode,
};

/// The size in bytes at which a batch of exported resources is closed.
const BATCH_BYTES: usize = 1 << 20;
/// Bytes reserved in each message for the protobuf fields that wrap a resource.
const ENVELOPE_BYTES: usize = 4096;

/// A resource to send.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outgoing {
    /// The resource type.
    pub kind: Kind,
    /// The resource ID.
    pub id: Str,
    /// The encoded resource.
    pub value: Bytes,
    /// Set if the instances could not be exported. The service is then sent empty, so that the peer drops stale instances.
    pub problem: Option<Refusal>,
}

struct Service {
    export: Export,
    instances: Watch,
    /// Digests of what was last sent for the service and for its sidecar.
    sent: [Option<u64>; 2],
}

enum Job {
    Ready(Outgoing),
    Service(Str),
    Sidecar(Str),
}

/// Tracks what has been sent on one peering stream, and decides which resources to send next.
pub struct Exporter {
    peering: Arc<Peering>,
    datacenter: Str,
    /// The largest message that the peer accepts.
    message_bytes_max: usize,
    /// Keyed by wire name.
    services: BTreeMap<Str, Service>,
    exports: Watch,
    roots: Watch,
    chains: Watch,
    gateways: Watch,
    gateway_rows: Vec<CheckServiceNode>,
    /// The digest of the last resource sent for each kind other than services.
    sent: BTreeMap<Kind, u64>,
    jobs: VecDeque<Job>,
    subscriptions: Subscriptions,
    /// The watched topics that are not specific to one exported service.
    shared_topics: Vec<Topic>,
}

impl Exporter {
    /// An exporter that has sent nothing.
    pub fn new(peering: Arc<Peering>, datacenter: Str, message_bytes_max: usize) -> Self {
        let any_chain = Query::Chain { tenancy: Tenancy::default(), service: Default::default() };
        let chains =
            topics_of(&any_chain, false).into_iter().filter(|topic| !matches!(topic, Topic::VirtualIp(..)));
        Self {
            datacenter,
            message_bytes_max,
            services: BTreeMap::new(),
            exports: Watch::default(),
            roots: Watch::new([TableTopic::CaRoots.into()]),
            chains: Watch::new(chains),
            gateways: Watch::new(topics_of(&read::gateways_query(&peering.partition), false)),
            gateway_rows: Vec::new(),
            sent: BTreeMap::new(),
            jobs: VecDeque::new(),
            subscriptions: Subscriptions::new(),
            shared_topics: Vec::new(),
            peering,
        }
    }

    /// Returns the state store topics to watch; a change to any of them requires a call to `refresh`.
    pub fn topics(&self) -> impl Iterator<Item = Topic> {
        self.shared_topics
            .iter()
            .chain(self.services.values().flat_map(|service| &service.instances.topics))
            .cloned()
    }

    /// Returns the sorted names of the exported services, formatted for the peering's status.
    pub fn names(&self) -> Vec<Str> {
        let name =
            |Service { export, .. }: &Service| display_name(export.tenancy.namespace(), &export.service);
        self.services.values().map(name).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns the sorted names of the exported services, in the form sent to the peer.
    pub fn wire_names(&self) -> Vec<Str> {
        self.services.keys().cloned().collect()
    }

    /// Queues the resources that may have changed. Returns whether [`Self::topics`] or [`Self::names`] changed.
    pub fn refresh(&mut self, store: &Store, subscriptions: &Subscriptions, servers: &[Str]) -> bool {
        let subscribed = *subscriptions != self.subscriptions;
        self.subscriptions.clone_from(subscriptions);
        let mut topics = self.roots.topics.clone();

        // Send the trust bundle first, because the peer validates sidecars against it.
        if (self.roots.changed(store) | subscribed)
            && let Some(ca) = read::roots(store)
        {
            let roots = ca.roots.iter().map(|root| root.root_cert.as_str());
            self.offer(
                Kind::TrustBundle,
                resource::encode_bundle(&ca.trust_domain, roots, &self.peering.partition),
            );
        }
        if !self.peering.is_dialer() && subscriptions.contains(&Kind::Addresses) {
            topics.extend(addresses::topics(store));
            let addresses = addresses::advertised(store, servers);
            if !addresses.is_empty() {
                self.offer(Kind::Addresses, resource::encode_list(addresses.iter().map(Str::as_str)));
            }
        }
        let exports_changed = self.exports.changed(store) && self.read_exports(store);
        topics.extend(self.exports.topics.iter().cloned());
        if exports_changed || subscribed {
            self.offer(Kind::List, resource::encode_list(self.services.keys().map(Str::as_str)));
        }
        if subscriptions.contains(&Kind::Service) {
            let mut mesh_changed = false;
            if self.services.values().any(|service| service.export.in_mesh) {
                topics.extend(self.chains.topics.iter().chain(&self.gateways.topics).cloned());
                mesh_changed =
                    self.chains.changed(store) | (self.gateways.changed(store) && self.read_gateways(store));
            }
            // Skip services whose names end in the sidecar suffix, because they would collide with the synthetic sidecars.
            for (name, service) in
                self.services.iter_mut().filter(|(name, _)| !name.ends_with(SIDECAR_SUFFIX))
            {
                if service.instances.changed(store) {
                    self.jobs.push_back(Job::Service(name.clone()));
                }
                // On each stream, send the sidecar at least once even if it has no instances. This clears any that the peer kept from an
                // earlier stream.
                if service.sent[1].is_none() || (mesh_changed && service.export.in_mesh) {
                    self.jobs.push_back(Job::Sidecar(name.clone()));
                }
            }
        }
        let topics_changed = topics != self.shared_topics;
        self.shared_topics = topics;
        topics_changed || exports_changed
    }

    /// Queues a resource other than a service for export, if the peer has subscribed to its type and has not been sent this version.
    fn offer(&mut self, kind: Kind, value: Bytes) {
        let digest = digest(&value);
        if self.subscriptions.contains(&kind) && self.sent.insert(kind, digest) != Some(digest) {
            let id = Str::new_static(kind.id().unwrap_or_default());
            self.jobs.push_back(Job::Ready(Outgoing { kind, id, value, problem: None }));
        }
    }

    /// Updates `services`, and returns whether their names changed.
    fn read_exports(&mut self, store: &Store) -> bool {
        let query = Query::Peering(PeeringQuery::Exports { partition: self.peering.partition.clone() });
        self.exports = Watch::new(wake_topics(store, &query, false));
        self.exports.changed(store);
        let QueryResult::Peering(PeeringRows::Exports(exports)) = run_query(store, &query, &[]).0 else {
            return false;
        };
        let (mut previous, mut added) = (std::mem::take(&mut self.services), false);
        for mut export in exports {
            if !export.peers.contains(&self.peering.name)
                || export.service.eq_ignore_ascii_case(SERVER_SERVICE)
            {
                continue;
            }
            (export.peers, export.partitions) = Default::default();
            let name = wire_name(&export.tenancy, &export.service);
            let service = match previous.remove(&name) {
                Some(known) if known.export.in_mesh == export.in_mesh => known,
                Some(known) => Service { export, instances: known.instances, sent: [known.sent[0], None] },
                None => {
                    added = true;
                    let query = read::service_query(&export.tenancy, &PeerName::default(), &export.service);
                    Service { export, instances: Watch::new(topics_of(&query, false)), sent: [None; 2] }
                }
            };
            self.services.insert(name, service);
        }
        // Like Consul, send a sidecar without instances for each mesh service that is no longer exported. The peer removes the service
        // itself once it is missing from the exported list.
        for (name, _) in
            previous.iter().filter(|(_, service)| service.export.in_mesh && service.sent[1].is_some())
        {
            let id = Str::from(format!("{name}{SIDECAR_SUFFIX}"));
            self.jobs.push_back(Job::Ready(Outgoing {
                kind: Kind::Service,
                id,
                value: Bytes::new(),
                problem: None,
            }));
        }
        added || !previous.is_empty()
    }

    fn read_gateways(&mut self, store: &Store) -> bool {
        let rows = read::instances(store, &read::gateways_query(&self.peering.partition));
        let previous = std::mem::replace(&mut self.gateway_rows, rows);
        let visible = |rows| encode::sidecar("", rows, &PeerMeta::default());
        visible(&previous) != visible(&self.gateway_rows)
    }

    /// Whether `next_batch` has returned every resource that the last `refresh` queued.
    pub fn is_done(&self) -> bool {
        self.jobs.is_empty()
    }

    /// Encodes a batch of queued resources. `store` must be the state version of the last refresh, so that services on the same node
    /// describe that node identically.
    pub fn next_batch(&mut self, store: &Store) -> Vec<Outgoing> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES
            && let Some(job) = self.jobs.pop_front()
        {
            let outgoing = match job {
                Job::Ready(outgoing) => Some(outgoing),
                Job::Service(name) => self.encode(store, &name, false),
                Job::Sidecar(name) => self.encode(store, &name, true),
            };
            bytes += outgoing.as_ref().map_or(0, |outgoing| outgoing.value.len());
            batch.extend(outgoing);
        }
        batch
    }

    /// Encodes a service or its sidecar, unless the peer already has this version.
    fn encode(&mut self, store: &Store, name: &Str, sidecar: bool) -> Option<Outgoing> {
        let export = &self.services.get(name)?.export;
        let encoded = if !sidecar {
            let query = read::service_query(&export.tenancy, &PeerName::default(), &export.service);
            Ok(encode::service(name, &read::instances(store, &query)))
        } else if export.in_mesh && !self.gateway_rows.is_empty() {
            self.peer_meta(store, export).map(|meta| encode::sidecar(name, &self.gateway_rows, &meta))
        } else {
            Ok(Bytes::new())
        };
        let (value, problem) = match encoded {
            Ok(value) if value.len() + ENVELOPE_BYTES > self.message_bytes_max => {
                (Bytes::new(), Some(Refusal::TooLarge(self.message_bytes_max)))
            }
            Ok(value) => (value, None),
            Err(problem) => (Bytes::new(), Some(problem)),
        };
        let digest = digest(&value) ^ u64::from(problem.is_some());
        if self.services.get_mut(name)?.sent[usize::from(sidecar)].replace(digest) == Some(digest) {
            return None;
        }
        let id = if sidecar { Str::from(format!("{name}{SIDECAR_SUFFIX}")) } else { name.clone() };
        Some(Outgoing { kind: Kind::Service, id, value, problem })
    }

    fn peer_meta(&self, store: &Store, export: &Export) -> Result<PeerMeta, Refusal> {
        let Export { tenancy, service, .. } = export;
        let query = Query::Chain { tenancy: tenancy.clone(), service: service.clone() };
        let QueryResult::Chain(parts) = run_query(store, &query, &[]).0 else {
            return Err(Refusal::invalid("it has no discovery chain"));
        };
        let (datacenter, trust_domain) = (self.datacenter.as_str(), parts.trust_domain.as_str());
        let request = chain::Request { service, datacenter, trust_domain, overrides: &Overrides::default() };
        let chain = chain::compile(&View::new(&EntryIndex::new(&parts.entries), tenancy), &request)
            .map_err(|e| Refusal::Invalid(e.to_string()))?;

        let own = SpiffeId::service(trust_domain, tenancy, datacenter, service);
        let gateway =
            Identity::MeshGateway { partition: tenancy.partition().into(), datacenter: datacenter.into() };
        let mut ids = vec![own.clone(), SpiffeId { who: gateway, ..own }];
        // For TCP, also allow the SPIFFE IDs of the discovery chain's targets.
        // The mesh gateway passes TLS through, so the peer sees their certificates.
        if !service_config::is_http(&chain.protocol) {
            let targets = chain.nodes.values().filter_map(|node| match node {
                chain::Node::Resolver(resolver) => chain.targets.get(&resolver.target),
                chain::Node::Router(_) | chain::Node::Splitter { .. } => None,
            });
            for target in targets.filter(|target| target.peer.is_empty()) {
                let id =
                    SpiffeId::service(trust_domain, &target.tenancy, &target.datacenter, &target.service);
                if !ids.contains(&id) {
                    ids.push(id);
                }
            }
        }
        let (namespace, partition, peer) = (tenancy.namespace(), tenancy.partition(), &self.peering.name);
        Ok(PeerMeta {
            sni: vec![format!("{service}.{namespace}.{partition}.{peer}.external.{trust_domain}").into()],
            spiffe_ids: ids.iter().map(|id| id.to_string().into()).collect(),
            protocol: chain.protocol,
        })
    }
}

pub(crate) fn digest(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(bytes);
    hasher.finish()
}
