//! Instances that share a name, ready to be read.

use super::labels::Labels;
use imbl::OrdMap;
use std::sync::Arc;
use types::{
    Str,
    names::fold,
    record::{HealthCheck, Node, NodeService, ServiceKind, status},
};

/// Place of an instance within a group: by node, then by id, both folded.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct InstanceKey {
    pub node: Str,
    pub id: Str,
}

/// An instance with its node and all checks that concern it.
#[derive(Clone, Debug)]
pub(crate) struct Instance {
    pub node: Arc<Node>,
    pub service: Arc<NodeService>,
    /// Those of the node first, each part in the order of its keys.
    pub checks: Vec<Arc<HealthCheck>>,
    /// Whether every check passes.
    pub passing: bool,
    /// The last log entry for which the journal has this instance; 0 if unknown.
    pub journaled: u64,
}

impl PartialEq for Instance {
    fn eq(&self, other: &Self) -> bool {
        let Self { node, service, checks, passing, journaled: _ } = self;
        (node, service, checks, passing) == (&other.node, &other.service, &other.checks, &other.passing)
    }
}

impl Instance {
    pub fn new(node: Arc<Node>, service: Arc<NodeService>, checks: Vec<Arc<HealthCheck>>) -> Self {
        let passing = checks.iter().all(|c| c.status.as_str() == status::PASSING);
        Self { node, service, checks, passing, journaled: 0 }
    }

    /// Inserts a check, replaces it (same namespace and id) or, with `None`, removes it.
    pub fn set_check(&mut self, place: &CheckPlace, check: Option<&Arc<HealthCheck>>) {
        let checks = &mut self.checks;
        let old = match (checks.binary_search_by(|c| CheckPlace::of(c).cmp(place)), check) {
            (Ok(at), Some(c)) => Some(std::mem::replace(&mut checks[at], c.clone())),
            (Err(at), Some(c)) => {
                checks.insert(at, c.clone());
                None
            }
            (Ok(at), None) => Some(checks.remove(at)),
            (Err(_), None) => None,
        };
        let fails = |c: &Arc<HealthCheck>| c.status.as_str() != status::PASSING;
        if check.is_some_and(fails) {
            self.passing = false;
        } else if old.as_ref().is_some_and(fails) {
            self.passing = !checks.iter().rev().any(fails);
        }
    }
}

/// Where a check stands among those of an instance.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct CheckPlace {
    of_service: bool,
    namespace: Option<Str>,
    id: Str,
}

impl CheckPlace {
    pub fn of(check: &HealthCheck) -> Self {
        let namespace = match check.tenancy.namespace() {
            "default" => None,
            other => Some(Str::new(other)),
        };
        Self { of_service: !check.service_id.is_empty(), namespace, id: fold(&check.check_id) }
    }
}

/// Instances that share a name: the name of the service, or the name they stand for in the mesh.
#[derive(Clone, Default, PartialEq, Debug)]
pub(crate) struct Group {
    pub instances: OrdMap<InstanceKey, Arc<Instance>>,
    /// Spellings of the name and their tags (groups by service name only).
    pub labels: Labels,
    /// Last change of an instance, its node or its checks.
    pub index: u64,
}

impl Group {
    /// The first spelling of the service's name.
    pub fn name(&self) -> Option<&Str> {
        self.labels.iter().next().map(|(name, _)| name)
    }

    /// Whether the first instance is of the same kind as `service`. If so, adding or removing that leaves the set of kinds unchanged.
    pub fn starts_like(&self, service: &NodeService) -> bool {
        let first = self.instances.get_min().map(|(_, instance)| &instance.service);
        first.is_some_and(|first| first.kind == service.kind && first.connect == service.connect)
    }
}

/// The folded name that an instance stands for in the mesh.
pub(crate) fn stands_for(service: &NodeService) -> Option<Str> {
    if service.connect.native {
        return Some(service.service.folded());
    }
    match (&service.kind, &service.proxy) {
        (ServiceKind::ConnectProxy, Some(proxy)) if !proxy.destination_service_name.is_empty() => {
            Some(fold(&proxy.destination_service_name))
        }
        _ => None,
    }
}
