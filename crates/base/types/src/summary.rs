//! Catalog counts for operators. Reading the counts needs `operator:read`, and no other ACL filtering applies.

use crate::{
    Str,
    names::SERVER_SERVICE,
    record::{CheckServiceNode, HealthCheck, Node, NodeService, ServiceKind, status},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

/// Nodes, service names and instances of one datacenter.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "fields say what they count")]
pub struct ServiceUsage {
    pub nodes: u64,
    pub services: u64,
    pub instances: u64,
    pub billable: u64,
    pub native: u64,
    pub proxies: u64,
    pub mesh_gateways: u64,
    pub terminating_gateways: u64,
    pub ingress_gateways: u64,
    pub api_gateways: u64,
}

impl ServiceUsage {
    /// Counts an instance.
    pub fn add(&mut self, s: &NodeService) {
        self.instances += 1;
        self.native += u64::from(s.connect.native);
        match s.kind {
            ServiceKind::Typical => self.billable += u64::from(s.service.as_str() != SERVER_SERVICE),
            ServiceKind::ConnectProxy => self.proxies += 1,
            ServiceKind::MeshGateway => self.mesh_gateways += 1,
            ServiceKind::TerminatingGateway => self.terminating_gateways += 1,
            ServiceKind::IngressGateway => self.ingress_gateways += 1,
            ServiceKind::ApiGateway => self.api_gateways += 1,
            ServiceKind::Other(_) => {}
        }
    }
}

/// Counts by health state.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "fields say what they count")]
pub struct HealthCount {
    pub passing: u64,
    pub warning: u64,
    pub critical: u64,
}

impl HealthCount {
    /// Increments the passing, warning or critical count, according to the worst status among `checks`.
    fn add<'a>(&mut self, checks: impl IntoIterator<Item = &'a Arc<HealthCheck>>) {
        let failing = checks.into_iter().filter(|check| check.status.as_str() != status::PASSING);
        match failing.map(|check| check.status.as_str() != status::WARNING).max() {
            None => self.passing += 1,
            Some(false) => self.warning += 1,
            Some(true) => self.critical += 1,
        }
    }
}

/// Health of one namespace.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HealthOverview {
    /// Nodes.
    pub nodes: HealthCount,
    /// Instances, by service name.
    pub services: BTreeMap<Str, HealthCount>,
    /// Checks, by name.
    pub checks: BTreeMap<Str, HealthCount>,
}

impl HealthOverview {
    /// Builds the overview from a namespace's nodes, instances and checks.
    pub fn of(nodes: &[Arc<Node>], instances: &[CheckServiceNode], checks: &[Arc<HealthCheck>]) -> Self {
        let (mut overview, mut by_node) = (Self::default(), BTreeMap::<&str, Vec<_>>::new());
        for check in checks {
            overview.checks.entry(Str::new(&check.name)).or_default().add([check]);
            if check.service_id.is_empty() {
                by_node.entry(&check.node).or_default().push(check);
            }
        }
        for node in nodes {
            overview.nodes.add(by_node.remove(node.name.as_str()).unwrap_or_default());
        }
        for row in instances {
            overview.services.entry(row.service.service.0.clone()).or_default().add(&row.checks);
        }
        overview
    }
}
