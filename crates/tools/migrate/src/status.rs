//! `migrate status`: which hosts of a restored catalog run Praetor, and how long the others are kept.

use crate::{
    Cluster, Error,
    copy::report::plural,
    object::{items, text},
    shape::MIRRORED_HEALTH,
};
use serde::Serialize;
use serde_json::Value;
use std::{collections::BTreeMap, fmt, time::Duration};
use types::{names::fold, record::SERF_HEALTH};

/// The member states `alive` and `failed` in the API.
const ALIVE: u64 = 1;
const FAILED: u64 = 4;

/// Where a host stands.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// Its agent has not joined.
    Remaining,
    /// Its agent has joined, and is not alive.
    Failed,
    /// Its agent had failed before the snapshot, and has not joined.
    FailedBefore,
    /// A server of the old cluster, which is not swapped.
    OldServer,
    /// Its agent is alive.
    Moved,
}

impl State {
    fn as_str(self) -> &'static str {
        match self {
            Self::Remaining => "remaining",
            Self::Failed => "failed",
            Self::FailedBefore => "failed-before",
            Self::OldServer => "old-server",
            Self::Moved => "moved",
        }
    }
}

/// A node with an agent.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Host {
    /// Where it stands.
    pub state: State,
    /// Its name.
    pub node: String,
    /// The time until the leader may remove it, if the leader has announced one.
    pub seconds_left: Option<u64>,
    /// Whether a bridge mirrors it from Consul, and so keeps it.
    #[serde(rename = "Mirrored")]
    pub is_mirror: bool,
}

/// The hosts of one partition, those that need attention first.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Status {
    /// The number of hosts whose agent is alive.
    pub moved: usize,
    /// The number of hosts that were alive in the snapshot and whose agent is not, without the old servers.
    pub remaining: usize,
    /// All hosts.
    pub hosts: Vec<Host>,
}

/// Reads the status from an agent of the new cluster.
///
/// # Errors
/// A request fails, ACLs hide a part of its answer, or the agent is Consul.
pub async fn read(cluster: &Cluster, now_ms: u64) -> Result<Status, Error> {
    if !cluster.profile().await?.praetor {
        return Err(cluster.error("it is a Consul agent; ask a Praetor agent"));
    }
    let filter = vec![("filter", format!("CheckID == {SERF_HEALTH:?} or CheckID == {MIRRORED_HEALTH:?}"))];
    let checks = cluster.json_with("/v1/health/state/any", [cluster.tenancy(), filter].concat()).await?;
    let servers = cluster.json_with("/v1/catalog/service/consul", cluster.tenancy()).await?;
    let members = cluster.json_with("/v1/agent/members", cluster.tenancy()).await?;
    Ok(Status::new(items(&checks), items(&servers), items(&members), now_ms))
}

impl Status {
    fn new(checks: &[Value], servers: &[Value], members: &[Value], now_ms: u64) -> Self {
        let members =
            BTreeMap::from_iter(members.iter().map(|one| (fold(text(one, "Name")), one["Status"].as_u64())));
        let host = |check: &Value| {
            let (node, deadline_ms) = (text(check, "Node"), api::awaited::deadline_ms(text(check, "Output")));
            let state = match members.get(&fold(node)).copied().flatten() {
                Some(ALIVE) => State::Moved,
                Some(FAILED) => State::Failed,
                _ if servers.iter().any(|server| text(server, "Node") == node) => State::OldServer,
                _ if text(check, "Status") == "critical" => State::FailedBefore,
                _ => State::Remaining,
            };
            let seconds_left = deadline_ms.map(|end| end.saturating_sub(now_ms) / 1000);
            Host {
                is_mirror: text(check, "CheckID") == MIRRORED_HEALTH,
                state,
                node: node.to_owned(),
                seconds_left: seconds_left.filter(|_| state != State::Moved),
            }
        };
        let mut hosts = Vec::from_iter(checks.iter().map(host));
        hosts.sort();
        let count = |state| hosts.iter().filter(|host| host.state == state).count();
        Self { moved: count(State::Moved), remaining: count(State::Remaining) + count(State::Failed), hosts }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Host { state, node, .. } in &self.hosts {
            writeln!(f, "{:15}{}", state.as_str(), node.escape_debug())?;
        }
        write!(f, "{} moved, {} remaining", plural(self.moved, "host"), self.remaining)?;
        let awaited = self.hosts.iter().filter(|host| host.state == State::Remaining && !host.is_mirror);
        match awaited.map(|host| host.seconds_left).min() {
            None => Ok(()),
            Some(None) => {
                f.write_str("; no grace period is in effect, so they are removed within a minute or two")
            }
            Some(Some(seconds)) => {
                write!(f, "; {} left", api::duration::format(Duration::from_secs(seconds)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_a_live_member_has_moved() {
        let awaited = api::awaited::output(200_000);
        let checks = [
            ("Web", "passing"),
            ("db", "passing"),
            ("s1", "passing"),
            ("lost", "critical"),
            ("down", "critical"),
        ];
        let checks =
            checks.map(|(node, status)| json!({ "Node": node, "Status": status, "Output": awaited }));
        let members =
            [json!({ "Name": "web", "Status": ALIVE }), json!({ "Name": "down", "Status": FAILED })];
        assert_eq!(
            Status::new(&checks, &[json!({ "Node": "s1" })], &members, 50_000).to_string(),
            "remaining      db\nfailed         down\nfailed-before  lost\nold-server     s1\nmoved          Web\n\
             1 host moved, 2 remaining; 2m30s left"
        );
        let restored = [json!({ "Node": "db", "Status": "passing", "Output": "Agent alive and reachable" })];
        assert!(Status::new(&restored, &[], &[], 0).to_string().contains("no grace period"));
    }
}
