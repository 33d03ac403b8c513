//! Gossip as the leader's duties see it.

use runtime::BoxFuture;
use std::{net::SocketAddr, sync::Arc};
use types::{Tenancy, member::Member};

/// The members of the LAN pools, all states.
pub trait Members: Send + Sync + 'static {
    /// A snapshot of all pools.
    fn members(&self) -> Arc<Vec<Member>>;

    /// A snapshot with the members of `partition`; it may contain others.
    fn of_partition(&self, _partition: &Tenancy) -> Arc<Vec<Member>> {
        self.members()
    }

    /// Servers that had left when they were pruned or reaped, and have not returned. The snapshots no longer list them.
    fn forgotten_servers(&self) -> Vec<Member> {
        Vec::new()
    }

    /// Whether the living members of `partition` are known. Until then, a node may be alive although it is listed as gone.
    fn is_complete(&self, _partition: &Tenancy) -> bool {
        true
    }

    /// Why `member` is listed as failed. Returns `None` if it has changed since the snapshot.
    fn failure_evidence(&self, member: &Member) -> Option<Evidence>;

    /// Asks a failed `member` to rejoin, in case it is alive.
    fn challenge_failure(&self, member: &Member);
}

impl<F: Fn() -> Arc<Vec<Member>> + Send + Sync + 'static> Members for F {
    fn members(&self) -> Arc<Vec<Member>> {
        self()
    }

    fn failure_evidence(&self, _member: &Member) -> Option<Evidence> {
        Some(Evidence::Shared)
    }

    fn challenge_failure(&self, _member: &Member) {}
}

/// Why this server lists a member as failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Evidence {
    /// Only this server has seen the failure.
    Own,
    /// Another member has declared the failure, possibly during a partition that has healed.
    Reported,
    /// The member did not refute a suspicion that this server shared with others.
    Shared,
}

/// Finds out whether this server reaches a gossip port. Returns `None` if it has no file descriptor to try with.
pub type ReachesGossip = dyn Fn(SocketAddr) -> BoxFuture<'static, Option<bool>> + Send + Sync;

/// A hint that something changed in the pool. Losing one is harmless: the periodic pass finds what was missed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MemberEvent {
    /// A member appeared, changed its state or its tags.
    Changed(Member),
    /// A member that had failed or left was forgotten.
    Reaped(Member),
    /// Events were dropped: compare everything.
    Resync,
}
