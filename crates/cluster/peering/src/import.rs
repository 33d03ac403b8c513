//! Turns the resources received from a peer into as few Raft writes as possible.
//!
//! Resources are handled in order, with two exceptions. A service is skipped if a newer version is already queued. The first trust bundle
//! is imported ahead of the queue, because sidecars cannot be imported without it.
//!
//! An instance that is invalid or over a limit is skipped, and the rest of its service is imported. Its stored row is removed, so that its
//! last known health does not linger.

mod batch;
mod diff;

use crate::{
    error::{Failure, Refusal},
    limits::{
        HELD_BYTES_MAX, IMPORTED_BYTES_MAX, INSTANCES_MAX, NAMESPACES_MAX, SERVICES_MAX, UNANSWERED_MAX,
    },
    message::Kind,
    names::{ServiceKey, server_trust_domain},
    protocol::Update,
    read, resource,
};
use batch::Batch;
use catalog::{Scope, Store, Topic};
use diff::{Digests, Usage};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    sync::Arc,
};
use types::{
    PeerName, Str, Tenancy,
    names::fold,
    peering::{Peering, PeeringCommand},
    record::CheckServiceNode,
};

/// For services of at least this many bytes, per-instance digests are cached, so that unchanged instances need not be decoded.
const LARGE_SERVICE_BYTES: usize = 64 << 10;
const STEP_UPDATES_MAX: usize = 1024;

/// A Raft write.
#[derive(Clone, PartialEq, Debug)]
pub struct Write {
    /// The command.
    pub command: PeeringCommand,
    /// Estimated size of the rows in this write, in bytes.
    pub bytes: usize,
}

/// The ACK or NACK for a resource.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ack {
    /// Type of the resource.
    pub kind: Kind,
    /// The resource ID.
    pub id: Str,
    /// The nonce to acknowledge.
    pub nonce: Str,
    /// The first reason for rejecting the resource or part of it. `None` for an ACK.
    pub refusal: Option<Refusal>,
}

/// Writes to submit in order, and the acknowledgements to send afterwards.
#[derive(Clone, Default, PartialEq, Debug)]
pub struct Step {
    /// The writes.
    pub writes: Vec<Write>,
    /// One ACK or NACK per resource in this step. A step has several resources only if they are services.
    pub answers: Vec<Ack>,
    /// The wire names of the exported services, if this step imports the service list.
    pub listed: Option<Vec<Str>>,
}

struct Queued {
    update: Update,
    /// Set if the resource is a service with a valid name.
    key: Option<ServiceKey>,
}

/// Turns the resources received on one stream into Raft writes. Nothing else may write the peer's imported rows.
pub struct Importer {
    peering: Arc<Peering>,
    queue: VecDeque<Queued>,
    queued_bytes: usize,
    /// The number of queued updates for each service, by lower-cased service key.
    versions: HashMap<ServiceKey, usize>,
    /// Whether this stream has delivered a trust bundle.
    has_bundle: bool,
    /// The trust domain of the stream's first valid bundle.
    trust_domain: Option<Str>,
    /// Quota usage of the stored imports, by namespace and case-folded service name.
    usage: BTreeMap<Str, BTreeMap<Str, Usage>>,
    total: Usage,
    /// Bytes written since `usage` was last recomputed.
    written: usize,
    /// For each large service, the cached digests of its instances and the Raft index at which those instances were stored. The index is
    /// `None` until the write has been applied locally.
    digests: HashMap<ServiceKey, (Digests, Option<u64>)>,
}

impl Importer {
    /// Creates an importer that starts from the peer's rows already in `store`.
    pub fn new(store: &Store, peering: Arc<Peering>) -> Self {
        let mut importer = Self {
            peering,
            queue: VecDeque::new(),
            queued_bytes: 0,
            versions: HashMap::new(),
            has_bundle: false,
            trust_domain: None,
            usage: BTreeMap::new(),
            total: Usage::default(),
            written: 0,
            digests: HashMap::new(),
        };
        importer.recount(store);
        importer
    }

    /// Queues a resource.
    ///
    /// # Errors
    /// Too much is waiting for the trust bundle.
    pub fn push(&mut self, update: Update) -> Result<(), Failure> {
        if update.kind == Kind::TrustBundle && !std::mem::replace(&mut self.has_bundle, true) {
            self.queued_bytes += update.value.len() + update.id.len();
            self.queue.push_front(Queued { update, key: None });
            return Ok(());
        }
        self.queued_bytes += update.value.len() + update.id.len();
        if self.is_waiting() && (self.queued_bytes > HELD_BYTES_MAX || self.queue.len() >= UNANSWERED_MAX) {
            return Err(Failure::Protocol("too many resources arrived before the trust bundle".into()));
        }
        let key = ServiceKey::parse(&update.id).ok().filter(|_| update.kind == Kind::Service);
        if let Some(key) = &key {
            *self.versions.entry(key.folded()).or_default() += 1;
        }
        self.queue.push_back(Queued { update, key });
        Ok(())
    }

    /// Whether importing is blocked, because the next resource is a sidecar and the peer's trust bundle has not arrived.
    pub fn is_waiting(&self) -> bool {
        let is_sidecar = |next: &Queued| {
            !next.update.value.is_empty() && next.key.as_ref().is_some_and(|key| key.destination().is_some())
        };
        !self.has_bundle && self.queue.front().is_some_and(is_sidecar)
    }

    /// Plans the writes for the next queued resources. Call until it returns `None`. `store` must include all earlier steps' writes.
    pub fn step(&mut self, store: &Store) -> Option<Step> {
        for (key, (_, index)) in self.digests.iter_mut().filter(|(_, (_, index))| index.is_none()) {
            *index = Some(rows_index(store, &self.peering, key));
        }
        // Recount the quota usage periodically: services share nodes, so a write to one service can increase another's size.
        if self.written > IMPORTED_BYTES_MAX / 4 {
            self.recount(store);
        }
        let kind = self.queue.front().filter(|_| !self.is_waiting())?.update.kind;
        let (mut step, mut batch) = (Step::default(), Batch::new(self.peering.id.clone()));
        if kind == Kind::Service {
            self.services(store, &mut batch, &mut step.answers);
        } else {
            let update = self.pop()?.update;
            let result = match kind {
                Kind::TrustBundle => self.bundle(store, &update.value, &mut batch),
                Kind::Addresses => self.addresses(store, &update.value, &mut batch),
                Kind::List | Kind::Service => self.list(store, &update.value, &mut batch, &mut step.listed),
            };
            step.answers.push(answer(update, result));
        }
        step.writes = batch.finish();
        self.written += step.writes.iter().map(|write| write.bytes).sum::<usize>();
        Some(step)
    }

    fn pop(&mut self) -> Option<Queued> {
        let next = self.queue.pop_front()?;
        self.queued_bytes = self.queued_bytes.saturating_sub(next.update.value.len() + next.update.id.len());
        Some(next)
    }

    fn services(&mut self, store: &Store, batch: &mut Batch, answers: &mut Vec<Ack>) {
        while let Some(next) = self.queue.front().map(|next| &next.update) {
            // Import a large service in a step of its own, because its cached instance digests must exactly match what that step stores.
            let is_large = next.value.len() >= LARGE_SERVICE_BYTES;
            let is_full =
                batch.is_full() || answers.len() == STEP_UPDATES_MAX || (is_large && !answers.is_empty());
            if next.kind != Kind::Service || is_full || self.is_waiting() {
                return;
            }
            let Some(Queued { update, key }) = self.pop() else { return };
            let result = match key {
                None => ServiceKey::parse(&update.id).map(drop),
                Some(key) if self.is_superseded(&key) => Ok(()),
                Some(key) => self.service(store, &key, &update.value, batch),
            };
            answers.push(answer(update, result));
            if is_large {
                return;
            }
        }
    }

    /// Decrements the count of queued updates for a service, and returns whether a newer update is still queued.
    fn is_superseded(&mut self, key: &ServiceKey) -> bool {
        let key = key.folded();
        let newer = self.versions.remove(&key).unwrap_or(1) - 1;
        if newer > 0 {
            self.versions.insert(key, newer);
        }
        newer > 0
    }

    fn service(
        &mut self,
        store: &Store,
        key: &ServiceKey,
        value: &[u8],
        batch: &mut Batch,
    ) -> Result<(), Refusal> {
        let folded = key.folded();
        self.set_usage(&folded, Usage::default());
        if !value.is_empty() && self.usage.len() >= NAMESPACES_MAX && !self.usage.contains_key(&key.namespace)
        {
            return Err(Refusal::Limit("namespaces", NAMESPACES_MAX));
        }
        let known = self
            .digests
            .remove(&folded)
            .filter(|(_, index)| *index == Some(rows_index(store, &self.peering, key)));
        let input = diff::Input {
            key,
            value,
            stored: &self.rows(store, key),
            trust_domain: store.trust_bundle(&self.peering.id).map(|bundle| bundle.trust_domain.as_str()),
            room: Usage {
                instances: INSTANCES_MAX.saturating_sub(self.total.instances),
                bytes: IMPORTED_BYTES_MAX.saturating_sub(self.total.bytes),
            },
            known: (value.len() >= LARGE_SERVICE_BYTES)
                .then(|| known.map(|(digests, _)| digests).unwrap_or_default()),
        };
        let outcome = diff::service(input, batch);
        self.set_usage(&folded, outcome.usage);
        if !outcome.digests.is_empty() {
            self.digests.insert(folded, (outcome.digests, None));
        }
        outcome.refusal.map_or(Ok(()), Err)
    }

    fn list(
        &mut self,
        store: &Store,
        value: &[u8],
        batch: &mut Batch,
        listed: &mut Option<Vec<Str>>,
    ) -> Result<(), Refusal> {
        let (mut keys, mut valid, mut result) = (BTreeSet::new(), Vec::new(), Ok(()));
        for name in resource::decode_list(value, "services", SERVICES_MAX)? {
            match ServiceKey::parse(name) {
                Ok(key) => valid.extend(keys.insert(key).then(|| Str::new(name))),
                Err(refusal) => result = result.and(Err(refusal)),
            }
        }
        let kept: BTreeSet<_> = keys.iter().map(ServiceKey::folded).collect();
        self.remove_services(store, batch, |key| {
            let destination = key.destination().map(|name| ServiceKey { name: fold(name), ..key.clone() });
            !kept.contains(&key.folded())
                && !destination.is_some_and(|destination| kept.contains(&destination))
        });
        let names: Vec<_> = keys.into_iter().map(|key| (key.namespace, key.name)).collect();
        if names != store.imported_names(&self.peering.id) {
            batch.command(
                PeeringCommand::SetImportedNames { id: self.peering.id.clone(), names },
                value.len(),
            );
        }
        *listed = Some(valid);
        result
    }

    fn bundle(&mut self, store: &Store, value: &[u8], batch: &mut Batch) -> Result<(), Refusal> {
        let bundle = resource::decode_bundle(value)?;
        let dialed = server_trust_domain(&self.peering.peer_server_name).map(fold);
        let expected =
            self.trust_domain.get_or_insert_with(|| dialed.unwrap_or_else(|| bundle.trust_domain.clone()));
        if bundle.trust_domain != *expected {
            let claimed = &bundle.trust_domain;
            return Err(Refusal::Invalid(format!("the peer's trust domain is {expected}, not {claimed}")));
        }
        match store.trust_bundle(&self.peering.id) {
            // A new trust domain means that another cluster took over the peering. Remove the imported sidecars, which have the old
            // cluster's SPIFFE IDs.
            Some(stored) if stored.trust_domain != bundle.trust_domain => {
                self.remove_services(store, batch, |key| key.destination().is_some());
            }
            Some(stored)
                if stored.root_pems == bundle.root_pems
                    && stored.exported_partition == bundle.exported_partition =>
            {
                return Ok(());
            }
            _ => {}
        }
        let id = self.peering.id.clone();
        batch.command(PeeringCommand::SetTrustBundle { id, bundle: Box::new(bundle) }, value.len());
        Ok(())
    }

    fn addresses(&self, store: &Store, value: &[u8], batch: &mut Batch) -> Result<(), Refusal> {
        let (id, addresses) = (self.peering.id.clone(), resource::decode_addresses(value)?);
        if store.peering(&id).is_some_and(|stored| stored.peer_server_addresses != addresses) {
            batch.command(PeeringCommand::SetServerAddresses { id, addresses }, value.len());
        }
        Ok(())
    }

    fn remove_services(&mut self, store: &Store, batch: &mut Batch, is_gone: impl Fn(&ServiceKey) -> bool) {
        for key in self.stored_services(store).filter(is_gone) {
            self.rows(store, &key).iter().for_each(|row| batch.remove(&key, row));
            self.set_usage(&key.folded(), Usage::default());
            self.digests.remove(&key.folded());
        }
    }

    fn stored_services(&self, store: &Store) -> impl Iterator<Item = ServiceKey> + use<> {
        store
            .imported_services(&self.peering)
            .into_iter()
            .map(|(namespace, name)| ServiceKey { namespace, name })
    }

    fn rows(&self, store: &Store, key: &ServiceKey) -> Vec<CheckServiceNode> {
        let Scope { tenancy, peer } = scope(&self.peering, key);
        read::instances(store, &read::service_query(&tenancy, &peer, &key.name))
    }

    fn recount(&mut self, store: &Store) {
        (self.usage, self.total, self.written) = Default::default();
        for key in self.stored_services(store) {
            let rows = self.rows(store, &key);
            self.set_usage(
                &key.folded(),
                Usage { instances: rows.len(), bytes: rows.iter().map(diff::size).sum() },
            );
        }
    }

    fn set_usage(&mut self, folded: &ServiceKey, usage: Usage) {
        let services = self.usage.entry(folded.namespace.clone()).or_default();
        let old = match usage.instances {
            0 => services.remove(&folded.name),
            _ => services.insert(folded.name.clone(), usage),
        };
        if services.is_empty() {
            self.usage.remove(&folded.namespace);
        }
        let old = old.unwrap_or_default();
        self.total.instances = self.total.instances - old.instances + usage.instances;
        self.total.bytes = self.total.bytes - old.bytes + usage.bytes;
    }
}

fn scope(peering: &Peering, key: &ServiceKey) -> Scope {
    Scope { tenancy: Tenancy::new(&peering.partition, &key.namespace), peer: PeerName::new(&peering.name) }
}

fn rows_index(store: &Store, peering: &Peering, key: &ServiceKey) -> u64 {
    store.topic_index(&Topic::Service(scope(peering, key), fold(&key.name)))
}

fn answer(update: Update, result: Result<(), Refusal>) -> Ack {
    // Truncate the ID of a rejected resource, because it may be arbitrarily long.
    let id = if result.is_ok() { update.id } else { crate::error::excerpt(&update.id).into() };
    Ack { kind: update.kind, id, nonce: update.nonce, refusal: result.err() }
}
