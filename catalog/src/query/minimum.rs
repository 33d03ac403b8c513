//! Finds the services that are below their minimum of healthy instances.

use super::services::health_row;
use crate::{scope::Scope, store::Store};
use std::collections::BTreeSet;
use types::{
    ServiceName, Str, Tenancy,
    minimum::{BelowMinimum, Share, is_critical, rules_out},
    record::status::CRITICAL,
};

impl Store {
    /// Answers [`types::query::Query::BelowMinimum`].
    pub fn below_minimum(&self, only: Option<&(Tenancy, ServiceName)>) -> Vec<BelowMinimum> {
        let candidates = match only {
            Some((tenancy, service)) => BTreeSet::from([(tenancy.clone(), service.folded())]),
            None => self.failing_with_minimum(),
        };
        let below = |(tenancy, name): (Tenancy, Str)| {
            let group = self.catalog.services.get(&Scope::local(&tenancy))?.groups.get(&name)?;
            let rows: Vec<_> = group.instances.values().map(|instance| health_row(instance)).collect();
            let share = Share::of(&rows);
            let keeps_any = rows.iter().any(|row| is_critical(row) && share.keeps(row));
            keeps_any.then_some(BelowMinimum { tenancy, service: ServiceName(name), share })
        };
        candidates.into_iter().filter_map(below).collect()
    }

    /// The services of which an instance with a minimum has a critical check. Reads only the checks that fail.
    fn failing_with_minimum(&self) -> BTreeSet<(Tenancy, Str)> {
        let tables = self.catalog.services.iter().filter(|(scope, _)| scope.peer.is_local());
        let checks = tables.flat_map(|(_, table)| table.failing.values()).map(|failing| &failing.check);
        let (mut services, mut nodes) = (Vec::new(), BTreeSet::new());
        for check in checks.filter(|check| check.status == CRITICAL && !rules_out(check)) {
            if !check.service_id.is_empty() {
                services.extend(self.service_on(&check.tenancy, &check.peer, &check.node, &check.service_id));
            } else if nodes.insert((check.tenancy.node_scope(), &check.node))
                && let Some(row) = self.node_row(&check.tenancy, &check.peer, &check.node)
            {
                services.extend(row.services.values());
            }
        }
        services.retain(|service| service.min_health_percent > 0);
        services.into_iter().map(|service| (service.tenancy.clone(), service.service.folded())).collect()
    }
}
