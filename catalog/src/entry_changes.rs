//! [`types::command::Command::EntryChanges`]: several config entries in one write.

use crate::{
    ChangeSet, Store,
    store::entries::{EntryCheck, EntryScope, Transition},
};
use std::collections::BTreeSet;
use types::{
    Str,
    command::{CommandResponse, EntryChange},
    error::text::STALE_ENTRY,
    format::Rules,
};

impl Store {
    /// Whether the stored entries already are as `changes` would leave them, at the expected indexes.
    pub fn has_entry_changes(&self, changes: &[EntryChange]) -> bool {
        self.effective(changes).is_ok_and(|effective| effective.is_empty())
    }

    /// Checks the expected indexes, and returns the effect of the changes.
    pub(crate) fn transition(&self, changes: &[EntryChange]) -> Result<Transition<'_>, Str> {
        let effective = self.effective(changes)?;
        Ok(Transition::new(&self.entries, effective.into_iter().map(|one| (one.place(), one.entry()))))
    }

    fn effective<'a>(&self, changes: &'a [EntryChange]) -> Result<Vec<&'a EntryChange>, Str> {
        let (mut seen, mut effective) = (BTreeSet::new(), Vec::new());
        for change in changes {
            let (EntryChange::Set { cas, .. } | EntryChange::Delete { cas, .. }) = change;
            let (owner, key) = change.place();
            let stored = self.entry_table(owner).and_then(|table| table.get(&key));
            let refuse =
                |why| format!("{}/{} in namespace {:?} {why}", key.kind, key.name, owner.namespace());
            if !seen.insert((owner, key.clone())) {
                return Err(refuse("is changed twice").into());
            }
            if cas.is_some_and(|cas| cas != stored.map_or(0, |old| old.index.modify)) {
                return Err(refuse(STALE_ENTRY).into());
            }
            let has_effect = match (stored, change.entry()) {
                (Some(old), Some(new)) => !old.has_same_content(new),
                (old, new) => old.is_some() || new.is_some(),
            };
            effective.extend(has_effect.then_some(change));
        }
        Ok(effective)
    }

    pub(crate) fn change_entries(
        &mut self,
        index: u64,
        all: &[EntryChange],
        changes: &mut ChangeSet,
    ) -> Result<(), Str> {
        self.transition(all)?.check()?;
        let check = EntryCheck { scope: EntryScope::Validated, rules: Rules::Revised };
        // Damaged export resources can still refuse a change, so the state is replaced only at the end.
        let mut next = self.clone();
        for change in all {
            let (owner, key) = change.place();
            let response = match change.entry() {
                Some(entry) => next.set_entry(index, entry, None, check, changes),
                None => next.delete_entry(index, owner, key, None, check, changes),
            };
            if let CommandResponse::Refused(why) = response {
                return Err(why);
            }
        }
        *self = next;
        Ok(())
    }
}
