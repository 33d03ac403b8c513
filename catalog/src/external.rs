//! External checks: assigning them to checkers, and applying their results.

use crate::{
    catalog::{self, has_agent},
    changes::{ApplyCtx, ChangeSet},
    scope::Scope,
    store::{
        Store,
        nodes::{NodeRow, RowKey},
    },
};
use imbl::OrdMap;
use std::{collections::BTreeMap, sync::Arc};
use types::{
    PeerName, Str, Tenancy,
    command::Deregister,
    external::{
        CheckResult, CheckedPartition, Checker, ExternalCommand, ExternalOp, ExternalQuery, ExternalRows,
        RESULTS_MAX, UNMARKED_MAX,
    },
    hash::{fnv1, fnv1a},
    record::{
        HealthCheck,
        status::{CRITICAL, PASSING, WARNING},
    },
    validate::limits,
};

const CHECKERS_MAX: usize = 64;
/// Maximum size of a check's output. Checkers truncate to half of this.
const OUTPUT_BYTES_MAX: usize = 16 << 10;
/// The maximum number of checks that one [`ExternalOp::FailUnchecked`] changes. It is part of storage format 5, because all servers must
/// change the same checks.
const FAILED_AT_ONCE: usize = 4096;
const NO_CHECKER: &str = "No agent runs external checks in this partition, so the result is unknown";

fn runnable_checks(row: &NodeRow) -> impl Iterator<Item = &Arc<HealthCheck>> {
    row.checks.values().filter(|check| is_runnable(check))
}

/// Whether a node has consul-esm's metadata, and no agent.
fn is_external(row: &NodeRow) -> bool {
    row.node.meta.as_ref().and_then(|meta| meta.get("external-node")).is_some_and(|value| value == "true")
        && !has_agent(row)
}

fn is_runnable(check: &HealthCheck) -> bool {
    check
        .definition
        .as_ref()
        .is_some_and(|probe| !(probe.http.is_empty() && probe.tcp.is_empty() && probe.grpc.is_empty()))
}

/// Assigns a node to a checker by rendezvous hashing, so adding or removing a checker reassigns only that checker's nodes.
fn checker_of<'a>(checkers: &'a OrdMap<Str, u64>, node: &str) -> Option<&'a Str> {
    // Hash twice: one round of FNV mixes the last bytes poorly, and names often differ only in their last bytes.
    checkers.keys().max_by_key(|checker| fnv1a(&fnv1(checker.bytes().chain(node.bytes())).to_le_bytes()))
}

impl Store {
    fn partition_nodes(&self, partition: &str) -> impl Iterator<Item = &Arc<NodeRow>> + use<'_> {
        let table = self.catalog.node_table(&Tenancy::new(partition, ""), &PeerName::default());
        table.into_iter().flat_map(|table| table.rows.values())
    }

    fn external_nodes(&self, partition: &str) -> impl Iterator<Item = &Arc<NodeRow>> + use<'_> {
        self.partition_nodes(partition).filter(|row| is_external(row))
    }

    /// If the partition has no checker agents left, returns its external checks that are not yet critical.
    fn stale_results(&self, partition: &Str) -> impl Iterator<Item = &Arc<HealthCheck>> + use<'_> {
        let nodes = self
            .checkers
            .get(partition)
            .is_some_and(OrdMap::is_empty)
            .then(|| self.external_nodes(partition));
        nodes
            .into_iter()
            .flatten()
            .flat_map(|row| runnable_checks(row))
            .filter(|check| check.status != CRITICAL)
    }

    pub(crate) fn read_external(&self, query: &ExternalQuery) -> ExternalRows {
        match query {
            ExternalQuery::Partitions { count_checks } => ExternalRows::Partitions(
                self.checkers
                    .iter()
                    .map(|(partition, checkers)| self.checked_partition(partition, checkers, *count_checks))
                    .collect(),
            ),
            ExternalQuery::Unmarked { partition } => {
                let unmarked = self.partition_nodes(partition).filter(|row| {
                    !is_external(row) && !has_agent(row) && runnable_checks(row).next().is_some()
                });
                ExternalRows::Unmarked(unmarked.take(UNMARKED_MAX).map(|row| row.node.name.clone()).collect())
            }
            ExternalQuery::Assigned { partition, checker, known } => {
                let checkers = self.checkers.get(partition).cloned().unwrap_or_default();
                let nodes = self
                    .external_nodes(partition)
                    .filter(|row| checker_of(&checkers, &row.node.name) == Some(checker));
                let checks: Vec<_> = nodes.flat_map(|row| runnable_checks(row)).cloned().collect();
                let versions = checks.iter().flat_map(|check| {
                    check.node.bytes().chain(check.check_id.bytes()).chain(check.index.modify.to_le_bytes())
                });
                let digest = fnv1(versions.chain(self.lineage.floor.to_le_bytes()));
                ExternalRows::Assigned { digest, checks: (*known != Some(digest)).then_some(checks) }
            }
        }
    }

    fn checked_partition(
        &self,
        partition: &Str,
        checkers: &OrdMap<Str, u64>,
        count_checks: bool,
    ) -> CheckedPartition {
        let mut counts = BTreeMap::new();
        if count_checks {
            for row in self.external_nodes(partition) {
                *counts.entry(checker_of(checkers, &row.node.name)).or_default() +=
                    runnable_checks(row).count() as u64;
            }
        }
        let checker = |(name, heartbeat): (&Str, &u64)| Checker {
            name: name.clone(),
            heartbeat: *heartbeat,
            checks: counts.get(&Some(name)).copied().unwrap_or(0),
        };
        CheckedPartition {
            partition: partition.clone(),
            checkers: checkers.iter().map(checker).collect(),
            has_stale_results: self.stale_results(partition).next().is_some(),
        }
    }

    pub(crate) fn admit_external(
        &self,
        ExternalCommand { partition, op }: &ExternalCommand,
    ) -> Result<(), Str> {
        let checkers = self.checkers.get(partition);
        match op {
            ExternalOp::Report { checker, results } => {
                if let Some(result) = results
                    .iter()
                    .find(|result| ![PASSING, WARNING, CRITICAL].contains(&result.status.as_str()))
                {
                    return Err(format!(
                        "the result of check {:?} has an invalid status",
                        result.check_id.as_str()
                    )
                    .into());
                }
                let others = checkers.map_or(0, |all| all.len() - usize::from(all.contains_key(checker)));
                limits::count("checkers", others + 1, CHECKERS_MAX)
                    .and_then(|()| limits::count("results", results.len(), RESULTS_MAX))
                    .and_then(|()| limits::name("Node name", checker))
                    .and_then(|()| {
                        results
                            .iter()
                            .try_for_each(|result| limits::length("Output", &result.output, OUTPUT_BYTES_MAX))
                    })
                    .map_err(|violation| violation.to_string().into())
            }
            ExternalOp::Release if checkers.is_none() => {
                Err("no agent has run external checks in this partition".into())
            }
            ExternalOp::Release | ExternalOp::Expire { .. } | ExternalOp::FailUnchecked => Ok(()),
        }
    }

    pub(crate) fn apply_external(
        &mut self,
        ctx: &ApplyCtx,
        ExternalCommand { partition, op }: &ExternalCommand,
        changes: &mut ChangeSet,
    ) -> Result<(), Str> {
        match op {
            ExternalOp::Report { checker, results } => {
                self.owner_exists(&Tenancy::new(partition, ""))?;
                self.checkers.entry(partition.clone()).or_default().insert(checker.clone(), ctx.index);
                for result in results {
                    self.apply_result(ctx, partition, result, changes);
                }
            }
            ExternalOp::Expire { checker, heartbeat } => {
                if let Some(checkers) =
                    self.checkers.get_mut(partition).filter(|all| all.get(checker) == Some(heartbeat))
                {
                    checkers.remove(checker);
                }
            }
            ExternalOp::FailUnchecked => {
                for check in Vec::from_iter(self.stale_results(partition).take(FAILED_AT_ONCE).cloned()) {
                    self.store_result(
                        ctx,
                        HealthCheck {
                            status: CRITICAL.into(),
                            output: NO_CHECKER.into(),
                            ..HealthCheck::clone(&check)
                        },
                        changes,
                    );
                }
            }
            ExternalOp::Release => drop(self.checkers.remove(partition)),
        }
        Ok(())
    }

    /// Forgets the external node checkers of `partition` if the partition no longer exists.
    pub(crate) fn prune_checkers(&mut self, partition: &Str) {
        if self.owner_exists(&Tenancy::new(partition, "")).is_err() {
            self.checkers.remove(partition);
        }
    }

    fn apply_result(
        &mut self,
        ctx: &ApplyCtx,
        partition: &str,
        result: &CheckResult,
        changes: &mut ChangeSet,
    ) {
        let tenancy = Tenancy::new(partition, &result.namespace);
        let row = self.node_row(&tenancy, &PeerName::default(), &result.node).filter(|row| is_external(row));
        let stored = row.and_then(|row| row.checks.get(&RowKey::new(&tenancy, &result.check_id)));
        let Some(check) = stored.filter(|check| check.index.modify == result.index && is_runnable(check))
        else {
            return;
        };
        let check = HealthCheck {
            status: result.status.clone(),
            output: result.output.clone(),
            ..HealthCheck::clone(check)
        };
        // Deregister only if the check belongs to a service, because a deregistration without a service ID would remove the whole node.
        if result.deregisters && !check.service_id.is_empty() {
            let request = Deregister {
                node: check.node,
                service_id: check.service_id,
                tenancy,
                ..Deregister::default()
            };
            // Ignore the result: a deregistration fails only if the node name is empty.
            let _ = self.edit(ctx, changes, |edit| catalog::deregister(edit, &request));
        } else {
            self.store_result(ctx, check, changes);
        }
    }

    fn store_result(&mut self, ctx: &ApplyCtx, check: HealthCheck, changes: &mut ChangeSet) {
        let (nodes, key) =
            (Scope::local(&check.tenancy).of_nodes(), RowKey::new(&check.tenancy, &check.check_id));
        self.edit(ctx, changes, |edit| edit.store_check(&nodes, &check.node.folded(), &key, check));
    }
}
