//! Commands from the agent: set tags, leave and force-leave.

use super::{Core, Leave, Output};
use crate::{MemberError, NodeId, meta::CLONE_TAG, packet::Item};
use std::{collections::BTreeMap, time::Duration};
use types::{Str, member::MemberStatus};

const PRUNED_MAX: usize = 4096;

impl Core {
    /// Replaces this member's tags, except for [`CLONE_TAG`].
    ///
    /// # Errors
    /// The tags are too large. The old ones are kept.
    pub fn set_tags(&mut self, mut tags: BTreeMap<Str, Str>) -> Result<(), MemberError> {
        tags.remove(CLONE_TAG);
        tags.extend(self.tags.get_key_value(CLONE_TAG).map(|(key, value)| (key.clone(), value.clone())));
        self.replace_tags(tags)
    }

    pub(super) fn replace_tags(&mut self, tags: BTreeMap<Str, Str>) -> Result<(), MemberError> {
        if tags == self.tags {
            return Ok(());
        }
        self.publish(tags, self.leave != Leave::No)
    }

    /// Starts a graceful leave. [`Output::Left`] signals that it has been disseminated. Idempotent.
    pub fn leave(&mut self, now: Duration) {
        if self.leave != Leave::No {
            return;
        }
        self.leave = Leave::Announcing { until: now + self.timing.leave_propagate };
        // Publishing cannot fail, because the same tags were within the size limit before.
        let _ = self.publish(self.tags.clone(), true);
    }

    pub(super) fn leave_step(&mut self, now: Duration) {
        match self.leave {
            Leave::No | Leave::Done => {}
            Leave::Announcing { until } => {
                let alone = self.members_alive() == 1;
                if alone || now >= until || self.broadcasts.is_empty() {
                    self.leave = Leave::Spreading { rounds: if alone { 0 } else { 3 } };
                    self.spread(&foca::Member::down(self.id()));
                    self.with_foca(now, |foca, sink| foca.leave_cluster(sink));
                }
            }
            Leave::Spreading { rounds: 0 } => {
                self.leave = Leave::Done;
                let own = self.id();
                self.roster.down(&own, now);
                self.output(Output::Left);
            }
            // Keep gossiping the leave for a few rounds, in case the first packets are lost.
            Leave::Spreading { rounds } => self.leave = Leave::Spreading { rounds: rounds - 1 },
        }
    }

    /// Marks a failed member as left and, with `prune`, removes it immediately. If the member is in fact alive, it refutes the force-leave.
    /// Returns whether the member exists.
    pub fn force_leave(&mut self, now: Duration, name: &str, prune: bool) -> bool {
        let Some(record) = self.roster.by_name(name) else { return false };
        let target = record.id();
        let version = self.roster.run(&target).and_then(|n| n.meta.as_ref()).map_or(u32::MAX, |m| m.version);
        let item = Item::ForceLeave { target, version, prune };
        if target == self.id() {
            return true;
        }
        self.force(now, &target, version, prune);
        self.broadcast(&item);
        self.flush_notifications();
        true
    }

    /// Applies a force-leave, and returns whether it changed anything.
    pub(super) fn force(&mut self, now: Duration, target: &NodeId, version: u32, prune: bool) -> bool {
        let mut changed = self.roster.force(target, version);
        if prune {
            let name = self
                .roster
                .records()
                .find(|r| r.id() == *target && matches!(r.status, MemberStatus::Left | MemberStatus::Failed))
                .map(|r| r.member().name);
            if let Some(name) = name
                && let Some(id) = self.roster.forget(&name)
            {
                self.pruned.insert(id, now);
                if self.pruned.len() > PRUNED_MAX {
                    self.pruned.pop_first();
                }
                changed = true;
            }
        }
        changed
    }
}
