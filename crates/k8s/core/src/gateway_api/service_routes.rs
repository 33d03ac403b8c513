//! Attaches routes to Services and translates them into `service-router` entries.

use super::{
    changes::Desired,
    class::CONTROLLER,
    entry,
    keys::{EntryKey, Key, Kind},
    object::Object,
    release::Release,
    router::{self, Part},
    rules::{self, Callers},
    sources::Hold,
    spec::{
        built_in::{Service, ServicePort},
        meta::Reference,
        route::RouteSpec,
    },
    status::{Condition, Problem},
};
use crate::install::NamespaceMapping;
use std::collections::BTreeMap;
use types::entry::EntryKind;

/// The `service-router` metadata key that holds the Service's cluster IP. The registration controller assigns that address as a virtual IP.
pub const CLUSTER_IP_META: &str = "k8s-cluster-ip";

const KINDS: [Kind; 2] = [Kind::HTTPRoute, Kind::GRPCRoute];

/// For each route, its parent references to Services and the status conditions to report for them.
pub(super) type Reports<'a> = BTreeMap<&'a Key, Vec<(&'a Reference, [Condition; 3])>>;

/// A route, with those of its `parentRefs` that validly attach it to one Service.
struct Attached<'a> {
    key: &'a Key,
    references: Vec<&'a Reference>,
    part: Part,
}

/// A Service and its routes, the oldest first.
struct Parent<'a> {
    key: Key,
    routes: Vec<Attached<'a>>,
}

pub(super) fn parent_of(route: &Key, reference: &Reference) -> Option<Key> {
    reference.is(Kind::Service, Kind::Gateway).then(|| reference.target(Kind::Service, route))
}

fn serves(release: &Release, route: &Key, service: &Key) -> bool {
    release.mesh_routes.enabled
        && [route, service].iter().all(|key| release.mesh_namespaces.admits(&key.namespace))
}

/// Whether the parent reference names a Service that another release may be responsible for.
pub(super) fn is_foreign(release: &Release, route: &Key, reference: &Reference) -> bool {
    parent_of(route, reference).is_some_and(|service| !serves(release, route, &service))
}

fn router_of(release: &Release, service: &Key) -> EntryKey {
    let namespace = release.namespaces.of(&service.namespace);
    EntryKey::new(EntryKind::ServiceRouter, &namespace, &service.name)
}

fn cluster_ip(service: &Service) -> Option<&str> {
    service.spec.cluster_ips.iter().map(String::as_str).find(|address| address.contains('.'))
}

/// Freezes the `service-router` entries that a malformed route is attached to. The whole entry is frozen, because a router does not record
/// which route each of its rules came from.
fn freeze_routers(route: &Object, desired: &mut Desired<'_>) {
    let ours = route.status.parents.iter().flatten().filter(|item| item.controller_name == CONTROLLER);
    for service in ours.filter_map(|item| parent_of(&route.key, &item.parent_ref)) {
        if service.namespace == route.key.namespace || desired.release.mesh_routes.consumer_routes {
            desired.sources.hold(&service, Hold::Frozen);
        }
    }
}

pub(super) fn attach<'a>(desired: &mut Desired<'a>) -> Reports<'a> {
    let (release, snapshot) = (desired.release, desired.snapshot);
    let mut routes: Vec<_> = Kind::ROUTES.into_iter().flat_map(|kind| snapshot.by_age(kind)).collect();
    routes.sort_by_key(|object| &object.metadata.creation_timestamp);
    let (mut reports, mut parents) = (Reports::new(), BTreeMap::<EntryKey, Parent<'a>>::new());
    for object in routes {
        let key = &object.key;
        let Ok(spec) = object.content::<RouteSpec>() else {
            freeze_routers(object, desired);
            continue;
        };
        let mut valid = BTreeMap::<Key, Vec<&Reference>>::new();
        for reference in &spec.parent_refs {
            let Some(service) = parent_of(key, reference).filter(|service| serves(release, key, service))
            else {
                continue;
            };
            // Reject the reference if another Kubernetes Service already owns this `service-router` entry. Without namespace mirroring, two
            // Services can have the same mesh name.
            let rival = parents.get(&router_of(release, &service)).filter(|parent| parent.key != service);
            let outcome = match rival {
                Some(rival) => Err(Problem::new("Conflicted", format!("{} has an older route", rival.key))),
                None => check(desired, key, &service, reference),
            };
            match outcome {
                Ok(()) => valid.entry(service).or_default().push(reference),
                Err(problem) => {
                    reports.entry(key).or_default().push((reference, Condition::refused(&problem)));
                }
            }
        }
        for (service, references) in valid {
            let callers =
                if service.namespace == key.namespace { Callers::All } else { Callers::OwnNamespace };
            let rules = rules::translate(&mut desired.backends, key, spec, callers);
            let port = references.iter().find_map(|reference| reference.port);
            let part = Part::new(release, (key, &service), port, rules);
            let parent = parents.entry(router_of(release, &service));
            parent.or_insert(Parent { key: service, routes: Vec::new() }).routes.push(Attached {
                key,
                references,
                part,
            });
        }
    }
    for (entry, parent) in parents {
        parent.serve(entry, desired, &mut reports);
    }
    reports
}

/// Fails unless calls to the referenced Service go through a router that this release may write.
fn check(desired: &mut Desired<'_>, route: &Key, key: &Key, reference: &Reference) -> Result<(), Problem> {
    let (release, snapshot) = (desired.release, desired.snapshot);
    let no_parent = |why: &str| Problem::new("NoMatchingParent", format!("{key} {why}"));
    let service = snapshot.require::<Service>(key, "NoMatchingParent").inspect_err(|problem| {
        if problem.is_malformed {
            desired.sources.hold(key, Hold::Frozen);
        }
    })?;
    if !desired.backends.membership.is_called_through_mesh(key) {
        return Err(no_parent("is not in the mesh"));
    }
    if cluster_ip(service).is_none() || service.spec.selector.is_none() {
        return Err(no_parent("needs a selector and an IPv4 cluster IP"));
    }
    let is_meant = |port: &&ServicePort| {
        reference.port.is_none_or(|number| port.port == number)
            && reference.section_name.as_deref().is_none_or(|name| port.name == name)
    };
    let ports: Vec<_> = service.spec.ports.iter().filter(is_meant).collect();
    if ports.is_empty() {
        return Err(no_parent("has no port with this sectionName and number"));
    }
    let unsupported = |why: &str| Err(Problem::new("UnsupportedValue", why));
    if ports.iter().all(|port| desired.backends.membership.mesh_port(key, service, port).is_some()) {
        return unsupported("routes apply only to the default port of a mesh service");
    }
    if !KINDS.contains(&route.kind) {
        return unsupported("a Service can have only HTTPRoutes and GRPCRoutes");
    }
    let is_mirrored = matches!(release.namespaces, NamespaceMapping::Mirror { .. });
    if route.namespace != key.namespace && !(is_mirrored && release.mesh_routes.consumer_routes) {
        return unsupported(
            "a route for a Service in another namespace needs namespace mirroring and the chart value \
             connectInject.apiGateway.meshRoutes.consumerRoutes",
        );
    }
    let entry = router_of(release, key);
    match snapshot.entries.get(&entry).is_some_and(|stored| !release.owns(stored)) {
        true => {
            Err(Problem::new("Conflicted", format!("{entry} exists and was not written by this release")))
        }
        false => Ok(()),
    }
}

impl<'a> Parent<'a> {
    fn serve(mut self, entry: EntryKey, desired: &mut Desired<'_>, reports: &mut Reports<'a>) {
        // If no pod is registered under the Service's name, requests routed to the service itself fail.
        if !desired.backends.membership.is_named(&self.key) {
            // Reject routes only if the `service-router` does not exist yet. A service that is scaled to zero is also missing from the
            // catalog, but must keep its routes.
            let is_new = !desired.snapshot.entries.contains_key(&entry);
            let message =
                format!("the mesh has no service {}: the Service's pods have other names", self.key.name);
            let problem = Problem::new("NoMatchingParent", message);
            let mut refuse = |route: &Attached<'a>| {
                let conditions =
                    route.references.iter().map(|reference| (*reference, Condition::refused(&problem)));
                reports.entry(route.key).or_default().extend(conditions);
            };
            let looping =
                self.routes.extract_if(.., |route| is_new && route.part.services.contains(&self.key));
            looping.for_each(|route| refuse(&route));
            if !self.has_own_route() {
                self.routes.iter().for_each(refuse);
                return;
            }
        }
        let pending = self.write(entry, desired).err().map(|why| Problem::new("Pending", why));
        for Attached { key, references, part } in &self.routes {
            let unnamed = part.services.iter().find(|service| !desired.backends.membership.is_named(service));
            let unnamed = unnamed
                .map(|to| Problem::new("BackendNotFound", format!("the mesh has no service {}", to.name)));
            let conditions = || {
                [
                    Condition::unless("Accepted", part.rejected.as_ref()),
                    Condition::unless("ResolvedRefs", part.unresolved.as_ref().or(unnamed.as_ref())),
                    Condition::unless("Programmed", part.rejected.as_ref().or(pending.as_ref())),
                ]
            };
            reports
                .entry(*key)
                .or_default()
                .extend(references.iter().map(|reference| (*reference, conditions())));
        }
    }

    /// Whether the Service has a producer route: a route in its own namespace, which applies to all callers.
    fn has_own_route(&self) -> bool {
        self.routes.iter().any(|route| route.key.namespace == self.key.namespace)
    }

    /// Adds the router to the desired state. Returns an error until the router is in effect.
    fn write(&self, key: EntryKey, desired: &mut Desired<'_>) -> Result<(), String> {
        let snapshot = desired.snapshot;
        let stored = snapshot.entries.get(&key);
        if stored.is_some() && desired.sources.is_held(&self.key) {
            let message = format!("{key} is not updated, because another route of {} is malformed", self.key);
            desired.keep_entry(key);
            return Err(message);
        }
        let mut sources = Vec::new();
        for kind in KINDS {
            match self.routes.iter().find(|route| route.key.kind == kind) {
                Some(oldest) => sources.push(oldest.key.clone()),
                None if stored.is_some_and(|stored| desired.sources.has_lost(stored, kind)) => {
                    let message =
                        format!("{key} is not updated, because its {kind}s were deleted with their CRD");
                    desired.keep_entry(key);
                    return Err(message);
                }
                None => {}
            }
        }
        let parts: Vec<_> = self.routes.iter().map(|route| &route.part).collect();
        let namespace = desired.release.namespaces.of(&self.key.namespace);
        let with_address = |body, address: Option<&str>| {
            let mut entry = entry::new(&namespace, &self.key.name, body);
            entry.meta.extend(address.map(|address| (CLUSTER_IP_META.into(), address.into())));
            entry
        };
        let Some(failure) = desired.failure(&key) else {
            let service = snapshot.get(&self.key).and_then(|service| service.content().ok());
            let address = service.and_then(cluster_ip).filter(|_| self.has_own_route());
            return desired.entry(&self.key, &sources, with_address(router::body(&parts), address)).map(drop);
        };
        // The write failed, so the old `service-router` is still in effect and may lack a new restriction. Add fail-closed rules to it for
        // the rejected routes.
        match router::closed(&parts, stored) {
            Some(body) => {
                let address = stored.and_then(|stored| Some(stored.meta.get(CLUSTER_IP_META)?.as_str()));
                drop(desired.entry(&self.key, &sources, with_address(body, address)));
            }
            None => desired.keep_entry(key),
        }
        Err(failure)
    }
}
