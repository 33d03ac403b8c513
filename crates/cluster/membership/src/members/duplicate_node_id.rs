//! Detects agents that share a node ID because a data directory was cloned. The catalog has one node per ID, so it lists only one of
//! them.

use gossip_driver::CLONE_TAG;
use std::{collections::BTreeMap, net::SocketAddr, time::Duration};
use tokio::time::Instant;
use types::{
    NodeName, Str,
    member::{Member, MemberStatus, ServerInfo},
    names::fold,
};

/// How long two members must both be alive before they are reported. An agent that restarts elsewhere under a new name looks like a
/// duplicate until gossip detects that the old member has failed.
pub const REPORT_AFTER: Duration = Duration::from_secs(10);
/// Delay between scans, multiplied by the number of members. Scaling the delay keeps the CPU load steady as the pool grows.
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(20);

/// Returns the live members with node ID `id` and a name other than `own_name`.
pub fn twins<'a>(members: &'a [Member], own_name: &'a str, id: &'a str) -> impl Iterator<Item = &'a Member> {
    let shares = move |m: &&Member| {
        m.status == MemberStatus::Alive
            && m.tag("id").eq_ignore_ascii_case(id)
            && !m.name.eq_ignore_ascii_case(own_name)
    };
    members.iter().filter(shares)
}

/// Returns the names of the other members that share this agent's node ID. If this agent is a clone that also kept the original's name,
/// the list includes `own_name`.
pub fn names(members: &[Member], own_name: &str, id: &str) -> Vec<NodeName> {
    let clone = members.iter().filter(|m| *m.name == *own_name && !m.tag(CLONE_TAG).is_empty());
    twins(members, own_name, id).chain(clone).map(|m| NodeName(m.name.clone())).collect()
}

/// Tracks pairs of live members with the same node ID: when each pair was first seen, and whether it was reported.
#[derive(Default)]
pub struct Clones {
    pairs: BTreeMap<(Str, Str), (Instant, bool)>,
    paused_until: Option<Instant>,
}

impl Clones {
    /// Returns the duplicate pairs to report now, and the time of the next scan. Each conflict is reported only once.
    pub fn scan<'a>(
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
            let (since, reported) = self.pairs.get(&name(&pair)).copied().unwrap_or((now, false));
            let due_now = !reported && now.duration_since(since) >= REPORT_AFTER;
            if due_now {
                due.push(pair);
            }
            known.insert(name(&pair), (since, reported || due_now));
        }
        self.pairs = known;
        let next = self
            .pairs
            .values()
            .filter(|(_, reported)| !reported)
            .map(|(since, _)| *since + REPORT_AFTER)
            .min();
        (due, next)
    }

    /// Logs the duplicates that [`Self::scan`] finds.
    pub fn log(&mut self, members: &[Member], own_name: &str) -> Option<Instant> {
        let (due, next) = self.scan(members, Instant::now());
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

/// Maps server IDs to addresses. Among servers that share an ID, it prefers a live one, then the one in the previous mapping `before`. This
/// keeps Raft from talking to a clone, which has a different log.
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
    async fn clones_are_reported_once_and_a_move_is_not() {
        use MemberStatus::{Alive, Failed};
        let start = Instant::now();
        let at = |s: u64| start + Duration::from_secs(s);
        let mut clones = Clones::default();
        let mut pool = [member("a", "1", 1, Alive), member("b", "1", 2, Alive), member("c", "2", 3, Alive)];
        assert_eq!(clones.scan(&pool, at(0)), (vec![], Some(at(10))));
        // The agent moved, so its old address has failed.
        pool[0].status = Failed;
        assert_eq!(clones.scan(&pool, at(5)), (vec![], None));
        pool[0].status = Alive;
        assert_eq!(clones.scan(&pool, at(20)), (vec![], Some(at(30))));
        assert_eq!(clones.scan(&pool, at(30)), (vec![(&pool[0], &pool[1])], None));
        assert_eq!(clones.scan(&pool, at(99)), (vec![], None));
    }

    #[test]
    fn a_large_pool_is_not_scanned_for_every_change() {
        let start = Instant::now();
        let at = |s: u64| start + Duration::from_secs(s);
        let mut clones = Clones::default();
        let mut pool: Vec<_> =
            (0..250).map(|n| member(&format!("n{n}"), &n.to_string(), n, MemberStatus::Alive)).collect();
        assert_eq!(clones.scan(&pool, at(0)), (vec![], None));
        pool.push(member("copy", "7", 251, MemberStatus::Alive));
        assert_eq!(clones.scan(&pool, at(1)), (vec![], Some(at(5))));
        assert_eq!(clones.scan(&pool, at(5)), (vec![], Some(at(15))));
        assert_eq!(clones.scan(&pool, at(15)).0, [(&pool[7], &pool[250])]);
    }

    #[test]
    fn a_server_id_maps_to_the_live_original() {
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
