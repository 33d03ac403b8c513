//! Liveness: what must happen once the faults have ended.

use crate::{
    host::{PRIMARY, SECONDARY},
    load::{SHARED, replicate_shared, set},
    world::World,
};
use catalog::{Store, run_query};
use praetor::Agent;
use raft::storage::Conditions;
use rpc::Writer as _;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::{sleep, timeout};
use types::{
    PeerName, Str, Tenancy,
    acl::{AclAnswer, AclQuery},
    member::MemberStatus,
    query::{Query, QueryResult},
};

/// Recovery timeout in simulated time. Gossip retries a failed member about every 30 s, and a full anti-entropy sync runs every one
/// to two minutes.
const HEALING: Duration = Duration::from_secs(150);

/// Whether every server of `datacenter` is running, has all its data and is a voter.
pub fn all_vote(world: &World, datacenter: &str) -> bool {
    let (rafts, servers) = (world.rafts(datacenter), world.servers(datacenter).len());
    rafts.len() == servers
        && rafts.iter().all(|raft| {
            let members = raft.membership();
            raft.is_complete()
                && raft.cluster_id().borrow().is_some()
                && members.voters().count() == servers
                && members.index <= raft.status_now().commit
                && !members.changing
        })
}

/// Polls `missing` until it returns `None`, or fails the run on timeout.
pub async fn await_that(world: &World, what: &str, missing: impl AsyncFn() -> Option<String>) {
    let mut last = None;
    let polling = async {
        while let Some(text) = missing().await {
            last = Some(text);
            sleep(Duration::from_millis(200)).await;
        }
    };
    if timeout(HEALING, polling).await.is_err() {
        let rafts = world.all().into_iter().filter_map(|at| Some((world.name(at), world.raft(at)?)));
        let states: Vec<_> =
            rafts.map(|(name, raft)| format!("\n    {name}: {:?}", raft.status_now())).collect();
        world.journal.fail(format!("{what}: {}{}", last.unwrap_or_default(), states.concat()));
    }
}

async fn start_all(world: &Arc<World>) {
    for at in world.all() {
        if world.agent(at).is_none() {
            world.start(at).await;
        }
    }
}

/// Checks that each datacenter commits a write and applies it on all servers, while the only faults are slow disks and links.
pub async fn progress_while_slow(world: &Arc<World>) {
    let is_slow = |at: &usize| !world.disk(*at).conditions().latency.is_zero();
    if !world.net.is_limited() && !world.all().iter().any(is_slow) {
        return;
    }
    world.note("only slowness is left");
    let _paused = world.load.write().await;
    start_all(world).await;
    for datacenter in world.datacenters() {
        await_that(world, "no progress on slow machines", async || {
            let Some(leader) = world.leader(datacenter) else {
                return Some(format!("{datacenter} has no leader"));
            };
            let index = match leader.propose(set("slow", "x")).await {
                Ok((index, _)) => index,
                Err(error) => return Some(format!("a write in {datacenter}: {error}")),
            };
            unapplied(world, datacenter, index, Duration::from_secs(30)).await
        })
        .await;
    }
}

async fn unapplied(world: &World, datacenter: &str, index: u64, limit: Duration) -> Option<String> {
    for server in world.rafts(datacenter) {
        if timeout(limit, server.wait_applied(index)).await != Ok(true) {
            return Some(format!("{} has not applied {index}", server.id()));
        }
    }
    None
}

/// Clears all faults, and checks that the cluster fully recovers.
pub async fn heal(world: &Arc<World>) {
    world.note("all faults end");
    world.net.heal();
    start_all(world).await;
    for at in world.all() {
        world.disk(at).change(|disk| *disk = Conditions::default());
        world.host(at, |host| host.clock.set_error(0, 0.0));
    }
    for datacenter in world.datacenters() {
        await_that(world, "did not heal", async || missing(world, datacenter).await).await;
    }
    world.note("healed");
}

/// Describes a problem that clients of `datacenter` can still observe, or returns `None` if it has fully recovered.
async fn missing(world: &World, datacenter: &str) -> Option<String> {
    let hosts = world.find(|host| host.datacenter == datacenter);
    let agents =
        hosts.iter().map(|at| Some((world.name(*at), world.agent(*at)?))).collect::<Option<Vec<_>>>();
    let Some(agents) = agents else { return Some("a host is down".into()) };
    for (name, agent) in &agents {
        let alive = agent.gossip().members().iter().filter(|m| m.status == MemberStatus::Alive).count();
        if alive != hosts.len() {
            return Some(format!("{name} sees {alive} members alive"));
        }
    }
    if !all_vote(world, datacenter) {
        return Some(format!("not all servers of {datacenter} vote"));
    }
    for (name, agent) in &agents {
        let missing =
            match agent.service().submit(None, &world.token(), set(&format!("end/{name}"), "x")).await {
                Ok((index, _)) => unapplied(world, datacenter, index, Duration::from_secs(5)).await,
                Err(error) => Some(format!("a write through {name}: {error}")),
            };
        if missing.is_some() {
            return missing;
        }
    }
    let Some(leader) = world.leader(datacenter) else { return Some("no leader".into()) };
    agents.iter().find_map(|(name, agent)| catalog_mismatch(&leader.state(), name, agent))
}

/// Describes a difference between a host's catalog rows and its agent's local state.
fn catalog_mismatch(state: &Store, name: &str, agent: &Agent) -> Option<String> {
    let query = Query::NodeState { tenancy: Tenancy::default(), node: Str::new(name).into() };
    let QueryResult::NodeState(rows) = run_query(state, &query, &[]).0 else { return Some("no rows".into()) };
    if rows.node.is_none() {
        return Some(format!("{name} is not in the catalog"));
    }
    if health(state, name).as_deref() != Some("passing") {
        return Some(format!("serfHealth of {name} is {:?}", health(state, name)));
    }
    let rows: BTreeMap<String, i64> =
        rows.services.iter().map(|s| (s.id.to_string(), s.port)).filter(|(id, _)| id != "consul").collect();
    let own: BTreeMap<String, i64> = agent
        .local()
        .services()
        .values()
        .map(|s| (s.id.to_string(), s.port))
        .filter(|(id, _)| id != "consul")
        .collect();
    (rows != own).then(|| format!("{name} has services {own:?}, the catalog {rows:?}"))
}

/// Status of a host's `serfHealth`.
pub fn health(state: &Store, name: &str) -> Option<String> {
    let (tenancy, peer) = (Tenancy::default(), PeerName::default());
    match run_query(state, &Query::NodeChecks { tenancy, peer, node: Str::new(name).into() }, &[]).0 {
        QueryResult::Checks(checks) => {
            checks.iter().find(|c| &*c.check_id.0 == "serfHealth").map(|c| c.status.to_string())
        }
        _ => None,
    }
}

/// The data that a secondary replicates: config entries, the workload's tokens, the active CA root and one KV prefix.
fn global_data(world: &World, state: &Store) -> BTreeSet<String> {
    let none = Str::default;
    let tokens = AclQuery::Tokens { policy: none(), role: none(), auth_method: none(), service: none() };
    let rows = |query| match run_query(state, &query, &[]).0 {
        QueryResult::ConfigEntries(entries) => {
            entries.iter().map(|e| format!("{:?} {:?}", e.key(), e.meta)).collect()
        }
        QueryResult::Acl(AclAnswer::Tokens(tokens)) => {
            tokens.iter().map(|t| t.accessor.to_string()).collect()
        }
        // Skip roots under clock skew, because a root dated in the future is not valid yet.
        QueryResult::CaRoots(_) if world.shape.has_wrong_clocks => Vec::new(),
        QueryResult::CaRoots(roots) => vec![roots.active_root_id.to_string()],
        QueryResult::KvList(entries) => entries.iter().map(|e| format!("{} {:?}", e.key, e.value)).collect(),
        other => panic!("{other:?}"),
    };
    let keys = Query::KvList { tenancy: Tenancy::default(), prefix: SHARED.into() };
    [Query::AllConfigEntries, Query::Acl(tokens), Query::CaRoots, keys].into_iter().flat_map(rows).collect()
}

/// Checks that the secondary converges on the primary's global data once the workload stops.
pub async fn converge(world: &World) {
    if world.shape.secondary_servers == 0 {
        return;
    }
    await_that(world, "the secondary does not converge", async || {
        let [Some(primary), Some(secondary)] = [PRIMARY, SECONDARY].map(|name| world.leader(name)) else {
            return Some("no leader".into());
        };
        // Enable prefix replication in case the workload never did. The command is idempotent.
        let _ = secondary.propose(replicate_shared()).await;
        let (primary, secondary) =
            (global_data(world, &primary.state()), global_data(world, &secondary.state()));
        (primary != secondary)
            .then(|| format!("{:?}", primary.symmetric_difference(&secondary).collect::<Vec<_>>()))
    })
    .await;
}
