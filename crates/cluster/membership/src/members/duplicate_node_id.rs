//! Agents that share a node id because a machine was copied with an agent's data directory in it. The catalog has one node for
//! an id, so all but one of them are missing there.

use gossip_driver::CLONE_TAG;
use std::{collections::BTreeMap, net::SocketAddr, time::Duration};
use tokio::time::Instant;
use types::{
    NodeName, Str,
    member::{Member, MemberStatus, ServerInfo},
    names::fold,
};

/// How long two have to live before it is told. One that came up elsewhere under another name seems to live where it was until
/// the pool has found out.
pub const TELL_AFTER: Duration = Duration::from_secs(10);
/// A scan sorts all members, so the pause after it is this long for each of them. Its cost is then the same in a pool of any size.
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(20);

/// Living members of other names than `own_name` that have the node id `id`.
pub fn twins<'a>(members: &'a [Member], own_name: &'a str, id: &'a str) -> impl Iterator<Item = &'a Member> {
    let shares = move |m: &&Member| {
        m.status == MemberStatus::Alive
            && m.tag("id").eq_ignore_ascii_case(id)
            && !m.name.eq_ignore_ascii_case(own_name)
    };
    members.iter().filter(shares)
}

/// Their names, for whoever writes the node of this agent. They include `own_name` while this agent is a clone with that name.
pub fn names(members: &[Member], own_name: &str, id: &str) -> Vec<NodeName> {
    let clone = members.iter().filter(|m| *m.name == *own_name && !m.tag(CLONE_TAG).is_empty());
    twins(members, own_name, id).chain(clone).map(|m| NodeName(m.name.clone())).collect()
}

/// Pairs of living members with one node id: since when, and whether it was told.
#[derive(Default)]
pub struct Clones {
    pairs: BTreeMap<(Str, Str), (Instant, bool)>,
    paused_until: Option<Instant>,
}

impl Clones {
    /// Answers the pairs that are to be told now, each once as long as it lasts, and when to look again.
    pub fn look<'a>(
        &mut self,
        members: &'a [Member],
        now: Instant,
    ) -> (Vec<(&'a Member, &'a Member)>, Option<Instant>) {
        if self.paused_until.is_some_and(|until| now < until) {
            return (Vec::new(), self.paused_until);
        }
        self.paused_until = Some(now + PAUSE_PER_MEMBER * members.len() as u32);
        let mut ids: BTreeMap<Str, Vec<&Member>> = BTreeMap::new();
        for member in members.iter().filter(|m| m.status == MemberStatus::Alive && !m.tag("id").is_empty()) {
            ids.entry(fold(member.tag("id"))).or_default().push(member);
        }
        let pairs: Vec<_> =
            ids.values().flat_map(|of| of.iter().zip(of.iter().skip(1))).map(|(a, b)| (*a, *b)).collect();
        let name = |(a, b): &(&Member, &Member)| (a.name.clone(), b.name.clone());
        let mut known = BTreeMap::new();
        let mut due = Vec::new();
        for pair in pairs {
            let (since, told) = self.pairs.get(&name(&pair)).copied().unwrap_or((now, false));
            let due_now = !told && now.duration_since(since) >= TELL_AFTER;
            if due_now {
                due.push(pair);
            }
            known.insert(name(&pair), (since, told || due_now));
        }
        self.pairs = known;
        let next = self.pairs.values().filter(|(_, told)| !told).map(|(since, _)| *since + TELL_AFTER).min();
        (due, next)
    }

    /// Tells the log of this agent what [`Self::look`] found.
    pub fn log(&mut self, members: &[Member], own_name: &str) -> Option<Instant> {
        let (due, next) = self.look(members, Instant::now());
        for (a, b) in due {
            let id = a.tag("id");
            let text = format!(
                "two agents have the node id {id}: {} ({}) and {} ({}); the catalog has only one of them. Stop one, remove node-id from its data directory and start it again",
                a.name,
                a.addr.ip(),
                b.name,
                b.addr.ip()
            );
            if [a, b].iter().any(|m| *m.name == *own_name) {
                tracing::error!("{text}");
            } else {
                tracing::warn!("{text}");
            }
        }
        next
    }
}

/// Where each server is by its id. Of several members with one id the living one counts, and of several living ones the one
/// that was known before: a copy has another log, and requests to it would be answered in the name of the first.
pub fn places(
    servers: &[ServerInfo],
    before: &BTreeMap<u128, SocketAddr>,
    parse: impl Fn(&str) -> Option<u128>,
) -> BTreeMap<u128, SocketAddr> {
    let rank =
        |id: u128, s: &ServerInfo| (s.status != MemberStatus::Failed, before.get(&id) == Some(&s.rpc_addr));
    let mut chosen: BTreeMap<u128, &ServerInfo> = BTreeMap::new();
    for server in servers.iter().filter(|s| !matches!(s.status, MemberStatus::Left | MemberStatus::None)) {
        let Some(id) = parse(&server.id) else { continue };
        let known = chosen.entry(id).or_insert(server);
        if rank(id, server) > rank(id, known) {
            *known = server;
        }
    }
    chosen.into_iter().map(|(id, s)| (id, s.rpc_addr)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::DatacenterName;

    fn member(name: &str, id: &str, last: u8, status: MemberStatus) -> Member {
        let tags = [("id", id), ("role", "consul"), ("port", "8300")];
        let tags = tags.map(|(k, v)| (Str::new(k), Str::new(v))).into();
        Member { name: name.into(), addr: ([10, 0, 0, last], 8301).into(), tags, status }
    }

    #[tokio::test(start_paused = true)]
    async fn clones_are_told_of_once_and_a_move_is_not() {
        use MemberStatus::{Alive, Failed};
        let start = Instant::now();
        let at = |s: u64| start + Duration::from_secs(s);
        let mut clones = Clones::default();
        let mut pool = [member("a", "1", 1, Alive), member("b", "1", 2, Alive), member("c", "2", 3, Alive)];
        assert_eq!(clones.look(&pool, at(0)), (vec![], Some(at(10))));
        // It has moved: nobody answers where it was.
        pool[0].status = Failed;
        assert_eq!(clones.look(&pool, at(5)), (vec![], None));
        pool[0].status = Alive;
        assert_eq!(clones.look(&pool, at(20)), (vec![], Some(at(30))));
        assert_eq!(clones.look(&pool, at(30)), (vec![(&pool[0], &pool[1])], None));
        assert_eq!(clones.look(&pool, at(99)), (vec![], None));
    }

    #[test]
    fn a_large_pool_is_not_scanned_for_every_change() {
        let start = Instant::now();
        let at = |s: u64| start + Duration::from_secs(s);
        let mut clones = Clones::default();
        let mut pool: Vec<_> =
            (0..250).map(|n| member(&format!("n{n}"), &n.to_string(), n, MemberStatus::Alive)).collect();
        assert_eq!(clones.look(&pool, at(0)), (vec![], None));
        pool.push(member("copy", "7", 251, MemberStatus::Alive));
        assert_eq!(clones.look(&pool, at(1)), (vec![], Some(at(5))));
        assert_eq!(clones.look(&pool, at(5)), (vec![], Some(at(15))));
        assert_eq!(clones.look(&pool, at(15)).0, [(&pool[7], &pool[250])]);
    }

    #[test]
    fn a_server_is_where_it_lives_and_a_copy_is_not_it() {
        let server = |name: &str, last: u8, status| ServerInfo {
            name: name.into(),
            id: "7".into(),
            datacenter: DatacenterName::new("dc1"),
            rpc_addr: ([10, 0, 0, last], 8300).into(),
            expect: 0,
            bootstrap: false,
            read_replica: false,
            build: Str::default(),
            status,
        };
        use MemberStatus::{Alive, Failed};
        let parse = |id: &str| id.parse().ok();
        let at = |last: u8| BTreeMap::from([(7, SocketAddr::from(([10, 0, 0, last], 8300)))]);
        let renamed = [server("new", 2, Alive), server("old", 1, Failed)];
        assert_eq!(places(&renamed, &at(1), parse), at(2));
        let copied = [server("copy", 2, Alive), server("first", 1, Alive)];
        assert_eq!(places(&copied, &at(1), parse), at(1));
        assert_eq!(places(&[server("down", 1, Failed)], &BTreeMap::new(), parse), at(1));
    }
}
