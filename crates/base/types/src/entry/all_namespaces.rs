//! The `service-intentions` entry `*/*`, whose destination is every service of a partition.

use super::{ConfigEntry, EntryBody, EntryKind, ServiceIntentions};
use crate::{
    format::TAGGED,
    names::{ANY, Tenancy},
};
use std::{collections::BTreeMap, sync::Arc};

/// The highest precedence of an intention whose destination is the wildcard `*/*`.
pub const ALL_NAMESPACES_PRECEDENCE: i64 = 3;

impl ConfigEntry {
    /// Whether this is a valid, normalized `service-intentions` entry for the destination `*/*`.
    ///
    /// Releases before format 4 could write a `*/*` entry to the Raft log, and then rejected it on apply. Such an entry is recognized by
    /// its higher source precedences, and returns false so that replaying the log still rejects it.
    pub fn is_for_all_namespaces(&self) -> bool {
        let EntryBody::ServiceIntentions(body) = &self.body else { return false };
        self.name == ANY
            && self.tenancy.namespace() == ANY
            && body
                .sources
                .iter()
                .chain(&body.dry_run_sources)
                .all(|s| s.precedence <= ALL_NAMESPACES_PRECEDENCE)
    }
}

/// Emulates the `*/*` entry for agents older than format 4, which ignore it. Its sources are appended to the `*` entry of each namespace in
/// the partition. They keep their precedence, so authorization decisions are unchanged.
pub fn inline_all_namespaces(entries: &mut Vec<Arc<ConfigEntry>>, namespaces: impl Fn(&str) -> Vec<Tenancy>) {
    let wildcards: Vec<_> = entries.extract_if(.., |entry| entry.is_for_all_namespaces()).collect();
    if wildcards.is_empty() {
        return;
    }
    let is_own =
        |entry: &mut Arc<ConfigEntry>| entry.kind() == EntryKind::ServiceIntentions && entry.name == ANY;
    let mut own: BTreeMap<_, _> =
        entries.extract_if(.., is_own).map(|entry| (entry.tenancy.clone(), entry)).collect();
    for wildcard in wildcards {
        let EntryBody::ServiceIntentions(added) = &wildcard.body else { continue };
        for tenancy in namespaces(wildcard.tenancy.partition()) {
            let entry = own.entry(tenancy.clone()).or_insert_with(|| {
                let body = EntryBody::ServiceIntentions(Box::<ServiceIntentions>::default());
                Arc::new(ConfigEntry { tenancy, body, ..ConfigEntry::clone(&wildcard) })
            });
            let entry = Arc::make_mut(entry);
            if let EntryBody::ServiceIntentions(body) = &mut entry.body {
                body.sources.extend(added.sources.iter().cloned());
                body.dry_run &= body.sources.is_empty();
            }
            entry.index.modify = entry.index.modify.max(wildcard.index.modify);
            entry.mark_restricted(TAGGED);
        }
    }
    entries.extend(own.into_values());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::IntentionSource;

    fn entry(namespace: &str, name: &str, precedence: i64) -> Arc<ConfigEntry> {
        let source = IntentionSource { name: "web".into(), precedence, ..Default::default() };
        let body = ServiceIntentions { sources: vec![source], ..Default::default() };
        Arc::new(ConfigEntry {
            tenancy: Tenancy::new("", namespace),
            body: EntryBody::ServiceIntentions(Box::new(body)),
            ..ConfigEntry::new(EntryKind::ServiceIntentions, name)
        })
    }

    #[test]
    fn only_the_normalized_entry_needs_format_4() {
        assert_eq!(
            [entry("*", "*", 3), entry("*", "*", 6), entry("shop", "*", 3)].map(|e| e.format()),
            [4, 1, 1]
        );
    }

    #[test]
    fn older_agents_get_the_sources_in_each_namespace() {
        let mut entries = vec![entry("*", "*", 3), entry("shop", "*", 6), entry("shop", "db", 9)];
        inline_all_namespaces(&mut entries, |p| vec![Tenancy::new(p, ""), Tenancy::new(p, "shop")]);
        let shown = entries.iter().map(|entry| {
            let EntryBody::ServiceIntentions(body) = &entry.body else { panic!("{entry:?}") };
            let precedences: Vec<_> = body.sources.iter().map(|s| s.precedence).collect();
            format!("{}/{} {precedences:?} {}", entry.tenancy.namespace(), entry.name, entry.is_restricted())
        });
        assert_eq!(
            shown.collect::<Vec<_>>(),
            ["shop/db [9] false", "default/* [3] true", "shop/* [6, 3] true"]
        );
    }
}
