//! An index for looking up config entries in a list.

use crate::{sameness, view::Entries};
use std::{collections::BTreeMap, sync::Arc};
use types::{
    Tenancy,
    entry::{ConfigEntry, EntryKey, EntryKind},
};

/// Config entries by tenancy, kind and name. Compiling a discovery chain makes too many lookups for a linear search.
#[derive(Default, Debug)]
pub struct EntryIndex(BTreeMap<(Tenancy, EntryKey), Arc<ConfigEntry>>);

impl EntryIndex {
    /// Indexes entries. For duplicate keys, the first entry wins.
    pub fn new(entries: &[Arc<ConfigEntry>]) -> Self {
        Self(
            entries.iter().rev().map(|entry| ((entry.tenancy.clone(), entry.key()), entry.clone())).collect(),
        )
    }
}

impl Entries for EntryIndex {
    fn entry(&self, owner: &Tenancy, kind: EntryKind, name: &str) -> Option<&ConfigEntry> {
        self.0.get(&(owner.clone(), EntryKey::new(kind, name))).map(Arc::as_ref)
    }

    fn default_group(&self, partition: &Tenancy) -> Option<&ConfigEntry> {
        let first = (partition.clone(), EntryKey::new(EntryKind::SamenessGroup, ""));
        let groups = self.0.range(first..).map(|(_, entry)| entry.as_ref());
        groups
            .take_while(|e| e.tenancy == *partition && e.kind() == EntryKind::SamenessGroup)
            .find(|e| sameness::is_default(e))
    }
}
