//! Intentions for all namespaces, in the form that agents before format 4 enforce.

use catalog::Store;
use std::sync::Arc;
use types::{
    Tenancy,
    entry::{ConfigEntry, inline_all_namespaces},
    format::TAGGED,
    query::{IntentionsAbout, Query},
};

/// The namespaces whose `*` entry gets the sources of `*/*`.
pub(super) enum Inlining {
    /// That of a proxy or an authorization.
    Into(Tenancy),
    /// All of them, for the replication to a secondary datacenter.
    Everywhere,
}

impl Inlining {
    /// `None` if an agent of this format gets the result as it is.
    pub(super) fn of(query: &Query, format: u8) -> Option<Self> {
        if format >= TAGGED {
            return None;
        }
        if let Query::Intentions { tenancy, about, .. } = query {
            return (*about != IntentionsAbout::Any).then(|| Self::Into(tenancy.clone()));
        }
        matches!(query, Query::AllConfigEntries).then_some(Self::Everywhere)
    }

    pub(super) fn apply(&self, store: &Store, entries: &mut Vec<Arc<ConfigEntry>>) {
        inline_all_namespaces(entries, |partition| match self {
            Self::Into(tenancy) => {
                (tenancy.partition() == partition).then(|| tenancy.clone()).into_iter().collect()
            }
            Self::Everywhere => store.namespaces_of(partition),
        });
    }
}
