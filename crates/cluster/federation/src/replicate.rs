//! Computes the writes that bring a secondary datacenter in sync with the primary, without I/O.

use serde::Serialize;
use std::{collections::BTreeMap, sync::Arc};
use types::{
    Tenancy,
    acl::AclQuery,
    command::Command,
    entry::{ConfigEntry, EntryKey, EntryKind},
    query::{Query, QueryResult},
    record::{CheckServiceNode, FederationState, RaftIndex},
    validate::limits::ENTRY_CHANGES_BYTES_MAX,
};

/// Maximum rows per command, to bound the size of log entries.
const ROWS_MAX: usize = 128;
/// Soft size limit of a command, in bytes. The last row may exceed it.
pub(crate) const ENTRY_BYTES: usize = 512 << 10;

/// A kind of replicated data.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    /// Configuration entries.
    ConfigEntries,
    /// Mesh gateways of the datacenters.
    FederationStates,
    /// Policies, roles and global tokens.
    Acl,
    /// Partitions and namespaces.
    Tenancies,
    /// All replicated KV prefixes together.
    Keys,
}

impl Kind {
    /// The kinds that every secondary datacenter replicates.
    pub const GLOBAL: [Self; 4] = [Self::ConfigEntries, Self::FederationStates, Self::Acl, Self::Tenancies];

    /// Returns the name used in metrics and responses.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ConfigEntries => "config-entries",
            Self::FederationStates => "federation-state",
            Self::Acl => "acl",
            Self::Tenancies => "namespaces",
            Self::Keys => "kv",
        }
    }

    /// Returns the blocking query that detects changes to this kind of data. For most kinds it reads the primary's rows, and for ACLs only
    /// their digests. For `Keys`, it lists the KV prefixes that this datacenter replicates.
    pub fn query(self) -> Query {
        match self {
            Self::ConfigEntries => Query::AllConfigEntries,
            Self::FederationStates => Query::FederationStates,
            Self::Acl => Query::Acl(AclQuery::ReplicaSummary { known: BTreeMap::new() }),
            Self::Tenancies => Query::Tenancies,
            Self::Keys => Query::KvReplicas(None),
        }
    }

    /// Returns the commands that make `local` equal to `remote`, for config entries and federation states. Returns `None` for other kinds,
    /// which have their own replicators, and for results of the wrong type.
    pub fn plan(self, local: &QueryResult, remote: &QueryResult) -> Option<Vec<Command>> {
        match (self, local, remote) {
            (Self::ConfigEntries, QueryResult::ConfigEntries(local), QueryResult::ConfigEntries(remote)) => {
                Some(entries(local, remote))
            }
            (
                Self::FederationStates,
                QueryResult::FederationStates(local),
                QueryResult::FederationStates(remote),
            ) => Some(states(local, remote)),
            _ => None,
        }
    }
}

fn is_shared(entry: &ConfigEntry) -> bool {
    entry.kind().is_shared()
}

fn entries(local: &[Arc<ConfigEntry>], remote: &[Arc<ConfigEntry>]) -> Vec<Command> {
    let place = |e: &Arc<ConfigEntry>| (e.tenancy.clone(), e.key());
    let theirs: BTreeMap<_, _> = remote.iter().filter(|e| is_shared(e)).map(|e| (place(e), e)).collect();
    let ours: BTreeMap<_, _> = local.iter().filter(|e| is_shared(e)).map(|e| (place(e), e)).collect();
    let set: Vec<ConfigEntry> = theirs
        .iter()
        .filter(|(place, e)| ours.get(*place).is_none_or(|o| !o.has_same_content(e)))
        .map(|(_, e)| ConfigEntry::clone(e))
        .collect();
    let delete: Vec<_> = ours.keys().filter(|place| !theirs.contains_key(*place)).cloned().collect();
    // An older release stored the `*/*` intentions as a stand-in entry in each namespace. Update or delete the stand-ins only after `*/*`
    // itself is stored, because the leader rejects `*/*` while an older server is present.
    let (wildcards, set): (Vec<_>, Vec<_>) = set.into_iter().partition(ConfigEntry::is_for_all_namespaces);
    let stands_in = |place: &(Tenancy, EntryKey)| {
        wildcards.iter().any(|wildcard| wildcard.tenancy.covers(&place.0) && wildcard.key() == place.1)
            && ours.get(place).is_some_and(|entry| entry.is_restricted())
    };
    let (set_last, set): (Vec<_>, Vec<_>) =
        set.into_iter().partition(|e| stands_in(&(e.tenancy.clone(), e.key())));
    let (delete_last, delete) = delete.into_iter().partition(stands_in);
    // Replicate `control-plane-request-limit` entries in separate commands. They may be rejected during an upgrade, and must not block
    // other entries.
    let (limits, set): (_, Vec<_>) = set.into_iter().partition(|e| e.kind() == EntryKind::RequestLimit);
    let (newer_kinds, set): (_, Vec<_>) =
        set.into_iter().partition(|e| e.kind().format() > types::format::FIRST);
    let (gateways, set) = set.into_iter().partition(|e| e.enforcing_format().is_some());
    let command = |set, delete| Command::ReplicateConfigEntries { set, delete };
    let mut commands = batches(set, delete, command);
    commands.extend(batches(limits, Vec::new(), command));
    commands.extend(batches([wildcards, set_last].concat(), delete_last, command));
    commands.extend(batches(gateways, Vec::new(), command));
    commands.extend(batches(newer_kinds, Vec::new(), command));
    commands
}

/// Joins the commands that replicate config entries, so that proxies see no part of what the primary wrote at once. `None` if there is
/// nothing to join, or too much.
pub(crate) fn joined(commands: &[Command]) -> Option<Command> {
    let (mut all_set, mut all_delete) = (Vec::new(), Vec::new());
    // Twice the limit of one write, because this datacenter may have missed others.
    let fits =
        commands.len() > 1 && commands.iter().map(encoded_size).sum::<usize>() <= 2 * ENTRY_CHANGES_BYTES_MAX;
    for command in fits.then_some(commands)? {
        let Command::ReplicateConfigEntries { set, delete } = command else { return None };
        all_set.extend_from_slice(set);
        all_delete.extend_from_slice(delete);
    }
    Some(Command::ReplicateConfigEntries { set: all_set, delete: all_delete })
}

fn states(local: &[Arc<FederationState>], remote: &[Arc<FederationState>]) -> Vec<Command> {
    let theirs: BTreeMap<_, _> = remote.iter().map(|s| (s.key(), s)).collect();
    let ours: BTreeMap<_, _> = local.iter().map(|s| (s.key(), s)).collect();
    let set: Vec<FederationState> = theirs
        .iter()
        .filter(|(key, s)| {
            ours.get(*key).is_none_or(|o| {
                o.primary_modify_index != s.primary_modify_index || o.mesh_gateways != s.mesh_gateways
            })
        })
        .map(|(_, s)| FederationState::clone(s))
        .collect();
    let delete: Vec<_> = ours
        .iter()
        .filter(|(key, _)| !theirs.contains_key(*key))
        .map(|(_, s)| s.datacenter.clone())
        .collect();
    batches(set, delete, |set, delete| Command::ReplicateFederationStates { set, delete })
}

/// Packs rows into commands of bounded size.
pub(crate) fn batches<S: Serialize, D>(
    set: Vec<S>,
    delete: Vec<D>,
    command: impl Fn(Vec<S>, Vec<D>) -> Command,
) -> Vec<Command> {
    let (mut set, mut delete) = (set.into_iter(), delete.into_iter());
    let mut commands = Vec::new();
    loop {
        let (mut some, mut bytes) = (Vec::new(), 0);
        while some.len() < ROWS_MAX
            && bytes < ENTRY_BYTES
            && let Some(row) = set.next()
        {
            bytes += encoded_size(&row);
            some.push(row);
        }
        let room = if set.len() == 0 { ROWS_MAX - some.len() } else { 0 };
        let gone: Vec<D> = delete.by_ref().take(room).collect();
        if some.is_empty() && gone.is_empty() {
            return commands;
        }
        commands.push(command(some, gone));
    }
}

pub(crate) fn encoded_size(value: &impl Serialize) -> usize {
    types::codec::encode(value).map_or(0, |bytes| bytes.len())
}

/// Returns the gateways as they are published, without Raft indexes, which are local to a datacenter.
pub fn published(rows: &[CheckServiceNode]) -> Vec<CheckServiceNode> {
    let mut rows: Vec<CheckServiceNode> = rows.to_vec();
    for row in &mut rows {
        Arc::make_mut(&mut row.node).index = RaftIndex::default();
        Arc::make_mut(&mut row.service).index = RaftIndex::default();
        for check in &mut row.checks {
            Arc::make_mut(check).index = RaftIndex::default();
        }
    }
    rows
}

/// Whether two gateway lists are equivalent. Check output is ignored, because it is not worth a write in every datacenter.
pub(crate) fn same_instances(a: &[CheckServiceNode], b: &[CheckServiceNode]) -> bool {
    let same_checks = |a: &CheckServiceNode, b: &CheckServiceNode| {
        a.checks.len() == b.checks.len()
            && a.checks
                .iter()
                .zip(&b.checks)
                .all(|(a, b)| (&a.check_id, &a.status, &a.name) == (&b.check_id, &b.status, &b.name))
    };
    a.len() == b.len()
        && a.iter().zip(b).all(|(a, b)| a.node == b.node && a.service == b.service && same_checks(a, b))
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::{Str, record::HealthCheck};

    fn entry(kind: EntryKind, name: &str) -> ConfigEntry {
        ConfigEntry::new(kind, name)
    }

    #[test]
    fn only_what_differs_is_written_and_exports_stay_at_home() {
        let of =
            |list: &[ConfigEntry]| QueryResult::ConfigEntries(list.iter().cloned().map(Arc::new).collect());
        let same = entry(EntryKind::ServiceDefaults, "same");
        let mut moved = same.clone();
        moved.index.modify = 99;
        let mut changed = entry(EntryKind::ServiceDefaults, "changed");
        let old = changed.clone();
        changed.meta = [(Str::new("k"), Str::new("v"))].into();
        let local = of(&[
            moved,
            old,
            entry(EntryKind::ServiceDefaults, "gone"),
            entry(EntryKind::ExportedServices, "default"),
        ]);
        let remote = of(&[same, changed.clone(), entry(EntryKind::ExportedServices, "other")]);
        let plan = Kind::ConfigEntries.plan(&local, &remote).unwrap();
        let gone = entry(EntryKind::ServiceDefaults, "gone");
        let want = Command::ReplicateConfigEntries {
            set: vec![changed],
            delete: vec![(gone.tenancy.clone(), gone.key())],
        };
        assert_eq!(plan, [want]);
        assert!(Kind::ConfigEntries.plan(&remote, &remote).unwrap().is_empty());
        assert!(Kind::FederationStates.plan(&local, &remote).is_none());
    }

    #[test]
    fn request_limits_are_replicated_after_what_older_servers_accept() {
        let entries = [entry(EntryKind::RequestLimit, "global"), entry(EntryKind::ServiceDefaults, "web")];
        let plan = super::entries(&[], &entries.map(Arc::new));
        assert_eq!(plan.iter().map(|command| command.facts().format).collect::<Vec<_>>(), [1, 3]);
    }

    #[test]
    fn a_gateway_with_a_mixed_port_is_replicated_after_what_older_servers_accept() {
        let mut gateway = entry(EntryKind::ApiGateway, "edge");
        let types::entry::EntryBody::ApiGateway(body) = &mut gateway.body else { panic!() };
        body.listeners = vec![Default::default(); 2];
        body.listeners[1].hostname = "a.test".into();
        let plan = entries(&[], &[gateway, entry(EntryKind::ServiceDefaults, "web")].map(Arc::new));
        assert_eq!(plan.iter().map(|command| command.facts().format).collect::<Vec<_>>(), [1, 5]);
    }

    #[test]
    fn inlined_intentions_stay_until_the_wildcard_entry_is_accepted() {
        let wildcard =
            ConfigEntry { tenancy: Tenancy::new("", "*"), ..entry(EntryKind::ServiceIntentions, "*") };
        let remote = [wildcard, entry(EntryKind::ServiceDefaults, "web")].map(Arc::new);
        let mut local = remote[..1].to_vec();
        types::entry::inline_all_namespaces(&mut local, |_| vec![Tenancy::default()]);
        let shown = |command: &Command| {
            let Command::ReplicateConfigEntries { set, delete } = command else { panic!("{command:?}") };
            (command.facts().format, set.len(), delete.len())
        };
        assert_eq!(entries(&local, &remote).iter().map(shown).collect::<Vec<_>>(), [(1, 1, 0), (4, 1, 1)]);
    }

    #[test]
    fn a_large_difference_is_cut() {
        let of = |n: usize| {
            let list = (0..n).map(|i| Arc::new(entry(EntryKind::ServiceDefaults, &format!("s{i}"))));
            QueryResult::ConfigEntries(list.collect())
        };
        let sizes: Vec<_> = Kind::ConfigEntries
            .plan(&of(0), &of(300))
            .unwrap()
            .iter()
            .map(|c| match c {
                Command::ReplicateConfigEntries { set, delete } => (set.len(), delete.len()),
                other => panic!("{other:?}"),
            })
            .collect();
        assert_eq!(sizes, [(128, 0), (128, 0), (44, 0)]);
        let deletions = Kind::ConfigEntries.plan(&of(300), &of(0)).unwrap();
        assert_eq!(deletions.len(), 3);
        assert!(
            matches!(joined(&deletions), Some(Command::ReplicateConfigEntries { delete, .. }) if delete.len() == 300)
        );
    }

    #[test]
    fn states_follow_the_primarys_index() {
        let state = |dc: &str, at| {
            Arc::new(FederationState {
                datacenter: dc.into(),
                primary_modify_index: at,
                index: RaftIndex { create: 1, modify: at + 40 },
                ..FederationState::default()
            })
        };
        let local = QueryResult::FederationStates(vec![state("dc1", 5), state("dc2", 6), state("dc4", 9)]);
        let remote = QueryResult::FederationStates(vec![state("DC1", 5), state("dc2", 7), state("dc3", 8)]);
        let plan = Kind::FederationStates.plan(&local, &remote).unwrap();
        let Command::ReplicateFederationStates { set, delete } = &plan[0] else { panic!("{plan:?}") };
        assert_eq!(set.iter().map(|s| s.datacenter.as_str()).collect::<Vec<_>>(), ["dc2", "dc3"]);
        assert_eq!(delete, &["dc4".into()]);
    }

    #[test]
    fn check_output_is_not_a_change() {
        let row = |output: &str, status: &str, modify| {
            let check =
                HealthCheck { output: output.into(), status: status.into(), ..HealthCheck::default() };
            let mut row = CheckServiceNode {
                node: Arc::default(),
                service: Arc::default(),
                checks: vec![Arc::new(check)],
            };
            Arc::make_mut(&mut row.node).index.modify = modify;
            published(&[row])
        };
        assert!(same_instances(&row("a", "passing", 3), &row("b", "passing", 4)));
        assert!(!same_instances(&row("a", "passing", 3), &row("a", "critical", 3)));
        assert!(!same_instances(&row("a", "passing", 3), &[]));
    }
}
