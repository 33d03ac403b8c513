//! Validates sameness groups and references to them. The state machine can run these checks without affecting the replay of older logs,
//! which contain no sameness groups.

use super::EntryTable;
use service_config::{View, sameness};
use types::{
    entry::{ConfigEntry, EntryKey, EntryKind},
    names::fold,
};

/// A dummy entry key that stands for all sameness groups of a partition. A query watches it to wake on a change to any of them.
pub(super) fn any_group() -> EntryKey {
    EntryKey::new(EntryKind::SamenessGroup, "")
}

pub(super) fn check_references(view: &View<'_>, entry: &ConfigEntry) -> Result<(), String> {
    match entry.sameness_groups().find(|name| view.group(name).is_empty()) {
        Some(name) => Err(format!(
            "sameness group {name:?} does not exist in partition {:?}",
            entry.tenancy.partition()
        )),
        None => Ok(()),
    }
}

/// Checks that a partition has at most one default group.
pub(super) fn check_default(table: &EntryTable, group: &ConfigEntry) -> Result<(), String> {
    let mut defaults = table.list(Some(EntryKind::SamenessGroup)).filter(|g| sameness::is_default(g));
    match defaults.find(|other| sameness::is_default(group) && other.key() != group.key()) {
        Some(other) => Err(format!(
            "sameness group {:?} already sets DefaultForFailover in partition {:?}",
            other.name,
            group.tenancy.partition()
        )),
        None => Ok(()),
    }
}

/// Checks that no entry in `table` references a group that is being deleted.
pub(super) fn check_unused(table: &EntryTable, group: &EntryKey) -> Result<(), String> {
    let kinds = [EntryKind::ServiceResolver, EntryKind::ServiceIntentions, EntryKind::ExportedServices];
    let mut entries = kinds.into_iter().flat_map(|kind| table.list(Some(kind)));
    match entries.find(|entry| entry.sameness_groups().any(|name| fold(name) == group.name)) {
        Some(entry) => Err(format!(
            "cannot delete sameness group {:?}: {} {:?} in namespace {:?} refers to it",
            group.name,
            entry.kind(),
            entry.name,
            entry.tenancy.namespace()
        )),
        None => Ok(()),
    }
}
