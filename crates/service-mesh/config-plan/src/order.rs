//! Orders config entry writes and deletions so that the servers accept each one.

use crate::{
    cluster::{Cluster, Permissions},
    diff, pause,
    report::{Action, Change},
};
use catalog::Draft;
use entries::lint::label;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use types::{
    Str, Tenancy,
    command::EntryChange,
    entry::{ConfigEntry, EntryBody, EntryKey, EntryKind},
    names::{ANY, fold},
};

/// Maximum attempts to apply a change that keeps being rejected. This bounds the length of a dependency chain between entries.
const PASSES_MAX: usize = 64;

/// A proposed write or deletion of a config entry.
pub struct Proposal {
    /// The entry, already normalized and validated. For a deletion, only the kind, name and tenancy are used.
    pub entry: Arc<ConfigEntry>,
    /// Whether to delete the entry.
    pub is_deletion: bool,
}

/// The preferred order in which to write config entries.
/// Intentions precede routing entries, so that no request is routed to a service that still denies it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Foundation,
    Protocol,
    Intention,
    WildcardIntention,
    /// A `service-intentions` entry that loses a source.
    /// It is written after the wildcard intentions, because the removed caller falls back to them.
    ShrunkIntention,
    Resolver,
    Splitter,
    Router,
    Exposure,
    Deletion,
}

impl Proposal {
    fn stage(&self, stored: Option<&ConfigEntry>) -> Stage {
        match self.entry.kind() {
            _ if self.is_deletion => Stage::Deletion,
            EntryKind::ProxyDefaults | EntryKind::ServiceDefaults => Stage::Protocol,
            EntryKind::ServiceIntentions if self.entry.name == ANY => Stage::WildcardIntention,
            EntryKind::ServiceIntentions
                if stored.is_some_and(|old| !sources(old).is_subset(&sources(&self.entry))) =>
            {
                Stage::ShrunkIntention
            }
            EntryKind::ServiceIntentions => Stage::Intention,
            EntryKind::ServiceResolver => Stage::Resolver,
            EntryKind::ServiceSplitter => Stage::Splitter,
            EntryKind::ServiceRouter | EntryKind::ApiGateway => Stage::Router,
            EntryKind::HttpRoute
            | EntryKind::TcpRoute
            | EntryKind::IngressGateway
            | EntryKind::TerminatingGateway
            | EntryKind::ExportedServices
            | EntryKind::BoundApiGateway
            | EntryKind::RequestLimit
            | EntryKind::RateLimit
            | EntryKind::ProductUsage => Stage::Exposure,
            EntryKind::Mesh
            | EntryKind::SamenessGroup
            | EntryKind::JwtProvider
            | EntryKind::InlineCertificate
            | EntryKind::FileSystemCertificate => Stage::Foundation,
        }
    }

    fn change(&self, position: usize, stored: Option<&ConfigEntry>, writable: bool) -> Change {
        let [before, after] = [stored, (!self.is_deletion).then_some(&*self.entry)].map(diff::content);
        let action = match stored {
            _ if before == after => Action::None,
            None => Action::Create,
            Some(_) if self.is_deletion => Action::Delete,
            Some(_) => Action::Update,
        };
        let (modify_index, fields) =
            (stored.map_or(0, |old| old.index.modify), diff::fields(&before, &after));
        Change {
            entry: label(&self.entry),
            position,
            action,
            modify_index,
            fields,
            error: String::new(),
            needs_one_write: false,
            writable,
        }
    }

    /// The change to submit, with the expected modify index.
    pub fn to_change(&self, cas: Option<u64>) -> EntryChange {
        let entry = &*self.entry;
        match self.is_deletion {
            true => EntryChange::Delete {
                tenancy: entry.tenancy.clone(),
                kind: entry.kind(),
                name: entry.name.clone(),
                cas,
            },
            false => EntryChange::Set { entry: entry.clone(), cas },
        }
    }

    fn apply_to(&self, entries: &mut BTreeMap<(Tenancy, EntryKey), Arc<ConfigEntry>>) {
        match self.is_deletion {
            true => entries.remove(&key(&self.entry)),
            false => entries.insert(key(&self.entry), self.entry.clone()),
        };
    }

    fn check_owner(&self, cluster: &Cluster) -> Result<(), Str> {
        let tenancy = &self.entry.tenancy;
        if !cluster.is_filtered && tenancy.namespace() != ANY && !cluster.namespaces.contains(tenancy) {
            return Err(format!(
                "partition {:?} has no namespace {:?}",
                tenancy.partition(),
                tenancy.namespace()
            )
            .into());
        }
        Ok(())
    }

    fn try_on(&self, draft: &mut Draft, cluster: &Cluster) -> Result<(), Str> {
        self.check_owner(cluster)?;
        if self.is_deletion { draft.delete(&self.entry) } else { draft.set(&self.entry) }
    }
}

fn key(entry: &ConfigEntry) -> (Tenancy, EntryKey) {
    (entry.tenancy.clone(), entry.key())
}

fn sources(entry: &ConfigEntry) -> BTreeSet<[Str; 5]> {
    let EntryBody::ServiceIntentions(body) = &entry.body else { return BTreeSet::new() };
    let parts =
        body.sources.iter().map(|s| [&s.peer, &s.sameness_group, &s.partition, &s.namespace, &s.name]);
    parts.map(|parts| parts.map(|part| fold(part))).collect()
}

/// Returns the ordered changes, and the entries that result from applying the accepted changes.
pub(crate) async fn apply(
    cluster: &Cluster,
    proposals: &[Proposal],
    permissions: &dyn Permissions,
) -> (Vec<Change>, Vec<Arc<ConfigEntry>>) {
    let mut entries: BTreeMap<_, _> =
        cluster.entries.iter().map(|entry| (key(entry), entry.clone())).collect();
    let stored = |proposal: &Proposal| entries.get(&key(&proposal.entry)).map(Arc::as_ref);
    let mut pending = Vec::new();
    for (position, one) in proposals.iter().enumerate() {
        pause().await;
        pending.push((one, one.change(position, stored(one), permissions.may_write(&one.entry))));
    }
    pending.sort_by_cached_key(|(one, _)| one.stage(stored(one)));

    let (mut draft, mut changes) = (Draft::new(&cluster.entries), Vec::new());
    for _ in 0..PASSES_MAX {
        let accepted = changes.len();
        for (proposal, change) in std::mem::take(&mut pending) {
            pause().await;
            if let Err(error) = proposal.try_on(&mut draft, cluster) {
                pending.push((proposal, Change { error: error.into(), ..change }));
                continue;
            }
            proposal.apply_to(&mut entries);
            changes.push(Change { error: String::new(), ..change });
        }
        if changes.len() == accepted {
            break;
        }
    }
    let rest: Vec<_> = pending.iter().map(|(proposal, _)| proposal.to_change(None)).collect();
    let needs_one_write = pending.iter().all(|(proposal, _)| proposal.check_owner(cluster).is_ok())
        && draft.check_together(&rest).is_ok();
    for (proposal, change) in pending {
        if needs_one_write {
            proposal.apply_to(&mut entries);
            changes.push(Change { error: String::new(), needs_one_write, ..change });
        } else {
            changes.push(change);
        }
    }
    (changes, entries.into_values().collect())
}
