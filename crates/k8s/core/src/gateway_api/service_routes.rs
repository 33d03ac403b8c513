//! Attaches routes to Services, whose `service-router` entries they become.

use super::{
    changes::Desired,
    class::Release,
    router::{self, Part},
    rules::{self, Callers},
    snapshot::{EntryKey, Key, Kind, ROUTER_KIND, items, text},
    status::{Condition, Problem},
};
use crate::install::NamespaceMapping;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The metadata of a router with the cluster IP that leads to it. The registration controller assigns the address.
pub const CLUSTER_IP_META: &str = "k8s-cluster-ip";

const KINDS: [Kind; 2] = [Kind::HTTPRoute, Kind::GRPCRoute];

/// The conditions of each route's references to Services.
pub(super) type Reports<'a> = BTreeMap<&'a Key, Vec<(&'a Value, [Condition; 3])>>;

/// A route with its valid references to one Service.
struct Attached<'a> {
    key: &'a Key,
    references: Vec<&'a Value>,
    part: Part,
}

/// A Service and its routes, the oldest first.
struct Parent<'a> {
    key: Key,
    routes: Vec<Attached<'a>>,
}

/// The Service that a parent reference of a route names.
fn parent_of(route: &Key, reference: &Value) -> Option<Key> {
    Kind::Service.is_named_by(reference, Kind::Gateway).then(|| route.target(Kind::Service, reference))
}

fn serves(release: &Release, route: &Key, service: &Key) -> bool {
    release.mesh_routes.enabled
        && [route, service].iter().all(|key| release.mesh_namespaces.admits(&key.namespace))
}

/// Whether a reference names a Service whose routes another release may serve.
pub(super) fn is_foreign(release: &Release, route: &Key, reference: &Value) -> bool {
    parent_of(route, reference).is_some_and(|service| !serves(release, route, &service))
}

fn router_of(release: &Release, service: &Key) -> EntryKey {
    let namespace = release.namespaces.of(&service.namespace);
    EntryKey::of(&json!({ "Kind": ROUTER_KIND, "Namespace": namespace, "Name": service.name }))
}

fn cluster_ip(service: &Value) -> Option<&str> {
    items(&service["spec"]["clusterIPs"]).iter().map(text).find(|address| address.contains('.'))
}

fn refused(problem: &Problem) -> [Condition; 3] {
    [
        Condition::unless("Accepted", Some(problem)),
        Condition::unless("ResolvedRefs", None),
        Condition::unless("Programmed", Some(problem)),
    ]
}

pub(super) fn attach<'a>(desired: &mut Desired<'a>) -> Reports<'a> {
    let (release, snapshot) = (desired.release, desired.snapshot);
    let kinds = KINDS.into_iter().chain([Kind::TCPRoute, Kind::TLSRoute]);
    let mut routes: Vec<_> = kinds.flat_map(|kind| snapshot.by_age(kind)).collect();
    routes.sort_by_key(|&(_, object)| text(&object["metadata"]["creationTimestamp"]));
    let (mut reports, mut parents) = (Reports::new(), BTreeMap::<EntryKey, Parent<'a>>::new());
    for (key, object) in routes {
        let mut valid = BTreeMap::<Key, Vec<&Value>>::new();
        for reference in items(&object["spec"]["parentRefs"]) {
            let Some(service) = parent_of(key, reference).filter(|service| serves(release, key, service))
            else {
                continue;
            };
            // Without namespace mirroring, Services of several namespaces have one name in the mesh.
            let rival = parents.get(&router_of(release, &service)).filter(|parent| parent.key != service);
            let outcome = match rival {
                Some(rival) => Err(Problem::new("Conflicted", format!("{} has an older route", rival.key))),
                None => check(desired, key, &service, reference),
            };
            match outcome {
                Ok(()) => valid.entry(service).or_default().push(reference),
                Err(problem) => reports.entry(key).or_default().push((reference, refused(&problem))),
            }
        }
        for (service, references) in valid {
            let callers =
                if service.namespace == key.namespace { Callers::All } else { Callers::OwnNamespace };
            let rules = rules::translate(&mut desired.backends, key, object, callers);
            let port =
                references.iter().find_map(|reference| u16::try_from(reference["port"].as_u64()?).ok());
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

/// Fails unless calls to what the reference names pass a router that this release may write.
fn check(desired: &mut Desired<'_>, route: &Key, key: &Key, reference: &Value) -> Result<(), Problem> {
    let (release, snapshot) = (desired.release, desired.snapshot);
    let no_parent = |why: &str| Problem::new("NoMatchingParent", format!("{key} {why}"));
    let service = snapshot.objects.get(key).ok_or_else(|| no_parent("does not exist"))?;
    if !desired.backends.membership.is_called_through_mesh(key) {
        return Err(no_parent("is not in the mesh"));
    }
    if cluster_ip(service).is_none() || !service["spec"]["selector"].is_object() {
        return Err(no_parent("needs a selector and an IPv4 cluster IP"));
    }
    let is_meant = |port: &&Value| {
        reference["port"].as_u64().is_none_or(|number| port["port"] == number)
            && reference["sectionName"].as_str().is_none_or(|name| port["name"] == name)
    };
    let ports: Vec<_> = items(&service["spec"]["ports"]).iter().filter(is_meant).collect();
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
        // If no pod has the Service's name, a call that the router leaves to the service fails.
        if !desired.backends.membership.is_named(&self.key) {
            // A service without pods loses its name too, and keeps its routes.
            let is_new = !desired.snapshot.entries.contains_key(&entry);
            let message =
                format!("the mesh has no service {}: the Service's pods have other names", self.key.name);
            let problem = Problem::new("NoMatchingParent", message);
            let mut refuse = |route: &Attached<'a>| {
                let conditions = route.references.iter().map(|reference| (*reference, refused(&problem)));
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

    /// Whether a route is in the Service's namespace, and so applies to all callers.
    fn has_own_route(&self) -> bool {
        self.routes.iter().any(|route| route.key.namespace == self.key.namespace)
    }

    /// Adds the router. The error says why it is not in effect.
    fn write(&self, key: EntryKey, desired: &mut Desired<'_>) -> Result<(), String> {
        let snapshot = desired.snapshot;
        let stored = snapshot.entries.get(&key);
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
        let Some(failure) = desired.failure(ROUTER_KIND, &namespace, &self.key.name) else {
            let mut entry = router::entry(&self.key.name, &parts);
            let address =
                snapshot.objects.get(&self.key).and_then(cluster_ip).filter(|_| self.has_own_route());
            entry["Meta"] = json!({ CLUSTER_IP_META: address });
            return desired.entry(&self.key, &sources, &namespace, entry).map(drop);
        };
        // The stored entry may serve requests that a refused filter is to guard.
        match router::closed(&self.key.name, &parts, stored) {
            Some(mut entry) => {
                entry["Meta"] =
                    json!({ CLUSTER_IP_META: stored.map(|stored| &stored["Meta"][CLUSTER_IP_META]) });
                drop(desired.entry(&self.key, &sources, &namespace, entry));
            }
            None => desired.keep_entry(key),
        }
        Err(failure)
    }
}
