//! Types of the autopilot health report.

use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::SocketAddr, time::Duration};
use types::{Str, member::MemberStatus};

/// A server's role in autopilot.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ServerRole {
    /// A voter, or a server that awaits promotion.
    #[default]
    Voter,
    /// A permanent non-voter.
    ReadReplica,
    /// The voter of a redundancy zone.
    ZoneVoter,
    /// An additional voter in a zone that already has a voter.
    ZoneExtraVoter,
    /// A non-voting standby in a zone.
    ZoneStandby,
}

impl ServerRole {
    /// Returns the role's name in the API.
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
    /// The Consul API version that the server implements.
    pub version: Str,
    /// Whether the server is the leader.
    pub leader: bool,
    /// Whether the server is a voter.
    pub voter: bool,
    /// The server's role.
    pub role: ServerRole,
    /// The server's redundancy zone, or empty.
    pub zone: Str,
    /// Time since the server last responded; [`Duration::MAX`] if it never has.
    pub last_contact: Duration,
    /// Term of the last entry known to be in its log.
    pub last_term: u64,
    /// Index of the last entry known to be in its log.
    pub last_index: u64,
    /// Whether the server is alive and caught up, and reports no disk problem.
    pub healthy: bool,
    /// When the server's health last changed, in Unix milliseconds on the leader's clock.
    pub stable_since_ms: u64,
    /// Metadata of its node.
    pub meta: BTreeMap<Str, Str>,
}

/// One redundancy zone.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ZoneReport {
    /// Zone name.
    pub name: Str,
    /// IDs of the zone's servers.
    pub servers: Vec<Str>,
    /// IDs of the zone's voters.
    pub voters: Vec<Str>,
    /// Number of servers that may fail while the zone still has a healthy server.
    pub failure_tolerance: u64,
}

/// Autopilot's health report for a datacenter.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct AutopilotReport {
    /// Whether all servers are healthy.
    pub healthy: bool,
    /// Number of voters that may fail simultaneously without losing the quorum.
    pub failure_tolerance: u64,
    /// Number of servers that may fail one after another, assuming that a failed voter is replaced by a standby where one is available.
    pub optimistic_failure_tolerance: u64,
    /// The servers.
    pub servers: Vec<ServerReport>,
    /// The redundancy zones; empty if none are configured.
    pub zones: Vec<ZoneReport>,
    /// The state of the automated upgrade; `None` if idle with default settings. This struct's encoding cannot change, so the field is sent
    /// separately, in [`Response::AutopilotUpgrade`](crate::message::Response::AutopilotUpgrade).
    #[serde(skip)]
    pub upgrade: Option<UpgradeReport>,
}

/// The state of an automated upgrade.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UpgradeReport {
    /// The upgrade's stage.
    pub status: UpgradeStatus,
    /// The version that all voters should run.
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
    /// Too few servers of the new version are stable enough to be promoted.
    AwaitNewVoters,
    /// New servers are being promoted.
    Promoting,
    /// Old servers are being demoted.
    Demoting,
    /// The leader is the last voter on the old version, and must transfer leadership.
    LeaderTransfer,
    /// Only new servers vote, but old servers still outnumber them.
    AwaitNewServers,
    /// The servers on the old version can now be removed.
    AwaitServerRemoval,
}
