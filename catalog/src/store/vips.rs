//! Virtual addresses of services.

use crate::{
    changes::ChangeSet,
    scope::Scope,
    snapshot::{Parts, Record},
    topic::Topic,
};
use imbl::{OrdMap, OrdSet};
use std::{collections::BTreeSet, net::Ipv4Addr, sync::Arc};
use types::{ServiceName, Str, command::CommandResponse, entry::EntryKind, names::fold, query::QueryResult};

/// Tagged address under which a mesh instance shows its service's virtual address.
pub(crate) const VIRTUAL_TAG: &str = "consul-virtual";
const BASE: u32 = 0xF000_0000;
/// 240.0.0.1 to 255.255.255.254.
pub(crate) const LAST: u32 = 0x0FFF_FFFE;

/// Hands out the numbers of 240.0.0.0/4: the lowest freed one first, else the next.
#[derive(Clone, Default, PartialEq, Debug)]
pub(crate) struct VipPool {
    /// Highest number handed out so far.
    pub used: u32,
    /// Numbers that came back.
    pub free: OrdSet<u32>,
}

impl VipPool {
    /// The number that [`VipPool::take`] would give; `None` when all are in use.
    pub fn peek(&self) -> Option<u32> {
        self.free.get_min().copied().or((self.used < LAST).then_some(self.used + 1))
    }
    pub fn take(&mut self) -> Option<u32> {
        let n = self.peek()?;
        if self.free.remove(&n).is_none() {
            self.used = n;
        }
        Some(n)
    }
    pub fn give_back(&mut self, n: u32) {
        self.free.insert(n);
    }
}

/// Kinds of configuration entries that give the service of their name a virtual address.
pub(crate) const ENTRY_KINDS: [EntryKind; 5] = [
    EntryKind::ServiceDefaults,
    EntryKind::ServiceResolver,
    EntryKind::ServiceRouter,
    EntryKind::ServiceSplitter,
    EntryKind::ServiceIntentions,
];

/// What a service has its virtual address for. It keeps it until nothing of this is left.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reason {
    /// Instances that stand for it in the mesh.
    Instances,
    /// Configuration entries of [`ENTRY_KINDS`].
    Entries,
    /// One link from a terminating gateway; these are counted.
    Gateway,
}

/// The virtual addresses of one service.
#[derive(Clone, Default, Debug)]
pub(crate) struct Vip {
    /// The one that it was given, as a number of the pool.
    pub number: u32,
    pub by_instances: bool,
    pub by_entries: bool,
    /// Links from terminating gateways. Derived from their entries when a snapshot is loaded.
    pub by_gateways: u32,
    /// Those that an operator gave it besides.
    pub manual: Vec<Ipv4Addr>,
    /// When it got its number.
    pub index: u64,
    /// Last change of `manual`, or the snapshot that this server began with. Snapshots do not tell it, and the first release knows
    /// no such thing: `index` has to stay for it, or servers of two releases would hold different states.
    pub manual_index: u64,
}

// Servers that began with different snapshots have the same state.
impl PartialEq for Vip {
    fn eq(&self, other: &Self) -> bool {
        let stored = |vip: &Self| (vip.number, vip.by_instances, vip.by_entries, vip.by_gateways, vip.index);
        stored(self) == stored(other) && self.manual == other.manual
    }
}

impl Vip {
    fn set(&mut self, reason: Reason, holds: bool) {
        match reason {
            Reason::Instances => self.by_instances = holds,
            Reason::Entries => self.by_entries = holds,
            Reason::Gateway if holds => self.by_gateways += 1,
            Reason::Gateway => self.by_gateways = self.by_gateways.saturating_sub(1),
        }
    }
}

/// Owners and names of the services behind a terminating gateway.
pub(crate) type Linked = Arc<[(Scope, Str)]>;

/// Virtual addresses by service (folded name), of all scopes.
#[derive(Clone, Default, PartialEq, Debug)]
pub(crate) struct Vips {
    pub pool: VipPool,
    pub rows: OrdMap<(Scope, Str), Vip>,
    /// Last time a service lost its address.
    pub extinct: u64,
    /// Whether [`types::command::Command::EnableGatewayVips`] was applied.
    pub for_gateways: bool,
    /// The services that each terminating gateway (folded name) links, spelled as in its entry.
    pub linked: OrdMap<(Scope, Str), Linked>,
}

impl Vips {
    pub fn get(&self, scope: &Scope, name: &Str) -> Option<&Vip> {
        self.rows.get(&(scope.clone(), name.clone()))
    }

    /// Index of one service's address.
    pub fn index(&self, scope: &Scope, name: &Str) -> u64 {
        self.get(scope, name).map_or(self.extinct, |vip| vip.index.max(vip.manual_index))
    }

    /// Answers [`types::query::Query::VirtualIp`].
    pub fn read(&self, scope: &Scope, service: &ServiceName) -> (QueryResult, u64) {
        let name = service.folded();
        let found = self.get(scope, &name).map(|vip| address(vip.number));
        (QueryResult::VirtualIp(found), self.index(scope, &name))
    }

    /// Gives a snapshot what it needs to build the table again.
    pub fn save(&self, parts: &mut Parts) {
        if *self == Self::default() {
            return;
        }
        parts.each(std::iter::once(Record::VipTable { extinct: self.extinct }));
        parts.each(self.for_gateways.then_some(Record::GatewayVips).into_iter());
        parts.rows(&self.rows, |(scope, name), vip| Record::Vip {
            scope: scope.clone(),
            name: name.clone(),
            number: vip.number,
            by_instances: vip.by_instances,
            by_entries: vip.by_entries,
            manual: vip.manual.clone(),
            index: vip.index,
        });
    }

    /// There is a reason for an address. When all are in use there is none until the next time.
    pub fn hold(&mut self, index: u64, scope: &Scope, name: &Str, reason: Reason, changes: &mut ChangeSet) {
        let key = (scope.clone(), name.clone());
        if let Some(vip) = self.rows.get_mut(&key) {
            vip.set(reason, true);
            return;
        }
        let Some(number) = self.pool.take() else { return };
        let mut vip = Vip { number, index, ..Vip::default() };
        vip.set(reason, true);
        self.rows.insert(key, vip);
        changes.touch(Topic::VirtualIp(scope.clone(), name.clone()));
    }

    /// A reason for an address is gone.
    pub fn release(
        &mut self,
        index: u64,
        scope: &Scope,
        name: &Str,
        reason: Reason,
        changes: &mut ChangeSet,
    ) {
        let key = (scope.clone(), name.clone());
        let Some(vip) = self.rows.get_mut(&key) else { return };
        vip.set(reason, false);
        if vip.by_instances || vip.by_entries || vip.by_gateways > 0 {
            return;
        }
        self.pool.give_back(vip.number);
        self.rows.remove(&key);
        self.extinct = index;
        changes.touch(Topic::VirtualIp(scope.clone(), name.clone()));
    }

    /// Replaces the services that a terminating gateway links. Those that stay keep their address.
    pub fn link(&mut self, index: u64, gateway: (Scope, Str), services: Linked, changes: &mut ChangeSet) {
        for (scope, name) in services.iter() {
            self.hold(index, scope, &fold(name), Reason::Gateway, changes);
        }
        let old = if services.is_empty() {
            self.linked.remove(&gateway)
        } else {
            self.linked.insert(gateway, services)
        };
        for (scope, name) in old.unwrap_or_default().iter() {
            self.release(index, scope, &fold(name), Reason::Gateway, changes);
        }
    }

    /// Gives a service more addresses, see [`types::command::Command::ManualVips`].
    pub fn give(
        &mut self,
        index: u64,
        scope: &Scope,
        service: &ServiceName,
        addresses: &[Ipv4Addr],
        changes: &mut ChangeSet,
    ) -> CommandResponse {
        let losers = self.assign(scope, &service.folded(), addresses);
        let own = losers.as_ref().map(|_| (scope.clone(), service.folded()));
        for (scope, name) in losers.iter().flatten().cloned().chain(own) {
            if let Some(vip) = self.rows.get_mut(&(scope.clone(), name.clone())) {
                vip.manual_index = index;
            }
            changes.touch(Topic::VirtualIp(scope, name));
        }
        let owners =
            |losers: Vec<(Scope, Str)>| losers.into_iter().map(|(s, name)| (s.tenancy, name)).collect();
        CommandResponse::ManualVips(losers.map(owners))
    }

    /// Gives a service these addresses besides its own, and takes them from other services of its partition. `None` when it has
    /// no address of its own: nothing is changed then. Otherwise those that lost one.
    fn assign(&mut self, scope: &Scope, name: &Str, addresses: &[Ipv4Addr]) -> Option<Vec<(Scope, Str)>> {
        let own = (scope.clone(), name.clone());
        self.rows.get(&own)?;
        let addresses: BTreeSet<Ipv4Addr> = addresses.iter().copied().collect();
        let takes = |(key, vip): (&(Scope, Str), &Vip)| {
            let same = key.0.tenancy.partition() == scope.tenancy.partition() && key.0.peer == scope.peer;
            (same && *key != own && vip.manual.iter().any(|a| addresses.contains(a))).then(|| key.clone())
        };
        let losers: Vec<(Scope, Str)> = self.rows.iter().filter_map(takes).collect();
        for key in &losers {
            if let Some(vip) = self.rows.get_mut(key) {
                vip.manual.retain(|a| !addresses.contains(a));
            }
        }
        self.rows.get_mut(&own)?.manual = addresses.into_iter().collect();
        Some(losers)
    }

    /// All rows are read: finds out which numbers came back.
    ///
    /// # Errors
    /// What is wrong with the rows.
    pub fn rebuilt(&mut self) -> Result<(), &'static str> {
        let taken: OrdSet<u32> = self.rows.values().map(|vip| vip.number).collect();
        if taken.len() != self.rows.len() {
            return Err("two services have one virtual address");
        }
        if taken.get_min() == Some(&0) || taken.get_max().is_some_and(|n| *n > self.pool.used) {
            return Err("a virtual address was never handed out");
        }
        self.pool.free = (1..=self.pool.used).filter(|n| !taken.contains(n)).collect();
        Ok(())
    }
}

/// Text of an address.
pub(crate) fn address(n: u32) -> Str {
    let mut text = smol_str::SmolStrBuilder::new();
    let written = std::fmt::Write::write_fmt(&mut text, format_args!("{}", Ipv4Addr::from(BASE + n)));
    debug_assert!(written.is_ok());
    text.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_an_operator_are_news_without_a_change_of_what_the_first_release_stored() {
        let (mut vips, scope, name) = (Vips::default(), Scope::default(), ServiceName::from("web"));
        let mut changes = ChangeSet::default();
        vips.hold(5, &scope, &name.folded(), Reason::Instances, &mut changes);
        assert_eq!(vips.index(&scope, &name.folded()), 5);
        vips.give(9, &scope, &name, &[[1, 1, 1, 1].into()], &mut changes);
        assert_eq!(vips.index(&scope, &name.folded()), 9);
        let stored = vips.get(&scope, &name.folded()).unwrap();
        assert_eq!((stored.index, stored.manual.len()), (5, 1));
    }

    #[test]
    fn lowest_freed_first() {
        let mut p = VipPool::default();
        assert_eq!((p.take(), p.take(), p.take()), (Some(1), Some(2), Some(3)));
        p.give_back(3);
        p.give_back(1);
        assert_eq!((p.peek(), p.take(), p.take(), p.take()), (Some(1), Some(1), Some(3), Some(4)));
        assert_eq!(address(1), "240.0.0.1");
        assert_eq!(address(LAST), "255.255.255.254");
        let mut full = VipPool { used: LAST, free: OrdSet::new() };
        assert_eq!(full.take(), None);
    }
}
