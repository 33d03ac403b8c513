//! What membership means to the other parts: where servers are, and what the leader should look at.

pub mod cloned_server;
pub mod duplicate_node_id;
mod lan;
pub mod partitions;

pub use lan::Members;

use crate::{Addresses, Settings, server_tags};
use federation::names::{PRIMARY_TAG, Routes};
use gossip_driver::{GossipHandle, MemberEvent};
use raft::ServerId;
use rpc::{Datacenters, ServerList};
use runtime::Tasks;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};
use telemetry::Metrics;
use tokio::{
    sync::{Semaphore, mpsc},
    time::Instant,
};
use types::{
    DatacenterName, Str, Tenancy,
    member::{Member, MemberStatus},
};

/// Period in which membership is compared although nothing was heard; repairs whatever was missed.
const RECHECK: Duration = Duration::from_secs(10);
/// The same while a datacenter that was known is not found.
const LOST_RECHECK: Duration = Duration::from_secs(2);
/// How long after the start that goes on; what is gone for longer may be gone for good.
const LOST_FOR: Duration = Duration::from_secs(600);
/// Servers of such a datacenter that are tried at a time.
const LOST_TRIES: usize = 3;
/// How often a server moves the order in which a client asks servers.
const REBALANCE: Duration = Duration::from_secs(150);

/// Keeps addresses and the server list in step with gossip.
pub fn follow(
    settings: &Settings,
    members: &Members,
    addresses: Arc<Addresses>,
    list: Arc<ServerList>,
    tasks: &Tasks,
) {
    let (members, shutdown) = (members.clone(), tasks.shutdown().clone());
    let (datacenter, own_name) = (settings.datacenter.clone(), settings.node_name.clone());
    tasks.spawn_critical("membership", async move {
        let (mut clones, mut places) = (duplicate_node_id::Clones::default(), BTreeMap::new());
        let mut changes = members.changes();
        let mut rebalance = tokio::time::interval(REBALANCE);
        rebalance.reset();
        loop {
            changes.mark_unchanged();
            // Read first: the servers are then at least as new.
            let has_company = members.local().len() > 1;
            let all = members.servers(&datacenter);
            places = duplicate_node_id::places(&all, &places, |id| Some(id.parse::<ServerId>().ok()?.0));
            addresses.set(places.iter().map(|(id, addr)| (*id, *addr)));
            let next = clones.log(&members.local(), &own_name);
            let recheck = next.map_or(RECHECK, |at| RECHECK.min(at.duration_since(Instant::now())));
            let usable = server_tags::usable(&members.pool().servers()).into_iter();
            let alive: Vec<_> = usable
                .filter(|s| s.status == MemberStatus::Alive && s.datacenter == datacenter)
                .map(|s| s.rpc_addr)
                .collect();
            // Before the first contact an empty list says nothing about the cluster.
            if !alive.is_empty() || has_company {
                list.set(&alive);
            }
            tokio::select! {
                () = shutdown.wait() => return,
                changed = changes.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(recheck) => {}
                _ = rebalance.tick() => list.rebalance(),
            }
        }
    });
}

/// Keeps the other datacenters in step with the WAN pool, and brings the servers of this one into it: whoever joins the LAN pool
/// need not be told to join the WAN, too.
pub(crate) fn follow_wan(
    wan: &GossipHandle,
    members: &Members,
    settings: &Settings,
    datacenters: Arc<Datacenters>,
    routes: Option<Arc<Routes>>,
    tasks: &Tasks,
) {
    let (wan, members, own, shutdown) =
        (wan.clone(), members.clone(), settings.datacenter.clone(), tasks.shutdown().clone());
    let (primary, owner) = (settings.primary_datacenter.clone(), tasks.clone());
    tasks.spawn_critical("WAN membership", async move {
        let (mut far, mut near) = (wan.member_changes(), members.changes());
        let (mut complained, joins) = (BTreeSet::new(), Arc::new(Semaphore::new(1)));
        let (lost_until, mut former) = (Instant::now() + LOST_FOR, wan.former().to_vec());
        loop {
            far.mark_unchanged();
            near.mark_unchanged();
            if let Some(routes) = &routes {
                let (here, everywhere) = (members.local(), wan.members());
                let near = wan_addresses(&here, &own);
                // Those of an earlier run are how a datacenter that was down as a whole finds the others again.
                let far = wan.former().iter().map(|(name, _)| name).chain(everywhere.iter().map(|m| &m.name));
                routes.set(&own, near, far.map(Str::as_str), std::slice::from_ref(&primary.0));
            }
            complain_of_primaries(&wan.members(), &primary, &mut complained);
            let mut known: BTreeMap<DatacenterName, Vec<SocketAddr>> = BTreeMap::new();
            for server in server_tags::usable(&wan.members()) {
                if matches!(server.status, MemberStatus::Left | MemberStatus::None) {
                    continue;
                }
                let alive = known.entry(server.datacenter.folded().into()).or_default();
                if server.status == MemberStatus::Alive {
                    alive.push(server.rpc_addr);
                }
            }
            datacenters.set(&known);
            let mut absent = absent_from_wan(&members.local(), &wan.members(), &own, routes.is_some());
            let lost = match Instant::now() < lost_until {
                true => lost_datacenters(&mut former, &wan.members(), &own),
                false => Vec::new(),
            };
            let recheck = if lost.is_empty() { RECHECK } else { LOST_RECHECK };
            absent.extend(lost);
            // One at a time, and beside this loop: a server that is not reached must not keep news of others from being heard.
            if !absent.is_empty()
                && let Ok(turn) = joins.clone().try_acquire_owned()
            {
                let (wan, stop) = (wan.clone(), shutdown.clone());
                owner.spawn("WAN join", async move {
                    // What was joined stays joined.
                    let joined = tokio::select! {
                        () = stop.wait() => return,
                        joined = wan.rejoin(&absent) => joined,
                    };
                    if let Err(error) = joined {
                        tracing::debug!(%error, "servers of this datacenter cannot be brought into the WAN pool yet");
                    }
                    drop(turn);
                });
            }
            tokio::select! {
                () = shutdown.wait() => return,
                changed = far.changed() => if changed.is_err() { return },
                changed = near.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(recheck) => {}
            }
        }
    });
}

/// WAN addresses of the servers of `own`, by node name.
fn wan_addresses(lan: &[Member], own: &str) -> impl Iterator<Item = (Str, SocketAddr)> {
    let servers = lan.iter().filter(move |m| m.tag("role") == "consul" && m.tag("dc") == own);
    servers.filter_map(|m| {
        Some((m.name.clone(), SocketAddr::new(m.addr.ip(), m.tag("wan_join_port").parse().ok()?)))
    })
}

/// Living servers of `own` that the WAN pool does not have, as what to join.
fn absent_from_wan(lan: &[Member], wan: &[Member], own: &str, by_name: bool) -> Vec<String> {
    let there = |name: &str| wan.iter().any(|m| m.name == *name && m.status == MemberStatus::Alive);
    let alive = |name: &str| lan.iter().any(|m| m.name == *name && m.status == MemberStatus::Alive);
    wan_addresses(lan, own)
        .filter(|(node, _)| alive(node) && !there(&format!("{node}.{own}")))
        .map(
            |(node, addr)| {
                if by_name { by_its_name(&format!("{node}.{own}"), addr.port()) } else { addr.to_string() }
            },
        )
        .collect()
}

/// Former members of each other datacenter that nobody is known of any more, as what to join: a datacenter that was down as a
/// whole finds the others again by what it knew, whoever else is in the pool. A datacenter that was found is removed from `former`, so that
/// it is not brought back after it has left.
fn lost_datacenters(former: &mut Vec<(Str, SocketAddr)>, wan: &[Member], own: &str) -> Vec<String> {
    let of = |name: &str| name.rsplit_once('.').map(|(_, dc)| types::names::fold(dc));
    let seen: BTreeSet<Str> = wan.iter().filter_map(|m| of(&m.name)).collect();
    former.retain(|(name, _)| of(name).is_some_and(|dc| !seen.contains(&dc)));
    let mut tried: BTreeMap<Str, usize> = BTreeMap::new();
    let mut lost = Vec::new();
    for (name, addr) in former {
        let Some(dc) = of(name).filter(|dc| dc.as_str() != own) else { continue };
        let count = tried.entry(dc).or_default();
        *count += 1;
        if *count <= LOST_TRIES {
            lost.push(format!("{name}/{addr}"));
        }
    }
    lost
}

/// What to join to reach the WAN member `name`, by the address that stands for it.
fn by_its_name(name: &str, port: u16) -> String {
    format!("{name}/{}", SocketAddr::new(federation::names::address_of(name).into(), port))
}

/// What to join to reach any server of `datacenter` through mesh gateways. The port does not matter.
pub fn any_server(datacenter: &str) -> String {
    by_its_name(&format!("{}.{datacenter}", federation::names::ANY), 8302)
}

/// Mistakes about primary datacenters that are remembered, so that each is told once.
const COMPLAINTS_MAX: usize = 256;

/// Says once of each datacenter that it has another primary than this one: what both share would not be shared.
fn complain_of_primaries(wan: &[Member], own: &str, said: &mut BTreeSet<(Str, Str)>) {
    for member in wan.iter().filter(|m| m.status == MemberStatus::Alive) {
        let (datacenter, theirs) = (Str::new(member.tag("dc")), Str::new(member.tag(PRIMARY_TAG)));
        let mistake = (datacenter.clone(), theirs.clone());
        if theirs.is_empty()
            || theirs.as_str() == own
            || said.len() >= COMPLAINTS_MAX
            || !said.insert(mistake)
        {
            continue;
        }
        tracing::error!(%datacenter, "datacenter {datacenter} has primary_datacenter = {theirs:?}, this one {own:?}: they share no configuration; set the same one everywhere");
    }
}

/// A member that is back sooner after it failed has flapped.
const FLAP: Duration = Duration::from_secs(60);

/// When members failed that are not back yet.
#[derive(Default)]
struct Flaps(BTreeMap<(Tenancy, Str), Instant>);

impl Flaps {
    /// Whether this event is the end of a short failure.
    fn is_one(&mut self, event: &MemberEvent, now: Instant) -> bool {
        let name = &(event.member().tenancy(), event.member().name.clone());
        match event {
            MemberEvent::Failed(_) => {
                self.0.insert(name.clone(), now);
                false
            }
            MemberEvent::Join(_) => self.0.remove(name).is_some_and(|failed| now - failed < FLAP),
            MemberEvent::Leave(_) | MemberEvent::Reap(_) => {
                self.0.remove(name);
                false
            }
            MemberEvent::Update(_) => false,
        }
    }
}

/// Hints for the leader's duties that may wait.
const HINTS_MAX: usize = 1024;

/// Counts what happens to members of the LAN pools. On a server the answer
/// brings the same as hints for the leader's duties.
pub fn follow_events(
    settings: &Settings,
    members: &Members,
    mut events: mpsc::Receiver<MemberEvent>,
    metrics: Metrics,
    tasks: &Tasks,
) -> Option<mpsc::Receiver<leader::MemberEvent>> {
    let (members, shutdown) = (members.clone(), tasks.shutdown().clone());
    let (hints, hinted) = settings.server.is_some().then(|| mpsc::channel(HINTS_MAX)).unzip();
    tasks.spawn("member events", async move {
        let (mut lost, mut flaps) = (false, Flaps::default());
        loop {
            let event = tokio::select! {
                () = shutdown.wait() => return,
                event = events.recv() => match event { Some(event) => event, None => return },
            };
            let counter = match &event {
                MemberEvent::Join(_) => Some("serf.member.join"),
                MemberEvent::Update(_) => Some("serf.member.update"),
                MemberEvent::Leave(_) => Some("serf.member.left"),
                MemberEvent::Failed(_) => Some("serf.member.failed"),
                MemberEvent::Reap(_) => None,
            };
            if let Some(name) = counter {
                metrics.counter(name, &[]).incr();
            }
            if flaps.is_one(&event, Instant::now()) {
                metrics.counter("serf.member.flap", &[]).incr();
            }
            let Some(hints) = &hints else { continue };
            lost |= members.take_resync();
            if lost && hints.try_send(leader::MemberEvent::Resync).is_ok() {
                lost = false;
            }
            let hint = match event {
                MemberEvent::Reap(m) => leader::MemberEvent::Reaped(m),
                MemberEvent::Join(m)
                | MemberEvent::Update(m)
                | MemberEvent::Leave(m)
                | MemberEvent::Failed(m) => leader::MemberEvent::Changed(m),
            };
            match hints.try_send(hint) {
                Ok(()) => {}
                Err(mpsc::error::TrySendError::Full(_)) => lost = true,
                Err(mpsc::error::TrySendError::Closed(_)) => return,
            }
        }
    });
    hinted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_back_within_a_minute_has_flapped() {
        let addr = SocketAddr::from(([10, 0, 0, 1], 8301));
        let of = |name: &str| Member {
            name: name.into(),
            addr,
            tags: BTreeMap::new(),
            status: MemberStatus::Alive,
        };
        let (mut flaps, start, second) = (Flaps::default(), Instant::now(), Duration::from_secs(1));
        assert!(!flaps.is_one(&MemberEvent::Join(of("a")), start), "it is new");
        for name in ["a", "b", "c"] {
            assert!(!flaps.is_one(&MemberEvent::Failed(of(name)), start));
        }
        assert!(flaps.is_one(&MemberEvent::Join(of("a")), start + 59 * second));
        assert!(!flaps.is_one(&MemberEvent::Join(of("b")), start + 60 * second));
        assert!(!flaps.is_one(&MemberEvent::Leave(of("c")), start) && flaps.0.is_empty());
    }

    #[test]
    fn a_datacenter_that_nobody_is_known_of_is_looked_for() {
        let at = |n: u8| SocketAddr::from(([10, 0, 0, n], 8302));
        let mut former: Vec<(Str, SocketAddr)> =
            ["a.dc1", "b.dc2", "c.dc3", "d.DC2", "e.dc2", "f.dc2", "odd"]
                .iter()
                .zip(1..)
                .map(|(m, n)| ((*m).into(), at(n)))
                .collect();
        let member =
            |name: &str, status| Member { name: name.into(), addr: at(9), tags: BTreeMap::new(), status };
        let wan = [member("a.dc1", MemberStatus::Alive), member("z.dc3", MemberStatus::Failed)];
        let lost = lost_datacenters(&mut former, &wan, "dc1");
        assert_eq!(lost, ["b.dc2/10.0.0.2:8302", "d.DC2/10.0.0.4:8302", "e.dc2/10.0.0.5:8302"]);
        let wan = [member("b.dc2", MemberStatus::Alive), member("c.dc3", MemberStatus::Left)];
        assert!(
            lost_datacenters(&mut former, &wan, "dc1").is_empty(),
            "whoever is known is gossip's to find"
        );
        assert!(lost_datacenters(&mut former, &[], "dc1").is_empty(), "they were found, and then pruned");
    }
}
