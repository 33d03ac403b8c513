//! The service graph of a namespace, as far as the catalog and config entries describe it. The UI adds the measured traffic.

mod routes;

pub(super) use routes::{Leaf, ServiceLocation};

use super::calls::{CallReason, Mesh};
use filter::Filter;
use routes::Routes;
use serde_json::{Value as Json, json};
use service_config::{View, api_gateway::Externals, chain::EntryIndex};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use types::{
    Str, Tenancy,
    entry::{ConfigEntry, EntryBody, EntryKind},
    names::{ANY, fold},
    record::{CheckServiceNode, ServiceKind, status},
};

/// The kinds of config entries, besides intentions, that the service graph reads from its own namespace.
pub(super) const KINDS: [EntryKind; 5] = [
    EntryKind::ProxyDefaults,
    EntryKind::ServiceDefaults,
    EntryKind::ServiceRouter,
    EntryKind::ServiceSplitter,
    EntryKind::ServiceResolver,
];

/// The kinds of route entries, which may attach to an API gateway from any namespace.
pub(super) const ROUTE_KINDS: [EntryKind; 2] = [EntryKind::HttpRoute, EntryKind::TcpRoute];

/// The inputs of the service graph.
pub(super) struct Graph<'a> {
    pub(super) mesh: &'a Mesh,
    pub(super) rows: &'a [CheckServiceNode],
    pub(super) entries: &'a [Arc<ConfigEntry>],
    pub(super) tenancy: &'a Tenancy,
    pub(super) datacenter: &'a str,
}

/// An instance that callers in the mesh reach: a sidecar, a native service or a gateway.
struct Instance<'a> {
    row: &'a CheckServiceNode,
    /// Whether the health checks of both this mesh instance and the application behind it pass.
    passing: bool,
}

impl Instance<'_> {
    fn version(&self) -> &str {
        self.row.service.meta.as_ref().and_then(|meta| meta.get("version")).map_or("", Str::as_str)
    }
}

impl Graph<'_> {
    /// Returns the graph's edges, from each caller to its final destinations after routing. With `drawn`, also returns the nodes and
    /// annotations as JSON.
    pub(super) fn build(&self, drawn: bool) -> (Vec<(Str, Leaf, CallReason)>, Option<Json>) {
        let index = EntryIndex::new(self.entries);
        let view = View::new(&index, self.tenancy);
        let mut routes = Routes::new(&view, self.datacenter, self.entries);
        let mut edges = self.service_routes(&routes);
        edges.extend(self.gateway_routes(&mut routes));
        let drawing = drawn.then(|| {
            let nodes =
                self.instances().into_iter().map(|(name, instances)| self.node(&view, &name, &instances));
            json!({
                "Nodes": nodes.collect::<Vec<_>>(),
                "Marks": routes.marks(),
                "ImpliedOmitted": self.mesh.implied_omitted,
            })
        });
        (edges, drawing)
    }

    /// Returns the graph's edges from sidecars and ingress gateways, as (caller, destination, reason).
    fn service_routes(&self, routes: &Routes<'_>) -> Vec<(Str, Leaf, CallReason)> {
        let mut out = Vec::new();
        let upstreams = self.upstreams();
        for (call @ (source, destination), reason) in &self.mesh.calls {
            // Skip a call that goes only to remote locations, such as other datacenters. The next loop adds those.
            if upstreams.get(call).is_some_and(|locations| !locations.iter().any(ServiceLocation::is_local)) {
                continue;
            }
            out.extend(routes.leaves(destination).into_iter().map(|leaf| (source.clone(), leaf, *reason)));
        }
        for ((source, name), locations) in upstreams {
            let remote = locations.into_iter().filter(|location| !location.is_local());
            out.extend(
                remote.map(|location| (source.clone(), Leaf::plain(&name, location), CallReason::Registered)),
            );
        }
        out
    }

    /// Mesh instances by case-folded service name.
    fn instances(&self) -> BTreeMap<Str, Vec<Instance<'_>>> {
        let passes = |row: &CheckServiceNode| row.checks.iter().all(|check| check.status == status::PASSING);
        let failing = self.rows.iter().filter(|row| !passes(row));
        let failing: BTreeSet<_> =
            failing.map(|row| (row.node.name.as_str(), row.service.id.as_str())).collect();
        let mut out = BTreeMap::<_, Vec<_>>::new();
        for row in self.rows {
            let native = row.service.connect.native.then(|| row.service.service.as_str());
            let Some(name) = service_config::merge::configured_by(&row.service).or(native) else { continue };
            let application = row.service.proxy.as_ref().map_or("", |p| p.destination_service_id.as_str());
            let passing = passes(row) && !failing.contains(&(row.node.name.as_str(), application));
            out.entry(fold(name)).or_default().push(Instance { row, passing });
        }
        out
    }

    fn node(&self, view: &View<'_>, name: &Str, instances: &[Instance<'_>]) -> Json {
        let mut versions = BTreeMap::<&str, Vec<&Instance<'_>>>::new();
        for instance in instances {
            versions.entry(instance.version()).or_default().push(instance);
        }
        // If a resolver subset selects exactly the instances of one version, the graph shows it as that version.
        let (mut aliases, mut subsets) = (BTreeMap::new(), Vec::new());
        for (subset, settings) in view.resolver(name).iter().flat_map(|resolver| &resolver.subsets) {
            let filter = Filter::<CheckServiceNode>::compile(&settings.filter).ok();
            let selects =
                |i: &&Instance<'_>| filter.as_ref().map_or(settings.filter.is_empty(), |f| f.matches(i.row));
            let members: Vec<_> = instances.iter().filter(selects).collect();
            let first = members.first().map_or("", |instance| instance.version());
            let same = members.iter().all(|instance| instance.version() == first);
            if !first.is_empty() && same && versions.get(first).is_some_and(|all| all.len() == members.len())
            {
                aliases.insert(subset.as_str(), first);
            } else if !versions.contains_key(subset.as_str()) {
                subsets.push((subset.as_str(), members));
            }
        }
        versions.remove("");
        let versions = versions.into_iter().chain(subsets).map(|(version, members)| {
            let passing = members.iter().filter(|instance| instance.passing).count();
            json!({ "Name": version, "Instances": members.len(), "Passing": passing })
        });
        let is_gateway = instances.iter().any(|instance| instance.row.service.kind.is_gateway());
        // Use only config entries to derive the mTLS mode, so that the UI never wrongly shows `strict`. Port 0 is a placeholder.
        let mode = if view.plaintext_ports(name, Some(0)).is_empty() { "strict" } else { "permissive" };
        json!({
            "Name": self.mesh.name(name).as_str(),
            "Versions": versions.collect::<Vec<_>>(),
            "Subsets": aliases,
            "MutualTLS": if is_gateway { "" } else { mode },
        })
    }

    /// The locations of registered upstreams, keyed by case-folded caller and upstream name.
    fn upstreams(&self) -> BTreeMap<(Str, Str), BTreeSet<ServiceLocation>> {
        let sidecars = self.rows.iter().filter(|row| row.service.kind == ServiceKind::ConnectProxy);
        let mut found = BTreeMap::<_, BTreeSet<_>>::new();
        for proxy in sidecars.filter_map(|row| row.service.proxy.as_deref()) {
            for u in proxy.upstreams.iter().filter(|u| matches!(u.destination_type.as_str(), "" | "service"))
            {
                let owner = self.tenancy.named(&u.destination_partition, &u.destination_namespace);
                let location = ServiceLocation::new(
                    (self.tenancy, self.datacenter),
                    &owner,
                    &u.datacenter,
                    &u.destination_peer,
                );
                if u.destination_name != ANY {
                    found
                        .entry((fold(&proxy.destination_service_name), fold(&u.destination_name)))
                        .or_default()
                        .insert(location);
                }
            }
        }
        found
    }

    /// Returns the graph's edges from this namespace's API gateways, as (gateway, destination, reason).
    fn gateway_routes(&self, routes: &mut Routes<'_>) -> Vec<(Str, Leaf, CallReason)> {
        let mut out = Vec::new();
        for entry in self.entries {
            let gateways = self.bound_gateways(entry);
            if gateways.is_empty() {
                continue;
            }
            let externals = Externals::of(entry);
            let owner = &entry.tenancy;
            let leaves: Vec<Leaf> = match &entry.body {
                EntryBody::HttpRoute(route) => {
                    route.rules.iter().flat_map(|rule| routes.of_rule(rule, owner, &externals)).collect()
                }
                EntryBody::TcpRoute(route) => route
                    .services
                    .iter()
                    .flat_map(|s| routes.of_backend(&s.name, owner, &externals))
                    .collect(),
                _ => continue,
            };
            for gateway in gateways {
                out.extend(leaves.iter().map(|leaf| (gateway.clone(), leaf.clone(), CallReason::Registered)));
            }
        }
        out
    }

    /// The case-folded names of the gateways in this namespace that a route is bound to.
    fn bound_gateways(&self, entry: &ConfigEntry) -> BTreeSet<Str> {
        let status = match &entry.body {
            EntryBody::HttpRoute(route) => &route.status,
            EntryBody::TcpRoute(route) => &route.status,
            _ => return BTreeSet::new(),
        };
        let bound = status.conditions.iter().filter(|c| c.condition_type == "Bound" && c.status == "True");
        let local = bound.filter(|c| c.resource.owner(&entry.tenancy) == *self.tenancy);
        local.map(|c| fold(&c.resource.name)).collect()
    }
}
