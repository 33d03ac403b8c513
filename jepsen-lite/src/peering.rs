//! Two peered clusters under faults: imports must converge to exports, and nothing else may be imported.

use crate::{
    client::{Client, Done},
    cluster::{Cluster, Setup, TIMEOUT, eventually},
    net::Net,
};
use anyhow::{Context, Result, anyhow, bail, ensure};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    ops::Range,
    time::{Duration, Instant},
};

/// Servers per cluster.
pub const SERVERS: usize = 3;
/// Services that are exported and unexported during the run.
const SERVICES: [&str; 4] = ["api", "cache", "db", "web"];
/// A service that is registered but never exported.
const PRIVATE: &str = "private";
/// How long imports may take to converge. A broken peering stream may go unnoticed until its 2-minute heartbeat timeout.
const CONVERGENCE: Duration = Duration::from_secs(180);
const REQUEST: Duration = Duration::from_secs(2);
const STEP: Duration = Duration::from_millis(50);

/// A fault that lasts one round.
#[derive(Clone, Copy, Debug)]
enum Fault {
    SplitClusters,
    KillAcceptorLeader,
    KillDialerLeader,
    KillBothLeaders,
    IsolateAcceptorLeader,
    IsolateDialerLeader,
}

const FAULTS: [Fault; 6] = [
    Fault::SplitClusters,
    Fault::KillAcceptorLeader,
    Fault::KillDialerLeader,
    Fault::KillBothLeaders,
    Fault::IsolateAcceptorLeader,
    Fault::IsolateDialerLeader,
];

/// One of the two peered clusters. Each of them refers to its peer by the name `other`.
struct Side<'a> {
    cluster: &'a Cluster,
    servers: Range<usize>,
}

impl Side<'_> {
    fn client(&self, server: usize) -> Client {
        Client::new(self.cluster.servers[server].http(), REQUEST)
    }

    fn get(&self, server: usize, path: &str) -> Result<Value> {
        let (body, _) =
            self.client(server).send("GET", path, "").read().map_err(|e| anyhow!("{path}: {e}"))?;
        Ok(body.unwrap_or_default())
    }

    fn send(&self, method: &str, path: &str, body: &Value) -> Result<String> {
        match self.client(self.servers.start).send(method, path, &body.to_string()).done() {
            Done::Yes(answer) => Ok(answer),
            failed => bail!("{path}: {failed:?}"),
        }
    }

    fn leader(&self) -> Result<usize> {
        self.cluster.leader_among(self.servers.clone()).context("a cluster has no leader")
    }

    /// Changes instances, their health and the exports at random. Returns the number of acknowledged writes.
    fn write_until(&self, end: Instant, seed: u64) -> usize {
        let (mut rng, mut acknowledged) = (StdRng::seed_from_u64(seed), 0);
        while Instant::now() < end {
            let name = SERVICES.get(rng.random_range(0..=SERVICES.len())).unwrap_or(&PRIVATE);
            let node = format!("node{}", rng.random_range(0..6));
            let (path, body) = match rng.random_range(0..20) {
                0 => {
                    let exported = SERVICES.iter().filter(|_| rng.random_bool(0.75));
                    ("/v1/config", exports(exported))
                }
                1 => ("/v1/catalog/deregister", json!({ "Node": node })),
                2..6 => ("/v1/catalog/deregister", json!({ "Node": node, "ServiceID": name })),
                _ => {
                    let status = ["passing", "warning", "critical"][rng.random_range(0..3)];
                    let registration = json!({
                        "Node": node,
                        "Address": format!("192.0.2.{}", rng.random_range(1..4)),
                        "Service": { "Service": name, "Port": rng.random_range(1..60_000) },
                        "Check": { "CheckID": name, "Name": name, "ServiceID": name, "Status": status },
                    });
                    ("/v1/catalog/register", registration)
                }
            };
            let answer =
                self.client(rng.random_range(self.servers.clone())).send("PUT", path, &body.to_string());
            acknowledged += usize::from(matches!(answer.done(), Done::Yes(_)));
            std::thread::sleep(STEP / 5);
        }
        acknowledged
    }

    /// The instances of these services, one line each.
    fn instances<'n>(
        &self,
        server: usize,
        names: impl Iterator<Item = &'n str>,
        options: &str,
    ) -> Result<BTreeSet<String>> {
        let mut all = BTreeSet::new();
        for name in names {
            let rows = self.get(server, &format!("/v1/health/service/{name}?{options}"))?;
            all.extend(items(&rows).map(|row| {
                let (node, port) = (&row["Node"], &row["Service"]["Port"]);
                let states: Vec<_> = items(&row["Checks"]).map(|check| check["Status"].to_string()).collect();
                format!("{name} {} {} {port} {}", node["Node"], node["Address"], states.join(","))
            }));
        }
        Ok(all)
    }

    fn exported(&self) -> Result<BTreeSet<String>> {
        let entry = self.get(self.servers.start, "/v1/config/exported-services/default?consistent")?;
        let names = items(&entry["Services"]).filter_map(|service| service["Name"].as_str());
        self.instances(self.servers.start, names, "consistent")
    }

    /// Checks that each server has imported exactly these instances, and no node without an instance.
    fn check_imports(&self, expected: &BTreeSet<String>) -> Result<()> {
        for server in self.servers.clone() {
            let names = self.get(server, "/v1/catalog/services?peer=other&stale")?;
            let names = names.as_object().into_iter().flat_map(|names| names.keys().map(String::as_str));
            let imported = self.instances(server, names, "peer=other&stale")?;
            let name = &self.cluster.servers[server].name;
            let (missing, extra) = (expected - &imported, &imported - expected);
            ensure!(imported == *expected, "{name} lacks {missing:?} and should not have {extra:?}");
            for node in items(&self.get(server, "/v1/catalog/nodes?peer=other&stale")?) {
                let node = node["Node"].to_string();
                ensure!(
                    imported.iter().any(|line| line.contains(&node)),
                    "{name} keeps the empty node {node}"
                );
            }
        }
        Ok(())
    }

    /// Checks until `end` that no server has imported `PRIVATE`, the service that is never exported.
    fn watch_private(&self, end: Instant) -> Result<()> {
        while Instant::now() < end {
            for server in self.servers.clone() {
                // Ignore request errors, because the server may have been killed.
                let names = self.get(server, "/v1/catalog/services?peer=other&stale").unwrap_or_default();
                ensure!(
                    names.get(PRIVATE).is_none(),
                    "a service that was never exported is imported: {names}"
                );
            }
            std::thread::sleep(2 * STEP);
        }
        Ok(())
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn exports<'a>(names: impl Iterator<Item = &'a &'a str>) -> Value {
    let services: Vec<_> =
        names.map(|name| json!({ "Name": name, "Consumers": [{ "Peer": "other" }] })).collect();
    json!({ "Kind": "exported-services", "Name": "default", "Services": services })
}

fn inject(fault: Fault, net: &Net, [acceptor, dialer]: &[Side<'_>; 2]) -> Result<()> {
    let kill = |side: &Side<'_>| side.leader().map(|n| side.cluster.servers[n].kill());
    let cut = |these: Range<usize>| {
        let others = (0..2 * SERVERS).filter(|n| !these.contains(n));
        let pairs = others.flat_map(|other| these.clone().flat_map(move |n| [(n, other), (other, n)]));
        net.switch.set(|rules| rules.cut.extend(pairs));
    };
    match fault {
        Fault::SplitClusters => cut(acceptor.servers.clone()),
        Fault::KillAcceptorLeader => kill(acceptor)?,
        Fault::KillDialerLeader => kill(dialer)?,
        Fault::KillBothLeaders => kill(acceptor).and_then(|()| kill(dialer))?,
        Fault::IsolateAcceptorLeader => acceptor.leader().map(|n| cut(n..n + 1))?,
        Fault::IsolateDialerLeader => dialer.leader().map(|n| cut(n..n + 1))?,
    }
    Ok(())
}

/// Writes to both clusters for `time`, and returns the number of acknowledged writes.
fn write(sides: &[Side<'_>; 2], time: Duration, rng: &mut StdRng) -> Result<usize> {
    let end = Instant::now() + time;
    let seeds: [u64; 2] = rng.random();
    std::thread::scope(|scope| {
        let writers = [0, 1].map(|n| scope.spawn(move || sides[n].write_until(end, seeds[n])));
        let watchers = [0, 1].map(|n| scope.spawn(move || sides[n].watch_private(end)));
        for watcher in watchers {
            watcher.join().map_err(|_panic| anyhow!("a watcher panicked"))??;
        }
        writers.into_iter().map(|writer| writer.join().map_err(|_panic| anyhow!("a writer panicked"))).sum()
    })
}

/// Waits until imports equal exports in both directions, and returns the number of instances.
fn converge([a, b]: &[Side<'_>; 2], stop: &dyn Fn() -> bool) -> Result<usize> {
    eventually(CONVERGENCE, stop, || {
        let (of_a, of_b) = (a.exported()?, b.exported()?);
        b.check_imports(&of_a).and_then(|()| a.check_imports(&of_b))?;
        Ok(of_a.len() + of_b.len())
    })
}

fn rounds(
    cluster: &Cluster,
    net: &Net,
    time: Duration,
    stop: &dyn Fn() -> bool,
    report: &dyn Fn(String),
) -> Result<()> {
    let sides = [0, SERVERS].map(|first| Side { cluster, servers: first..first + SERVERS });
    let [acceptor, dialer] = &sides;
    let mut rng = StdRng::seed_from_u64(cluster.setup().seed);
    // Retry, because peering needs the CA and the server certificates, which are created only after the first election.
    eventually(TIMEOUT, stop, || {
        let token = acceptor.send("POST", "/v1/peering/token", &json!({ "PeerName": "other" }))?;
        let token = &serde_json::from_str::<Value>(&token)?["PeeringToken"];
        dialer.send("POST", "/v1/peering/establish", &json!({ "PeerName": "other", "PeeringToken": token }))
    })?;
    for side in &sides {
        side.send("PUT", "/v1/config", &exports(SERVICES.iter()))?;
    }
    let (end, mut compared) = (Instant::now() + time, 0);
    for (round, fault) in FAULTS.into_iter().cycle().enumerate() {
        if stop() || (round >= FAULTS.len() && Instant::now() > end) {
            break;
        }
        // Start writing before the fault, so that the fault hits a busy peering stream. Stop writing before it heals, so that no later
        // update hides a lost one.
        write(&sides, Duration::from_millis(500), &mut rng)?;
        inject(fault, net, &sides)?;
        let writes = write(&sides, Duration::from_secs(4), &mut rng)?;
        net.switch.heal();
        cluster.start_all()?;
        let healed = Instant::now();
        let instances = converge(&sides, stop).with_context(|| format!("no convergence after {fault:?}"))?;
        ensure!(writes > 0, "no write was acknowledged during {fault:?}");
        compared += instances;
        let (fault, seconds) = (format!("{fault:?}"), healed.elapsed().as_secs_f64());
        report(format!(
            "{fault:<22} {writes:>5} writes {instances:>3} instances  converged in {seconds:.1} s"
        ));
        cluster.wait_ready(stop)?;
    }
    ensure!(compared > 0, "nothing was ever exported");
    dialer.send("DELETE", "/v1/peering/other", &Value::Null)?;
    inject(Fault::KillDialerLeader, net, &sides)?;
    cluster.start_all()?;
    eventually(CONVERGENCE, stop, || {
        ensure!(dialer.get(SERVERS, "/v1/peering/other")?.is_null(), "the deleted peering still exists");
        dialer.check_imports(&BTreeSet::new())
    })?;
    report("the deletion survived a leader kill and left no row".to_owned());
    Ok(())
}

/// Peers two clusters and injects each fault at least once, for about `time`. The inner error is a violation.
///
/// # Errors
/// The clusters cannot be started.
pub fn run(
    setup: &Setup,
    time: Duration,
    stop: &(dyn Fn() -> bool + Sync),
    report: &(dyn Fn(String) + Sync),
) -> Result<Result<()>> {
    let cluster = Cluster::datacenters(setup, SERVERS, "connect { enabled = true }\n")?;
    let net = cluster.net.as_ref().context("peered clusters need network namespaces")?;
    // Use a separate thread, because a thread that enters the clients' network namespace stays in it.
    let work = || {
        net.enter()?;
        cluster.start_all()?;
        cluster.wait_ready(stop)?;
        let verdict = rounds(&cluster, net, time, stop, report);
        let panics = cluster.panics();
        Ok(if panics.is_empty() { verdict } else { Err(anyhow!(panics.join("\n"))) })
    };
    std::thread::scope(|scope| scope.spawn(work).join()).map_err(|_panic| anyhow!("the run panicked"))?
}
