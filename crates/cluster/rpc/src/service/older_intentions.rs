//! Rewrites intentions for all namespaces (`*/*`) into a form that agents below format version 4 can enforce.

use catalog::{Store, run_query};
use std::sync::Arc;
use types::{
    Str, Tenancy,
    entry::{ConfigEntry, EntryBody, EntryKind, inline_all_namespaces},
    format::TAGGED,
    names::ANY,
    query::{IntentionsAbout, Query, QueryResult},
};

/// The namespaces in which to emulate the `*/*` intentions for an older agent, by copying their sources into the namespace's `*` entry.
pub(super) enum Inlining {
    /// Only the given namespace, which is that of the proxy or the connection being authorized.
    Into(Tenancy),
    /// All namespaces, for replication to a secondary datacenter.
    Everywhere,
}

impl Inlining {
    /// Decides where to emulate the `*/*` intentions in the result of `query`. Returns `None` if an agent at `format` can use the result
    /// unchanged.
    #[expect(clippy::wildcard_enum_match_arm, reason = "no other query decides about a connection")]
    pub(super) fn of(query: &Query, format: u8) -> Option<Self> {
        match query {
            _ if format >= TAGGED => None,
            Query::Intentions { tenancy, about, .. } if *about != IntentionsAbout::Any => {
                Some(Self::Into(tenancy.clone()))
            }
            // Also rewrite reads of a namespace's `*` entry,
            // because agents of format 1 authorize connections by reading individual entries.
            Query::ConfigEntry { tenancy, kind: EntryKind::ServiceIntentions, name }
                if name == ANY && tenancy.namespace() != ANY =>
            {
                Some(Self::Into(tenancy.clone()))
            }
            Query::AllConfigEntries => Some(Self::Everywhere),
            _ => None,
        }
    }

    pub(super) fn apply(&self, store: &Store, result: &mut QueryResult) {
        let namespaces = |partition: &str| match self {
            Self::Into(tenancy) => {
                Vec::from_iter((tenancy.partition() == partition).then(|| tenancy.clone()))
            }
            Self::Everywhere => store.namespaces_of(partition),
        };
        if let QueryResult::ConfigEntries(entries) = result {
            inline_all_namespaces(entries, namespaces);
        } else if let (QueryResult::ConfigEntry(entry), Self::Into(tenancy)) = (result, self) {
            let mut entries = entry.take().into_iter().chain(within(store, tenancy)).collect();
            inline_all_namespaces(&mut entries, namespaces);
            *entry = entries.pop();
        }
    }
}

/// Returns the `*/*` entry reduced to the sources in `tenancy`. Source namespaces are cleared, because format 1 cannot read them.
fn within(store: &Store, tenancy: &Tenancy) -> Option<Arc<ConfigEntry>> {
    let query = Query::Intentions {
        tenancy: tenancy.clone(),
        about: IntentionsAbout::Destination,
        names: Vec::new(),
    };
    let QueryResult::ConfigEntries(found) = run_query(store, &query, &[]).0 else { return None };
    let mut wildcard = Arc::unwrap_or_clone(found.into_iter().find(|entry| entry.is_for_all_namespaces())?);
    let EntryBody::ServiceIntentions(body) = &mut wildcard.body else { return None };
    body.dry_run_sources.clear();
    body.sources.retain(|source| source.peer.is_empty() && source.owner(tenancy).covers(tenancy));
    for source in &mut body.sources {
        (source.namespace, source.partition) = (Str::default(), Str::default());
    }
    if body.sources.is_empty() { None } else { Some(Arc::new(wildcard)) }
}
