//! One node in one cluster, and the writes that make it the mirror of another. Does no I/O.

use crate::{
    object::{Scope, items, text},
    shape::{MIRROR_KEY, MIRRORED_HEALTH, Origin, instance, is_mirrored, remove},
};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use types::{names::SERVER_SERVICE, record::SERF_HEALTH};

/// What a mirror keeps of a check's output and notes. More could exceed the size of a transaction, and hold back the status.
const TEXT_BYTES_MAX: usize = 4 << 10;

#[derive(Clone, Default, Debug)]
pub(super) struct Node {
    /// `null` if there is no such node.
    pub(super) row: Value,
    is_mirror: bool,
    /// By ID in lower case, without what the cluster assigns.
    services: BTreeMap<String, Value>,
    checks: BTreeMap<String, Value>,
}

/// The writes for one node, in their order.
#[derive(Default, PartialEq, Debug)]
pub(super) struct Writes {
    /// Fails if the node has changed since it was read, as it does when an agent takes it over. Each transaction begins with it.
    pub(super) guard: Value,
    /// Whether the guard itself changes the node.
    pub(super) changes_node: bool,
    /// The further operations of the transactions.
    pub(super) operations: Vec<Value>,
    /// Transactions drop fields of a service. Each of these has its checks, so that it never passes for the lack of them.
    pub(super) registrations: Vec<Value>,
    /// Whether they rely on a check's absence, which the two reads of the source can show falsely.
    pub(super) needs_confirmation: bool,
}

impl Writes {
    pub(super) fn has_transaction(&self) -> bool {
        self.changes_node || !self.operations.is_empty()
    }
}

fn lower(row: &Value, field: &str) -> String {
    text(row, field).to_lowercase()
}

fn map(value: &Value) -> Value {
    value.as_object().cloned().unwrap_or_default().into()
}

impl Node {
    /// From the answers of `/v1/catalog/node-services` and `/v1/health/node`, in the cluster that has the mirrors of `other`.
    pub(super) fn new(listing: &Value, checks: &Value, other: Origin) -> Self {
        let services = items(&listing["Services"]).iter();
        Self {
            row: listing["Node"].clone(),
            is_mirror: is_mirrored(&listing["Node"], other),
            services: services
                .map(|row| (lower(row, "ID"), instance(&Scope::default(), row.clone())))
                .collect(),
            checks: items(checks).iter().map(|row| (lower(row, "CheckID"), row.clone())).collect(),
        }
    }

    pub(super) fn is_mirror(&self) -> bool {
        self.is_mirror
    }

    pub(super) fn is_original(&self) -> bool {
        !self.row.is_null() && !self.is_mirror()
    }

    pub(super) fn has_serf_check(&self) -> bool {
        self.checks.contains_key(&SERF_HEALTH.to_lowercase())
    }

    pub(super) fn deletion(&self) -> Value {
        let node = json!({ "Node": self.row["Node"], "Address": self.row["Address"], "ModifyIndex": self.row["ModifyIndex"] });
        json!({ "Node": { "Verb": "delete-cas", "Node": node } })
    }

    /// The node as a mirror of it is stored. It has no ID, which could rename a node that has the same.
    fn mirrored(&self, origin: Origin) -> Self {
        let mut meta = map(&self.row["Meta"]);
        remove(&mut meta, &["external-probe"]);
        meta[MIRROR_KEY] = origin.mark(text(&self.row, "Node")).into();
        let (name, addresses) = (&self.row["Node"], map(&self.row["TaggedAddresses"]));
        let row = json!({ "Node": name, "Address": self.row["Address"], "TaggedAddresses": addresses, "Meta": meta });
        let mut services = self.services.clone();
        services.retain(|_, service| text(service, "Service") != SERVER_SERVICE);
        for service in services.values_mut() {
            // Each cluster's servers federate through gateways of their own.
            service.get_mut("Meta").into_iter().for_each(|meta| remove(meta, &["consul-wan-federation"]));
            *service = instance(&Scope::default(), service.take());
        }
        let has_owner = |check: &&Value| {
            text(check, "ServiceID").is_empty() || services.contains_key(&lower(check, "ServiceID"))
        };
        // Without its definition, nobody in the destination runs a check.
        let checks = self.checks.values().filter(has_owner).map(|check| {
            let id = Some(text(check, "CheckID")).filter(|id| *id != SERF_HEALTH).unwrap_or(MIRRORED_HEALTH);
            let mut kept = json!({ "Node": name, "CheckID": id });
            for field in ["Name", "Status", "ServiceID"] {
                kept[field] = text(check, field).into();
            }
            for field in ["Notes", "Output"] {
                let whole = text(check, field);
                kept[field] = whole[..whole.floor_char_boundary(TEXT_BYTES_MAX)].into();
            }
            (id.to_lowercase(), kept)
        });
        let checks = checks.collect();
        Self { row, is_mirror: true, services, checks }
    }

    /// The writes that make `dest` a mirror of this node of the cluster `origin`.
    pub(super) fn writes(&self, origin: Origin, dest: &Self) -> Writes {
        let wanted = self.mirrored(origin);
        let name = &wanted.row["Node"];
        let changes_node = dest.row["Address"] != wanted.row["Address"]
            || ["TaggedAddresses", "Meta"].iter().any(|field| map(&dest.row[field]) != wanted.row[field]);
        let mut guard = wanted.row.clone();
        guard["ModifyIndex"] = dest.row["ModifyIndex"].as_u64().unwrap_or(0).into();
        let mut writes = Writes {
            guard: json!({ "Node": { "Verb": "cas", "Node": guard } }),
            changes_node,
            ..Writes::default()
        };

        let is_new = |service: &str| {
            wanted.services.get(service).is_some_and(|one| dest.services.get(service) != Some(one))
        };
        for (id, check) in &wanted.checks {
            let is_same = |old: &Value| {
                ["Name", "Status", "Notes", "ServiceID"].iter().all(|field| old[field] == check[field])
            };
            let has_owner =
                text(check, "ServiceID").is_empty() || dest.services.contains_key(&lower(check, "ServiceID"));
            if has_owner && !dest.checks.get(id).is_some_and(is_same) {
                writes.operations.push(json!({ "Check": { "Verb": "set", "Check": check } }));
            }
        }
        // The checks of the node come first, so that a long list cannot delay them.
        writes.operations.sort_by_key(|op| !text(&op["Check"]["Check"], "ServiceID").is_empty());
        let is_dropped = |service: &str| !service.is_empty() && !wanted.services.contains_key(service);
        for (_, service) in dest.services.iter().filter(|(id, _)| is_dropped(id)) {
            let service = json!({ "ID": service["ID"], "Service": service["Service"] });
            writes
                .operations
                .push(json!({ "Service": { "Verb": "delete", "Node": name, "Service": service } }));
        }
        for (id, check) in &dest.checks {
            if !wanted.checks.contains_key(id) && !is_dropped(&lower(check, "ServiceID")) {
                let check =
                    json!({ "Node": name, "CheckID": check["CheckID"], "ServiceID": check["ServiceID"] });
                writes.operations.push(json!({ "Check": { "Verb": "delete", "Check": check } }));
                writes.needs_confirmation = true;
            }
        }
        for (id, service) in wanted.services.iter().filter(|(id, _)| is_new(id)) {
            let checks =
                Vec::from_iter(wanted.checks.values().filter(|check| lower(check, "ServiceID") == *id));
            // The node's fields count only if it was deleted meanwhile. It must then be a mirror too.
            writes.registrations.push(json!({
                "Node": name, "Address": wanted.row["Address"], "NodeMeta": wanted.row["Meta"], "SkipNodeUpdate": true,
                "Service": service, "Checks": checks,
            }));
            writes.needs_confirmation = true;
        }
        writes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(services: &[&str], checks: &[(&str, &str, &str)]) -> Node {
        let service = |id: &&str| json!({ "ID": id, "Service": id, "TaggedAddresses": { "consul-virtual": { "Port": 1 } } });
        let check = |(id, service, status): &(&str, &str, &str)| json!({ "CheckID": id, "Name": id, "ServiceID": service, "Status": status, "Definition": { "HTTP": "x" } });
        let row = json!({ "Node": "n", "ID": "1", "Address": "10.0.0.1", "ModifyIndex": 7 });
        Node::new(
            &json!({ "Node": row, "Services": Vec::from_iter(services.iter().map(service)) }),
            &checks.iter().map(check).collect(),
            Origin::Praetor,
        )
    }

    #[test]
    fn a_new_instance_arrives_with_its_checks_and_a_server_without_its_service() {
        let source = node(
            &["consul", "web"],
            &[(SERF_HEALTH, "", "passing"), ("up", "web", "critical"), ("late", "db", "passing")],
        );
        let writes = source.writes(Origin::Consul, &Node::default());
        assert_eq!(writes.guard["Node"]["Node"]["ModifyIndex"], 0);
        assert_eq!(
            Vec::from_iter(writes.operations.iter().map(|op| &op["Check"]["Check"]["CheckID"])),
            [MIRRORED_HEALTH]
        );
        let [registration] = &writes.registrations[..] else { panic!("{writes:?}") };
        assert_eq!(registration["Service"], json!({ "ID": "web", "Service": "web" }));
        assert_eq!(registration["Checks"][0]["Status"], "critical");
        assert!(registration["Checks"][0].get("Definition").is_none());
    }

    #[test]
    fn a_change_of_health_is_one_operation_and_one_of_output_none() {
        let mut source = node(&["web", "db"], &[("a", "web", "passing"), ("b", "db", "passing")]);
        let dest = source.mirrored(Origin::Consul);
        source.checks.get_mut("a").unwrap()["Output"] = "other".into();
        let writes = source.writes(Origin::Consul, &dest);
        assert!(!writes.has_transaction() && writes.registrations.is_empty());
        source.checks.get_mut("a").unwrap()["Status"] = "critical".into();
        let writes = source.writes(Origin::Consul, &dest);
        assert_eq!(
            (writes.operations.len(), writes.registrations.len(), writes.needs_confirmation),
            (1, 0, false)
        );
    }

    #[test]
    fn a_restored_node_becomes_a_mirror_without_a_gap() {
        let source = node(&["web"], &[(SERF_HEALTH, "", "passing")]);
        let writes = source.writes(
            Origin::Consul,
            &node(&["web", "old"], &[(SERF_HEALTH, "", "passing"), ("c", "old", "passing")]),
        );
        let verbs =
            writes.operations.iter().map(|op| (text(&op["Check"], "Verb"), text(&op["Service"], "Verb")));
        assert_eq!(Vec::from_iter(verbs), [("set", ""), ("", "delete"), ("delete", "")]);
        assert!(writes.changes_node && writes.registrations.is_empty());
    }
}
