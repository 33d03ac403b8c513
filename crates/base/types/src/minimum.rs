//! The minimum share of healthy instances. When most checks of a service fail at once, the cause is often a shared dependency or the
//! check itself, and a failing instance is more useful to clients than none.

use crate::{
    ServiceName, Tenancy,
    record::{
        CheckServiceNode, HealthCheck, NODE_MAINTENANCE, SERF_HEALTH, SERVICE_MAINTENANCE_PREFIX,
        status::CRITICAL,
    },
};
use serde::{Deserialize, Serialize};

/// The check by which consul-esm reports that an external node is down.
const EXTERNAL_NODE_HEALTH: &str = "externalNodeHealth";

/// How many instances of a service are healthy.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Share {
    /// Instances without a critical check.
    pub healthy: u32,
    /// Instances that are neither in maintenance nor on a dead node.
    pub counted: u32,
}

/// A service of which lookups return an instance with a critical check.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BelowMinimum {
    /// Its partition and namespace.
    pub tenancy: Tenancy,
    /// Its name, in lower case.
    pub service: ServiceName,
    /// Its healthy share.
    pub share: Share,
}

/// Whether `check` reports maintenance or a dead node, which no minimum overrides.
pub fn rules_out(check: &HealthCheck) -> bool {
    let id = check.check_id.as_str();
    check.status == CRITICAL
        && ([SERF_HEALTH, EXTERNAL_NODE_HEALTH, NODE_MAINTENANCE].contains(&id)
            || id.starts_with(SERVICE_MAINTENANCE_PREFIX))
}

/// Whether the share of its service decides if lookups return this instance, should a check of it fail.
pub fn applies_to(row: &CheckServiceNode) -> bool {
    row.service.min_health_percent > 0 && is_counted(row)
}

/// Whether an instance has a critical check.
pub fn is_critical(row: &CheckServiceNode) -> bool {
    row.checks.iter().any(|check| check.status == CRITICAL)
}

fn is_counted(row: &CheckServiceNode) -> bool {
    !row.checks.iter().any(|check| rules_out(check))
}

impl Share {
    /// Takes all instances of one service.
    pub fn of(rows: &[CheckServiceNode]) -> Self {
        rows.iter().filter(|row| is_counted(row)).fold(Self::default(), |share, row| Self {
            healthy: share.healthy + u32::from(!is_critical(row)),
            counted: share.counted + 1,
        })
    }

    /// Whether lookups return this instance of the service whatever its checks say.
    pub fn keeps(self, row: &CheckServiceNode) -> bool {
        let needed = row.service.min_health_percent.saturating_mul(self.counted.into());
        i64::from(self.healthy) * 100 < needed && applies_to(row)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{NodeService, status::WARNING};
    use std::sync::Arc;

    fn instance(min_health_percent: i64, check: &str, status: &str) -> CheckServiceNode {
        let check = HealthCheck { check_id: check.into(), status: status.into(), ..HealthCheck::default() };
        let service = Arc::new(NodeService { min_health_percent, ..NodeService::default() });
        CheckServiceNode { node: Arc::default(), service, checks: vec![Arc::new(check)] }
    }

    #[test]
    fn an_instance_is_kept_strictly_below_its_own_minimum() {
        let rows = [(0, WARNING), (25, CRITICAL), (26, CRITICAL), (0, CRITICAL)]
            .map(|(minimum, status)| instance(minimum, "http", status));
        let share = Share::of(&rows);
        assert_eq!(share, Share { healthy: 1, counted: 4 });
        assert_eq!(rows.each_ref().map(|row| share.keeps(row)), [false, false, true, false]);
    }

    #[test]
    fn maintenance_and_dead_nodes_are_neither_counted_nor_kept() {
        for check in [SERF_HEALTH, EXTERNAL_NODE_HEALTH, NODE_MAINTENANCE, "_service_maintenance:web"] {
            let rows = [instance(100, check, CRITICAL), instance(100, "http", CRITICAL)];
            let share = Share::of(&rows);
            assert_eq!(share, Share { healthy: 0, counted: 1 }, "{check}");
            assert_eq!(rows.each_ref().map(|row| share.keeps(row)), [false, true], "{check}");
        }
    }
}
