//! A workload that mimics the health checkers of external nodes, whose real probes would bypass the simulated network.

use super::Application;
use crate::{healing::await_that, host::PRIMARY, world::World};
use catalog::run_query;
use praetor::Agent;
use rpc::Reader as _;
use serde_json::json;
use std::sync::Arc;
use types::{
    PeerName, Str, Tenancy,
    command::Command,
    external::{CheckResult, ExternalCommand, ExternalOp, ExternalQuery, ExternalRows},
    query::{Query, QueryResult},
    record::HealthCheck,
};

impl Application {
    /// Reports this checker's assigned checks as passing, or registers a node if it has none.
    pub(super) async fn act_as_checker(&mut self, agent: &Agent) {
        let (partition, checker) = (Str::new("default"), Str::from(format!("checker-{}", self.number)));
        let query =
            ExternalQuery::Assigned { partition: partition.clone(), checker: checker.clone(), known: None };
        let response = agent.service().query(Query::External(query), self.options(PRIMARY)).await;
        let Ok(QueryResult::External(ExternalRows::Assigned { checks: Some(checks), .. })) =
            response.map(|r| r.result)
        else {
            return;
        };
        if checks.is_empty() {
            let node = json!({
                "Node": format!("external-{}", self.sequence % 8), "Address": "192.0.2.1", "NodeMeta": { "external-node": "true" },
                "Check": { "Name": "tcp", "CheckID": "tcp", "Status": "critical", "Definition": { "TCP": "192.0.2.1:1" } },
            });
            let request = api::request::register(node.to_string().as_bytes()).expect("a valid registration");
            let _ = self.submit(agent, Command::Register(Box::new(request))).await;
        }
        let passes = |check: &Arc<HealthCheck>| CheckResult {
            namespace: Str::default(),
            node: check.node.clone(),
            check_id: check.check_id.clone(),
            index: check.index.modify,
            status: "passing".into(),
            output: Str::default(),
            deregisters: false,
        };
        let op = ExternalOp::Report { checker, results: checks.iter().map(passes).collect() };
        let _ = self.submit(agent, Command::External(Box::new(ExternalCommand { partition, op }))).await;
    }
}

/// Checks that no external check stays passing once the workload, and thus every checker, has stopped.
pub async fn results_expire(world: &World) {
    await_that(world, "an external check stays passing", async || {
        let Some(leader) = world.leader(PRIMARY) else { return Some("no leader".into()) };
        let query = Query::ChecksInState {
            tenancy: Tenancy::default(),
            peer: PeerName::default(),
            state: "passing".into(),
        };
        let (passing, _) = run_query(&leader.state(), &query, &[("external-node".into(), "true".into())]);
        (passing != QueryResult::Checks(Vec::new())).then(|| format!("{passing:?}"))
    })
    .await;
}
