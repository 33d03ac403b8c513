//! The gossip tags in which servers report disk problems, the identity of their Raft log and its last restore.

use crate::{Members, Settings};
use gossip_driver::GossipHandle;
use leader::DISK_TAG;
use raft::{DiskProblem, Identity, RaftHandle};
use runtime::Tasks;
use std::collections::BTreeSet;
use tokio::sync::watch;
use types::{
    Str,
    member::{Member, MemberStatus, ServerInfo},
};

/// The tag with a server's [`Identity`]. Earlier releases have none.
pub(crate) const IDENTITY_TAG: &str = "raft_id";

/// The tag with the index of the last restore. Absent without one, and in earlier releases.
pub(crate) const RESTORED_TAG: &str = "restored";
/// The tags that change when the catalog has lost writes.
pub(crate) const HISTORY_TAGS: [&str; 2] = [IDENTITY_TAG, RESTORED_TAG];

/// Calls `replaced` whenever a server reports a restore, a recovery or another cluster, after which the catalog may lack any write. It
/// is also called when this agent returns to a pool that held it to be gone, because the leader may have deregistered its node.
pub fn on_new_history(members: &Members, tasks: &Tasks, replaced: impl Fn() + Send + 'static) {
    let members = members.clone();
    tasks.spawn_cancellable("histories of servers", async move {
        let (mut changes, mut known) = (members.changes(), BTreeSet::new());
        let mut rejoins = members.pool().counters().rejoins;
        loop {
            let rejoins_before = std::mem::replace(&mut rejoins, members.pool().counters().rejoins);
            let servers = members.pool().servers();
            let live = servers.iter().filter(|server| server.status == MemberStatus::Alive);
            let histories =
                BTreeSet::from_iter(live.map(|server| HISTORY_TAGS.map(|tag| Str::new(server.tag(tag)))));
            if rejoins != rejoins_before || (!known.is_empty() && !histories.is_subset(&known)) {
                replaced();
            }
            if !histories.is_empty() {
                known = histories;
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    });
}

fn identity(member: &Member) -> Option<Identity> {
    Identity::from_tag(member.tag(IDENTITY_TAG))
}

/// Returns the servers in `members`, except those that were dropped from the cluster by a recovery from quorum loss. They stay excluded
/// even while the server that ran the recovery is down.
pub(crate) fn usable(members: &[Member]) -> Vec<ServerInfo> {
    let identities: Vec<_> = members.iter().filter_map(identity).collect();
    let is_left_out =
        |member: &Member| identity(member).is_some_and(|own| identities.iter().any(|i| i.supersedes(own)));
    members.iter().filter(|member| !is_left_out(member)).filter_map(Member::server).collect()
}

/// Starts a task that keeps these tags of this server current, and passes the other servers' tags to Raft. `restores` is notified when the
/// state is replaced.
pub(crate) fn follow(
    settings: &Settings,
    members: &Members,
    wan: Option<GossipHandle>,
    (raft, mut restores): (RaftHandle, watch::Receiver<()>),
    tasks: &Tasks,
) {
    let (members, shutdown, datacenter) =
        (members.clone(), tasks.shutdown().clone(), settings.datacenter.clone());
    tasks.spawn("server tags", async move {
        let (mut changes, mut disk, mut cluster) = (members.changes(), raft.disk(), raft.cluster_id());
        loop {
            changes.mark_unchanged();
            cluster.mark_unchanged();
            let problem = disk.borrow_and_update().problem.map(|problem| Str::new_static(problem.as_str()));
            let own = (IDENTITY_TAG, raft.identity().map(|identity| Str::from(identity.to_tag())));
            let restored = Some(raft.state().restored_at())
                .filter(|index| *index > 0)
                .map(|index| Str::from(index.to_string()));
            set_tags(&members.pool(), &[own.clone(), (DISK_TAG, problem), (RESTORED_TAG, restored)]).await;
            if let Some(wan) = &wan {
                set_tags(wan, &[own]).await;
            }
            let servers = members.pool().servers();
            let servers = servers.iter().filter(|member| member.tag("dc") == &*datacenter);
            servers.clone().filter_map(identity).for_each(|identity| raft.hear_of(identity));
            let problem = |member: &Member| {
                let id = member.tag("id").parse().ok().filter(|id| *id != raft.id())?;
                Some((id, DiskProblem::parse(member.tag(DISK_TAG))?))
            };
            raft.set_peer_disks(
                servers.filter(|m| m.status == MemberStatus::Alive).filter_map(problem).collect(),
            );
            tokio::select! {
                () = shutdown.wait() => return,
                changed = changes.changed() => if changed.is_err() { return },
                Ok(()) = disk.changed() => {}
                Ok(()) = cluster.changed() => {}
                Ok(()) = restores.changed() => {}
            }
        }
    });
}

/// Sets or removes some tags of this member, unless it has left.
pub async fn set_tags(pool: &GossipHandle, wanted: &[(&'static str, Option<Str>)]) {
    let own = pool.local_member();
    if own.status != MemberStatus::Alive
        || wanted.iter().all(|(key, value)| own.tags.get(*key) == value.as_ref())
    {
        return;
    }
    let mut tags = own.tags;
    for (key, value) in wanted {
        tags.remove(*key);
        tags.extend(value.clone().map(|value| (Str::new_static(key), value)));
    }
    if let Err(error) = pool.set_tags(tags).await {
        tracing::warn!(%error, "failed to update the gossip tags");
    }
}
