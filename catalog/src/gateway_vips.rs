//! Virtual IPs of the services behind terminating gateways.

use crate::{
    changes::{ApplyCtx, ChangeSet},
    scope::Scope,
    store::Store,
};
use types::{
    Str,
    entry::{EntryBody, EntryKey, EntryKind},
    names::fold,
    record::NodeService,
};

impl Store {
    pub(crate) fn enable_gateway_vips(&mut self, index: u64, changes: &mut ChangeSet) {
        if !std::mem::replace(&mut self.vips.for_gateways, true) {
            for (scope, gateway) in self.terminating_gateways() {
                self.update_gateway_vips(index, &scope, &gateway, changes);
            }
        }
    }

    /// Rebuilds the gateway-to-service links after loading a snapshot. The virtual IPs themselves are in the snapshot.
    pub(crate) fn restore_gateway_links(&mut self) {
        if self.vips.for_gateways {
            for (scope, gateway) in self.terminating_gateways() {
                self.link_services(self.row_index(), &scope, &gateway, &mut ChangeSet::new());
            }
        }
    }

    /// Updates the virtual IPs and the gateway instances' tagged addresses to match the gateway's config entry.
    pub(crate) fn update_gateway_vips(
        &mut self,
        index: u64,
        scope: &Scope,
        gateway: &Str,
        changes: &mut ChangeSet,
    ) {
        if !self.vips.for_gateways {
            return;
        }
        self.link_services(index, scope, gateway, changes);
        let Some(group) = self.catalog.services.get(scope).and_then(|t| t.groups.get(gateway)).cloned()
        else {
            return;
        };
        // This edit changes no health check, so it needs no timestamp and invalidates no session.
        let mut edit = self.begin(&ApplyCtx { index, proposed_at_ms: 0 }, changes);
        for (key, instance) in &group.instances {
            edit.write_service(&scope.of_nodes(), &key.node, NodeService::clone(&instance.service));
        }
    }

    fn terminating_gateways(&self) -> Vec<(Scope, Str)> {
        let entries =
            self.entries.iter().flat_map(|(_, table)| table.list(Some(EntryKind::TerminatingGateway)));
        entries.map(|entry| (Scope::local(&entry.tenancy), fold(&entry.name))).collect()
    }

    fn link_services(&mut self, index: u64, scope: &Scope, gateway: &Str, changes: &mut ChangeSet) {
        let key = EntryKey::new(EntryKind::TerminatingGateway, gateway);
        let services = match self.entries.get(scope).and_then(|table| table.get(&key)).map(|e| &e.body) {
            Some(EntryBody::TerminatingGateway(body)) => body.services.as_slice(),
            _ => &[],
        };
        let named = services.iter().filter(|s| s.name != "*");
        let linked = named.map(|s| (Scope::local(&s.name.owner(&scope.tenancy)), Str::new(s.name.as_str())));
        self.vips.link(index, (scope.clone(), key.name), linked.collect(), changes);
    }
}
