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
use state::Found;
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
/// It checks the config entries in one of this many examinations.
const EXAMINATIONS_PER_CHECK: usize = 4;
/// The first format whose agents hide the gossip tag from API clients.
const TAG_FORMAT: u8 = 6;

/// Whether a live member runs a release without findings.
fn is_older(member: &types::member::Member) -> bool {
    member.status == MemberStatus::Alive && format::of_tag(member.tag(format::TAG)) < TAG_FORMAT
}

/// What this agent's state shows without asking anybody.
async fn findings(agent: &Agent) -> Found {
    let findings = [own::findings(agent), proxies::findings(agent), members::findings(agent)].concat();
    let mut found = Found { findings, unknown: agent.doctor.host.lock().unknown.clone() };
    leader::add_findings(agent, &mut found).await;
    agent.doctor.tracker.lock().update(&mut found.findings, agent.doctor.uptime_s());
    found
}

/// Starts the task that makes observations, and the one that keeps the ages, the gossip tag and the metric current.
pub(crate) fn start(agent: &Arc<Agent>) {
    let weak = Arc::downgrade(agent);
    agent.service.set_observer(weak.clone());
    agent
        .base
        .tasks
        .spawn_cancellable("observations", observe::run(weak.clone(), agent.doctor.wanted.clone()));
    agent.base.tasks.spawn_cancellable("doctor", run(weak));
}

async fn run(agent: Weak<Agent>) {
    // These series exist from the start, so that an agent without findings differs from one that does not export them.
    let mut exported = BTreeSet::from(
        ["warning", "critical"].map(|severity| (Str::new_static(Kind::Other.into()), severity)),
    );
    let mut host = host::Meter::default();
    let (mut periods_led, mut config_problems) = (0, Vec::new());
    if let Some(agent) = agent.upgrade() {
        host.update(&agent).await;
    }
    loop {
        sleep(PERIOD).await;
        let Some(agent) = agent.upgrade() else { return };
        host.update(&agent).await;
        let mut own = findings(&agent).await.findings;
        own::start_period(&agent);
        let config = agent.base.config.load_full();
        let is_own = |one: &Finding| one.node == config.node.name.0 && one.datacenter.is_empty();
        own.retain(is_own);
        *agent.doctor.public.lock() = own.iter().filter_map(public).collect();
        publish(&agent, &own).await;
        if agent.raft().is_some_and(|raft| raft.status_now().is_leader()) {
            if periods_led % (PERIODS * EXAMINATIONS_PER_CHECK) == 0 {
                config_problems = leader::config_problems(&agent).await.unwrap_or(config_problems);
            }
            if periods_led % PERIODS == 0 {
                let examined = [examine::as_leader(&agent).await];
                export(&agent, &Report::new(&examined, config_problems.clone(), Vec::new()), &mut exported);
            }
            periods_led += 1;
        } else {
            (periods_led, config_problems) = (0, Vec::new());
            let result = Ok(Observation { findings: own, ..Observation::default() });
            let answers = vec![Answer { result, sent_ms: 0, received_ms: 0 }];
            let examined = [Datacenter { name: Str::default(), answers }];
            export(&agent, &Report::new(&examined, Vec::new(), Vec::new()), &mut exported);
        }
    }
}

/// The part of a finding that `/v1/status/leader` and `/v1/status/peers` show without a token.
fn public(finding: &Finding) -> Option<Finding> {
    let evidence = "The agent's log and its recovery token show more.";
    matches!(finding.kind, Kind::BootstrapWaiting | Kind::NoLeader | Kind::NotJoined)
        .then(|| Finding { age_s: finding.age_s, ..Finding::new(finding.kind, "", evidence) })
}

/// Puts the findings about this agent that have lasted for a period into its gossip tag.
async fn publish(agent: &Agent, own: &[Finding]) {
    let (pool, members) = (agent.gossip.members.pool(), agent.gossip.members.local());
    let current = Str::new(pool.local_member().tag(tag::NAME));
    // Without servers, all agents would report the same effects at once, so findings only end.
    let has_server = members.iter().any(|one| one.status == MemberStatus::Alive && one.server().is_some());
    let told = BTreeSet::from_iter(tag::decode(&current, "", "").map(|one| one.kind));
    let is_news = |one: &&Finding| {
        one.age_s > 0
            && !matches!(one.kind, Kind::NoLeader | Kind::BootstrapWaiting)
            && (has_server || told.contains(&one.kind))
    };
    let is_detailed = !members.iter().any(is_older);
    let lasting = Vec::from_iter(own.iter().filter(is_news).cloned());
    let text = tag::encode(&lasting, is_detailed, &current);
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
