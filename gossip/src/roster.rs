//! Who is who: the members by address for the failure detector, and by name for the rest of the agent.
//!
//! A name is held by one address; another living member that claims it is a conflict, reported once, and gets
//! the name when the holder is gone. A holder that is gone gives the name up at once: that is the rejoin of a member
//! under a new address. So does a holder that still seems alive, to a later run with its node ID, unless that is a clone
//! (`membership::clone`). Another name at the address that a member had is that member renamed if the node id is the same, and
//! else another machine that was given the address.

use crate::{
    MemberEvent, NameConflict, NodeId,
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

/// Most addresses remembered; beyond it new ones are refused.
pub(crate) const NODES_MAX: usize = 65_536;
/// Living members without the name that they claim, of which each waits for it.
const CONFLICTS_MAX: usize = 8192;
/// How long a member counts as living whose address was taken by one that nothing is known of yet.
const UNKNOWN_FOR: Duration = Duration::from_secs(3);
/// Members that came up within this time were met together.
const TOGETHER: Duration = Duration::from_millis(500);
/// A member that moved may seem to live where it was for as long as it takes to find out that nobody answers there.
const PAST_FOR: Duration = Duration::from_secs(15);

/// An address as the failure detector sees it.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) active: bool,
    /// Highest incarnation heard of.
    pub(crate) incarnation: Incarnation,
    /// Name and tags; perhaps still those of an earlier run.
    pub(crate) meta: Option<Meta>,
    /// Gone on its own, or forced to.
    pub(crate) left: bool,
    /// Forced to leave, unless a record newer than `forced_version` arrives.
    forced: bool,
    forced_version: u32,
    /// This run belongs to another cluster.
    pub(crate) excluded: bool,
    /// When it went up or down.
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
            since: Stamp::of(since),
        }
    }

    /// Two members that count the same runs alive, with the same records, have the same sum of shares.
    fn share(&self) -> u64 {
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

/// A member as the agent sees it.
#[derive(Clone, Debug)]
pub(crate) struct Record {
    /// Of the current run, which may be later than that of `meta`.
    bump: u64,
    pub(crate) status: MemberStatus,
    since: Stamp,
    meta: Meta,
    /// The first roster version that has it in this state.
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

/// What the roster wants told.
#[derive(Clone, Debug)]
pub(crate) enum Told {
    Event(MemberEvent),
    Conflict(NameConflict),
}

/// Everybody.
#[derive(Clone, Default)]
pub(crate) struct Roster {
    /// The living are marked.
    nodes: Table<Node>,
    names: Table<Record>,
    /// Records by status.
    counts: [usize; 5],
    /// Name of the member that had an address, and since when it has not: until the record of the one that has it now is here.
    formers: BTreeMap<AddrKey, (Str, Duration)>,
    /// No member that is still remembered failed (first) or left (second) before this.
    oldest_gone: [Option<Duration>; 2],
    conflicts: BTreeSet<(Str, NodeId)>,
    /// Members that came up elsewhere: the name, the run that had it, and when it lost it.
    pasts: Vec<(Str, NodeId, Duration)>,
    own_name: Str,
    /// Latest time that it was told.
    pub(crate) clock: Duration,
    version: u64,
    /// The last version that removed a record.
    removed: u64,
    digest: u64,
    pub(crate) told: Vec<Told>,
    /// No join is told. Only for simulations.
    pub(crate) hides_joins: bool,
}

impl Roster {
    pub(crate) fn new(own_name: Str) -> Self {
        Self { own_name, ..Self::default() }
    }

    /// The same members as seen by the owner of `other`. Both rosters share their memory until they differ.
    pub(crate) fn shared_with(&self, other: &Self) -> Self {
        Self { own_name: other.own_name.clone(), hides_joins: other.hides_joins, ..self.clone() }
    }

    /// Grows with each outward change.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }
    /// A hash over who is alive in which run with which record, whatever the order in which that was learned.
    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }
    pub(crate) fn node(&self, addr: &AddrKey) -> Option<&Node> {
        self.nodes.get(addr)
    }
    /// The node of exactly this run.
    pub(crate) fn run(&self, id: &NodeId) -> Option<&Node> {
        self.nodes.get(&id.key()).filter(|n| n.id == *id)
    }
    /// Whether any run of this member is known.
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
    /// Addresses whose member has failed or left.
    pub(crate) fn gone_count(&self) -> usize {
        self.nodes.len() - self.nodes.marked()
    }
    pub(crate) fn ring(&self) -> Ring<'_, Node> {
        Ring(&self.nodes)
    }

    /// Brings `members`, a list of version `since`, up to date. Only records that changed are decoded. `changed` gets each entry
    /// that leaves the list, and each that enters it.
    pub(crate) fn refresh(&self, members: &mut Vec<Member>, since: u64, mut changed: impl FnMut(&Member)) {
        let mut old = std::mem::replace(members, Vec::with_capacity(self.names.len())).into_iter().peekable();
        for record in self.names.values() {
            // Comparing names costs a cache miss for each member.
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

    /// Removes a record, and reports that.
    fn reap_record(&mut self, name: &Str) -> Option<Record> {
        let record = self.names.remove(name)?;
        self.counts[record.status as usize] -= 1;
        self.told.push(Told::Event(MemberEvent::Reap(record.member())));
        self.version += 1;
        self.removed = self.version;
        Some(record)
    }

    /// Changes the node at `addr` in a way that may affect the ring or the digest.
    fn change<R>(&mut self, addr: &AddrKey, change: impl FnOnce(&mut Node) -> R) -> Option<R> {
        let node = self.nodes.get_mut(addr)?;
        let before = node.share();
        let result = change(node);
        self.digest = self.digest.wrapping_sub(before).wrapping_add(node.share());
        let active = node.active;
        self.nodes.mark(addr, active);
        Some(result)
    }

    /// `id` is among the living.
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
        self.settle(&id.key());
    }

    /// `new` replaces the run at its address; whether it is up does not change by this.
    pub(crate) fn renamed(&mut self, new: NodeId, now: Duration) {
        self.clock = now;
        self.replace(new, now);
        self.settle(&new.key());
    }

    fn replace(&mut self, new: NodeId, now: Duration) {
        if self.run(&new).is_some() {
            return;
        }
        let former = self.change(&new.key(), |node| {
            let former = node.meta.take_if(|_| !node.id.same_member(&new));
            node.id = new;
            node.incarnation = 0;
            (node.left, node.forced, node.excluded) = (false, false, false);
            former
        });
        if let Some(meta) = former.flatten() {
            self.formers.insert(new.key(), (meta.name.clone(), now));
        }
    }

    /// Says what became of the member that had the address, once that is known or has been waited for.
    fn succeed(&mut self, addr: &AddrKey) {
        let Some((name, _)) = self.formers.remove(addr) else { return };
        let Some(node) = self.nodes.get(addr) else { return };
        let id = node.meta.as_ref().map(Meta::node_id).unwrap_or_default();
        let Some(record) = self.names.get(&name).filter(|r| r.id().key() == *addr).cloned() else { return };
        if !id.is_empty() && record.meta.node_id() == id {
            self.reap_record(&name);
        } else if living(record.status) {
            self.version += 1;
            let failed = Record {
                status: MemberStatus::Failed,
                since: Stamp::of(self.clock),
                version: self.version,
                ..record
            };
            self.told.push(Told::Event(MemberEvent::Failed(failed.member())));
            note_gone(&mut self.oldest_gone, false, failed.since.time());
            self.put_record(failed);
        } else {
            return;
        }
        self.free(&name);
    }

    /// Lets those have a name who wait for it.
    fn free(&mut self, name: &Str) {
        let rivals: Vec<AddrKey> =
            self.conflicts.iter().filter(|(n, _)| n == name).map(|(_, id)| id.key()).collect();
        if !rivals.is_empty() {
            self.conflicts.retain(|(n, _)| n != name);
        }
        for rival in rivals {
            self.settle(&rival);
        }
    }

    /// Lets the runs that lost a name to a clone have it back.
    fn recall(&mut self, name: &Str) {
        let pasts: Vec<_> = self.pasts.extract_if(.., |past| past.0 == *name).collect();
        for (_, id, _) in pasts {
            self.settle(&id.key());
        }
        self.free(name);
    }

    /// The living run that has the name and node ID of `own`, and began before it.
    pub(crate) fn predecessor(&self, own: &Meta) -> Option<NodeId> {
        let node_id = Some(own.node_id()).filter(|id| !id.is_empty())?;
        let rivals = self.conflicts.iter().filter(|(name, _)| *name == own.name);
        let earlier = rivals.filter_map(|(_, id)| self.nodes.get(&id.key())).find(|node| {
            node.status() == MemberStatus::Alive
                && (node.id.bump(), node.id.key()) < (own.id.bump(), own.id.key())
                && node.meta.as_ref().is_some_and(|meta| meta.name == own.name && meta.node_id() == node_id)
        });
        earlier.map(|node| node.id)
    }

    /// `id` is down. Answers whether that was news.
    pub(crate) fn down(&mut self, id: &NodeId, now: Duration) -> bool {
        if !self.run(id).is_some_and(|n| n.active) {
            return false;
        }
        self.change(&id.key(), |node| {
            node.left = node.status() == MemberStatus::Leaving;
            (node.active, node.since) = (false, Stamp::of(now));
        });
        self.settle(&id.key());
        true
    }

    /// `id` belongs to another cluster: it fails, or counts as left if it never had a name here. Answers whether it was alive.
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

    /// Another member tells of one that is gone and that we did not know.
    pub(crate) fn gone(&mut self, id: NodeId, left: bool, since: Duration) {
        if self.nodes.len() < NODES_MAX && self.nodes.get(&id.key()).is_none() {
            self.nodes.insert(Node::new(id, left, since));
            self.settle(&id.key());
        }
    }

    /// A gone member is known elsewhere to have left on its own.
    pub(crate) fn mark_left(&mut self, id: &NodeId) {
        if self.run(id).is_some_and(|n| !n.active && !n.left)
            && let Some(node) = self.nodes.get_mut(&id.key())
        {
            node.left = true;
            self.settle(&id.key());
        }
    }

    /// Heard of an incarnation of `id`.
    pub(crate) fn heard(&mut self, id: &NodeId, incarnation: Incarnation) {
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

    /// Takes a record if it says more than what is known. Answers whether it did.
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
        self.settle(&addr);
        self.succeed(&addr);
        true
    }

    /// Whether the record of `id` is still to be asked for.
    pub(crate) fn wants(&self, id: &NodeId) -> bool {
        self.run(id).is_some_and(|n| n.meta.as_ref().is_none_or(|m| m.id != n.id))
    }

    /// An operator forces `target` out. Answers whether that was news.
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
        self.settle(&target.key());
        true
    }

    /// Forgets a member that is gone. Answers the identity to forget.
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

    /// When [`Self::reap`] may have something to do.
    pub(crate) fn reap_deadline(&self, failed_after: Duration, left_after: Duration) -> Option<Duration> {
        if !self.formers.is_empty() || !self.pasts.is_empty() {
            return Some(Duration::ZERO);
        }
        let timeouts = self.oldest_gone.iter().zip([failed_after, left_after]);
        timeouts.filter_map(|(since, after)| since.map(|since| since.saturating_add(after))).min()
    }

    /// Forgets who has been gone for too long.
    pub(crate) fn reap(&mut self, now: Duration, failed_after: Duration, left_after: Duration) {
        self.clock = now;
        self.look_back(now);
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
            .filter(|r| !living(r.status) && due(r.since.time(), r.status == MemberStatus::Left));
        for name in records.map(|r| r.meta.name.clone()).collect::<Vec<_>>() {
            self.forget(&name);
        }
        // Addresses whose name was never learned, or is held elsewhere now.
        let nodes = self.nodes().filter(|n| !n.active && due(n.since.time(), n.left));
        for addr in nodes.map(|n| n.id.key()).collect::<Vec<_>>() {
            self.nodes.remove(&addr);
        }
        self.oldest_gone = oldest;
    }

    /// Ends what has been waited for: the record of whoever took an address, and the silence where a member had been.
    fn look_back(&mut self, now: Duration) {
        let over = |since: Duration, limit: Duration| now.saturating_sub(since) >= limit;
        let unknown = self.formers.iter().filter(|(_, (_, since))| over(*since, UNKNOWN_FOR));
        for addr in unknown.map(|(addr, _)| *addr).collect::<Vec<_>>() {
            self.succeed(&addr);
        }
        let (old, pasts): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.pasts).into_iter().partition(|p| over(p.2, PAST_FOR));
        self.pasts = pasts;
        for (_, id, _) in old {
            // It has not moved after all, so it waits for the name, or gets it.
            if self.run(&id).is_some_and(|n| n.active) {
                self.settle(&id.key());
            }
        }
    }

    /// Brings the member by name in line with what is known of the address.
    fn settle(&mut self, addr: &AddrKey) {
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
                if !living(status) {
                    return;
                }
                let node_id = meta.node_id();
                let same_node = !node_id.is_empty() && record.meta.node_id() == node_id;
                let rank = |meta: &Meta, id: NodeId| (!meta.is_clone(), id.bump());
                let is_other = meta.name != self.own_name;
                let moved = same_node && is_other && rank(&meta, id) > rank(&record.meta, record.id());
                // Met together, as after a restart of this agent, they come in any order. The one that has run longer has the
                // name then, as it has with those who saw the other one come.
                let elder = since.time().abs_diff(record.since.time()) < TOGETHER
                    && id.bump() < record.id().bump()
                    && is_other;
                if living(record.status) && !moved {
                    let (holder, waits) = if elder { (id, record.id()) } else { (record.id(), id) };
                    let conflict = NameConflict {
                        name: meta.name.clone(),
                        holder: holder.addr(),
                        other: waits.addr(),
                        ours: meta.name == self.own_name,
                    };
                    if self.conflicts.len() < CONFLICTS_MAX
                        && self.conflicts.insert((meta.name.clone(), waits))
                    {
                        self.told.push(Told::Conflict(conflict));
                    }
                    if !elder {
                        return;
                    }
                } else if living(record.status) && self.pasts.len() < CONFLICTS_MAX {
                    self.pasts.push((meta.name.clone(), record.id(), self.clock));
                }
                Some((record.status, record.meta.clone(), true))
            }
        };
        let record = Record { bump: id.bump(), status, since, meta, version: self.version + 1 };
        let (changed, event) = match before {
            None => (true, event_of(None, status).filter(|_| !(self.hides_joins && living(status)))),
            Some((was, old, moved)) => {
                let content = moved || !old.same_content(&record.meta);
                let event = if was != status {
                    event_of(Some(was), status).or(content.then_some(MemberEvent::Update as Make))
                } else {
                    (content && living(status)).then_some(MemberEvent::Update as Make)
                };
                (content || was != status, event)
            }
        };
        if let Some(make) = event {
            self.told.push(Told::Event(make(record.member())));
        }
        let name = record.meta.name.clone();
        let is_contested = !(self.pasts.is_empty() && self.conflicts.is_empty());
        let yields = changed && is_contested && name != self.own_name && record.meta.is_clone();
        self.put_record(record);
        if changed {
            self.version += 1;
        }
        if !living(status) {
            self.free(&name);
        } else if yields {
            self.recall(&name);
        }
    }
}

fn note_gone(oldest: &mut [Option<Duration>; 2], left: bool, since: Duration) {
    let oldest = &mut oldest[usize::from(left)];
    *oldest = Some(oldest.map_or(since, |oldest| oldest.min(since)));
}

fn living(status: MemberStatus) -> bool {
    matches!(status, MemberStatus::Alive | MemberStatus::Leaving)
}

type Make = fn(Member) -> MemberEvent;

fn event_of(was: Option<MemberStatus>, is: MemberStatus) -> Option<Make> {
    use MemberStatus::{Alive, Failed, Leaving, Left};
    match (was, is) {
        (Some(Leaving), Alive) | (Some(Alive), Leaving) => None,
        (_, Alive | Leaving) => Some(MemberEvent::Join),
        (_, Left) => Some(MemberEvent::Leave),
        (_, Failed) => Some(MemberEvent::Failed),
        _ => None,
    }
}
