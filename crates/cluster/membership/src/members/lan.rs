//! The members of this datacenter, whichever gossip pool they are in.

use super::partitions::{admit, has_pools, merge};
use arc_swap::ArcSwap;
use gossip_driver::{Evidence, GossipHandle, MemberEvent, UserEvent};
use parking_lot::Mutex;
use runtime::Tasks;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use tokio::sync::{mpsc, watch};
use types::{
    Str, Tenancy,
    member::{Member, MemberStatus, ServerInfo},
};

const EVENTS_MAX: usize = 1024;

/// Maximum number of tracked servers that gossip has removed.
const FORGOTTEN_MAX: usize = 64;

type List = Arc<Vec<Member>>;

/// The members of this datacenter that this agent knows. Clones share the same state.
///
/// Every agent has its *own pool*. For a client outside the default partition, that is its partition's pool; for all other agents, it is
/// the default pool. A server also joins each partition's pool, but uses that pool only to discover the partition's clients.
#[derive(Clone)]
pub struct Members(Arc<Shared>);

struct Shared {
    own: ArcSwap<GossipHandle>,
    /// The partition pools. Only servers have them.
    partitions: Mutex<BTreeMap<Str, PartitionPool>>,
    /// A cache for [`Members::all`]: the member list of each pool, and the merged list built from them.
    merged: Mutex<(Vec<List>, List)>,
    /// The servers that [`leader::Members::forgotten_servers`] returns, oldest first.
    forgotten: Mutex<VecDeque<Member>>,
    changes: watch::Sender<u64>,
    member_events: mpsc::Sender<MemberEvent>,
    events_lost: AtomicBool,
    user_events: (mpsc::Sender<UserEvent>, Mutex<Option<mpsc::Receiver<UserEvent>>>),
}

#[derive(Clone)]
struct PartitionPool {
    /// The partition's gossip pool; `None` if it has none.
    handle: Option<GossipHandle>,
    /// Whether this server has fetched the pool's clients from the other servers.
    synced: bool,
}

impl Members {
    /// The returned receiver yields the member events of all [attached](Self::attach) pools.
    pub(crate) fn new(own: GossipHandle) -> (Self, mpsc::Receiver<MemberEvent>) {
        let (member_events, events) = mpsc::channel(EVENTS_MAX);
        let (user_events, arriving) = mpsc::channel(EVENTS_MAX);
        let shared = Shared {
            own: ArcSwap::from_pointee(own),
            partitions: Mutex::default(),
            merged: Mutex::default(),
            forgotten: Mutex::default(),
            changes: watch::Sender::new(0),
            member_events,
            events_lost: AtomicBool::new(false),
            user_events: (user_events, Mutex::new(Some(arriving))),
        };
        (Self(Arc::new(shared)), events)
    }

    /// The agent's own pool: the one in which it finds the servers.
    pub fn pool(&self) -> GossipHandle {
        GossipHandle::clone(&self.0.own.load())
    }

    /// The pools of partitions that this server is in.
    pub fn partition_pools(&self) -> Vec<GossipHandle> {
        self.0.partitions.lock().values().filter_map(|pool| pool.handle.clone()).collect()
    }

    /// This agent's pool for the clients of `partition`.
    pub fn pool_of(&self, partition: &Tenancy) -> Option<GossipHandle> {
        let own = self.pool();
        if own.partition().unwrap_or(types::names::DEFAULT) == partition.partition() {
            return Some(own);
        }
        self.0.partitions.lock().get(partition.partition())?.handle.clone()
    }

    /// A client of a partition can be in that partition's pool or in the default one.
    fn pool_that_lists(&self, member: &Member) -> Option<GossipHandle> {
        self.pool_of(&member.tenancy()).into_iter().chain([self.pool()]).find(|pool| {
            let list = pool.members();
            list.binary_search_by(|listed| listed.name.cmp(&member.name)).is_ok_and(|at| list[at] == *member)
        })
    }

    /// The members of the agent's own pool, in any state.
    pub fn local(&self) -> List {
        self.0.own.load().members()
    }

    /// The members of all pools, in any state, each node once.
    pub fn all(&self) -> List {
        let pools = self.partition_pools();
        if pools.is_empty() {
            return self.local();
        }
        let lists: Vec<List> =
            [self.local()].into_iter().chain(pools.iter().map(GossipHandle::members)).collect();
        let mut merged = self.0.merged.lock();
        if merged.0.len() != lists.len() || merged.0.iter().zip(&lists).any(|(a, b)| !Arc::ptr_eq(a, b)) {
            let clients = pools.iter().zip(&lists[1..]).flat_map(|(pool, list)| {
                list.iter().filter(move |m| admit(pool.partition().unwrap_or_default(), m))
            });
            let all = Arc::new(merge(lists[0].iter(), clients));
            *merged = (lists, all);
        }
        merged.1.clone()
    }

    /// The servers of `datacenter`, in any state.
    pub fn servers(&self, datacenter: &str) -> Vec<ServerInfo> {
        self.0
            .own
            .load()
            .servers()
            .iter()
            .filter_map(Member::server)
            .filter(|s| &*s.datacenter == datacenter)
            .collect()
    }

    /// Returns a receiver that is notified whenever the member list of [`Self::local`] changes.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.0.changes.subscribe()
    }

    /// Takes the receiver of this agent's user events. Later calls return `None`.
    pub fn user_events(&self) -> Option<mpsc::Receiver<UserEvent>> {
        self.0.user_events.1.lock().take()
    }

    /// Whether member events were dropped since the last call.
    pub(crate) fn take_resync(&self) -> bool {
        self.0.events_lost.swap(false, Ordering::AcqRel)
    }

    /// Sets the gossip pool in which this agent finds the servers. It must already have been passed to `attach`.
    pub(crate) fn set_pool(&self, own: GossipHandle) {
        self.0.own.store(Arc::new(own));
        self.changed();
    }

    fn changed(&self) {
        self.0.changes.send_modify(|version| *version += 1);
    }

    /// Forwards the member events and user events of `pool` until `tasks` shut down. Call this before passing the pool to `set_pool`.
    pub(crate) fn attach(&self, pool: &GossipHandle, mut events: mpsc::Receiver<MemberEvent>, tasks: &Tasks) {
        let Some(mut user_events) = pool.user_events() else { return };
        let (this, pool, stop) = (self.clone(), pool.clone(), tasks.shutdown().clone());
        let mut changes = pool.member_changes();
        tasks.spawn("pool events", async move {
            loop {
                tokio::select! {
                    () = stop.wait() => return,
                    Ok(()) = changes.changed() => this.changed(),
                    Some(event) = events.recv() => this.pass_on(&pool, Some(event)).await,
                    // Drop the user event if the queue is full, because delivery is best effort.
                    Some(event) = user_events.recv() => drop(this.0.user_events.0.try_send(event)),
                }
            }
        });
    }

    /// Forwards the member events of clients in a server's partition pool. Servers ignore that pool's user events.
    pub(crate) fn attach_partition(
        &self,
        pool: &GossipHandle,
        mut events: mpsc::Receiver<MemberEvent>,
        tasks: &Tasks,
    ) {
        drop(pool.user_events());
        let (this, pool, stop) = (self.clone(), pool.clone(), tasks.shutdown().clone());
        tasks.spawn("pool events", async move {
            let partition = pool.partition().unwrap_or_default();
            while let Some(Some(event)) = stop.race(events.recv()).await {
                this.pass_on(&pool, Some(event).filter(|e| admit(partition, e.member()))).await;
            }
        });
    }

    async fn pass_on(&self, pool: &GossipHandle, event: Option<MemberEvent>) {
        if pool.take_resync() {
            self.0.events_lost.store(true, Ordering::Release);
        }
        if let Some(event) = event {
            self.note_forgotten(&event);
            // Ignore a send error, which occurs only at shutdown.
            let _ = self.0.member_events.send(event).await;
        }
    }

    /// Remembers a server that left and was pruned. Pruning drops it from the member list before the leader can see that it left.
    fn note_forgotten(&self, event: &MemberEvent) {
        let member = event.member();
        if member.server().is_none() {
            return;
        }
        let mut forgotten = self.0.forgotten.lock();
        forgotten.retain(|m| m.tag("id") != member.tag("id"));
        if matches!(event, MemberEvent::Reap(_)) && member.status == MemberStatus::Left {
            if forgotten.len() >= FORGOTTEN_MAX {
                forgotten.pop_front();
            }
            forgotten.push_back(member.clone());
        }
    }

    /// Records a partition's pool on a server. `None` means that the partition has no pool.
    pub(crate) fn set_partition(&self, partition: Str, handle: Option<GossipHandle>) {
        self.0.partitions.lock().insert(partition, PartitionPool { synced: handle.is_none(), handle });
    }

    pub(crate) fn remove_partition(&self, partition: &str) {
        self.0.partitions.lock().remove(partition);
    }

    /// Marks `pool` as synced with the other servers. Then re-sends an event for each failed or departed member, because the leader ignored
    /// those events before the sync.
    pub(crate) async fn set_synced(&self, pool: &GossipHandle) {
        let partition = pool.partition().unwrap_or_default();
        if let Some(entry) = self.0.partitions.lock().get_mut(partition) {
            entry.synced = true;
        }
        let tenancy = Tenancy::new(partition, "");
        let members = leader::Members::of_partition(self, &tenancy);
        for member in members.iter().filter(|m| m.status != MemberStatus::Alive) {
            self.pass_on(pool, Some(MemberEvent::Update(member.clone()))).await;
        }
    }
}

impl leader::Members for Members {
    fn members(&self) -> List {
        self.all()
    }

    fn of_partition(&self, partition: &Tenancy) -> List {
        let local = self.local();
        if partition.is_default() {
            return local;
        }
        let pooled = self.pool_of(partition).map(|pool| pool.members()).unwrap_or_default();
        let common = local.iter().filter(|m| m.tenancy() == *partition);
        Arc::new(merge(common, pooled.iter().filter(|m| admit(partition.partition(), m))))
    }

    fn forgotten_servers(&self) -> Vec<Member> {
        self.0.forgotten.lock().iter().cloned().collect()
    }

    fn failure_evidence(&self, member: &Member) -> Option<leader::Evidence> {
        Some(match self.pool_that_lists(member)?.failure_evidence(&member.name)? {
            Evidence::Own => leader::Evidence::Own,
            Evidence::Reported => leader::Evidence::Reported,
            Evidence::Shared => leader::Evidence::Shared,
        })
    }

    fn challenge_failure(&self, member: &Member) {
        if let Some(pool) = self.pool_that_lists(member) {
            pool.challenge_failure(&member.name);
        }
    }

    fn is_complete(&self, partition: &Tenancy) -> bool {
        if partition.is_default() {
            return true;
        }
        let synced = self.0.partitions.lock().get(partition.partition()).map(|pool| pool.synced);
        // If no other server runs partition pools, there is nothing to sync with.
        let alone =
            || self.local().iter().filter(|m| m.status == MemberStatus::Alive && has_pools(m)).count() < 2;
        synced.is_some_and(|synced| synced || alone())
    }
}
