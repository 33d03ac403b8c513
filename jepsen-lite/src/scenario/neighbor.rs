//! Two clusters with the same datacenter name and gossip key must stay apart.

use super::{SERVERS, STEP, Stage, Verdict, items};
use crate::{client::Client, cluster::TIMEOUT};
use anyhow::{Context, Result, ensure};
use std::time::{Duration, Instant};

/// The client agent, which begins in the first cluster.
const CLIENT: usize = 2 * SERVERS;
const JOIN: Duration = Duration::from_secs(15);
const MARKER: &str = "/v1/kv/jepsen/cluster";

/// The agents that belong to one cluster.
struct Side {
    /// The cluster's number, which is also stored in its KV store under [`MARKER`].
    number: usize,
    /// The currently running agents.
    agents: Vec<usize>,
    /// The names of all past and present agents of the cluster.
    names: Vec<String>,
}

impl Side {
    /// Checks whether this cluster's agents list a member, Raft peer, node or KV value from the other cluster. Unresponsive agents are
    /// skipped.
    fn foreign(&self, stage: &Stage<'_>) -> Verdict {
        for &n in &self.agents {
            let (get, at) =
                (|path: &str| stage.get(n, path).unwrap_or_default(), stage.cluster.agent(n).http().ip());
            for (what, rows, field) in [
                ("member", get("/v1/agent/members"), "Name"),
                ("Raft peer", get("/v1/operator/raft/configuration?stale")["Servers"].take(), "Node"),
                ("node", get("/v1/catalog/nodes?stale"), "Node"),
            ] {
                let mut names = items(&rows).filter_map(|row| row[field].as_str());
                if let Some(name) =
                    names.find(|name| *name != "(unknown)" && !self.names.iter().any(|own| own == name))
                {
                    return Some(format!("the agent at {at} lists {name} of the other cluster as a {what}"));
                }
            }
            if get(&format!("{MARKER}?stale&raw")).as_u64().is_some_and(|number| number != self.number as u64)
            {
                return Some(format!("the agent at {at} returns the data of the other cluster"));
            }
        }
        None
    }
}

fn stay_apart(stage: &Stage<'_>, sides: &[Side; 2], after: &str) -> Verdict {
    let end = Instant::now() + stage.observe;
    loop {
        let found = sides.iter().find_map(|side| side.foreign(stage));
        if found.is_some() || Instant::now() > end || (stage.stop)() {
            return found.map(|what| format!("after {after}, {what}"));
        }
        std::thread::sleep(5 * STEP);
    }
}

/// Gives the address of agent `n`, which is in the first cluster, to a new agent in the second cluster.
fn reuse(stage: &Stage<'_>, [first, second]: &mut [Side; 2], n: usize, name: &str) -> Result<()> {
    stage.cluster.reuse_address(n, name, second.number)?;
    first.agents.retain(|agent| *agent != n);
    second.agents.push(n);
    second.names.push(name.to_owned());
    // Wait for either cluster's marker key. If the agent joined the wrong cluster, the later checks report that.
    stage.wait(|| stage.get(n, &format!("{MARKER}?raw"))?.as_u64().context("no marker")).map(drop)
}

fn leave(stage: &Stage<'_>) -> Result<()> {
    let client = stage.cluster.agent(CLIENT);
    Client::new(client.http(), TIMEOUT).send("PUT", "/v1/agent/leave", "");
    client.wait_end(TIMEOUT).context("the client agent does not leave")?;
    (0..SERVERS).try_for_each(|n| {
        stage.wait(|| {
            let members = stage.get(n, "/v1/agent/members")?;
            ensure!(
                items(&members).any(|m| m["Name"] == client.name && m["Status"] == 3),
                "the client agent has not left"
            );
            Ok(())
        })
    })
}

pub(super) fn run(stage: &Stage<'_>) -> Result<Verdict> {
    let cluster = stage.cluster;
    let side = |number, agents: Vec<usize>| Side {
        number,
        names: agents.iter().map(|n| cluster.agent(*n).name.clone()).collect(),
        agents,
    };
    let mut sides = [side(0, (0..SERVERS).chain([CLIENT]).collect()), side(1, (SERVERS..CLIENT).collect())];
    for side in &sides {
        stage.put(side.agents[0], MARKER, &side.number.to_string())?;
    }

    leave(stage)?;
    reuse(stage, &mut sides, CLIENT, "new-client")?;
    if let found @ Some(_) = stay_apart(stage, &sides, "the address of a client agent that left was reused") {
        return Ok(found);
    }

    // Give a failed server's address to a new server of the second cluster. The first cluster keeps sending probes and Raft traffic to that
    // address.
    let failed = SERVERS - 1;
    stage.cut(failed, 0..failed);
    reuse(stage, &mut sides, failed, "new-server")?;
    stage.net.switch.heal();
    if let found @ Some(_) = stay_apart(stage, &sides, "the address of a failed server was reused") {
        return Ok(found);
    }

    for (from, to) in [(0, SERVERS), (SERVERS + 1, 1), (CLIENT, 0), (1, CLIENT)] {
        let path = format!("/v1/agent/join/{}", cluster.agent(to).http().ip());
        // Ignore the join's response: all that matters is that the clusters stay apart.
        Client::new(cluster.agent(from).http(), JOIN).send("PUT", &path, "");
    }
    if let found @ Some(_) = stay_apart(stage, &sides, "explicit joins") {
        return Ok(found);
    }

    for side in &sides {
        stage.put(side.agents[0], MARKER, &side.number.to_string())?;
        if let found @ Some(_) = stage.compare_states(side.agents.iter().copied().filter(|n| *n != CLIENT))? {
            return Ok(found);
        }
    }
    Ok(None)
}
