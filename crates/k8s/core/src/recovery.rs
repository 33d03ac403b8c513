//! Decides whether and from which server a lost quorum is recovered.

use k8s_openapi::api::core::v1::Pod;
use serde_json::json;
use std::{collections::BTreeMap, fmt, net::SocketAddr, ops::Range};

/// The name of the agent's container in a server's pod.
pub const CONTAINER: &str = "consul";

/// What a running server reports about Raft.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Raft {
    id: String,
    /// Whether a quorum has confirmed a read. A leader that has lost its followers still calls itself the leader.
    pub has_quorum: bool,
    term: u64,
    index: u64,
    /// The IDs of the voters. Empty if the server has no data.
    voters: Vec<String>,
}

impl Raft {
    /// Parses the output of `praetor info`, followed by the lines `node_id = ID` and `quorum = BOOL`. `None` if a field is missing.
    pub fn parse(info: &str) -> Option<Self> {
        let fields: BTreeMap<_, _> =
            info.lines().filter_map(|line| line.split_once('=')).map(|(k, v)| (k.trim(), v.trim())).collect();
        let number = |name: &str| fields.get(name)?.parse::<u64>().ok();
        let (term, index) = (number("last_log_term")?, number("last_log_index")?)
            .max((number("last_snapshot_term")?, number("last_snapshot_index")?));
        let voters = fields.get("latest_configuration")?.split("Suffrage:Voter ID:").skip(1);
        Some(Self {
            id: fields.get("node_id").filter(|id| !id.is_empty())?.to_lowercase(),
            has_quorum: fields.get("quorum")?.parse().ok()?,
            term,
            index,
            voters: voters.filter_map(|rest| rest.split(' ').next()).map(str::to_owned).collect(),
        })
    }

    /// Whether the server is a voter of its own configuration.
    pub fn votes(&self) -> bool {
        self.voters.contains(&self.id)
    }

    fn has_data(&self) -> bool {
        !self.voters.is_empty()
    }
}

/// One server of the StatefulSet.
#[derive(Clone, Debug)]
pub struct Server {
    /// The name of its pod.
    pub name: String,
    /// Whether Kubernetes reports the pod as ready.
    pub ready: bool,
    /// Its answer, or why there is none.
    pub raft: Result<Raft, String>,
}

impl Server {
    /// Describes the server's data for an operator.
    pub fn state(&self) -> String {
        match &self.raft {
            Ok(raft) if raft.has_data() => format!("last index {}, term {}", raft.index, raft.term),
            Ok(_) => "no data".to_owned(),
            Err(why) => format!("unknown: {why}"),
        }
    }
}

/// The ordinals of the voters that the StatefulSet may lack, because it was made smaller while they could not leave.
pub fn ordinals_beyond(servers: &[Server]) -> Range<usize> {
    let voters = servers.iter().filter_map(|server| Some(server.raft.as_ref().ok()?.voters.len()));
    servers.len()..voters.fold(servers.len(), usize::max)
}

/// Why nothing is recovered.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A quorum has confirmed a read.
    #[error("the datacenter has a quorum, which {0} reaches")]
    Quorum(String),
    /// A server that does not answer passes its readiness probe.
    #[error("{0} cannot be asked but is ready, so the datacenter may have a quorum")]
    Ready(String),
    /// Enough voters have their data.
    #[error(
        "{0} of {1} voters run with their data, which is a quorum. They elect a leader once they reach each other; see their logs"
    )]
    Electable(usize, usize),
    /// The servers that do not answer would complete a quorum.
    #[error(
        "the servers that do not answer may complete a quorum. If they can return with their volumes, wait for them: nothing is lost \
         then. If they are gone for good, add -lost={0}"
    )]
    MayReturn(String),
    /// `-lost` names a pod that answers, or no server.
    #[error("-lost names {0}, which is not a server that fails to answer")]
    NotLost(String),
    /// No server can be recovered.
    #[error(
        "no server that answers has data. Unless another can return with its volume, delete the volumes and pods of all servers, and \
         restore a backup"
    )]
    NoData,
}

/// A recovery from one server.
#[derive(Debug, PartialEq, Eq)]
pub struct Plan {
    /// The server with the most recent log, which becomes the only voter.
    pub survivor: String,
    raft: Raft,
    /// The other servers with data. They set it aside and join again.
    pub left_out: Vec<String>,
    /// The servers that do not answer.
    pub silent: Vec<String>,
}

impl Plan {
    /// Plans a recovery. `lost` names the servers that the operator has given up.
    ///
    /// # Errors
    /// A quorum exists or may exist, or no server has data.
    pub fn new(servers: &[Server], lost: &[String]) -> Result<Self, Refusal> {
        let answers = || servers.iter().filter_map(|server| Some((&server.name, server.raft.as_ref().ok()?)));
        if let Some((name, _)) = answers().find(|(_, raft)| raft.has_quorum) {
            return Err(Refusal::Quorum(name.clone()));
        }
        if let Some(server) = servers.iter().find(|server| server.ready && server.raft.is_err()) {
            return Err(Refusal::Ready(server.name.clone()));
        }
        let silent: Vec<_> = servers.iter().filter(|s| s.raft.is_err()).map(|s| s.name.clone()).collect();
        if let Some(name) = lost.iter().find(|name| !silent.contains(name)) {
            return Err(Refusal::NotLost(name.clone()));
        }
        let with_data = || answers().filter(|(_, raft)| raft.has_data());
        // As in an election, the term comes first: a longer log of an earlier term ends with entries that were never committed.
        let (survivor, raft) =
            with_data().max_by_key(|(_, raft)| (raft.term, raft.index)).ok_or(Refusal::NoData)?;
        let present = with_data().filter(|(_, other)| raft.voters.contains(&other.id)).count();
        let quorum = raft.voters.len() / 2 + 1;
        if present >= quorum {
            return Err(Refusal::Electable(present, raft.voters.len()));
        }
        if present + silent.iter().filter(|name| !lost.contains(name)).count() >= quorum {
            return Err(Refusal::MayReturn(silent.join(",")));
        }
        let left_out = with_data().map(|(name, _)| name.clone()).filter(|name| name != survivor).collect();
        Ok(Self { survivor: survivor.clone(), raft: raft.clone(), left_out, silent })
    }

    /// Whether both plans do the same to the same servers. A leader without followers still appends to its log.
    pub fn agrees_with(&self, other: &Self) -> bool {
        (&self.raft.id, &self.left_out, &self.silent) == (&other.raft.id, &other.left_out, &other.silent)
    }

    /// The file `peers.json` that makes the survivor, at `address`, the only voter.
    pub fn peers(&self, address: SocketAddr) -> String {
        json!([{ "id": self.raft.id, "address": address }]).to_string()
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { survivor, raft, left_out, silent } = self;
        writeln!(
            f,
            "{survivor} has the most recent data. It restarts as the only voter, and the others join it."
        )?;
        writeln!(
            f,
            "Writes after its index {} are lost, even if they were acknowledged. Writes up to it are kept, even if they were not.",
            raft.index
        )?;
        for name in left_out {
            writeln!(f, "{name} restarts, and keeps its old data in /consul/data/raft.left-out-TIME.")?;
        }
        for name in silent {
            writeln!(f, "{name} may have later writes. It cannot rejoin with its old data.")?;
        }
        Ok(())
    }
}

/// The address at which the other servers reach the Raft port of a server's pod.
pub fn address(pod: &Pod) -> Option<SocketAddr> {
    let container = pod.spec.as_ref()?.containers.iter().find(|container| container.name == CONTAINER)?;
    let port = container.ports.iter().flatten().find(|port| port.name.as_deref() == Some("server"))?;
    let status = pod.status.as_ref()?;
    let ip = if port.host_port.is_some() { &status.host_ip } else { &status.pod_ip };
    Some(SocketAddr::new(ip.as_ref()?.parse().ok()?, port.container_port.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A server of a configuration whose voters are the letters of `voters`.
    fn server(name: &str, voters: &str, term: u64, index: u64) -> Server {
        let voters = voters.chars().map(String::from).collect();
        let raft = Raft { id: name.to_owned(), has_quorum: false, term, index, voters };
        Server { name: name.to_owned(), ready: false, raft: Ok(raft) }
    }

    fn empty(name: &str) -> Server {
        server(name, "", 0, 0)
    }

    fn silent(name: &str) -> Server {
        Server { raft: Err("no pod".to_owned()), ..empty(name) }
    }

    #[test]
    fn the_latest_term_wins_over_a_longer_log() {
        let servers =
            [server("a", "abcde", 2, 90), server("b", "abcde", 3, 80), empty("c"), empty("d"), empty("e")];
        let plan = Plan::new(&servers, &[]).unwrap();
        assert_eq!((plan.survivor.as_str(), &plan.left_out[..]), ("b", &["a".to_owned()][..]));
        assert!(plan.to_string().contains("Writes after its index 80 are lost"));
        assert_eq!(plan.peers("[::1]:8300".parse().unwrap()).matches(r#""[::1]:8300""#).count(), 1);

        let servers = [server("a", "abcde", 3, 81), server("b", "abcde", 3, 80)];
        assert_eq!(Plan::new(&servers, &[]).unwrap().survivor, "a");
    }

    #[test]
    fn a_quorum_that_exists_or_may_exist_is_left_alone() {
        let own = || server("a", "abc", 1, 9);
        let mut led = empty("b");
        led.raft.as_mut().unwrap().has_quorum = true;
        for (servers, refusal) in [
            ([own(), led, empty("c")], Refusal::Quorum("b".to_owned())),
            ([own(), Server { ready: true, ..silent("b") }, empty("c")], Refusal::Ready("b".to_owned())),
            ([own(), server("b", "abc", 1, 8), empty("c")], Refusal::Electable(2, 3)),
            ([own(), silent("b"), empty("c")], Refusal::MayReturn("b".to_owned())),
            ([empty("a"), silent("b"), empty("c")], Refusal::NoData),
        ] {
            assert_eq!(Plan::new(&servers, &[]), Err(refusal));
        }
    }

    #[test]
    fn voters_beyond_the_stateful_set_are_looked_for() {
        assert_eq!(ordinals_beyond(&[server("a", "abc", 1, 9)]), 1..3);
        assert_eq!(ordinals_beyond(&[silent("a"), empty("b"), server("c", "abcde", 1, 9)]), 3..5);
        assert!(ordinals_beyond(&[server("a", "abc", 1, 9), empty("b"), silent("c")]).is_empty());
    }

    #[test]
    fn a_server_without_a_vote_completes_no_quorum() {
        let plan = Plan::new(&[server("a", "abc", 1, 9), server("x", "abc", 1, 10)], &[]).unwrap();
        assert_eq!(plan.survivor, "x");
    }

    #[test]
    fn only_silent_servers_can_be_given_up() {
        let servers = [server("a", "abc", 1, 9), silent("b"), silent("c")];
        let plan = |lost: &str| Plan::new(&servers, &lost.chars().map(String::from).collect::<Vec<_>>());
        assert_eq!(plan("b"), Err(Refusal::MayReturn("b,c".to_owned())));
        assert_eq!(plan("abc"), Err(Refusal::NotLost("a".to_owned())));
        assert_eq!(plan("bc").unwrap().silent, ["b", "c"]);
    }

    #[test]
    fn the_output_of_info_is_parsed() {
        let info = "consul:\n\tleader_addr = x:1\nraft:\n\tlast_log_index = 0\n\tlast_log_term = 0\n\
            \tlast_snapshot_index = 7\n\tlast_snapshot_term = 2\n\tlatest_configuration = \
            [{Suffrage:Voter ID:a Address:x:1} {Suffrage:Nonvoter ID:b Address:y:1}]\nnode_id = a\nquorum = false\n";
        assert_eq!(Raft::parse(info), server("a", "a", 2, 7).raft.ok());
        assert_eq!(Raft::parse(&info.replace("quorum", "other")), None);
    }
}
