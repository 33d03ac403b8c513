//! The controller's in-memory history of resources. Losing it on restart can only cause fewer entries to be deleted.

use super::{Kind, Resource};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The maximum number of pending deletions. Further deleted resources are not tracked, so their config entries stay in Consul.
const VANISHED_MAX: usize = 4096;

/// Tracks resources that have owned a config entry, and resources that were deleted before their finalizer ran.
#[derive(Debug, Default)]
pub struct History {
    owners: BTreeSet<String>,
    vanished: BTreeMap<String, Arc<Resource>>,
}

impl History {
    /// Whether the resource has ever owned its entry.
    pub fn owned_before(&self, resource: &Resource) -> bool {
        self.owners.contains(&resource.uid)
    }

    /// Records that the custom resource owns its config entry.
    pub fn note_owner(&mut self, resource: &Resource) {
        self.owners.insert(resource.uid.clone());
    }

    /// Drops the ownership records of resources that are not in `all`.
    pub fn retain_owners(&mut self, all: &[Arc<Resource>]) {
        let uids: BTreeSet<_> = all.iter().map(|resource| &resource.uid).collect();
        self.owners.retain(|uid| uids.contains(uid));
    }

    /// Records that a watch event or a complete list has replaced the resources `old` by `new`.
    pub fn replace(&mut self, old: &[Arc<Resource>], new: &[Arc<Resource>]) {
        let remaining: BTreeSet<_> = new.iter().map(|resource| &resource.uid).collect();
        for resource in old.iter().filter(|resource| !remaining.contains(&resource.uid)) {
            let had_entry = self.owners.remove(&resource.uid) || resource.held();
            if had_entry && !resource.kind.entry.is_empty() && self.vanished.len() < VANISHED_MAX {
                let vanished = Resource { deleting: true, vanished: true, ..Resource::clone(resource) };
                self.vanished.insert(resource.uid.clone(), Arc::new(vanished));
            }
        }
    }

    /// The deleted custom resources of `kind` whose config entries may still exist.
    pub fn vanished(&self, kind: &Kind) -> impl Iterator<Item = &Arc<Resource>> {
        self.vanished.values().filter(move |resource| resource.kind == kind)
    }

    /// Stops tracking a deleted resource, once its config entry has been deleted or is to be kept.
    pub fn forget(&mut self, resource: &Resource) {
        self.vanished.remove(&resource.uid);
    }
}
