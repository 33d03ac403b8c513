//! Service instances joined with their nodes and checks.

use super::{HealthCheck, Node, NodeService, RaftIndex};
use crate::names::{DatacenterName, Str};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A service instance together with its node: row of `/v1/catalog/service/:name`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ServiceNode {
    /// The node.
    pub node: Arc<Node>,
    /// The instance.
    pub service: Arc<NodeService>,
}

/// A service instance with node and checks: row of `/v1/health/service/:name`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CheckServiceNode {
    /// The node.
    pub node: Arc<Node>,
    /// The instance.
    pub service: Arc<NodeService>,
    /// Node checks and the instance's checks.
    pub checks: Vec<Arc<HealthCheck>>,
}

/// The mesh gateways of one datacenter, replicated to all datacenters.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct FederationState {
    /// The datacenter.
    pub datacenter: DatacenterName,
    /// The datacenter's mesh gateways, with their checks.
    pub mesh_gateways: Vec<CheckServiceNode>,
    /// When the datacenter's leader wrote this state, in Unix milliseconds.
    pub updated_at_ms: u64,
    /// The Raft index at which the primary datacenter stored this federation state.
    pub primary_modify_index: u64,
    /// Raft indexes.
    pub index: RaftIndex,
}

impl FederationState {
    /// Returns the row key: the case-folded datacenter name.
    pub fn key(&self) -> Str {
        self.datacenter.folded()
    }
}
