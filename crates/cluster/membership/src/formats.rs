//! Tracks two properties that each server gossips: the format version that it supports, and whether its default intention policy is deny.

use crate::{
    Settings,
    members::{Members, partitions},
};
use gossip_driver::GossipHandle;
use parking_lot::Mutex;
use raft::RaftHandle;
use runtime::Tasks;
use std::{
    collections::HashMap,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::sync::watch;
use types::error::text::needs_format;
use types::{
    Str,
    format::{TAG, of_tag},
    member::{Member, MemberStatus},
};

/// Tag of a server that has stopped applying the log.
const STOPPED_TAG: &str = "stopped";
/// Tag of a server whose default intention policy is deny.
pub(crate) const STRICT_TAG: &str = "strict";
/// Tag with a server's advertised WAN address, if that differs from its LAN address.
pub const WAN_ADDRESS_TAG: &str = "wan_ip";
/// Interval for rechecking the tags without a membership change.
const RECHECK: Duration = Duration::from_secs(10);
/// Maximum number of tracked servers, including those that gossip has reaped.
const SEEN_MAX: usize = 1024;

struct ServerState {
    name: Str,
    build: Str,
    format: u8,
    stopped: bool,
    alive: bool,
}

impl ServerState {
    /// Whether this server blocks writes in `format` because it is too old to apply them. A server that has stopped applying the log blocks
    /// nothing.
    fn holds_back(&self, format: u8) -> bool {
        self.format < format && !self.stopped
    }
}

/// The last known tags of this datacenter's servers, including those that are down.
#[derive(Default)]
pub struct Formats {
    servers: Mutex<HashMap<u128, ServerState>>,
    strict: watch::Sender<bool>,
    /// The LAN and the WAN.
    pools: OnceLock<(Members, Option<GossipHandle>)>,
}

impl Formats {
    fn update(&self, members: &[Member], datacenter: &str) {
        let mut seen = self.servers.lock();
        if seen.len() > SEEN_MAX {
            seen.clear();
        }
        let servers = || members.iter().filter(|m| m.tag("role") == "consul" && m.tag("dc") == datacenter);
        for m in servers() {
            let Ok(id) = m.tag("id").parse::<raft::ServerId>() else { continue };
            let now = ServerState {
                name: m.name.clone(),
                build: Str::new(m.tag("build")),
                format: of_tag(m.tag(TAG)),
                stopped: !m.tag(STOPPED_TAG).is_empty(),
                alive: m.status == MemberStatus::Alive,
            };
            seen.insert(id.0, now);
        }
        drop(seen);
        let present = servers().filter(|m| m.status != MemberStatus::Left);
        // If gossip lists no servers, keep the last default intention policy, so that an outage does not switch the mesh to default allow.
        if let Some(strict) = present.map(|m| !m.tag(STRICT_TAG).is_empty()).max() {
            self.strict.send_if_modified(|before| std::mem::replace(before, strict) != strict);
        }
    }

    /// Returns an error message if one of the servers `ids` cannot apply a write in `format`. A server never seen in gossip also causes an
    /// error, because its format is unknown.
    pub fn refuse(&self, format: u8, mut ids: impl Iterator<Item = (u128, Str)>) -> Option<Str> {
        // Do not hold the lock while `ids` advances, because it may call `knows`.
        ids.find_map(|(id, name)| match self.servers.lock().get(&id) {
            Some(server) => server.holds_back(format).then(|| outdated_message(server, format)),
            None => Some(Str::from(needs_format(
                format,
                &format!("server {name:?} has not been seen in gossip yet: start it, or remove it from the datacenter"),
            ))),
        })
    }

    /// Returns an error message if any live server cannot apply a write in `format`. Unlike `refuse`, this includes servers outside the
    /// Raft configuration, because any of them may forward the write.
    pub fn refuse_now(&self, format: u8) -> Option<Str> {
        let seen = self.servers.lock();
        seen.values().filter(|s| s.alive && s.holds_back(format)).map(|s| outdated_message(s, format)).min()
    }

    /// Sets the pools whose members [`Self::refuse_for_agents`] examines.
    pub fn set_pools(&self, lan: &Members, wan: Option<&GossipHandle>) {
        self.pools.get_or_init(|| (lan.clone(), wan.cloned()));
    }

    /// Returns an error message if an agent of this datacenter, or a server of a federated one, could not read a write in `format`.
    pub fn refuse_for_agents(&self, format: u8) -> Option<Str> {
        let Some((lan, wan)) = self.pools.get() else {
            return Some(Str::new_static("the versions of the agents are not known yet; try again"));
        };
        let lists: Vec<_> = wan.iter().map(GossipHandle::members).chain([lan.all()]).collect();
        outdated_agent(lists.iter().flat_map(|list| list.iter()), format)
    }

    /// Whether gossip has listed a server since this agent started.
    pub fn knows(&self, id: u128) -> bool {
        self.servers.lock().contains_key(&id)
    }

    /// Whether a server has reported that it stopped applying the log.
    pub fn is_stopped(&self, id: u128) -> bool {
        self.servers.lock().get(&id).is_some_and(|s| s.stopped)
    }
}

/// A failed agent counts, because it may only be cut off from this one.
fn outdated_agent<'a>(members: impl Iterator<Item = &'a Member>, format: u8) -> Option<Str> {
    let older = members.filter(|m| m.status != MemberStatus::Left && of_tag(m.tag(TAG)) < format);
    let name = older.map(partitions::node_name).min()?;
    Some(Str::from(format!(
        "agent {name:?} is too old to enforce this entry, which needs format {format}: upgrade it first, or remove it with force-leave; nothing was changed"
    )))
}

fn outdated_message(server: &ServerState, format: u8) -> Str {
    let ServerState { name, build, format: known, .. } = server;
    Str::from(needs_format(
        format,
        &format!("server {name:?} (version {build}) understands {known}: upgrade it first"),
    ))
}

/// Prepares a member for API clients by removing internal tags.
pub fn shown(mut member: Member) -> Member {
    member.name = Str::new(partitions::node_name(&member));
    member.tags.remove(partitions::POOLS_TAG);
    member.tags.remove(leader::RELEASE_TAG);
    member.tags.remove(partitions::FALLBACK_TAG);
    member.tags.remove(TAG);
    member.tags.remove(diagnosis::tag::NAME);
    member.tags.remove(crate::server_tags::IDENTITY_TAG);
    member.tags.remove(crate::server_tags::RESTORED_TAG);
    member.tags.remove(STOPPED_TAG);
    member.tags.remove(STRICT_TAG);
    member.tags.remove(WAN_ADDRESS_TAG);
    member
}

/// Starts a task that keeps `formats` in sync with gossip. The task also sets a gossip tag if this server has stopped at a log entry that
/// is too new for it.
///
/// The returned receiver reports whether any server's default intention policy is deny.
pub fn follow(
    settings: &Settings,
    members: &Members,
    formats: Arc<Formats>,
    raft: Option<RaftHandle>,
    tasks: &Tasks,
) -> watch::Receiver<bool> {
    let strict = formats.strict.subscribe();
    let (members, shutdown) = (members.clone(), tasks.shutdown().clone());
    let datacenter = settings.datacenter.clone();
    tasks.spawn_critical("formats", async move {
        let mut changes = members.changes();
        loop {
            changes.mark_unchanged();
            formats.update(&members.pool().servers(), &datacenter);
            let own = members.pool().local_member();
            if raft.as_ref().is_some_and(|raft| raft.stopped().is_some())
                && own.tag(STOPPED_TAG).is_empty()
            {
                let mut tags = own.tags;
                tags.insert(Str::new_static(STOPPED_TAG), "1".into());
                if let Err(error) = members.pool().set_tags(tags).await {
                    tracing::warn!(%error, "failed to advertise that this server has stopped applying the log");
                }
            }
            tokio::select! {
                () = shutdown.wait() => return,
                changed = changes.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(RECHECK) => {}
            }
        }
    });
    strict
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn server(n: u128, format: Option<&str>, status: MemberStatus) -> Member {
        let tags = [("role", "consul"), ("dc", "dc1"), ("build", "1.21.4:praetor010")];
        let mut tags: BTreeMap<Str, Str> = tags.map(|(k, v)| (k.into(), v.into())).into();
        tags.insert("id".into(), raft::ServerId(n).to_string().into());
        tags.extend(format.map(|f| (TAG.into(), f.into())));
        Member { name: format!("s{n}").into(), addr: ([10, 0, 0, 1], 8301).into(), tags, status }
    }

    #[test]
    fn a_write_waits_for_the_oldest_server_also_when_it_is_down() {
        let formats = Formats::default();
        let all = || (1..=3).map(|n: u128| (n, Str::from(format!("s{n}"))));
        formats.update(
            &[server(1, Some("2"), MemberStatus::Alive), server(2, None, MemberStatus::Failed)],
            "dc1",
        );
        let why = formats.refuse(2, all()).unwrap();
        assert!(why.contains("server \"s2\" (version 1.21.4:praetor010) understands 1"), "{why}");
        assert_eq!(formats.refuse_now(2), None, "nobody sends it anything");
        formats.update(&[server(2, None, MemberStatus::Alive)], "dc1");
        assert_eq!(formats.refuse_now(2), Some(why));
        // A server that gossip has reaped still counts with its last known format.
        formats.update(&[server(1, Some("2"), MemberStatus::Alive)], "dc1");
        assert!(formats.refuse(2, all()).is_some());
        formats.update(&[server(2, Some("2"), MemberStatus::Alive)], "dc1");
        assert!(formats.refuse(2, all()).unwrap().contains("\"s3\" has not been seen"));
        assert_eq!(formats.refuse(2, all().take(2)), None);
        assert_eq!(formats.refuse_now(2), None);
        formats.update(&[server(3, None, MemberStatus::Alive)], "dc2");
        assert_eq!(formats.refuse_now(2), None, "another datacenter has its own servers");
    }

    #[test]
    fn an_older_agent_holds_back_an_entry_until_it_has_left() {
        let newer = server(1, Some("6"), MemberStatus::Alive);
        for (status, is_refused) in
            [(MemberStatus::Alive, true), (MemberStatus::Failed, true), (MemberStatus::Left, false)]
        {
            let why = outdated_agent([&newer, &server(2, Some("5"), status)].into_iter(), 6);
            assert_eq!(
                why.is_some_and(|why| why.starts_with("agent \"s2\" is too old")),
                is_refused,
                "{status:?}"
            );
        }
        assert_eq!(outdated_agent([&newer].into_iter(), 6), None);
        assert!(Formats::default().refuse_for_agents(6).is_some(), "unknown members may be older");
    }

    #[test]
    fn a_server_that_has_stopped_holds_back_no_write() {
        let (formats, mut old) = (Formats::default(), server(1, Some("4"), MemberStatus::Alive));
        old.tags.insert(STOPPED_TAG.into(), "1".into());
        formats.update(&[old], "dc1");
        assert_eq!((formats.refuse(5, [(1, "s1".into())].into_iter()), formats.refuse_now(5)), (None, None));
    }

    #[test]
    fn one_server_that_denies_is_enough() {
        let (formats, mut strict) = (Formats::default(), server(1, None, MemberStatus::Failed));
        strict.tags.insert(STRICT_TAG.into(), "1".into());
        let denies = formats.strict.subscribe();
        formats.update(&[strict.clone(), server(2, None, MemberStatus::Alive)], "dc1");
        assert!(*denies.borrow());
        formats.update(&[Member { status: MemberStatus::Left, ..strict.clone() }], "dc1");
        assert!(*denies.borrow(), "the policy outlives the last server");
        assert!(!shown(strict).tags.contains_key(STRICT_TAG));
        formats.update(&[server(2, None, MemberStatus::Alive)], "dc1");
        assert!(!*denies.borrow());
    }
}
