//! A model test with random resources, deleted CRDs, lost watches, failed requests and restarts. An entry may be deleted only after a user
//! deletes its resource, and the entries must converge to the valid resources.

use super::*;
use crate::model::{self, Random, Watched};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

const NAMESPACES: [&str; 4] = ["default", "shop", "*", "no/name"];

struct World {
    random: Random,
    /// Whether to inject request failures and concurrent user edits during reconciliation.
    faults: bool,
    clock: u64,
    crd: Value,
    resources: Watched<Arc<Resource>>,
    entries: BTreeMap<Target, Value>,
    history: History,
    /// The UIDs of the resources that a user has deleted.
    deleted: BTreeSet<String>,
    /// The UID of the resource that the controller last accepted for each entry.
    accepted: BTreeMap<Target, String>,
}

/// Builds a ServiceIntentions resource for `target`, whose namespace may be the wildcard.
fn spec(target: &Target, action: &str) -> Resource {
    let mut object = intentions(json!([{ "name": "web", "action": action }]));
    let namespace = if target.namespace == "*" { "default" } else { &target.namespace };
    object["spec"]["destination"] = json!({ "name": target.name, "namespace": namespace });
    let mut resource = Resource { target: target.clone(), ..read(&object, &mirrored()) };
    if let Ok(Content::Entry(entry)) = &mut resource.content {
        entry["Namespace"] = json!(target.namespace);
    }
    resource
}

impl World {
    fn now(&mut self) -> String {
        self.clock += 1;
        api::time::rfc3339(self.clock.cast_signed() * 1000)
    }

    /// Stores a resource as the API server does.
    fn store(&mut self, mut resource: Resource) {
        resource.version = self.now();
        let (name, exists) = (resource.name.clone(), !resource.deleting || resource.held());
        self.resources.set(&name, exists.then(|| Arc::new(resource)));
    }

    fn change_resource(&mut self) {
        let (name, action) =
            (format!("r{}", self.random.below(5)), self.random.pick(&["allow", "deny", "typo"]));
        let Some(mut resource) = self.resources.objects.get(&name).map(|found| Resource::clone(found)) else {
            if crd(&self.crd).is_installed() {
                let target = Target {
                    namespace: self.random.pick(&NAMESPACES).into(),
                    name: self.random.pick(&["a", "a", "b"]).into(),
                };
                let now = self.now();
                self.store(Resource { name, uid: now.clone(), created: now, ..spec(&target, action) });
            }
            return;
        };
        match self.random.below(6) {
            0 => resource.finalizers.clear(),
            1 | 2 if !resource.deleting => {
                resource.deleting = true;
                self.deleted.insert(resource.uid.clone());
            }
            _ => resource.content = spec(&resource.target, action).content,
        }
        self.store(resource);
    }

    /// Advances the CRD's lifecycle by one step: starts its deletion, deletes one resource, removes it or recreates it.
    fn change_crd(&mut self) {
        let next = self.resources.objects.values().find(|resource| !resource.deleting).cloned();
        if self.crd.is_null() {
            self.crd = json!({ "creationTimestamp": self.now() });
        } else if crd(&self.crd).is_installed() {
            self.crd["deletionTimestamp"] = json!(self.now());
        } else if let Some(resource) = next {
            self.store(Resource { deleting: true, ..Resource::clone(&resource) });
        } else if self.resources.objects.is_empty() {
            self.crd = Value::Null;
        }
    }

    fn act(&mut self) {
        if self.random.one_in(if crd(&self.crd).is_installed() { 25 } else { 2 }) {
            self.change_crd();
        } else {
            self.change_resource();
        }
    }

    fn advance(&mut self, lost: bool) {
        let (old, new) = self.resources.advance(lost);
        self.history.replace(&old, &new);
    }

    /// Simulates a controller request and returns whether it arrives. The cluster may change first.
    fn request(&mut self) -> bool {
        while self.faults && self.random.one_in(4) {
            self.act();
        }
        !(self.faults && self.random.one_in(10))
    }

    /// Adds or removes the finalizer, unless the resource has changed since it was read.
    fn hold(&mut self, resource: &Resource, held: bool) -> bool {
        if resource.vanished {
            self.history.forget(resource);
        } else if resource.held() != held {
            if !self.request()
                || self.resources.objects.get(&resource.name).is_none_or(|r| r.version != resource.version)
            {
                return false;
            }
            self.store(Resource {
                finalizers: Vec::from_iter(held.then(|| FINALIZER.into())),
                ..resource.clone()
            });
        }
        if held {
            self.accepted.insert(resource.target.clone(), resource.uid.clone());
        }
        true
    }

    /// Reconciles one namespace as the controller does.
    fn pass(&mut self, namespace: &str) {
        let Some(cache) = &self.resources.cache else { return };
        let kind = Kind::named("ServiceIntentions").unwrap();
        let all = cache.values().chain(self.history.vanished(kind));
        let resources: Vec<_> =
            all.filter(|resource| resource.target.namespace == namespace).cloned().collect();
        let is_listed = NAMESPACES[..2].contains(&namespace) || resources.iter().any(|r| r.needs_listing());
        assert!(!(is_listed && namespace == "no/name"), "an invalid namespace is listed");
        let listed = self
            .entries
            .iter()
            .filter(|(target, _)| is_listed && ["*", &target.namespace].contains(&namespace));
        let stored: Vec<_> = listed.map(|(_, entry)| entry.clone()).collect();
        let crd = if self.request() { crd(&self.crd) } else { Crd::Unknown };
        let claims = Claims::of(resources.iter().map(Arc::as_ref), &crd);
        for resource in claims.values().flat_map(|claims| &claims.released) {
            self.hold(resource, false);
        }
        let owner = Owner { datacenter: "dc1".into(), release: "us".into() };
        for step in plan::entries(kind, namespace, claims, &listing(&stored), &owner, &|r| {
            self.history.owned_before(r)
        }) {
            self.execute(Target { namespace: namespace.to_owned(), name: step.name.clone() }, step);
        }
    }

    fn execute(&mut self, target: Target, step: plan::Step<'_>) {
        let index = self.entries.get(&target).map_or(0, |entry| entry["ModifyIndex"].as_u64().unwrap());
        match (step.action, step.claims.winner) {
            (Action::Report(_), Some(winner)) if step.owned => {
                if !self.hold(winner, true) {
                    return;
                }
                self.history.note_owner(winner);
            }
            (Action::Write(mut entry, expected), Some(winner)) => {
                assert_eq!(expected, index, "the plan has confused {target:?} with another entry");
                if !self.hold(winner, true) {
                    return;
                }
                if self.request() {
                    self.clock += 1;
                    entry["ModifyIndex"] = json!(self.clock);
                    self.entries.insert(target.clone(), entry);
                    self.history.note_owner(winner);
                }
            }
            (Action::Delete(expected), _) => {
                assert_eq!(expected, index, "the plan has confused {target:?} with another entry");
                let leaving = step.claims.leaving.iter().any(|resource| self.deleted.contains(&resource.uid));
                assert!(leaving, "no resource of {target:?} was deleted");
                let is_taken_over = |winner: &Resource| winner.held() && winner.uid == self.accepted[&target];
                assert!(!step.claims.winner.is_some_and(is_taken_over), "{target:?} has another resource");
                if !self.request() {
                    return;
                }
                self.entries.remove(&target);
            }
            _ => {}
        }
        for resource in step.claims.leaving {
            assert!(
                step.claims.winner.is_some() || !self.entries.contains_key(&target),
                "{target:?} outlives {resource}"
            );
            self.hold(resource, false);
        }
    }

    fn step(&mut self) {
        match self.random.below(30) {
            0..7 => self.act(),
            7 => (self.resources.cache, self.history) = (None, History::default()),
            8 => self.advance(true),
            9..22 => self.advance(false),
            _ => {
                let namespace = self.random.pick(&NAMESPACES);
                self.pass(namespace);
            }
        }
    }

    fn converge(&mut self) {
        self.faults = false;
        for _ in 0..3 {
            while !self.resources.is_current() {
                self.advance(false);
            }
            NAMESPACES.into_iter().for_each(|namespace| self.pass(namespace));
        }
        self.faults = true;
        let mut resources: Vec<_> = self.resources.objects.values().collect();
        assert!(resources.iter().all(|resource| !resource.deleting), "a finalizer is never removed");
        assert_eq!(self.history.vanished(Kind::named("ServiceIntentions").unwrap()).count(), 0);
        resources.sort_by_key(|resource| (&resource.target, &resource.created));
        resources.dedup_by_key(|resource| &resource.target);
        for resource in resources {
            if let Some(content) = resource.entry() {
                assert_eq!(self.entries[&resource.target]["Sources"], content["Sources"], "{resource}");
            }
        }
    }
}

#[test]
fn no_entry_is_deleted_unless_its_resource_was() {
    model::run(|random| {
        let mut world = World {
            random,
            faults: true,
            clock: 0,
            crd: json!({ "creationTimestamp": "1970-01-01T00:00:00Z" }),
            resources: Watched::default(),
            entries: BTreeMap::new(),
            history: History::default(),
            deleted: BTreeSet::new(),
            accepted: BTreeMap::new(),
        };
        for _ in 0..3 {
            (0..150).for_each(|_| world.step());
            world.converge();
        }
    });
}
