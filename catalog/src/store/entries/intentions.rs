//! Answers [`types::query::Query::Intentions`].

use super::{EntryTable, intention_keys};
use crate::scope::Scoped;
use service_config::{View, permissions::with_dry_run, sameness::expand_sources};
use std::sync::Arc;
use types::{
    Str, Tenancy,
    entry::{ConfigEntry, EntryBody, EntryKey, EntryKind, IntentionSource},
    names::ANY,
    query::{IntentionsAbout, QueryResult},
};

impl Scoped<EntryTable> {
    /// Returns the intentions for `owner`'s services, including `*/*`, that match `about` and `names`.
    ///
    /// Except in a listing, a sameness group source is replaced by its members.
    /// A proxy or an older agent would otherwise mistake it for a local service.
    pub fn read_intentions(
        &self,
        owner: &Tenancy,
        about: IntentionsAbout,
        names: &[Str],
    ) -> (QueryResult, u64) {
        let (intentions, groups) = (EntryKind::ServiceIntentions, EntryKind::SamenessGroup);
        let among = |names: &[Str], s: &IntentionSource| {
            s.name == "*" || names.iter().any(|name| name.eq_ignore_ascii_case(&s.name))
        };
        let all = owner.all_namespaces();
        let wildcard = self.of(&all).and_then(|table| table.get(&EntryKey::new(intentions, ANY)));
        let wildcard = wildcard.filter(|entry| *owner != all && entry.is_for_all_namespaces());
        let index =
            self.read(owner, |t| t.kind_index(intentions)).max(self.read(&all, |t| t.kind_index(intentions)));
        let to = |names: &[Str], keep: &dyn Fn(&IntentionSource) -> bool| {
            let keys = intention_keys(names);
            let stored = keys.iter().filter_map(|key| self.of(owner)?.get(key)).chain(wildcard);
            let index = index.max(self.read(&owner.node_scope(), |t| t.kind_index(groups)));
            (stored.filter_map(|entry| self.expanded(entry, keep)).collect(), index)
        };
        let (found, index) = match about {
            IntentionsAbout::Any => {
                let own = self.of(owner).into_iter().flat_map(|table| table.list(Some(intentions)));
                (own.chain(wildcard).cloned().collect(), index)
            }
            IntentionsAbout::Destination => to(names, &|_| true),
            IntentionsAbout::Decision => {
                let (destination, sources) = names.split_at(names.len().min(1));
                to(destination, &|s| among(sources, s))
            }
            IntentionsAbout::Source => {
                // Intentions are stored with their destination, which may be in any partition or namespace.
                let stored = self.iter().flat_map(|(_, table)| table.list(Some(intentions)));
                let found = stored.filter_map(|entry| {
                    let is_owner =
                        |s: &IntentionSource| s.peer.is_empty() && s.owner(&entry.tenancy).covers(owner);
                    self.expanded(entry, &|s| among(names, s) && is_owner(s))
                });
                (found.collect(), self.kind_index(intentions).max(self.kind_index(groups)))
            }
        };
        (QueryResult::ConfigEntries(found), index)
    }

    /// Expands an entry's sameness groups and filters its sources with `keep`. Returns `None` if no source remains.
    fn expanded(
        &self,
        entry: &Arc<ConfigEntry>,
        keep: &dyn Fn(&IntentionSource) -> bool,
    ) -> Option<Arc<ConfigEntry>> {
        let EntryBody::ServiceIntentions(body) = &entry.body else { return None };
        let all = || body.sources.iter().chain(&body.dry_run_sources);
        let (mut sources, mut dry_run_sources) = if all().any(|s| !s.sameness_group.is_empty()) {
            let view = View::new(self, &entry.tenancy);
            // Expand sameness groups in the dry-run and enforced sources together, because an enforced source overrides a member of a
            // dry-run group.
            let dry_run = match body.dry_run_sources.is_empty() {
                true => Vec::new(),
                false => expand_sources(&view, &with_dry_run(body, &entry.tenancy)),
            };
            (expand_sources(&view, &body.sources), dry_run)
        } else if all().all(keep) {
            return Some(entry.clone());
        } else {
            let kept = |sources: &[IntentionSource]| sources.iter().filter(|s| keep(s)).cloned().collect();
            (kept(&body.sources), kept(&body.dry_run_sources))
        };
        sources.retain(keep);
        dry_run_sources.retain(keep);
        (!sources.is_empty() || !dry_run_sources.is_empty()).then(|| {
            let jwt = body.jwt.clone();
            let body = Box::new(types::entry::ServiceIntentions {
                sources,
                jwt,
                dry_run: body.dry_run,
                dry_run_sources,
                unknown: body.unknown.clone(),
            });
            let (name, tenancy, meta) = (entry.name.clone(), entry.tenancy.clone(), entry.meta.clone());
            let body = EntryBody::ServiceIntentions(body);
            Arc::new(ConfigEntry {
                name,
                tenancy,
                meta,
                body,
                hash: entry.hash,
                index: entry.index,
                unknown: entry.unknown.clone(),
            })
        })
    }
}
