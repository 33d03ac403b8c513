//! Liveness checks during a fault: a slow but working quorum must make progress.
//!
//! Each check runs in the first datacenter. It returns how long the cluster took, or describes the stall.

use crate::{
    client::{Client, Done},
    cluster::{Cluster, Server, TIMEOUT, eventually},
};
use anyhow::{Context, Result, anyhow, bail, ensure};
use rand::distr::{Alphanumeric, SampleString};
use rustix::process::Signal;
use std::time::{Duration, Instant};

const SYNC: Duration = Duration::from_millis(700);
const BITS_PER_SECOND: u64 = 3_000_000;
/// Number of values that the follower must catch up on. Sending them takes 8 s over the throttled link.
const VALUES: usize = 6;
const VALUE_BYTES: usize = 500_000;
const PREFIX: &str = "/v1/kv/jepsen/progress";
const REQUEST: Duration = Duration::from_secs(15);

/// The result of a progress check. The outer error means that the check could not be set up.
type Observed = Result<Result<String, String>>;

/// Slows every disk and pauses the leader. The others must elect a leader and commit a write.
pub(super) fn election_on_slow_disks(cluster: &Cluster, stop: &dyn Fn() -> bool) -> Observed {
    let (leader, follower) = roles(cluster, stop)?;
    let (leader, follower) = (&cluster.servers[leader], &cluster.servers[follower]);
    let delay = |delay| cluster.servers.iter().try_for_each(|server| server.syncs()?.delay(delay));
    delay(SYNC)?;
    leader.signal(Signal::STOP)?;
    let what = format!("an election and a write with syncs of {} ms", SYNC.as_millis());
    let verdict = timed(&what, stop, || write(follower, "PUT", "elected", ""));
    leader.signal(Signal::CONT).and(delay(Duration::ZERO))?;
    Ok(verdict)
}

/// Restarts a follower with a backlog, behind a slow link. It must catch up.
pub(super) fn catch_up_over_slow_link(cluster: &Cluster, stop: &dyn Fn() -> bool) -> Observed {
    let switch = &cluster.net.as_ref().context("no switch")?.switch;
    let (leader, victim) = roles(cluster, stop)?;
    let (leader, follower) = (&cluster.servers[leader], &cluster.servers[victim]);
    follower.kill();
    for n in 0..VALUES {
        let value = Alphanumeric.sample_string(&mut rand::rng(), VALUE_BYTES);
        eventually(TIMEOUT, stop, || write(leader, "PUT", &format!("backlog/{n}"), &value))?;
    }
    let target = applied_index(leader)?;
    switch.set(|rules| rules.bandwidth = Some((victim, BITS_PER_SECOND)));
    cluster.start(victim)?;
    let (megabytes, megabits) = (VALUES * VALUE_BYTES / 1_000_000, BITS_PER_SECOND / 1_000_000);
    let verdict = timed(&format!("catching up on {megabytes} MB at {megabits} Mbit/s"), stop, || {
        let applied = applied_index(follower)?;
        ensure!(applied >= target, "{} has applied index {applied} of {target}", follower.name);
        Ok(())
    });
    switch.set(|rules| rules.bandwidth = None);
    eventually(TIMEOUT, stop, || write(leader, "DELETE", "backlog?recurse", ""))?;
    Ok(verdict)
}

/// Waits until every server is a voter, and returns the leader and the last follower.
fn roles(cluster: &Cluster, stop: &dyn Fn() -> bool) -> Result<(usize, usize)> {
    let size = cluster.setup().datacenter_size();
    eventually(TIMEOUT, stop, || {
        let leader = cluster.leader_among(0..size).context("there is no leader")?;
        let configuration = read(&cluster.servers[leader], "/v1/operator/raft/configuration")?;
        let servers = configuration["Servers"].as_array().into_iter().flatten();
        ensure!(servers.filter(|server| server["Voter"] == true).count() == size, "a server does not vote");
        Ok((leader, (0..size).rfind(|n| *n != leader).context("there is no follower")?))
    })
}

fn timed(what: &str, stop: &dyn Fn() -> bool, done: impl FnMut() -> Result<()>) -> Result<String, String> {
    let begin = Instant::now();
    match eventually(TIMEOUT, stop, done) {
        Ok(()) => Ok(format!("{what} took {:.1} s", begin.elapsed().as_secs_f64())),
        Err(e) => Err(format!("{what} did not finish in {} s: {e:#}", TIMEOUT.as_secs())),
    }
}

fn write(server: &Server, method: &str, key: &str, value: &str) -> Result<()> {
    match Client::new(server.http(), REQUEST).send(method, &format!("{PREFIX}/{key}"), value).done() {
        Done::Yes(_) => Ok(()),
        failed => bail!("{failed:?}"),
    }
}

fn read(server: &Server, path: &str) -> Result<serde_json::Value> {
    let (body, _) =
        Client::new(server.http(), REQUEST).send("GET", path, "").read().map_err(|e| anyhow!(e))?;
    Ok(body.unwrap_or_default())
}

fn applied_index(server: &Server) -> Result<u64> {
    let agent = read(server, "/v1/agent/self")?;
    Ok(agent["Stats"]["raft"]["applied_index"].as_str().context("no applied index")?.parse()?)
}
