//! Converts the Sidecar resource, which limits the destinations of a workload.

use super::{
    Converter, NETWORKING,
    gateway::host_within,
    scope::{Scoped, Target},
    superseded,
};
use crate::{names::Name, object::Object};
use std::collections::{BTreeMap, BTreeSet};
use types::entry::{EntryBody, EntryKind, MESH_NAME};

/// The annotation that hides a Service from other namespaces.
const EXPORT_TO: &str = "networking.istio.io/exportTo";

#[derive(Default)]
pub(super) struct Egress<'a> {
    root: String,
    /// Whether a mesh-wide setting may limit callers in any namespace to known destinations (`REGISTRY_ONLY`).
    pub is_mesh_restricted: bool,
    /// The namespaces with a Sidecar that limits callers to known destinations.
    pub restricted: BTreeSet<&'a str>,
    /// The `egress.hosts` of each Sidecar that has any, by namespace.
    hosts: BTreeMap<&'a str, Vec<Vec<&'a str>>>,
    /// The namespaces with a namespace-wide Sidecar whose `egress.hosts` override the root namespace's Sidecar.
    overriding: BTreeSet<&'a str>,
}

impl Egress<'_> {
    /// Whether a caller in a namespace may be limited to known destinations.
    pub fn is_restricted(&self, namespace: &str) -> bool {
        self.is_mesh_restricted || self.restricted.contains(namespace)
    }

    /// An upper bound on the number of `egress.hosts` patterns that [`Self::shows`] checks for a caller in `namespace`.
    pub fn patterns(&self, namespace: &str) -> usize {
        [namespace, &self.root]
            .iter()
            .filter_map(|name| self.hosts.get(name))
            .flatten()
            .map(|patterns| 1 + patterns.len())
            .sum()
    }

    /// Whether Sidecar egress rules expose `host`, defined in the namespace `owner`, to all callers in `namespace`.
    pub fn shows(&self, namespace: &str, owner: &str, host: &str) -> bool {
        let inherited = self.hosts.get(self.root.as_str()).filter(|_| !self.overriding.contains(namespace));
        let matches = |pattern: &&str| {
            pattern
                .split_once('/')
                .is_some_and(|(scope, name)| (scope == "*" || scope == owner) && host_within(host, name))
        };
        self.hosts
            .get(namespace)
            .into_iter()
            .chain(inherited)
            .flatten()
            .all(|patterns| patterns.iter().any(matches))
    }
}

/// Whether a Sidecar limits callers to known destinations (`REGISTRY_ONLY`). `None` if it inherits the setting.
fn is_registry_only(sidecar: &Object) -> Option<bool> {
    let policy = sidecar.spec().get("outboundTrafficPolicy").present()?;
    Some(policy.get("mode").word(&["REGISTRY_ONLY", "ALLOW_ANY"]) != Some("ALLOW_ANY"))
}

impl<'a> Converter<'_, 'a> {
    /// Reads the egress hosts of all Sidecars. Adds a note for each egress restriction, because enforcing it would take intentions.
    pub(super) fn egress(&self) -> Egress<'a> {
        let sidecars = self.cx.objects(NETWORKING, "Sidecar");
        let mut out = Egress { root: self.config.root.clone(), ..Egress::default() };
        let restricting = sidecars.iter().filter(|object| is_registry_only(object) == Some(true));
        out.restricted = restricting.map(|object| object.namespace.as_str()).collect();
        out.is_mesh_restricted = self.is_mesh_restricted() || out.restricted.contains(out.root.as_str());
        for object in sidecars {
            let (spec, namespace) = (object.spec(), object.namespace.as_str());
            let lists: Vec<_> = spec.get("egress").items().iter().map(|item| item.get("hosts")).collect();
            let patterns: Vec<_> = lists.iter().flat_map(|list| list.strings()).collect();
            let shows_all = patterns.contains(&"*/*");
            for list in lists.iter().filter(|_| !shows_all) {
                match is_registry_only(object).unwrap_or_else(|| out.is_restricted(namespace)) {
                    true => list.lost("the workloads can also call other services; deny those calls with intentions"),
                    false => list.differs(
                        "calls to other services now use mutual TLS and routes, so STRICT no longer refuses them; deny them with intentions",
                    ),
                }
            }
            if !lists.is_empty() || !spec.get("egress").is_converted() {
                out.hosts.entry(namespace).or_default().push(patterns);
                out.overriding.extend((!spec.get("workloadSelector").exists()).then_some(namespace));
            }
        }
        for service in self.cx.cluster.services.values() {
            let field = service.object.root().at("metadata.annotations").get(EXPORT_TO);
            if field.str().is_some_and(|list| list.split(',').all(|namespace| namespace.trim() != "*")) {
                field
                    .lost("callers in all namespaces can reach the service; deny the others with intentions");
            }
        }
        out
    }

    fn is_mesh_restricted(&self) -> bool {
        matches!(self.cx.entries.get(EntryKind::Mesh, &Name::new("", MESH_NAME)),
            Some(EntryBody::Mesh(mesh)) if mesh.transparent_proxy.mesh_destinations_only)
    }

    pub(super) fn sidecars(&mut self) {
        let mut modes = Scoped::<(&'a Object, bool)>::new();
        for object in self.by_age(NETWORKING, "Sidecar") {
            let spec = object.spec();
            let selector = spec.get("workloadSelector");
            let policy = spec.get("outboundTrafficPolicy");
            let Some(restricts) = is_registry_only(object) else {
                selector.skip();
                continue;
            };
            let mut scope = self.scope(&selector, "labels");
            if scope.iter().any(|(_, whole)| !whole) {
                policy.differs(
                    "it applies to all pods of a service if it restricts them, and otherwise to none",
                );
                scope.retain(|(_, whole)| *whole || restricts);
            }
            for (target, _) in &scope {
                match (target, modes.at(target).first()) {
                    (_, Some(((winner, _), _))) => superseded(&policy, winner),
                    (Target::Mesh, _) if restricts => {
                        self.cx.entries.mesh(object).transparent_proxy.mesh_destinations_only = true;
                    }
                    (Target::Mesh, _) if self.is_mesh_restricted() => {
                        policy.differs("REGISTRY_ONLY is also set for the whole mesh, and stays in force");
                    }
                    (Target::Namespace(_), _) => {
                        policy.differs("it applies only to the Services in the input");
                    }
                    _ => {}
                }
            }
            scope.retain(|(target, _)| *target != Target::Mesh);
            modes.insert(scope, &(object, restricts));
        }
        for service in self.covered(&modes) {
            if let Some(&((object, restricts), _)) = modes.of_service(&service).next() {
                self.declare_protocol(&service, object);
                self.cx.entries.defaults(&service, object).mesh_destinations_only = Some(restricts);
            }
        }
    }
}
