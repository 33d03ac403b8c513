//! The agent's part of `praetor doctor`. The rules are in the crate `diagnosis`.
//!
//! `own`, `proxies`, `members` and `leader` read the existing diagnostics of the agent's parts, and `host` measures the process. `observe`
//! adds probes and applies ACLs, and `examine` asks the servers. The task of this module ages the findings and publishes them.

mod examine;
mod host;
mod leader;
mod members;
mod observe;
mod own;
mod proxies;
pub(crate) mod state;

use crate::agent::Agent;
use diagnosis::{Answer, Datacenter, Finding, Kind, Observation, Report, tag};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::time::sleep;
use types::{Str, format, member::MemberStatus};

const PERIOD: Duration = Duration::from_secs(5);
/// The leader examines its datacenter once in this many periods. Counters are compared over as many.
const PERIODS: usize = 3;
/// The first format whose agents hide the gossip tag from API clients.
const TAG_FORMAT: u8 = 6;

/// Whether a live member runs a release without findings.
fn is_older(member: &types::member::Member) -> bool {
    member.status == MemberStatus::Alive && format::of_tag(member.tag(format::TAG)) < TAG_FORMAT
}

/// What this agent's state shows without asking anybody.
async fn findings(agent: &Agent) -> Vec<Finding> {
    let mut found = [own::findings(agent), proxies::findings(agent), members::findings(agent)].concat();
    found.extend(leader::findings(agent).await);
    agent.doctor.tracker.lock().update(&mut found, agent.doctor.uptime_s());
    found
}

/// Starts the task that keeps the ages, the gossip tag and the metric current.
pub(crate) fn start(agent: &Arc<Agent>) {
    let weak = Arc::downgrade(agent);
    agent.service.set_observer(weak.clone());
    agent.base.tasks.spawn_cancellable("doctor", run(weak));
}

async fn run(agent: Weak<Agent>) {
    // These series exist from the start, so that an agent without findings differs from one that does not export them.
    let mut exported = BTreeSet::from(
        ["warning", "critical"].map(|severity| (Str::new_static(Kind::Other.into()), severity)),
    );
    let mut host = host::Meter::default();
    for period in (0..PERIODS).cycle() {
        sleep(PERIOD).await;
        let Some(agent) = agent.upgrade() else { return };
        let measured = host.measure(&agent).await;
        *agent.doctor.host.lock() = measured;
        let mut own = findings(&agent).await;
        own::start_period(&agent);
        let config = agent.base.config.load_full();
        let is_own = |one: &Finding| one.node == config.node.name.0 && one.datacenter.is_empty();
        own.retain(is_own);
        publish(&agent, &own).await;
        let datacenter = match agent.raft().is_some_and(|raft| raft.status_now().is_leader()) {
            true if period + 1 < PERIODS => continue,
            true => examine::as_leader(&agent).await,
            false => {
                let result = Ok(Observation { findings: own, ..Observation::default() });
                Datacenter {
                    name: Str::default(),
                    answers: vec![Answer { result, sent_ms: 0, received_ms: 0 }],
                }
            }
        };
        export(&agent, &Report::new(&[datacenter], Vec::new(), Vec::new()), &mut exported);
    }
}

/// Puts the findings about this agent that have lasted for a period into its gossip tag.
async fn publish(agent: &Agent, own: &[Finding]) {
    let (pool, members) = (agent.gossip.members.pool(), agent.gossip.members.local());
    let alive = || members.iter().filter(|member| member.status == MemberStatus::Alive);
    // Without servers, all agents would report the same effects at once.
    if !alive().any(|member| member.server().is_some()) {
        return;
    }
    let is_news =
        |one: &&Finding| one.age_s > 0 && !matches!(one.kind, Kind::NoLeader | Kind::BootstrapWaiting);
    let is_detailed = !members.iter().any(is_older);
    let lasting = Vec::from_iter(own.iter().filter(is_news).cloned());
    let text = tag::encode(&lasting, is_detailed, pool.local_member().tag(tag::NAME));
    membership::set_tags(&pool, &[(tag::NAME, text)]).await;
}

fn export(agent: &Agent, report: &Report, exported: &mut BTreeSet<(Str, &'static str)>) {
    let mut counts = BTreeMap::from_iter(exported.iter().map(|series| (series.clone(), 0)));
    for group in &report.findings {
        *counts.entry((group.kind.clone(), group.severity.as_str())).or_default() += group.count;
    }
    for ((kind, severity), count) in counts {
        agent
            .base
            .metrics
            .gauge("doctor.findings", &[("kind", &kind), ("severity", severity)])
            .set(count as f64);
        exported.insert((kind, severity));
    }
}
