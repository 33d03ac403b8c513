//! Uses Raft indexes to detect transient faults between two catalog reads. A row that was lost and then restored by anti-entropy has a new
//! `CreateIndex`. A node that was briefly marked as failed has a new `ModifyIndex` on its `serfHealth` check.

use super::{
    api,
    config::{ENTRY, Node},
};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const SERF_HEALTH: &str = "serfHealth";

/// The catalog rows of the client agents.
#[derive(Default)]
pub struct Catalog {
    /// The `CreateIndex` of each service and check, by node and description.
    created: BTreeMap<(Node, String), u64>,
    /// The `ModifyIndex` of each passing `serfHealth` check.
    healthy: BTreeMap<Node, u64>,
}

fn node_of(row: &Value) -> Result<Node> {
    row["Node"].as_str().and_then(Node::parse).with_context(|| format!("unknown node in {row}"))
}

fn index(row: &Value, field: &str) -> Result<u64> {
    row[field].as_u64().with_context(|| format!("no {field} in {row}"))
}

impl Catalog {
    /// Reads all services and checks from `server`.
    pub fn read(server: Node) -> Result<Self> {
        let mut rows = api::list(server, "/v1/health/state/any")?;
        for name in api::get(server, "/v1/catalog/services")?.as_object().context("a map of services")?.keys()
        {
            rows.extend(api::list(server, &format!("/v1/catalog/service/{name}"))?);
        }
        Self::of(&rows)
    }

    fn of(rows: &[Value]) -> Result<Self> {
        let mut catalog = Self::default();
        for row in rows {
            let node = node_of(row)?;
            if !node.is_client() {
                // Skip servers, because autopilot deregisters a killed server. Their failures are checked in the logs instead.
                continue;
            }
            let what = match row["CheckID"].as_str() {
                Some(id) => format!("check {id}"),
                None => format!("service {}", row["ServiceID"].as_str().context("a service ID")?),
            };
            catalog.created.insert((node, what), index(row, "CreateIndex")?);
            if row["CheckID"] == SERF_HEALTH && row["Status"] == "passing" {
                catalog.healthy.insert(node, index(row, "ModifyIndex")?);
            }
        }
        Ok(catalog)
    }

    /// Succeeds if each client is healthy and has the services and checks of its configuration file.
    pub fn is_complete(&self, clients: &[Node]) -> Result<()> {
        for &node in clients {
            ensure!(self.healthy.contains_key(&node), "{node} is not healthy");
            for name in node.services() {
                for what in [format!("service {name}"), format!("check service:{name}")] {
                    ensure!(self.created.contains_key(&(node, what)), "{node} has not registered {name}");
                }
            }
        }
        Ok(())
    }

    /// Succeeds if, since `baseline` was read, no row was lost and only `killed` nodes were marked as failed.
    pub fn preserves(&self, baseline: &Self, killed: &BTreeSet<Node>) -> Result<()> {
        for (key @ (node, what), created) in &baseline.created {
            ensure!(self.created.get(key) == Some(created), "the catalog lost {what} of {node}");
        }
        for (node, modified) in baseline.healthy.iter().filter(|(node, _)| !killed.contains(*node)) {
            ensure!(
                self.healthy.get(node) == Some(modified),
                "the catalog marked the healthy {node} as failed"
            );
        }
        Ok(())
    }
}

/// Succeeds if exactly these nodes have a critical `serfHealth` check.
pub fn failed_nodes_are(expected: &BTreeSet<Node>) -> Result<()> {
    let critical = api::list(ENTRY, "/v1/health/state/critical")?;
    let failed: BTreeSet<Node> =
        critical.iter().filter(|row| row["CheckID"] == SERF_HEALTH).map(node_of).collect::<Result<_>>()?;
    let wrong = failed.symmetric_difference(expected).count();
    ensure!(wrong == 0, "the catalog has the wrong health for {wrong} nodes");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn catalog(service_created: u64, health_modified: u64) -> Catalog {
        let service = json!({"Node": "client-1", "ServiceID": "web", "CreateIndex": service_created});
        let health = json!({
            "Node": "client-1", "CheckID": SERF_HEALTH, "Status": "passing", "CreateIndex": 1, "ModifyIndex": health_modified
        });
        Catalog::of(&[service, health]).unwrap()
    }

    #[test]
    fn repaired_losses_and_short_failures_are_detected() {
        let (baseline, nobody, killed) = (catalog(2, 1), BTreeSet::new(), BTreeSet::from([Node::Client(1)]));
        catalog(2, 1).preserves(&baseline, &nobody).unwrap();
        catalog(2, 9).preserves(&baseline, &killed).unwrap();
        assert!(catalog(2, 9).preserves(&baseline, &nobody).is_err());
        assert!(catalog(9, 1).preserves(&baseline, &killed).is_err());
        assert!(Catalog::default().preserves(&baseline, &killed).is_err());
    }
}
