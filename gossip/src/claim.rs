//! The ID of the cluster that a member belongs to. It is gossiped as a tag, which earlier releases forward without interpreting it.

use std::{fmt, net::SocketAddr};
use types::{Str, member::ClusterId};

/// The gossip tag with the ID of the cluster that a member has joined.
const JOINED_TAG: &str = "cid";
/// The gossip tag that a server sets when it holds a cluster's Raft log.
const LOG_TAG: &str = "cid_log";

/// The cluster that a member claims to belong to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Claim {
    pub(crate) cluster: ClusterId,
    /// Whether the member is a server that holds the cluster's Raft log. Such a member never switches clusters.
    pub(crate) has_log: bool,
}

impl Claim {
    pub(crate) fn is_tag(key: &str) -> bool {
        key == JOINED_TAG || key == LOG_TAG
    }

    pub(crate) fn of_tag(key: &str, value: &str) -> Option<Self> {
        let cluster = Self::is_tag(key).then(|| ClusterId::parse(value))??;
        Some(Self { cluster, has_log: key == LOG_TAG })
    }

    pub(crate) fn tag(self) -> (Str, Str) {
        (Str::new_static(if self.has_log { LOG_TAG } else { JOINED_TAG }), self.cluster.to_string().into())
    }
}

/// A report that a member was refused because the pool already has a different cluster with the same datacenter name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refusal {
    /// The member's name.
    pub name: Str,
    /// The member's address.
    pub addr: SocketAddr,
    /// The datacenter name that both clusters have.
    pub datacenter: Str,
    /// The local cluster's ID.
    pub ours: ClusterId,
    /// The rejected member's cluster ID.
    pub theirs: ClusterId,
    /// Whether the other cluster has a live server.
    pub has_servers: bool,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, addr, datacenter, ours, theirs, .. } = self;
        write!(
            f,
            "member {name} at {addr} belongs to another cluster: its datacenter {datacenter} has the cluster ID {theirs}, not {ours}; \
             check the join addresses, or stop the agent that is to move and empty its data directory"
        )
    }
}
