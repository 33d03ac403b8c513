//! The gossip tags in which servers report disk problems and the identity of their Raft log.

use crate::{Members, Settings};
use gossip_driver::GossipHandle;
use leader::DISK_TAG;
use raft::{DiskProblem, Identity, RaftHandle};
use runtime::Tasks;
use types::{
    Str,
    member::{Member, MemberStatus, ServerInfo},
};

/// The tag with a server's [`Identity`]. Earlier releases have none.
pub(crate) const IDENTITY_TAG: &str = "raft_id";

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

/// Starts a task that keeps this server's disk and Raft identity gossip tags current, and passes the other servers' tags to Raft.
pub(crate) fn follow(
    settings: &Settings,
    members: &Members,
    wan: Option<GossipHandle>,
    raft: RaftHandle,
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
            set_tags(&members.pool(), &[own.clone(), (DISK_TAG, problem)]).await;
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
            }
        }
    });
}

async fn set_tags(pool: &GossipHandle, wanted: &[(&'static str, Option<Str>)]) {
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
