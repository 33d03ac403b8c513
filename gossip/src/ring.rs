//! The live members in address order, from which probe and gossip targets are chosen.

use crate::{
    identity::AddrKey,
    table::{Keyed, Table},
};
use rand::RngExt;

/// The live members, including this one, in address order. It is a view of the marked entries of the member table.
pub(crate) struct Ring<'a, V: Keyed>(pub(crate) &'a Table<V>);

impl<'a, V: Keyed<Key = AddrKey>> Ring<'a, V> {
    pub(crate) fn len(&self) -> usize {
        self.0.marked()
    }

    /// The other members in ring order, starting after `own`.
    pub(crate) fn after(&self, own: &AddrKey) -> impl Iterator<Item = &'a V> + use<'a, V> {
        let (table, position, len) = (self.0, self.0.position(own), self.len());
        (1..len).filter_map(move |step| table.marked_at((position + step) % len))
    }

    /// Up to `count` different members in random order.
    pub(crate) fn sample<R: RngExt>(
        &self,
        rng: &mut R,
        count: usize,
    ) -> impl Iterator<Item = &'a V> + use<'a, V, R> {
        let (table, positions) = (self.0, rand::seq::index::sample(rng, self.len(), count.min(self.len())));
        positions.into_iter().filter_map(move |position| table.marked_at(position))
    }

    /// Returns the member that `own` probes in `round`.
    ///
    /// In each round, every member probes the one at the same distance ahead of it in address order, so each is probed exactly once. If
    /// members disagree on the round or the member list, this degrades to independent choices, as in plain SWIM.
    pub(crate) fn probe_target(&self, own: &AddrKey, round: u64) -> Option<&'a V> {
        let others = (self.len() as u64).checked_sub(1).filter(|others| *others > 0)?;
        // Each round advances the distance to the probed member by a fixed stride. The stride is coprime to the number of peers, so that
        // every distance occurs. It is near 0.618 times that number (the golden ratio), so that members of a failed subnet do not keep
        // probing each other.
        let stride = (others * 618 / 1000..).find(|stride| gcd(*stride, others) == 1)?;
        let distance = 1 + round % others * stride % others;
        self.0.marked_at((self.0.position(own) + distance as usize) % self.len())
    }
}

fn gcd(a: u64, b: u64) -> u64 {
    if b == 0 { a } else { gcd(b, a % b) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    impl Keyed for AddrKey {
        type Key = Self;
        fn key(&self) -> Self {
            *self
        }
    }

    #[test]
    fn each_round_probes_everybody_once_and_each_member_probes_all_others_in_turn() {
        for size in [2, 3, 4, 11, 63, 101] {
            let addrs: Vec<AddrKey> =
                (1..=size).map(|port| AddrKey::of(([10, 0, 0, 1], port).into())).collect();
            let mut table = Table::default();
            for addr in &addrs {
                table.insert(*addr);
                table.mark(addr, true);
            }
            let ring = Ring(&table);
            let mut pairs = BTreeSet::new();
            for round in 1_800_000_001..1_800_000_000 + u64::from(size) {
                let targets: Vec<_> =
                    addrs.iter().map(|own| ring.probe_target(own, round).unwrap()).collect();
                assert_eq!(targets.iter().collect::<BTreeSet<_>>().len(), addrs.len());
                pairs.extend(addrs.iter().zip(targets).filter(|(own, target)| own != target));
            }
            assert_eq!(pairs.len(), addrs.len() * (addrs.len() - 1));
        }
    }
}
