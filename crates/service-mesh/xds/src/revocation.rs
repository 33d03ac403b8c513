//! Recognizes a change of intentions that only takes access away.
//!
//! One write can move callers to another service and close the old one. The callers need longer, because they first fetch the new
//! service's instances. So a proxy that grants nothing new applies its intentions after [`DELAY`].

use mesh::Input;
use std::{collections::HashMap, sync::Arc, time::Duration};
use types::{
    Str,
    entry::{ConfigEntry, EntryBody, IntentionSource},
    query::{IntentionsAbout, Query, QueryResult},
};

/// How much later than other changes a revocation is applied.
pub(crate) const DELAY: Duration = Duration::from_millis(200);

fn sources(entries: &[Arc<ConfigEntry>]) -> HashMap<[&str; 6], &IntentionSource> {
    let each = entries.iter().flat_map(|entry| {
        let all = if let EntryBody::ServiceIntentions(body) = &entry.body { &body.sources[..] } else { &[] };
        all.iter().map(|one| {
            let [name, peer, partition, namespace, source] =
                [&entry.name, &one.peer, &one.partition, &one.namespace, &one.name].map(Str::as_str);
            ([entry.tenancy.namespace(), name, peer, partition, namespace, source], one)
        })
    });
    each.collect()
}

/// Whether the new result of an input denies a source or drops one that was allowed, and changes no other.
pub(crate) fn is_revocation(input: &Input, old: &QueryResult, new: &QueryResult) -> bool {
    let (
        Input::Read { query: Query::Intentions { about: IntentionsAbout::Destination, .. }, .. },
        QueryResult::ConfigEntries(old),
        QueryResult::ConfigEntries(new),
    ) = (input, old, new)
    else {
        return false;
    };
    let (old, new) = (sources(old), sources(new));
    let is_kept = |key, one: &IntentionSource| {
        old.get(key).is_some_and(|was| (&was.action, &was.permissions) == (&one.action, &one.permissions))
    };
    let changed = new.iter().filter(|(key, one)| !is_kept(*key, one)).map(|(_, one)| one.action == "deny");
    let dropped = old.iter().filter(|(key, _)| !new.contains_key(*key)).map(|(_, one)| one.action != "deny");
    changed.chain(dropped).reduce(|all, one| all && one) == Some(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::{
        Tenancy,
        entry::{EntryKind, ServiceIntentions},
    };

    fn result(sources: &[(&str, &str)]) -> QueryResult {
        let source = |(name, action): &(&str, &str)| IntentionSource {
            name: Str::new(name),
            action: Str::new(action),
            ..Default::default()
        };
        let body = ServiceIntentions { sources: sources.iter().map(source).collect(), ..Default::default() };
        let body = EntryBody::ServiceIntentions(body.into());
        QueryResult::ConfigEntries(vec![Arc::new(ConfigEntry {
            body,
            ..ConfigEntry::new(EntryKind::ServiceIntentions, "api")
        })])
    }

    #[test]
    fn a_change_that_also_grants_is_no_revocation() {
        let query = Query::Intentions {
            tenancy: Tenancy::default(),
            about: IntentionsAbout::Destination,
            names: Vec::new(),
        };
        let input = Input::Read { datacenter: None, query, filter: Str::default() };
        let (web, job) = (("web", "allow"), ("job", "deny"));
        for (new, expected) in [
            (&[web, job][..], false),
            (&[job], true),
            (&[("web", "deny"), job], true),
            (&[web, job, ("*", "deny")], true),
            (&[web], false),
            (&[job, ("shop", "allow")], false),
        ] {
            assert_eq!(is_revocation(&input, &result(&[web, job]), &result(new)), expected, "{new:?}");
        }
    }
}
