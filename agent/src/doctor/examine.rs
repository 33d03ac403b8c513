//! Collects the observations of this agent and of the servers of all datacenters. Every step has a timeout, and they add up to 8.5 s.

use super::observe;
use crate::agent::Agent;
use acl::{Caller, Level, Resource};
use diagnosis::{Answer, Datacenter, Observation, Unknown};
use futures_util::{
    FutureExt as _,
    future::{join, join_all, select_ok},
};
use http_api::port::{AccessPort as _, Examination, PortError};
use std::{net::SocketAddr, time::Duration};
use tokio::time::timeout;
use types::{RequestError, SecretToken, Str, Tenancy};

/// How long the servers may need to resolve the reader's token.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(5);
/// After this time without a verdict on the token, the servers are asked anyway. Each checks the token itself, and needs no leader for that.
const TOKEN_HEAD_START: Duration = Duration::from_secs(1);

/// Asks the server at `to` about itself, or about the servers of a `remote` datacenter.
async fn ask(agent: &Agent, to: SocketAddr, remote: Option<Str>, token: &SecretToken) -> Vec<Answer> {
    let sent_ms = agent.base.world.clock.unix_ms();
    let all = agent.service.observe(to, remote, token).await;
    let received_ms = agent.base.world.clock.unix_ms();
    let decode = |json: Str| {
        serde_json::from_str(&json).unwrap_or_else(|error| Err(format!("an answer is not readable: {error}")))
    };
    Vec::from_iter(all.into_iter().map(|one| Answer {
        result: one.map_err(String::from).and_then(decode),
        sent_ms,
        received_ms,
    }))
}

/// Asks the other servers of this datacenter.
async fn others(agent: &Agent, token: &SecretToken) -> Vec<Answer> {
    let own = agent.base.config.load().node.name.0.clone();
    let servers =
        observe::servers(agent).into_iter().filter(|(name, _)| agent.server.is_none() || *name != own);
    join_all(servers.map(|(_, (to, _))| ask(agent, to, None, token))).await.concat()
}

/// Asks the servers of the other datacenters, through the local server that answers first.
async fn remote(agent: &Agent, token: &SecretToken) -> Option<Vec<Datacenter>> {
    let list = |(to, _): (SocketAddr, _)| {
        Box::pin(async move { agent.service.datacenters_of(to).await.map(|names| (to, names)) })
    };
    let servers = Vec::from_iter(observe::servers(agent).into_values().map(list));
    if servers.is_empty() {
        return None;
    }
    let ((via, names), _) = select_ok(servers).await.ok()?;
    let own = agent.base.config.load().node.datacenter.folded();
    let names = names.iter().map(types::DatacenterName::folded).filter(|name| *name != own);
    let each = names.map(|name| async move {
        Datacenter { answers: ask(agent, via, Some(name.clone()), token).await, name }
    });
    Some(join_all(each).await)
}

fn datacenter(agent: &Agent, own: Option<Observation>, others: Vec<Answer>) -> Datacenter {
    let own = own.map(|seen| Answer { sent_ms: seen.now_ms, received_ms: seen.now_ms, result: Ok(seen) });
    Datacenter {
        name: agent.base.config.load().node.datacenter.folded(),
        answers: own.into_iter().chain(others).collect(),
    }
}

/// Examines this datacenter with the server's own token.
pub(super) async fn as_leader(agent: &Agent) -> Datacenter {
    let (own, others) = join(observe::whole(agent), others(agent, agent.service.server_token())).await;
    datacenter(agent, own.ok(), others)
}

/// Whether any server would show its observation to `reader`.
fn reads_a_server(agent: &Agent, reader: &Caller) -> bool {
    let reads = |name: &Str| reader.may(Resource::Agent, Level::Read, &Tenancy::default(), name);
    observe::is_operator(reader) || observe::servers(agent).keys().any(reads)
}

impl Agent {
    /// Examines all datacenters for the holder of `token`.
    pub(crate) async fn examine(&self, token: &SecretToken) -> Result<Examination, PortError> {
        // Resolves to `None` if nobody can check the token.
        let reader = timeout(TOKEN_TIMEOUT, self.caller(token)).map(|verdict| match verdict {
            Ok(Err(PortError::Request(denied @ RequestError::PermissionDenied(_)))) => Err(denied),
            verdict => Ok(verdict.ok().and_then(Result::ok)),
        });
        let reader = reader.shared();
        let early = timeout(TOKEN_HEAD_START, reader.clone())
            .await
            .unwrap_or(Ok(None))
            .map_err(PortError::Request)?;
        let own = async {
            match reader.clone().await {
                Ok(Some(reader)) => observe::for_reader(self, &reader).await,
                _ => Err("no server can check the token; the agent's recovery token needs none".to_owned()),
            }
        };
        let others = async {
            let is_wanted = early.as_ref().is_none_or(|reader| reads_a_server(self, reader));
            if is_wanted { others(self, token).await } else { Vec::new() }
        };
        let remote = async {
            let is_wanted = early.as_ref().is_none_or(observe::is_operator);
            if is_wanted { remote(self, token).await } else { None }
        };
        let (own, (others, remote)) = join(own, join(others, remote)).await;
        let reader = reader.await.map_err(PortError::Request)?;
        let is_operator = reader.as_ref().is_none_or(observe::is_operator);
        let mut unknown = Vec::new();
        let mut note = |subject: &str, reason: &str| {
            let datacenter = self.base.config.load().node.datacenter.folded();
            unknown.push(Unknown { datacenter, subject: subject.to_owned(), reason: reason.to_owned() });
        };
        let own = own.map_err(|reason| note("this agent", &reason)).ok();
        let is_blind = reader.is_none() && others.iter().all(|answer| answer.result.is_err());
        let own = own.or_else(|| {
            let (findings, now_ms) = (self.doctor.public.lock().clone(), self.base.world.clock.unix_ms());
            is_blind.then(|| Observation { now_ms, findings, ..Observation::default() })
        });
        if !is_operator {
            note("other servers and datacenters", "the token lacks operator:read");
        } else if remote.is_none() {
            note("other datacenters", "no server answers");
        }
        let mut datacenters = vec![datacenter(self, own, others)];
        datacenters.extend(remote.into_iter().flatten().filter(|_| is_operator));
        Ok(Examination { datacenters, unknown })
    }
}
