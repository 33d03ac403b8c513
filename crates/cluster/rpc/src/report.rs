//! What autopilot thinks of the servers of a datacenter.

use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::SocketAddr, time::Duration};
use types::{Str, member::MemberStatus};

/// What a server is for.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ServerRole {
    /// It votes, or will.
    #[default]
    Voter,
    /// It never votes.
    ReadReplica,
    /// It votes for its redundancy zone.
    ZoneVoter,
    /// It votes although another server of its zone does.
    ZoneExtraVoter,
    /// It stands by in its zone.
    ZoneStandby,
}

impl ServerRole {
    /// Its name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Voter => "voter",
            Self::ReadReplica => "read-replica",
            Self::ZoneVoter => "zone-voter",
            Self::ZoneExtraVoter => "zone-extra-voter",
            Self::ZoneStandby => "zone-standby",
        }
    }
}

/// One server of the Raft configuration.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ServerReport {
    /// Node id (UUID text).
    pub id: Str,
    /// Node name.
    pub name: Str,
    /// RPC address.
    pub address: SocketAddr,
    /// State in gossip, [`MemberStatus::None`] if gossip does not know it.
    pub status: MemberStatus,
    /// API level.
    pub version: Str,
    /// It leads.
    pub leader: bool,
    /// It votes.
    pub voter: bool,
    /// What it is for.
    pub role: ServerRole,
    /// Its redundancy zone, empty without one.
    pub zone: Str,
    /// Since it last answered, [`Duration::MAX`] if it never did.
    pub last_contact: Duration,
    /// Term of the last entry known to be in its log.
    pub last_term: u64,
    /// Index of that entry.
    pub last_index: u64,
    /// It is alive and keeps up.
    pub healthy: bool,
    /// Since when it has been so (or not), Unix milliseconds of the leader's clock.
    pub stable_since_ms: u64,
    /// Metadata of its node.
    pub meta: BTreeMap<Str, Str>,
}

/// One redundancy zone.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ZoneReport {
    /// Its name.
    pub name: Str,
    /// Ids of all its servers.
    pub servers: Vec<Str>,
    /// Ids of those that vote.
    pub voters: Vec<Str>,
    /// How many of its servers may fail before it has none that works.
    pub failure_tolerance: u64,
}

/// What autopilot thinks of the servers of a datacenter.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct AutopilotReport {
    /// All servers are.
    pub healthy: bool,
    /// Voters that may fail at once.
    pub failure_tolerance: u64,
    /// Servers that may fail one after the other, each replaced by a standby if there is one.
    pub optimistic_failure_tolerance: u64,
    /// The servers.
    pub servers: Vec<ServerReport>,
    /// The zones; none where servers are not divided into zones.
    pub zones: Vec<ZoneReport>,
    /// `None` while automated upgrades are idle and have their default settings. The fields above are frozen, so this travels in
    /// [`Response::AutopilotUpgrade`](crate::message::Response::AutopilotUpgrade).
    #[serde(skip)]
    pub upgrade: Option<UpgradeReport>,
}

/// The state of an automated upgrade.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UpgradeReport {
    /// Its stage.
    pub status: UpgradeStatus,
    /// The version that should have all votes.
    pub target: Str,
    /// The version of each server, by ID.
    pub versions: BTreeMap<Str, Str>,
}

/// The stages of an automated upgrade, with their names in the API.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UpgradeStatus {
    /// `disable_upgrade_migration` is set.
    Disabled,
    /// All servers have the same version.
    Idle,
    /// Too few new servers are stable.
    AwaitNewVoters,
    /// New servers become voters.
    Promoting,
    /// Old servers lose their votes.
    Demoting,
    /// The leader is the last old voter.
    LeaderTransfer,
    /// Only new servers vote, but there are fewer of them than old ones.
    AwaitNewServers,
    /// The old servers can be removed.
    AwaitServerRemoval,
}
