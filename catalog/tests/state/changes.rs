//! Tests change queries: an old listing plus the reported changes must equal the current listing.

use crate::support::{any::*, asked::queries, *};
use catalog::{InstanceChanges, KeyChanges, Store, run_query, snapshot};
use proptest::{collection::vec, prelude::*};
use types::{
    changes::{Gap, RowId},
    command::Command,
    query::{Query, QueryResult},
};

fn updated(old: &Store, new: &Store, listing: &Query) -> Result<QueryResult, Gap> {
    let (mut rows, since) = (run_query(old, listing, &[]).0, old.row_index());
    let (changed, deleted) = if let Query::KvList { tenancy, prefix } = listing {
        let KeyChanges { written, deleted, .. } = new.key_changes(tenancy, prefix, since)?;
        (QueryResult::KvList(written), deleted.into_iter().map(RowId::Key).collect())
    } else {
        let InstanceChanges { before, after, .. } = new.instance_changes(listing, &[], since)?;
        let mut unchanged = rows.clone();
        unchanged.apply_delta(before.clone(), Vec::new()).unwrap();
        assert_eq!(unchanged, rows, "the journal has rows that were not listed at {since}");
        (after, before.row_ids().collect())
    };
    rows.apply_delta(changed, deleted).unwrap();
    Ok(rows)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn changes_lead_from_any_earlier_listing_to_the_current_one(
        commands in vec(a_command_by_any_rules(), 1..50),
        restart in 0..100usize,
    ) {
        let mut w = World { store: universe(), index: 1, ..World::default() };
        let (mut versions, mut forgotten) = (Vec::new(), 0);
        for (at, command) in commands.into_iter().enumerate() {
            if at == restart {
                let bytes: Vec<u8> = snapshot::Writer::new(w.store.clone()).flatten().collect();
                w.store = snapshot::restore(bytes.as_slice()).unwrap();
            }
            if at == restart || matches!(command, Command::ReapTombstones { .. }) {
                forgotten = w.index;
            }
            versions.push(w.store.clone());
            w.apply(command);
        }
        for listing in queries().iter().filter(|query| query.has_changes() && !matches!(query, Query::KvKeys { .. })) {
            for old in &versions {
                match updated(old, &w.store, listing) {
                    Ok(rows) => prop_assert_eq!(rows, w.read(listing).0, "{:?} since {}", listing, old.index()),
                    Err(Gap::Compacted) => prop_assert!(old.index() < forgotten),
                    Err(gap) => prop_assert_eq!(gap, Gap::Untracked),
                }
            }
        }
    }
}

#[test]
fn a_busy_service_fills_the_journal_only_for_its_own_watchers() {
    let mut w = World::default();
    let set = |w: &mut World, name: &str, status| {
        w.ok(checked(with(node("n", 1), service(name)), check(name, name, status)))
    };
    set(&mut w, "quiet", "passing");
    let old = w.store.clone();
    for status in ["passing", "critical"].into_iter().cycle().take(8200) {
        set(&mut w, "busy", status);
    }
    set(&mut w, "quiet", "critical");
    assert_eq!(updated(&old, &w.store, &health("quiet")), Ok(w.read(&health("quiet")).0));
    assert_eq!(updated(&old, &w.store, &health("busy")), Err(Gap::Compacted));
    assert_eq!(updated(&w.store, &old, &health("quiet")), Err(Gap::Ahead));
}
