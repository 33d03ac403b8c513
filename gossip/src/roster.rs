//! The member table, indexed by address for the failure detector and by name for the rest of the agent.
//!
//! Each name belongs to one address. A second live member with the same name is reported as a conflict, and gets the name when the holder
//! fails or leaves. A live holder also loses the name to a restart of itself (the same node ID), unless that is a clone
//! (`membership::clone`).
//!
//! A new name at a known address is a rename if the node ID matches. Otherwise another machine has reused the address.

use crate::{
    Evidence, MemberEvent, NameConflict, NodeId,
    identity::AddrKey,
    meta::Meta,
    ring::Ring,
    stamp::Stamp,
    table::{Keyed, Table},
};
use foca::Incarnation;
use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use types::{
    Str,
    member::{Member, MemberStatus},
};

/// Maximum tracked addresses. Further ones are rejected.
pub(crate) const NODES_MAX: usize = 65_536;
/// Maximum number of live members that are waiting for a name held by another member.
const CONFLICTS_MAX: usize = 8192;
/// When a new process appears at a member's address, the old member stays alive this long while we wait for the new one's name and tags.
const REUSED_ADDRESS_GRACE: Duration = Duration::from_secs(3);
/// Members that came up within this time of each other count as discovered together when a name conflict is resolved.
const DISCOVERY_WINDOW: Duration = Duration::from_millis(500);
/// How long a moved member's old address may still appear alive, until failure detection catches up.
const MOVED_MEMBER_GRACE: Duration = Duration::from_secs(15);

/// The failure detector's state for one member address.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) active: bool,
    /// The highest incarnation seen.
    pub(crate) incarnation: Incarnation,
    /// The member's name and tags, possibly from an earlier run.
    pub(crate) meta: Option<Meta>,
    /// The member left, gracefully or by force-leave.
    pub(crate) left: bool,
    /// Whether the member was forced to leave. A member record newer than `forced_version` overrides this.
    forced: bool,
    forced_version: u32,
    /// Whether this instance of the member is excluded because it belongs to another cluster.
    pub(crate) excluded: bool,
    /// Meaningful only while the member is failed.
    pub(crate) evidence: Evidence,
    /// When the member last went up or down.
    pub(crate) since: Stamp,
}

impl Keyed for Node {
    type Key = AddrKey;
    fn key(&self) -> AddrKey {
        self.id.key()
    }
}

impl Node {
    fn new(id: NodeId, left: bool, since: Duration) -> Self {
        Self {
            id,
            active: false,
            incarnation: 0,
            meta: None,
            left,
            forced: false,
            forced_version: 0,
            excluded: false,
            evidence: Evidence::Shared,
            since: Stamp::of(since),
        }
    }

    /// This member's contribution to the digest of the member list: a hash of its identity and the version of its tags.
    fn digest_term(&self) -> u64 {
        if !self.active {
            return 0;
        }
        let version = self.meta.as_ref().filter(|m| m.id == self.id).map_or(0, |m| m.version);
        let mut bytes = [0; 32];
        crate::wire::put_node(&mut &mut bytes[..], &self.id);
        crate::seal::fnv64(&[&bytes[..crate::wire::node_len(&self.id)], &version.to_be_bytes()])
    }

    fn status(&self) -> MemberStatus {
        let leaving = self.forced || self.meta.as_ref().is_some_and(|m| m.leaving && m.id == self.id);
        match (self.active, leaving || self.left) {
            (true, false) => MemberStatus::Alive,
            (true, true) => MemberStatus::Leaving,
            (false, true) => MemberStatus::Left,
            (false, false) => MemberStatus::Failed,
        }
    }
}

/// An entry in the member list that is reported to the agent.
#[derive(Clone, Debug)]
pub(crate) struct Record {
    /// The member's current generation counter. It is higher than the one in `meta` if the member has restarted since.
    bump: u64,
    pub(crate) status: MemberStatus,
    since: Stamp,
    meta: Meta,
    /// The value of the member table's change counter when this record last changed.
    version: u64,
}

impl Keyed for Record {
    type Key = Str;
    fn key(&self) -> Str {
        self.meta.name.clone()
    }
    fn compare(&self, name: &Str) -> Ordering {
        self.meta.name.cmp(name)
    }
}

impl Record {
    pub(crate) fn id(&self) -> NodeId {
        self.meta.id.with_bump(self.bump)
    }

    pub(crate) fn member(&self) -> Member {
        Member {
            name: self.meta.name.clone(),
            addr: self.meta.id.addr(),
            tags: self.meta.tags(),
            status: self.status,
        }
    }
}

/// An event or conflict for the core to report.
#[derive(Clone, Debug)]
pub(crate) enum Notification {
    Event(MemberEvent),
    Conflict(NameConflict),
}

/// All known members, including failed and left ones.
#[derive(Clone, Default)]
pub(crate) struct Roster {
    /// Members by address. The table's mark bit is set for live members.
    nodes: Table<Node>,
    names: Table<Record>,
    /// The number of records with each status.
    counts: [usize; 5],
    /// For each reused address, the previous member's name and when it was replaced. Kept until the new owner's record arrives.
    reused_addresses: BTreeMap<AddrKey, (Str, Duration)>,
    /// Lower bounds on the earliest time at which a member in the table failed (index 0) or left (index 1).
    oldest_gone: [Option<Duration>; 2],
    conflicts: BTreeSet<(Str, NodeId)>,
    /// Members that moved to a new address: the name, the previous identity and the time of the move.
    moved_runs: Vec<(Str, NodeId, Duration)>,
    own_name: Str,
    /// The current time, as last reported by the gossip state machine.
    pub(crate) clock: Duration,
    version: u64,
    /// The value of the member table's change counter when a record was last removed.
    removed: u64,
    digest: u64,
    pub(crate) notifications: Vec<Notification>,
    /// Suppresses join events. Only for simulations.
    pub(crate) hides_joins: bool,
}

impl Roster {
    pub(crate) fn new(own_name: Str) -> Self {
        Self { own_name, ..Self::default() }
    }

    /// For simulations: copies this member table so that it can replace `other`, another member's table. The copy shares memory with this
    /// table until they diverge.
    pub(crate) fn shared_with(&self, other: &Self) -> Self {
        Self { own_name: other.own_name.clone(), hides_joins: other.hides_joins, ..self.clone() }
    }

    /// A counter that increases with each externally visible change.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }
    /// An order-independent hash of the live identities and their record versions.
    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }
    pub(crate) fn node(&self, addr: &AddrKey) -> Option<&Node> {
        self.nodes.get(addr)
    }
    /// The node with exactly this identity, including its generation.
    pub(crate) fn run(&self, id: &NodeId) -> Option<&Node> {
        self.nodes.get(&id.key()).filter(|n| n.id == *id)
    }
    /// Whether the roster has this member, possibly under its identity from before or after a restart.
    pub(crate) fn knows(&self, id: &NodeId) -> bool {
        self.nodes.get(&id.key()).is_some_and(|n| n.id.same_member(id))
    }
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values()
    }
    pub(crate) fn records(&self) -> impl Iterator<Item = &Record> {
        self.names.values()
    }
    pub(crate) fn by_name(&self, name: &str) -> Option<&Record> {
        self.names.get(&Str::new(name))
    }
    pub(crate) fn count(&self, status: MemberStatus) -> usize {
        self.counts[status as usize]
    }
    /// The number of addresses whose member has failed or left.
    pub(crate) fn gone_count(&self) -> usize {
        self.nodes.len() - self.nodes.marked()
    }
    pub(crate) fn ring(&self) -> Ring<'_, Node> {
        Ring(&self.nodes)
    }

    /// Updates `members`, the member list as of change counter `since`. Only changed records are decoded. `changed` is called for each
    /// removed entry and each added entry.
    pub(crate) fn refresh(&self, members: &mut Vec<Member>, since: u64, mut changed: impl FnMut(&Member)) {
        let mut old = std::mem::replace(members, Vec::with_capacity(self.names.len())).into_iter().peekable();
        for record in self.names.values() {
            // If this record is unchanged and nothing was removed, reuse the old entry. This avoids comparing names, which costs a cache
            // miss per member.
            if record.version <= since && self.removed <= since {
                members.extend(old.next());
                continue;
            }
            let name = &record.meta.name;
            let is_outdated = |m: &Member| m.name < *name || m.name == *name && record.version > since;
            while let Some(outdated) = old.next_if(is_outdated) {
                changed(&outdated);
            }
            members.push(old.next_if(|m| m.name == *name).unwrap_or_else(|| {
                let current = record.member();
                changed(&current);
                current
            }));
        }
        old.for_each(|removed| changed(&removed));
    }

    fn put_record(&mut self, record: Record) {
        self.counts[record.status as usize] += 1;
        if let Some(old) = self.names.insert(record) {
            self.counts[old.status as usize] -= 1;
        }
    }

    fn reap_record(&mut self, name: &Str) -> Option<Record> {
        let record = self.names.remove(name)?;
        self.counts[record.status as usize] -= 1;
        self.notifications.push(Notification::Event(MemberEvent::Reap(record.member())));
        self.version += 1;
        self.removed = self.version;
        Some(record)
    }

    /// Applies `change` to the node at `addr`, then updates the member list's digest and the set of live members.
    fn change<R>(&mut self, addr: &AddrKey, change: impl FnOnce(&mut Node) -> R) -> Option<R> {
        let node = self.nodes.get_mut(addr)?;
        let before = node.digest_term();
        let result = change(node);
        self.digest = self.digest.wrapping_sub(before).wrapping_add(node.digest_term());
        let active = node.active;
        self.nodes.mark(addr, active);
        Some(result)
    }

    pub(crate) fn up(&mut self, id: NodeId, now: Duration) {
        self.clock = now;
        if self.nodes.len() < NODES_MAX && self.nodes.get(&id.key()).is_none() {
            self.nodes.insert(Node::new(id, false, now));
        }
        self.replace(id, now);
        self.change(&id.key(), |node| {
            if !node.active {
                (node.active, node.left, node.since) = (true, false, Stamp::of(now));
            }
        });
        self.update_record(&id.key());
    }

    /// Replaces the identity at the address of `new`, without changing its liveness.
    pub(crate) fn renamed(&mut self, new: NodeId, now: Duration) {
        self.clock = now;
        self.replace(new, now);
        self.update_record(&new.key());
    }

    fn replace(&mut self, new: NodeId, now: Duration) {
        if self.run(&new).is_some() {
            return;
        }
        let former = self.change(&new.key(), |node| {
            let former = node.meta.take_if(|_| !node.id.same_member(&new));
            node.id = new;
            node.incarnation = 0;
            (node.left, node.forced, node.excluded, node.evidence) = (false, false, false, Evidence::Shared);
            former
        });
        if let Some(meta) = former.flatten() {
            self.reused_addresses.insert(new.key(), (meta.name.clone(), now));
        }
    }

    /// Handles the previous member at a reused address. It is removed if the new member has the same node ID, and marked failed otherwise.
    fn resolve_former(&mut self, addr: &AddrKey) {
        let Some((name, _)) = self.reused_addresses.remove(addr) else { return };
        let Some(node) = self.nodes.get(addr) else { return };
        let id = node.meta.as_ref().map(Meta::node_id).unwrap_or_default();
        let Some(record) = self.names.get(&name).filter(|r| r.id().key() == *addr).cloned() else { return };
        if !id.is_empty() && record.meta.node_id() == id {
            self.reap_record(&name);
        } else if is_live(record.status) {
            self.version += 1;
            let failed = Record {
                status: MemberStatus::Failed,
                since: Stamp::of(self.clock),
                version: self.version,
                ..record
            };
            self.notifications.push(Notification::Event(MemberEvent::Failed(failed.member())));
            note_gone(&mut self.oldest_gone, false, failed.since.time());
            self.put_record(failed);
        } else {
            return;
        }
        self.release_name(&name);
    }

    /// Reassigns a name that has become free to one of the members that lost a conflict over it.
    fn release_name(&mut self, name: &Str) {
        let claimants: Vec<AddrKey> =
            self.conflicts.iter().filter(|(n, _)| n == name).map(|(_, id)| id.key()).collect();
        if !claimants.is_empty() {
            self.conflicts.retain(|(n, _)| n != name);
        }
        for claimant in claimants {
            self.update_record(&claimant);
        }
    }

    /// Gives the node name `name` back to the member that lost it to a clone.
    fn return_name(&mut self, name: &Str) {
        let moved_runs: Vec<_> = self.moved_runs.extract_if(.., |past| past.0 == *name).collect();
        for (_, id, _) in moved_runs {
            self.update_record(&id.key());
        }
        self.release_name(name);
    }

    /// Finds an older process that is still alive and has the same node name and node ID as `own`.
    pub(crate) fn predecessor(&self, own: &Meta) -> Option<NodeId> {
        let node_id = Some(own.node_id()).filter(|id| !id.is_empty())?;
        let claimants = self.conflicts.iter().filter(|(name, _)| *name == own.name);
        let earlier = claimants.filter_map(|(_, id)| self.nodes.get(&id.key())).find(|node| {
            node.status() == MemberStatus::Alive
                && (node.id.bump(), node.id.key()) < (own.id.bump(), own.id.key())
                && node.meta.as_ref().is_some_and(|meta| meta.name == own.name && meta.node_id() == node_id)
        });
        earlier.map(|node| node.id)
    }

    /// Marks `id` as down, and returns whether it was alive.
    pub(crate) fn down(&mut self, id: &NodeId, now: Duration) -> bool {
        if !self.run(id).is_some_and(|n| n.active) {
            return false;
        }
        self.change(&id.key(), |node| {
            node.left = node.status() == MemberStatus::Leaving;
            (node.active, node.since) = (false, Stamp::of(now));
        });
        self.update_record(&id.key());
        true
    }

    /// Excludes a member that belongs to another cluster, and returns whether it was alive. It is marked as failed, or as left if its name
    /// is unknown.
    pub(crate) fn exclude(&mut self, id: &NodeId, now: Duration) -> bool {
        let was_alive = self.down(id, now);
        if let Some(node) = self.nodes.get_mut(&id.key()).filter(|n| n.id == *id) {
            node.excluded = true;
            if node.meta.is_none() {
                self.mark_left(id);
            }
        }
        was_alive
    }

    /// Adds a previously unknown member that a peer reports as failed or left.
    pub(crate) fn gone(&mut self, id: NodeId, left: bool, since: Duration) {
        if self.nodes.len() < NODES_MAX && self.nodes.get(&id.key()).is_none() {
            self.nodes.insert(Node::new(id, left, since));
            self.update_record(&id.key());
        }
    }

    pub(crate) fn set_evidence(&mut self, id: &NodeId, evidence: Evidence) {
        // Tables can share memory, which a mutable borrow ends.
        if self.run(id).is_some_and(|n| !n.active && n.evidence != evidence)
            && let Some(node) = self.nodes.get_mut(&id.key())
        {
            node.evidence = evidence;
        }
    }

    /// Records that another member lists `id` as failed too.
    pub(crate) fn corroborate(&mut self, id: &NodeId) {
        if self.run(id).is_some_and(|n| n.evidence == Evidence::Own) {
            self.set_evidence(id, Evidence::Reported);
        }
    }

    pub(crate) fn mark_left(&mut self, id: &NodeId) {
        if self.run(id).is_some_and(|n| !n.active && !n.left)
            && let Some(node) = self.nodes.get_mut(&id.key())
        {
            node.left = true;
            self.update_record(&id.key());
        }
    }

    pub(crate) fn observe_incarnation(&mut self, id: &NodeId, incarnation: Incarnation) {
        if incarnation > 0
            && let Some(node) = self.nodes.get_mut(&id.key()).filter(|n| n.id == *id)
        {
            node.incarnation = node.incarnation.max(incarnation);
        }
    }

    /// Whether exactly this encoded record is known, which saves decoding it.
    pub(crate) fn holds(&self, record: &[u8]) -> bool {
        let node = crate::wire::Reader::new(record).node().ok().and_then(|id| self.run(&id));
        node.and_then(|n| n.meta.as_ref()).is_some_and(|meta| meta.encoded() == record)
    }

    /// Stores a member record if it is newer than the known record. Returns whether it was stored.
    pub(crate) fn learn(&mut self, meta: Meta) -> bool {
        let addr = meta.id.key();
        let Some(node) = self.nodes.get_mut(&addr) else { return false };
        if meta.id != node.id || node.meta.as_ref().is_some_and(|old| !meta.newer_than(old)) {
            return false;
        }
        node.forced &= meta.version <= node.forced_version;
        if meta.leaving && !node.active {
            node.left = true;
        }
        let renamed = node.meta.as_ref().filter(|old| old.name != meta.name).map(|old| old.name.clone());
        self.change(&addr, |node| node.meta = Some(meta));
        if let Some(old) = renamed
            && self.names.get(&old).is_some_and(|r| r.id().key() == addr)
        {
            self.reap_record(&old);
        }
        self.update_record(&addr);
        self.resolve_former(&addr);
        true
    }

    /// Whether the record of `id` still needs to be fetched.
    pub(crate) fn wants(&self, id: &NodeId) -> bool {
        self.run(id).is_some_and(|n| n.meta.as_ref().is_none_or(|m| m.id != n.id))
    }

    /// Applies a force-leave to `target`, and returns whether it changed anything.
    pub(crate) fn force(&mut self, target: &NodeId, version: u32) -> bool {
        let Some(node) = self.nodes.get_mut(&target.key()).filter(|n| n.id == *target) else { return false };
        if node.forced || node.left || node.meta.as_ref().is_some_and(|m| m.version > version) {
            return false;
        }
        if node.active {
            (node.forced, node.forced_version) = (true, version);
        } else {
            node.left = true;
        }
        self.update_record(&target.key());
        true
    }

    /// Removes a failed or left member, and returns its identity.
    pub(crate) fn forget(&mut self, name: &Str) -> Option<NodeId> {
        let record = self.names.get(name)?;
        if !matches!(record.status, MemberStatus::Left | MemberStatus::Failed) {
            return None;
        }
        let record = self.reap_record(name)?;
        if self.nodes.get(&record.id().key()).is_some_and(|n| n.id == record.id() && !n.active) {
            self.nodes.remove(&record.id().key());
        }
        Some(record.id())
    }

    /// The earliest time at which [`Self::reap`] may find an entry to remove.
    pub(crate) fn reap_deadline(&self, failed_after: Duration, left_after: Duration) -> Option<Duration> {
        if !self.reused_addresses.is_empty() || !self.moved_runs.is_empty() {
            return Some(Duration::ZERO);
        }
        let timeouts = self.oldest_gone.iter().zip([failed_after, left_after]);
        timeouts.filter_map(|(since, after)| since.map(|since| since.saturating_add(after))).min()
    }

    /// Removes failed and left members whose timeout has expired.
    pub(crate) fn reap(&mut self, now: Duration, failed_after: Duration, left_after: Duration) {
        self.clock = now;
        self.expire_grace_periods(now);
        let mut oldest = [None; 2];
        let mut due = |since: Duration, left: bool| {
            let due = now.saturating_sub(since) >= if left { left_after } else { failed_after };
            if !due {
                note_gone(&mut oldest, left, since);
            }
            due
        };
        let records = self
            .records()
            .filter(|r| !is_live(r.status) && due(r.since.time(), r.status == MemberStatus::Left));
        for name in records.map(|r| r.meta.name.clone()).collect::<Vec<_>>() {
            self.forget(&name);
        }
        // Also reap dead entries in the by-address table that have no entry in the by-name table. Either the member's name never arrived,
        // or the member has moved to a new address.
        let nodes = self.nodes().filter(|n| !n.active && due(n.since.time(), n.left));
        for addr in nodes.map(|n| n.id.key()).collect::<Vec<_>>() {
            self.nodes.remove(&addr);
        }
        self.oldest_gone = oldest;
    }

    /// Expires the grace periods of reused addresses and of moved members' old addresses.
    fn expire_grace_periods(&mut self, now: Duration) {
        let expired = |since: Duration, limit: Duration| now.saturating_sub(since) >= limit;
        let unknown =
            self.reused_addresses.iter().filter(|(_, (_, since))| expired(*since, REUSED_ADDRESS_GRACE));
        for addr in unknown.map(|(addr, _)| *addr).collect::<Vec<_>>() {
            self.resolve_former(&addr);
        }
        let (old, moved_runs): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.moved_runs).into_iter().partition(|p| expired(p.2, MOVED_MEMBER_GRACE));
        self.moved_runs = moved_runs;
        for (_, id, _) in old {
            // If the member's old address is still alive after the grace period, the member did not move: two processes claim the same
            // name.
            if self.run(&id).is_some_and(|n| n.active) {
                self.update_record(&id.key());
            }
        }
    }

    /// Updates the by-name record from the node at `addr`, resolving name conflicts and emitting events.
    fn update_record(&mut self, addr: &AddrKey) {
        let Some(node) = self.nodes.get(addr) else { return };
        if !node.active {
            note_gone(&mut self.oldest_gone, node.left, node.since.time());
        }
        let Some(meta) = node.meta.clone() else { return };
        let (id, status, since) = (node.id, node.status(), node.since);
        let before = match self.names.get(&meta.name) {
            None => None,
            Some(record) if record.id().key() == *addr => Some((record.status, record.meta.clone(), false)),
            Some(record) => {
                if !is_live(status) {
                    return;
                }
                let node_id = meta.node_id();
                let same_node = !node_id.is_empty() && record.meta.node_id() == node_id;
                let rank = |meta: &Meta, id: NodeId| (!meta.is_clone(), id.bump());
                let is_other = meta.name != self.own_name;
                let moved = same_node && is_other && rank(&meta, id) > rank(&record.meta, record.id());
                // If both conflicting members were discovered at about the same time, as after our restart, their order of arrival means
                // nothing. Give the name to the older process, as the rest of the pool has done.
                let is_older = since.time().abs_diff(record.since.time()) < DISCOVERY_WINDOW
                    && id.bump() < record.id().bump()
                    && is_other;
                if is_live(record.status) && !moved {
                    let (holder, waiting) = if is_older { (id, record.id()) } else { (record.id(), id) };
                    let conflict = NameConflict {
                        name: meta.name.clone(),
                        holder: holder.addr(),
                        other: waiting.addr(),
                        ours: meta.name == self.own_name,
                    };
                    if self.conflicts.len() < CONFLICTS_MAX
                        && self.conflicts.insert((meta.name.clone(), waiting))
                    {
                        self.notifications.push(Notification::Conflict(conflict));
                    }
                    if !is_older {
                        return;
                    }
                } else if is_live(record.status) && self.moved_runs.len() < CONFLICTS_MAX {
                    self.moved_runs.push((meta.name.clone(), record.id(), self.clock));
                }
                Some((record.status, record.meta.clone(), true))
            }
        };
        let record = Record { bump: id.bump(), status, since, meta, version: self.version + 1 };
        let (changed, event) = match before {
            None => (true, event_of(None, status).filter(|_| !(self.hides_joins && is_live(status)))),
            Some((was, old, moved)) => {
                let content = moved || !old.same_content(&record.meta);
                let event = if was != status {
                    event_of(Some(was), status).or(content.then_some(MemberEvent::Update as EventConstructor))
                } else {
                    (content && is_live(status)).then_some(MemberEvent::Update as EventConstructor)
                };
                (content || was != status, event)
            }
        };
        if let Some(make) = event {
            self.notifications.push(Notification::Event(make(record.member())));
        }
        let name = record.meta.name.clone();
        let is_contested = !(self.moved_runs.is_empty() && self.conflicts.is_empty());
        let yields = changed && is_contested && name != self.own_name && record.meta.is_clone();
        self.put_record(record);
        if changed {
            self.version += 1;
        }
        if !is_live(status) {
            self.release_name(&name);
        } else if yields {
            self.return_name(&name);
        }
    }
}

fn note_gone(oldest: &mut [Option<Duration>; 2], left: bool, since: Duration) {
    let oldest = &mut oldest[usize::from(left)];
    *oldest = Some(oldest.map_or(since, |oldest| oldest.min(since)));
}

fn is_live(status: MemberStatus) -> bool {
    matches!(status, MemberStatus::Alive | MemberStatus::Leaving)
}

type EventConstructor = fn(Member) -> MemberEvent;

fn event_of(was: Option<MemberStatus>, is: MemberStatus) -> Option<EventConstructor> {
    use MemberStatus::{Alive, Failed, Leaving, Left};
    match (was, is) {
        (Some(Leaving), Alive) | (Some(Alive), Leaving) => None,
        (_, Alive | Leaving) => Some(MemberEvent::Join),
        (_, Left) => Some(MemberEvent::Leave),
        (_, Failed) => Some(MemberEvent::Failed),
        _ => None,
    }
}
