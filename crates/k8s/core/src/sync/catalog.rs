//! Compares the desired instances with the catalog, and encodes the difference as transactions.

use crate::consul::nullable;
use serde::Deserialize;
use serde_json::{Value, json};
use std::{collections::BTreeMap, fmt};
use types::{names::DEFAULT, txn::TXN_OPS_MAX};

/// The size limit of one transaction, which is half of what the servers accept by default.
const TRANSACTION_BYTES: usize = 256 * 1024;
const CHECK_NAME: &str = "Kubernetes Readiness Check";

/// Metadata of synced instances.
pub(super) mod meta {
    pub(in crate::sync) const SOURCE: &str = "external-source";
    pub(in crate::sync) const KUBERNETES: &str = "kubernetes";
    pub(in crate::sync) const NAMESPACE: &str = "external-k8s-ns";
    pub(in crate::sync) const SERVICE: &str = "external-k8s-service";
    pub(in crate::sync) const OWNER: &str = crate::registration::CLUSTER_META;
}

/// Instances by Consul namespace and ID.
pub type Instances = BTreeMap<(String, String), Instance>;

/// The Kubernetes Service behind an instance.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Origin {
    /// The Service's namespace.
    pub namespace: String,
    /// The Service's name.
    pub name: String,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// A service instance on the catalog node that holds all synced Services.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    /// The instance's Consul namespace.
    pub namespace: String,
    pub(super) id: String,
    pub(super) name: String,
    pub(super) address: String,
    pub(super) port: u16,
    pub(super) tags: Vec<String>,
    pub(super) meta: BTreeMap<String, String>,
    pub(super) weight: u16,
    pub(super) check: Option<Check>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Check {
    pub(super) id: String,
    pub(super) passing: bool,
    pub(super) output: String,
}

impl Instance {
    /// Returns the Service that the instance was registered for.
    pub fn origin(&self) -> Origin {
        let get = |key| self.meta.get(key).cloned().unwrap_or_default();
        Origin { namespace: get(meta::NAMESPACE), name: get(meta::SERVICE) }
    }

    /// Returns the instance's key in [`Instances`].
    pub fn key(&self) -> (String, String) {
        (self.namespace.clone(), self.id.clone())
    }

    pub(super) fn owner(&self) -> Option<&str> {
        self.meta.get(meta::OWNER).map(String::as_str)
    }

    /// Whether `owner` manages this instance. Instances synced by consul-k8s record no owner, and are adopted.
    fn belongs_to(&self, owner: &str) -> bool {
        let synced = self.meta.get(meta::SOURCE).is_some_and(|source| source == meta::KUBERNETES)
            && self.meta.contains_key(meta::NAMESPACE);
        synced && self.owner().is_none_or(|found| found == owner)
    }

    fn check_operation(&self, verb: &str, node: &str, check: &Check) -> Value {
        json!({ "Check": { "Verb": verb, "Check": {
            "Node": node,
            "Namespace": self.namespace,
            "CheckID": check.id,
            "Name": CHECK_NAME,
            "Type": "kubernetes-readiness",
            "ServiceID": self.id,
            "Status": if check.passing { "passing" } else { "critical" },
            "Output": check.output,
        } } })
    }
}

/// The response of `/v1/catalog/node-services/<node>`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeServices {
    #[serde(deserialize_with = "nullable")]
    services: Vec<ServiceRow>,
}

/// A service instance as read from the catalog. Its integer types are wider than in [`Instance`], because other clients may register any
/// values on the node.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ServiceRow {
    #[serde(rename = "ID")]
    id: String,
    namespace: Option<String>,
    service: String,
    address: String,
    port: i64,
    #[serde(deserialize_with = "nullable")]
    tags: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    meta: BTreeMap<String, String>,
    #[serde(deserialize_with = "nullable")]
    weights: Weights,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Weights {
    passing: i64,
}

/// A check in the response of `/v1/health/node/<node>`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CheckRow {
    #[serde(rename = "CheckID")]
    id: String,
    #[serde(rename = "ServiceID")]
    service_id: String,
    namespace: Option<String>,
    name: String,
    status: String,
    output: String,
}

/// The instances of a node, each with its readiness check.
pub fn registered(node: NodeServices, checks: Vec<CheckRow>) -> Instances {
    let or_default = |namespace: Option<String>| namespace.unwrap_or_else(|| DEFAULT.to_owned());
    let mut readiness = BTreeMap::new();
    for row in checks.into_iter().filter(|row| row.name == CHECK_NAME) {
        let check = Check { id: row.id, passing: row.status == "passing", output: row.output };
        readiness.insert((or_default(row.namespace), row.service_id), check);
    }
    let instances = node.services.into_iter().map(|row| {
        let namespace = or_default(row.namespace);
        Instance {
            check: readiness.remove(&(namespace.clone(), row.id.clone())),
            namespace,
            id: row.id,
            name: row.service,
            address: row.address,
            port: row.port.try_into().unwrap_or_default(),
            tags: row.tags,
            meta: row.meta,
            weight: row.weights.passing.try_into().unwrap_or_default(),
        }
    });
    instances.map(|instance| (instance.key(), instance)).collect()
}

/// The registration or deregistration of one service instance. Its operations must go in a single transaction.
#[derive(Debug)]
pub struct Change {
    /// The instance to register or deregister.
    pub instance: Instance,
    /// Whether the instance is deregistered.
    pub removes: bool,
    /// The operations for `/v1/txn`.
    pub operations: Vec<Value>,
}

impl Change {
    /// Updates the cached catalog after the write has succeeded.
    pub fn record(&self, registered: &mut Instances) {
        if self.removes {
            registered.remove(&self.instance.key());
        } else {
            registered.insert(self.instance.key(), self.instance.clone());
        }
    }
}

/// The writes that turn `registered` into `desired`, registrations first. Instances of other owners are left alone.
pub fn changes(node: &str, owner: &str, desired: &Instances, registered: &Instances) -> Vec<Change> {
    let mut changes = Vec::new();
    for (key, instance) in desired {
        let old = registered.get(key);
        if old.is_some_and(|old| old == instance || !old.belongs_to(owner)) {
            continue;
        }
        let mut operations = vec![json!({ "Service": { "Verb": "set", "Node": node, "Service": {
            "Namespace": instance.namespace,
            "ID": instance.id,
            "Service": instance.name,
            "Address": instance.address,
            "Port": instance.port,
            "Tags": instance.tags,
            "Meta": instance.meta,
            "Weights": { "Passing": instance.weight, "Warning": 1 },
        } } })];
        let check = instance.check.as_ref();
        let obsolete =
            old.and_then(|old| old.check.as_ref()).filter(|old| check.is_none_or(|c| c.id != old.id));
        operations.extend(obsolete.map(|check| instance.check_operation("delete", node, check)));
        operations.extend(check.map(|check| instance.check_operation("set", node, check)));
        changes.push(Change { instance: instance.clone(), removes: false, operations });
    }
    for (key, old) in registered {
        if old.belongs_to(owner) && !desired.contains_key(key) {
            let service = json!({ "Namespace": old.namespace, "ID": old.id, "Service": old.name });
            let operation = json!({ "Service": { "Verb": "delete", "Node": node, "Service": service } });
            changes.push(Change { instance: old.clone(), removes: true, operations: vec![operation] });
        }
    }
    changes
}

/// Splits changes into consecutive batches that each fit one transaction.
pub fn batches(changes: &[Change]) -> Vec<&[Change]> {
    let mut batches = Vec::new();
    let (mut start, mut operations, mut bytes) = (0, 0, 0);
    for (at, change) in changes.iter().enumerate() {
        let size: usize = change.operations.iter().map(|operation| operation.to_string().len()).sum();
        if at > start
            && (operations + change.operations.len() > TXN_OPS_MAX || bytes + size > TRANSACTION_BYTES)
        {
            batches.push(&changes[start..at]);
            (start, operations, bytes) = (at, 0, 0);
        }
        operations += change.operations.len();
        bytes += size;
    }
    batches.extend(Some(&changes[start..]).filter(|rest| !rest.is_empty()));
    batches
}
