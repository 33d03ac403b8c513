//! Tracks the catalog rows written for each pod, and builds the transactions that update the catalog.

use super::{
    cluster::Cluster,
    rows::{CLUSTER_META, Notice, Registration},
    txn::{Instance, Operation, ServiceId, Verb},
    virtual_ips::{Claim, Rank, Service},
    workload::Health,
};
use crate::annotations::MANAGER;
use serde::Deserialize;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    hash::{DefaultHasher, Hash as _, Hasher as _},
};
use types::{Str, names::DEFAULT, txn::TXN_OPS_MAX};

/// The transaction size at which no more pods are added. The servers accept 512 KiB by default.
const BATCH_BYTES: usize = 128 << 10;
/// The maximum number of current Kubernetes Events tracked for one pod.
const NOTICES_MAX: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RowKey {
    node: Str,
    namespace: Str,
    id: Str,
}

/// The recorded state of one pod's catalog rows.
#[derive(Debug, Default)]
pub(super) struct Entry {
    pub(super) name: Option<Str>,
    pub(super) namespace: Str,
    pub(super) virtual_ips: Vec<Claim>,
    /// The pod's rows that may exist in the catalog, including rows of unconfirmed writes.
    rows: Vec<RowKey>,
    /// The hash of the last written registration, and the highest Raft index of its rows. `None` if the catalog may differ.
    written: Option<(u64, u64)>,
    /// The messages of recent events, for deduplication.
    notices: VecDeque<String>,
}

impl Entry {
    /// Whether the pod may be in the catalog.
    pub(super) fn has_rows(&self) -> bool {
        !self.rows.is_empty()
    }

    /// Records an event. Returns false if it is a duplicate.
    fn record_notice(&mut self, notice: &Notice) -> bool {
        let is_new = !self.notices.contains(&notice.message);
        if is_new {
            self.notices.push_front(notice.message.clone());
            self.notices.truncate(NOTICES_MAX);
        }
        is_new
    }
}

/// The catalog writes that bring one pod's registration up to date.
#[derive(Debug)]
pub struct Change {
    /// The pod's UID.
    pub uid: Str,
    /// The pod's new rows, or `None` to deregister it.
    pub registration: Option<Registration>,
    /// The rows to delete, each with its node.
    removals: Vec<(Str, ServiceId)>,
    bytes: usize,
    hash: u64,
}

impl Change {
    fn operations(&self) -> impl Iterator<Item = Operation<'_>> {
        let removals = self.removals.iter().map(|(node, service)| Operation::ServiceById {
            verb: Verb::Delete,
            node,
            service,
        });
        let instances = self.registration.iter().flat_map(|registration| &registration.instances);
        removals.chain(instances.flat_map(|Instance { service, check }| {
            [
                Operation::Service { verb: Verb::Set, node: &check.node, service },
                Operation::Check { verb: Verb::Set, check },
            ]
        }))
    }
}

/// A service row, as `/v1/catalog/node-services` returns it.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CatalogInstance {
    #[serde(rename = "ID")]
    id: Str,
    namespace: Str,
    kind: Str,
    service: Str,
    meta: Option<OwnerMeta>,
    proxy: Option<CatalogProxy>,
    tagged_addresses: Option<CatalogAddresses>,
    modify_index: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct CatalogProxy {
    destination_service_name: Str,
    mode: Str,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct CatalogAddresses {
    r#virtual: Option<CatalogAddress>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct CatalogAddress {
    address: Str,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
struct OwnerMeta {
    managed_by: Str,
    pod_uid: Str,
    k8s_cluster_id: Str,
    k8s_service_name: Str,
}

/// A check row, as `/v1/health/state` returns it.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CatalogCheck {
    node: Str,
    #[serde(rename = "ServiceID")]
    service_id: Str,
    modify_index: u64,
}

/// This cluster's rows in the catalog.
#[derive(Debug, Default)]
pub struct Snapshot {
    pods: BTreeMap<Str, FoundPod>,
    checks: BTreeMap<RowKey, u64>,
}

#[derive(Debug, Default)]
struct FoundPod {
    name: Option<Str>,
    rows: Vec<RowKey>,
    index: u64,
    /// The instance's mesh service, and that service's claim to the cluster IP of the pod's primary Kubernetes Service. `None` if the pod
    /// has no transparent proxy or no primary Service.
    primary: Option<(Service, Option<Claim>)>,
}

impl Snapshot {
    /// Whether a catalog node with this metadata can hold rows of `cluster`.
    pub fn concerns(cluster: &Cluster, node: &str, meta: &Value) -> bool {
        meta[CLUSTER_META] == cluster.settings.cluster_id.as_str() || is_own_node(cluster, node)
    }

    /// Records the service instances of a catalog node that belong to `cluster`. This includes instances that `consul-k8s` registered
    /// earlier on the cluster's nodes.
    pub fn add_node(&mut self, cluster: &Cluster, node: &str, instances: Vec<CatalogInstance>) {
        for instance in instances {
            let Some(meta) = instance.meta.filter(|meta| meta.managed_by == MANAGER) else { continue };
            let inherited = meta.k8s_cluster_id.is_empty() && is_own_node(cluster, node);
            if inherited || meta.k8s_cluster_id == cluster.settings.cluster_id {
                let pod = self.pods.entry(meta.pod_uid).or_default();
                let namespace =
                    if instance.namespace.is_empty() { Str::new(DEFAULT) } else { instance.namespace };
                if let Some(CatalogProxy { destination_service_name: name, mode }) = instance.proxy
                    && mode == "transparent"
                    && !meta.k8s_service_name.is_empty()
                {
                    let rank = if meta.k8s_service_name == name { Rank::SameName } else { Rank::Primary };
                    let ip = instance.tagged_addresses.and_then(|addresses| addresses.r#virtual);
                    pod.primary =
                        Some(((namespace.clone(), name), ip.map(|ip| Claim { ip: ip.address, rank })));
                }
                pod.rows.push(RowKey { node: Str::new(node), namespace, id: instance.id });
                pod.index = pod.index.max(instance.modify_index);
                if instance.kind != "connect-proxy" {
                    pod.name = Some(instance.service);
                }
            }
        }
    }

    pub(super) fn primary_services(&self) -> impl Iterator<Item = &(Service, Option<Claim>)> {
        self.pods.values().filter_map(|pod| pod.primary.as_ref())
    }

    /// The Consul namespaces of the service instances in this snapshot.
    pub fn namespaces(&self) -> BTreeSet<Str> {
        self.pods.values().flat_map(|pod| &pod.rows).map(|row| row.namespace.clone()).collect()
    }

    /// Adds the readiness checks of a namespace.
    pub fn add_checks(&mut self, namespace: &Str, checks: Vec<CatalogCheck>) {
        self.checks.extend(checks.into_iter().map(|check| {
            (
                RowKey { node: check.node, namespace: namespace.clone(), id: check.service_id },
                check.modify_index,
            )
        }));
    }
}

fn is_own_node(cluster: &Cluster, node: &str) -> bool {
    node.strip_suffix("-virtual").is_some_and(|name| cluster.has_node(name))
}

/// Tracks the catalog rows written for each pod, by pod UID.
#[derive(Debug, Default)]
pub struct Ledger {
    pub(super) entries: BTreeMap<Str, Entry>,
    /// The UID of the pod that owns each row.
    /// A recreated StatefulSet pod takes over its predecessor's rows, which must survive the predecessor's removal.
    owners: BTreeMap<RowKey, Str>,
    refused: Refusals,
}

/// Why each pod, by UID, is not in the catalog or has outdated rows there.
pub type Refusals = BTreeMap<Str, Notice>;

/// One result of a transaction. Both fields are `None` for a node operation.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TxnResult {
    service: Option<WrittenRow>,
    check: Option<WrittenRow>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct WrittenRow {
    modify_index: u64,
}

impl Ledger {
    /// The pods that the controller or the servers currently refuse to register.
    pub fn refusals(&self) -> &Refusals {
        &self.refused
    }

    /// Clears a pod's registration failure, so that a recurrence posts a new event.
    fn accept(&mut self, uid: &Str) {
        if let Some((notice, entry)) = self.refused.remove(uid).zip(self.entries.get_mut(uid)) {
            entry.notices.retain(|message| *message != notice.message);
        }
    }

    /// Plans a pod's writes and any new events. A pod that cannot be registered is deregistered.
    pub fn plan(&mut self, cluster: &Cluster, uid: &Str) -> (Option<Change>, Vec<Notice>) {
        let name = self.entries.get(uid).and_then(|entry| entry.name.as_ref());
        let wanted = cluster
            .registration(uid, name)
            .and_then(|wanted| wanted.map(|wanted| self.unless_refused(cluster, wanted)).transpose())
            .and_then(|wanted| wanted.map(|wanted| self.unless_taken(cluster, wanted)).transpose());
        match &wanted {
            Err(notice) => drop(self.refused.insert(uid.clone(), (**notice).clone())),
            Ok(None) => self.accept(uid),
            // Do not clear an earlier registration failure until the write is confirmed.
            Ok(Some(_)) => {}
        }
        let entry = self.entries.entry(uid.clone()).or_default();
        let (registration, mut notices) = match wanted {
            Ok(registration) => {
                let notices = registration.iter().flat_map(|r| r.notice.iter().chain(&r.service_notices));
                let notices: Vec<_> = notices.take(NOTICES_MAX - 1).cloned().collect();
                (registration, notices)
            }
            Err(notice) => (None, vec![*notice]),
        };
        notices.retain(|notice| entry.record_notice(notice));
        let rows = registration.as_ref().map(row_keys).unwrap_or_default();
        entry.rows.retain(|row| self.owners.get(row) == Some(uid));
        let obsolete = entry.rows.iter().filter(|row| !rows.contains(row));
        let removals: Vec<_> = obsolete.map(|row| removal(row, &cluster.settings.partition)).collect();
        let is_empty = removals.is_empty() && rows.is_empty();
        let (mut hasher, mut bytes) = (DefaultHasher::new(), 0);
        for Instance { service, check } in
            registration.iter().flat_map(|registration| &registration.instances)
        {
            let text = format!("{}{}", json!(service), json!(check));
            bytes += text.len();
            text.hash(&mut hasher);
        }
        let hash = hasher.finish();
        if is_empty && !cluster.pods.contains_key(uid) {
            self.entries.remove(uid);
            return (None, notices);
        }
        if is_empty || entry.written.is_some_and(|(written, _)| written == hash) {
            // Update the virtual IP claims even though no row has changed. A new Service that selects the pod adds a claim but no row.
            entry.virtual_ips = registration.map(|registration| registration.virtual_ips).unwrap_or_default();
            return (None, notices);
        }
        // Until the write is confirmed, both the old and the new rows may exist.
        entry.written = None;
        for row in rows {
            if self.owners.insert(row.clone(), uid.clone()).as_ref() != Some(uid) {
                entry.rows.push(row);
            }
        }
        (Some(Change { uid: uid.clone(), registration, removals, bytes, hash }), notices)
    }

    /// Rejects a registration if the pod cannot log in under its service names. A pod that may have logged in earlier keeps the names it is
    /// already registered under, but gets no new ones.
    fn unless_refused(
        &self,
        cluster: &Cluster,
        mut registration: Registration,
    ) -> Result<Registration, Box<Notice>> {
        let uid = &registration.pod.uid;
        let Some(Ok(pod)) = cluster.pods.get(uid) else { return Ok(registration) };
        let Err(name_error) = cluster.check_names(pod, &registration.name) else { return Ok(registration) };
        let is_registered = self.entries.get(uid).is_some_and(|entry| {
            // Check that the pod is already registered under these names. Service and proxy row IDs contain the service name, so finding
            // either row is proof. A gateway's row ID lacks the name, so its name is compared directly.
            (pod.gateway.is_none() || entry.name.as_ref() == Some(&registration.name))
                && row_keys(&registration)
                    .chunks(2)
                    .all(|service| service.iter().any(|row| entry.rows.contains(row)))
        });
        if !(name_error.keeps_registered && is_registered) {
            return Err(Box::new(Notice::failure(&registration.pod, name_error.reason)));
        }
        // Post a warning event, unless the pod is terminating, because its ServiceAccount is often deleted with it. Also skip the event if
        // ServiceAccounts could not be listed, because that failure is logged once for all pods.
        if pod.health != Health::Terminating && cluster.accounts_listed {
            let message = format!(
                "The pod stays registered as service {}, but {}.",
                registration.name, name_error.reason
            );
            registration.notice = Some(Notice {
                pod: registration.pod.clone(),
                warning: true,
                reason: "MeshServiceName",
                message,
            });
        }
        Ok(registration)
    }

    /// Rejects a registration if another pod owns its service IDs. Pods with the same name collide if their Kubernetes namespaces map to
    /// one Consul namespace.
    fn unless_taken(
        &self,
        cluster: &Cluster,
        registration: Registration,
    ) -> Result<Registration, Box<Notice>> {
        let is_rival = |owner: &Str| *owner != registration.pod.uid && cluster.is_running(owner);
        match row_keys(&registration).iter().find(|row| self.owners.get(row).is_some_and(is_rival)) {
            Some(row) => {
                let conflict = format!(
                    "another pod on this node has the service ID {}. Rename one, or mirror namespaces",
                    row.id
                );
                Err(Box::new(Notice::failure(&registration.pod, conflict)))
            }
            None => Ok(registration),
        }
    }

    /// Records a transaction that succeeded, with the `Results` of its response.
    pub fn confirm(&mut self, cluster: &Cluster, changes: &[Change], results: &[Value]) {
        let mut indexes = results.iter().filter_map(|result| {
            let TxnResult { service, check } = TxnResult::deserialize(result).ok()?;
            Some(service.or(check)?.modify_index)
        });
        for change in changes {
            let rows = change.registration.as_ref().map(row_keys).unwrap_or_default();
            let index = indexes.by_ref().take(2 * rows.len()).max();
            if change.registration.is_some() {
                self.accept(&change.uid);
            }
            let Some(entry) = self.entries.get_mut(&change.uid) else { continue };
            for old in std::mem::replace(&mut entry.rows, rows) {
                if !entry.rows.contains(&old) && self.owners.get(&old) == Some(&change.uid) {
                    self.owners.remove(&old);
                }
            }
            entry.written = index.map(|index| (change.hash, index));
            entry.virtual_ips.clear();
            if let Some(registration) = &change.registration {
                entry.name = Some(registration.name.clone());
                entry.namespace = registration.namespace.clone();
                entry.virtual_ips.clone_from(&registration.virtual_ips);
            } else if !cluster.pods.contains_key(&change.uid) {
                self.entries.remove(&change.uid);
            }
        }
    }

    /// Returns an event for a change that the servers rejected, unless it is a duplicate.
    pub fn reject(&mut self, change: &Change, reason: &str) -> Option<Notice> {
        let notice = Notice::failure(&change.registration.as_ref()?.pod, reason);
        self.refused.insert(change.uid.clone(), notice.clone());
        self.entries.get_mut(&change.uid)?.record_notice(&notice).then_some(notice)
    }

    /// Resynchronizes the ledger with a catalog snapshot. Returns the pods whose rows differ from the last write.
    pub fn compare(&mut self, mut snapshot: Snapshot) -> Vec<Str> {
        for uid in snapshot.pods.keys() {
            self.entries.entry(uid.clone()).or_default();
        }
        self.owners.clear();
        let mut differing = Vec::new();
        for (uid, entry) in &mut self.entries {
            let found = snapshot.pods.remove(uid).unwrap_or_default();
            let checks: Option<Vec<u64>> =
                found.rows.iter().map(|row| snapshot.checks.get(row).copied()).collect();
            let index = checks.map(|checks| checks.into_iter().fold(found.index, u64::max));
            if found.rows.len() != entry.rows.len()
                || entry.written.is_none_or(|(_, written)| Some(written) != index)
            {
                entry.written = None;
                differing.push(uid.clone());
            }
            self.owners.extend(found.rows.iter().map(|row| (row.clone(), uid.clone())));
            entry.rows = found.rows;
            entry.name = entry.name.take().or(found.name);
        }
        differing
    }
}

fn row_keys(registration: &Registration) -> Vec<RowKey> {
    let key = |instance: &Instance| RowKey {
        node: instance.check.node.clone(),
        namespace: registration.namespace.clone(),
        id: instance.service.id.clone(),
    };
    registration.instances.iter().map(key).collect()
}

fn removal(row: &RowKey, partition: &str) -> (Str, ServiceId) {
    let RowKey { node, namespace, id } = row.clone();
    (node, ServiceId { service: id.clone(), id, namespace, partition: Str::new(partition) })
}

/// Groups changes so that each group fits one transaction. Removals come first: a new pod may reuse the IDs of a removed one.
pub fn batches(mut changes: Vec<Change>) -> Vec<Vec<Change>> {
    changes.sort_by_key(|change| change.registration.is_some());
    let (mut batches, mut operations, mut bytes) = (Vec::<Vec<Change>>::new(), 0, 0);
    for change in changes {
        // Add one operation for the pod's node.
        let needed = change.operations().count() + 1;
        (operations, bytes) = (operations + needed, bytes + change.bytes);
        match batches.last_mut() {
            Some(batch) if operations <= TXN_OPS_MAX && bytes <= BATCH_BYTES => batch.push(change),
            _ => {
                (operations, bytes) = (needed, change.bytes);
                batches.push(vec![change]);
            }
        }
    }
    batches
}

/// The body of `PUT /v1/txn` for a batch.
pub fn transaction(batch: &[Change]) -> Value {
    let nodes: BTreeMap<_, _> = batch
        .iter()
        .filter_map(|change| change.registration.as_ref())
        .map(|r| (&r.node.node, &r.node))
        .collect();
    let nodes = nodes.into_values().map(|node| Operation::Node { verb: Verb::Set, node });
    nodes.chain(batch.iter().flat_map(Change::operations)).map(|operation| json!(operation)).collect()
}
