//! Compares health queries, DNS and locks with what is true on the hosts.
//!
//! Each client agent has one instance with a TTL check, and one lock. During each incident of the servers, one host dies and the check of
//! another fails. Those must leave discovery within [`BOUND`] of a working quorum. The others must stay listed and keep their locks.

use super::{REQUEST, SERVERS, STEP, Stage, Verdict, items};
use crate::{
    client::Client,
    nemesis::{Attack, Mix, Nemesis},
    run::Plan,
};
use anyhow::{Context, Result, anyhow, ensure};
use harness::cluster::query_dns;
use serde_json::json;
use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

pub(super) const CLIENTS: usize = 4;
pub(super) const SETTINGS: &str = "performance { rpc_hold_timeout = \"1s\" }\nports { dns = 8600 }\n";
const DNS_PORT: u16 = 8600;
/// The bound of the simulation, plus a margin for a busy host.
const BOUND: Duration = Duration::from_secs(30);

const DYING: usize = SERVERS;
const FAILING: usize = SERVERS + 1;
/// The agent through which everything is read.
const OBSERVER: usize = SERVERS + CLIENTS - 1;

#[derive(Clone, Copy, Debug)]
enum Incident {
    LeaderWithoutGossip,
    FullDisks,
    /// All nemeses at once.
    Nemeses,
}

/// What the observer is told about one host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Seen {
    is_listed: bool,
    is_in_dns: bool,
    holds_lock: bool,
}

const HEALTHY: Seen = Seen { is_listed: true, is_in_dns: true, holds_lock: true };
const FAILED: Seen = Seen { is_listed: false, is_in_dns: false, holds_lock: true };
const DEAD: Seen = Seen { holds_lock: false, ..FAILED };

fn see(stage: &Stage<'_>, n: usize) -> Result<Seen> {
    let name = &stage.cluster.agent(n).name;
    let instances = stage.get(OBSERVER, "/v1/health/service/app?passing")?;
    let dns = SocketAddr::new(stage.cluster.agent(OBSERVER).http().ip(), DNS_PORT);
    Ok(Seen {
        is_listed: items(&instances).any(|row| row["Node"]["Node"] == *name),
        is_in_dns: !query_dns(dns, &format!("{name}.app.service.consul"))?.is_empty(),
        holds_lock: stage.get(OBSERVER, &format!("/v1/kv/locks/{name}"))?[0]["Session"].is_string(),
    })
}

/// Makes client `n` healthy, and gives it its lock.
fn deploy(stage: &Stage<'_>, n: usize) -> Result<()> {
    stage.cluster.start(n)?;
    let agent = stage.cluster.agent(n);
    let service = json!({ "Name": "app", "Tags": [agent.name], "Check": { "TTL": "1h" } });
    stage.put(n, "/v1/agent/service/register", &service.to_string())?;
    stage.put(n, "/v1/agent/check/pass/service:app", "")?;
    stage.wait(|| {
        let seen = see(stage, n)?;
        if seen.is_listed && !seen.holds_lock {
            let mut client = Client::new(agent.http(), REQUEST);
            let created = client.send("PUT", "/v1/session/create", r#"{"LockDelay":"0s"}"#).read();
            let session = created.map_err(anyhow::Error::msg)?.0.unwrap_or_default();
            let id = session["ID"].as_str().context("no session")?;
            client.send("PUT", &format!("/v1/kv/locks/{}?acquire={id}", agent.name), "");
        }
        ensure!(seen == HEALTHY, "{} is not deployed: {seen:?}", agent.name);
        Ok(())
    })
}

/// Reports a host that has lost what it should keep. A read that fails says nothing, and nor does DNS, whose errors have no records.
fn false_failure(stage: &Stage<'_>) -> Verdict {
    (FAILING..=OBSERVER).find_map(|n| {
        let seen = see(stage, n).ok()?;
        (!seen.holds_lock || (n != FAILING && !seen.is_listed))
            .then(|| format!("{} is alive, but has {seen:?}", stage.cluster.agent(n).name))
    })
}

/// Waits until both failures are known, and watches the other hosts until then.
fn await_failures(stage: &Stage<'_>) -> Result<Verdict> {
    let begun = Instant::now();
    loop {
        ensure!(!(stage.stop)(), "interrupted");
        let seen = [DYING, FAILING, OBSERVER].map(|n| see(stage, n).ok());
        let verdict = false_failure(stage);
        if verdict.is_some() || seen == [DEAD, FAILED, HEALTHY].map(Some) {
            return Ok(verdict);
        }
        if begun.elapsed() > BOUND {
            return Ok(Some(format!("after {BOUND:?}, a dead, a failing and a healthy host have {seen:?}")));
        }
        std::thread::sleep(STEP);
    }
}

/// Runs all nemeses for the stage's time, and watches the hosts meanwhile.
fn attack(stage: &Stage<'_>) -> Result<Verdict> {
    // `jepsen-lite overload` checks health under floods, on an otherwise idle host.
    let mix = Mix::from_iter(Nemesis::ALL.into_iter().filter(|kind| *kind != Nemesis::Overload));
    let plan = Plan::new(stage.observe, stage.cluster.setup().seed);
    let (attack, end) = (Attack::new(&mix, stage.cluster, &plan), Instant::now() + stage.observe);
    let over = || Instant::now() >= end || (stage.stop)();
    std::thread::scope(|scope| {
        let nemeses = scope.spawn(|| attack.run(&over, &|_| {}));
        let mut verdict = None;
        while verdict.is_none() && !over() {
            verdict = false_failure(stage);
            std::thread::sleep(STEP);
        }
        nemeses.join().map_err(|_panic| anyhow!("the attack panicked"))?.map(|()| verdict)
    })
}

fn during(stage: &Stage<'_>, incident: Incident) -> Result<Verdict> {
    let cluster = stage.cluster;
    match incident {
        Incident::LeaderWithoutGossip => {
            let leader = stage.wait(|| cluster.leader().context("no leader"))?;
            stage.net.switch.set(|rules| rules.without_gossip = Some(leader));
        }
        Incident::FullDisks => {
            cluster.servers.iter().try_for_each(|server| server.disk()?.fill())?;
            // The servers refuse this, which must not hold back the failure on the same agent.
            stage.put(FAILING, "/v1/agent/service/register", r#"{"Name":"new"}"#)?;
        }
        Incident::Nemeses => {}
    }
    cluster.agent(DYING).kill();
    stage.put(FAILING, "/v1/agent/check/fail/service:app", "")?;
    if matches!(incident, Incident::Nemeses) {
        if let found @ Some(_) = attack(stage)? {
            return Ok(found);
        }
        cluster.wait_voters(OBSERVER, stage.stop)?;
    }
    await_failures(stage)
}

pub(super) fn run(stage: &Stage<'_>) -> Result<Verdict> {
    for incident in [Incident::FullDisks, Incident::Nemeses, Incident::LeaderWithoutGossip] {
        (DYING..=OBSERVER).try_for_each(|n| deploy(stage, n))?;
        if let Some(violation) = during(stage, incident)? {
            return Ok(Some(format!("during {incident:?}, {violation}")));
        }
        stage.net.switch.heal();
        stage.cluster.servers.iter().try_for_each(|server| server.disk().map(|disk| disk.free()))?;
    }
    stage.compare_states(0..SERVERS)
}
