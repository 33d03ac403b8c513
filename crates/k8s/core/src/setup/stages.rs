//! Decides whether a running release can take new values without splitting its agents, or cutting its proxies off unnoticed.

use crate::{
    diagnosis::{
        pods::{is_active, is_ready},
        sidecars,
    },
    install::Servers,
};
use k8s_openapi::api::core::v1::Pod;
use serde::Deserialize;
use std::{collections::BTreeSet, fmt};

/// The annotation of an agent's pod that holds its [`Stages`] as JSON.
pub const ANNOTATION: &str = "consul.hashicorp.com/stages";
const CHART_GATEWAYS: [&str; 3] = ["mesh-gateway", "ingress-gateway", "terminating-gateway"];
const NAMED_PODS_MAX: usize = 20;

/// How far gossip encryption is in effect. Agents whose stages are neighbours understand each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Gossip {
    /// It has no key.
    Off,
    /// It sends plaintext, and accepts both.
    Accept,
    /// It encrypts, and accepts both.
    Send,
    /// It accepts only what is encrypted.
    Enforce,
}

impl Gossip {
    fn towards(self, other: Self) -> Self {
        match (self, self < other) {
            (Self::Off, true) | (Self::Send, false) => Self::Accept,
            (Self::Accept, true) | (Self::Enforce, false) => Self::Send,
            (Self::Send | Self::Enforce, true) => Self::Enforce,
            (Self::Off | Self::Accept, false) => Self::Off,
        }
    }
}

/// How far TLS is in effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Tls {
    /// It has no certificate.
    Off,
    /// It serves plaintext and TLS on every port.
    Permissive,
    /// Only other agents may use plaintext.
    Unverified,
    /// It uses TLS towards other agents.
    Enforce,
}

/// How far ACLs are in effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Acls {
    /// They are disabled.
    Off,
    /// The default policy allows.
    Permissive,
    /// It denies.
    Enforce,
}

/// The stages of one agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub struct Stages {
    gossip: Gossip,
    tls: Tls,
    acls: Acls,
}

/// An agent that is running.
#[derive(Clone, Copy, Debug)]
pub struct Agent {
    stages: Stages,
    /// `None` for a client agent.
    ordinal: Option<usize>,
    is_ready: bool,
    /// Whether it waits for a node or an image, as a server that was never started does.
    is_pending: bool,
    /// Whether it is from a chart without stages. Such a server does not leave when it is removed.
    is_earlier: bool,
}

impl Agent {
    /// `None` if the pod is being deleted or has ended.
    pub fn of(pod: &Pod) -> Option<Self> {
        let spec = pod.spec.as_ref().filter(|_| is_active(pod))?;
        let annotation = pod.metadata.annotations.as_ref().and_then(|all| all.get(ANNOTATION));
        let stated = annotation.and_then(|text| serde_json::from_str(text).ok());
        let volumes = || spec.volumes.iter().flatten();
        let has_secret = |path: &str| {
            let sources =
                volumes().filter_map(|volume| volume.projected.as_ref()?.sources.as_ref()).flatten();
            sources
                .filter_map(|source| source.secret.as_ref()?.items.as_ref())
                .flatten()
                .any(|item| item.path == path)
        };
        // The volumes show which features are on, but not whether `extraConfig` has relaxed them. These stages rule out only `off`.
        let stages = stated.unwrap_or_else(|| Stages {
            gossip: if has_secret("encrypt") { Gossip::Send } else { Gossip::Off },
            tls: if volumes().any(|volume| volume.name == "ca") { Tls::Enforce } else { Tls::Off },
            acls: if has_secret("agent") { Acls::Enforce } else { Acls::Off },
        });
        let ordinal = match pod.metadata.labels.as_ref()?.get("component")? == "server" {
            true => Some(pod.metadata.name.as_ref()?.rsplit('-').next()?.parse().ok()?),
            false => None,
        };
        let is_pending = pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Pending"));
        Some(Self { stages, ordinal, is_ready: is_ready(pod), is_pending, is_earlier: stated.is_none() })
    }
}

/// What an install, upgrade or rollback is about to apply.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Change {
    /// The label selector of the agents' pods.
    pub selector: String,
    /// The stages of the servers, if the release has any.
    pub server: Option<Stages>,
    /// The stages of the client agents, if it has any.
    pub client: Option<Stages>,
    /// The number of servers.
    pub replicas: usize,
    /// Whether to refuse what would split the agents.
    pub checks_servers: bool,
    /// How proxies reach the servers, unless the check of proxies is off.
    pub proxies: Option<Servers>,
}

/// What proxies need from now on, and did not before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Demands {
    login: bool,
    tls: bool,
}

/// A reason to refuse a [`Change`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    /// Gossip encryption must pass through this stage.
    Gossip(Gossip),
    /// TLS must pass through `permissive`.
    Tls,
    /// ACLs must pass through `permissive`.
    Acls,
    /// Servers of an earlier chart would be removed without leaving.
    Shrinks(usize),
    /// Too few of the servers that would remain are ready.
    Unready,
    /// These pods would miss every further change.
    Proxies(Vec<String>),
}

impl Change {
    /// The obstacles among the release's own agents.
    pub fn obstacles(&self, agents: &[Agent]) -> Vec<Obstacle> {
        let is_alone = agents.len() <= 1 && self.replicas <= 1 && self.client.is_none();
        if !self.checks_servers || is_alone {
            return Vec::new();
        }
        // An agent that an earlier change has cut off must not hold back the rollback. If none is ready, there is nothing left to split.
        let pairs = || {
            agents
                .iter()
                .filter(|agent| agent.is_ready)
                .flat_map(|agent| self.server.iter().chain(&self.client).map(|to| (agent.stages, *to)))
        };
        let jumps = pairs()
            .filter(|(from, to)| from.gossip != to.gossip && from.gossip.towards(to.gossip) != to.gossip);
        // After an interrupted change, the agent that is furthest away decides.
        let furthest = jumps
            .map(|(from, to)| (from.gossip, to.gossip))
            .reduce(|a, b| if (a.0 < b.0) == (a.0 < a.1) { a } else { b });
        let mut all = Vec::from_iter(furthest.map(|(from, to)| Obstacle::Gossip(from.towards(to))));
        if pairs().any(|(from, to)| {
            matches!((from.tls, to.tls), (Tls::Off, Tls::Enforce) | (Tls::Enforce, Tls::Off))
        }) {
            all.push(Obstacle::Tls);
        }
        all.extend(self.server.and_then(|_| self.shrinking(agents)));
        all
    }

    fn shrinking(&self, agents: &[Agent]) -> Option<Obstacle> {
        let servers = || agents.iter().filter_map(|agent| Some((agent.ordinal?, agent)));
        let removed = || servers().filter(|(ordinal, agent)| *ordinal >= self.replicas && !agent.is_pending);
        let last = removed().map(|(ordinal, _)| ordinal).max()?;
        if removed().any(|(_, agent)| agent.is_earlier && agent.is_ready) {
            return Some(Obstacle::Shrinks(last + 1));
        }
        // A server that is down cannot leave, and keeps its vote.
        let voters = self.replicas + removed().filter(|(_, agent)| !agent.is_ready).count();
        let staying = servers().filter(|(ordinal, agent)| *ordinal < self.replicas && agent.is_ready).count();
        // A ready server has a quorum without those that are down. So new servers that never started can be rolled back.
        let keeps_quorum = staying > 0 && !removed().any(|(_, agent)| agent.is_ready);
        (!keeps_quorum && 2 * staying <= voters).then_some(Obstacle::Unready)
    }

    /// `None` if the change needs no look at the proxies. `verify: false` alone cuts them off without one, as it always has.
    pub fn demands(&self, agents: &[Agent]) -> Option<Demands> {
        let to = self.server.filter(|_| self.proxies.is_some())?;
        let login = to.acls == Acls::Enforce && any_server(agents, |from| from.acls != Acls::Enforce);
        let tls = matches!(to.tls, Tls::Unverified | Tls::Enforce)
            && (login || any_server(agents, |from| from.tls == Tls::Permissive));
        (login || tls).then_some(Demands { login, tls })
    }

    /// Whether `pod` has a proxy of this release that does not meet the `demands`. The chart replaces its own gateways.
    pub fn cuts_off(&self, demands: Demands, pod: &Pod) -> bool {
        let is_own = pod.metadata.labels.as_ref().is_some_and(|labels| {
            labels.get("app").is_some_and(|app| app == "consul")
                && labels.get("component").is_some_and(|kind| CHART_GATEWAYS.contains(&kind.as_str()))
        });
        let mut settings = sidecars::settings(pod)
            .filter(|one| self.proxies.as_ref().is_some_and(|own| own.hosts == one.servers.hosts));
        is_active(pod)
            && !is_own
            && settings.any(|one| demands.login && one.login.is_none() || demands.tls && !one.servers.tls)
    }
}

fn any_server(agents: &[Agent], holds: impl Fn(Stages) -> bool) -> bool {
    agents.iter().any(|agent| agent.ordinal.is_some() && holds(agent.stages))
}

impl Demands {
    /// The obstacles, given the `pods` that do not meet them. A pod that is recreated too early would still lack what is off.
    pub fn obstacles(self, agents: &[Agent], pods: Vec<String>) -> Vec<Obstacle> {
        let off = [
            (self.tls && any_server(agents, |from| from.tls == Tls::Off)).then_some(Obstacle::Tls),
            (self.login && any_server(agents, |from| from.acls == Acls::Off)).then_some(Obstacle::Acls),
        ];
        match off {
            _ if pods.is_empty() => Vec::new(),
            [None, None] => vec![Obstacle::Proxies(pods)],
            _ => off.into_iter().flatten().collect(),
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Gossip(next) => {
                let stage = if *next == Gossip::Accept { "accept" } else { "send" };
                write!(
                    f,
                    "Restarted agents could not gossip with the others. First upgrade with --set global.gossipEncryption.stage={stage} \
                     and a gossip key. The order is: no key, accept, send, enforce."
                )
            }
            Self::Tls => f.write_str(
                "Agents or proxies with TLS could not talk to those without. First upgrade with --set global.tls.stage=permissive \
                 and global.tls.enabled=true.",
            ),
            Self::Acls => f.write_str(
                "Running proxies have no login, so they would miss every change of intentions and instances. First upgrade with \
                 --set global.acls.stage=permissive and global.acls.manageSystemACLs=true, and then recreate the mesh pods.",
            ),
            Self::Shrinks(count) => write!(
                f,
                "Servers of the earlier chart would be removed without leaving, which can lose the quorum. First upgrade with \
                 --set server.replicas={count} unchanged."
            ),
            Self::Unready => f.write_str(
                "Removing servers while others are not ready would lose the quorum. Wait until they are ready, or replace them.",
            ),
            Self::Proxies(pods) => {
                let (named, rest) = pods.split_at(pods.len().min(NAMED_PODS_MAX));
                let rest = if rest.is_empty() { String::new() } else { format!(" `praetor k8s status` lists {} more.", rest.len()) };
                write!(
                    f,
                    "Running proxies have no login or no TLS, so they would miss every change of intentions and instances.{rest} \
                     Recreate these pods first: {}",
                    named.join(", ")
                )
            }
        }
    }
}

/// The message of a refusal.
pub fn refusal(obstacles: &BTreeSet<Obstacle>) -> String {
    let lines = String::from_iter(
        obstacles.iter().flat_map(|obstacle| ["- ".to_owned(), obstacle.to_string(), "\n".to_owned()]),
    );
    format!(
        "The change is refused, and nothing was changed.\n{lines}\
         Helm leaves a refused rollback pending: end it first with `helm rollback` to the revision that `helm history` lists as deployed.\n\
         The manual has the steps under \"Operate a release on Kubernetes\". The values in global.upgradeChecks turn these checks off, \
         and so does --no-hooks for a rollback."
    )
}

#[cfg(test)]
mod tests;
