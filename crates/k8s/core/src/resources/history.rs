//! The controller's in-memory history of resources. Losing it on restart can only cause fewer entries to be deleted.

use super::{Kind, Resource};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The maximum number of pending deletions. Beyond it, the entries of deleted resources are kept.
const VANISHED_MAX: usize = 4096;

/// The resources that have owned an entry, and those that were deleted without waiting for their finalizer.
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

    /// Records that the resource owns its entry.
    pub fn note_owner(&mut self, resource: &Resource) {
        self.owners.insert(resource.uid.clone());
    }

    /// Forgets the owners that are not among `all` resources.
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

    /// The deleted resources of a kind whose entries may still exist.
    pub fn vanished(&self, kind: &Kind) -> impl Iterator<Item = &Arc<Resource>> {
        self.vanished.values().filter(move |resource| resource.kind == kind)
    }

    /// Forgets a vanished resource once its entry is deleted or is known to stay.
    pub fn forget(&mut self, resource: &Resource) {
        self.vanished.remove(&resource.uid);
    }
}
