use crate::{Core, CoreConfig, Output, StreamError, Timing};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use std::{collections::BTreeMap, net::SocketAddr, time::Duration};
use types::member::{ClusterId, MemberStatus};

const BLUE: ClusterId = ClusterId([1; 16]);
const GREEN: ClusterId = ClusterId([2; 16]);
const OTHER: ClusterId = ClusterId([3; 16]);

/// A simulated network without delay or loss, whose members are keyed by port.
#[derive(Default)]
struct Net {
    cores: BTreeMap<u16, Core>,
    now: Duration,
    cut_off: Option<u16>,
    refusals: BTreeMap<u16, usize>,
    contacted: Vec<u16>,
}

impl Net {
    fn start_as(&mut self, port: u16, name: &str, datacenter: &str, format: &str, log: Option<ClusterId>) {
        let config = CoreConfig {
            name: name.into(),
            addr: SocketAddr::from(([10, 0, 0, 1], port)),
            bump: 1000 + self.now.as_millis() as u64,
            wall_clock: self.now,
            label: "".into(),
            tags: [("dc".into(), datacenter.into()), ("fmt".into(), format.into())].into(),
            timing: Timing::lan(),
            keyring: None,
            verify_incoming: true,
            verify_outgoing: true,
            reconnect_timeout: Duration::from_secs(3600),
            tombstone_timeout: Duration::from_secs(3600),
            coordinates: false,
        };
        let mut core = Core::new(config, self.now, ChaCha8Rng::seed_from_u64(port.into())).unwrap();
        if let Some(cluster) = log {
            core.set_cluster(self.now, cluster);
        }
        self.cores.insert(port, core);
    }

    fn start(&mut self, port: u16, name: &str, log: Option<ClusterId>) {
        self.start_as(port, name, "dc1", "4", log);
    }

    /// Two clusters: blue on ports 1 to 3, and green on ports 11 to 13. The first member of each cluster is a server.
    fn blue_and_green() -> Self {
        let mut net = Self::default();
        for (first, name, cluster) in [(1, "blue", BLUE), (11, "green", GREEN)] {
            net.start(first, &format!("{name}1"), Some(cluster));
            for n in 1..3 {
                net.start(first + n, &format!("{name}{}", n + 1), None);
                net.sync(first + n, first, true).unwrap();
            }
        }
        net.run(5);
        net
    }

    fn core(&mut self, port: u16) -> &mut Core {
        self.cores.get_mut(&port).unwrap()
    }

    fn exchange(&mut self, from: u16, to: u16, join: bool) -> Result<(), StreamError> {
        let now = self.now;
        let request = self.core(from).sync_request(now, join);
        let answer = self.core(to).handle_request(now, &request)?;
        self.core(from).sync_answered(now, &answer.body).map(drop)
    }

    fn sync(&mut self, from: u16, to: u16, join: bool) -> Result<(), StreamError> {
        match self.exchange(from, to, join) {
            Err(StreamError::Repeat) => self.exchange(from, to, join),
            outcome => outcome,
        }
    }

    fn run(&mut self, seconds: u32) {
        for _ in 0..seconds * 10 {
            self.now += Duration::from_millis(100);
            let now = self.now;
            self.cores.values_mut().for_each(|core| core.handle_timers(now));
            while let Some((from, output)) =
                self.cores.iter_mut().find_map(|(at, c)| Some((*at, c.poll_output()?)))
            {
                let (Output::Send { to, .. } | Output::Sync { to }) = &output else {
                    *self.refusals.entry(from).or_default() +=
                        usize::from(matches!(output, Output::Refused(_)));
                    continue;
                };
                let (source, to) = (self.cores[&from].id().addr(), to.port());
                self.contacted.push(to);
                if !self.cores.contains_key(&to) || [Some(from), Some(to)].contains(&self.cut_off) {
                    continue;
                }
                match output {
                    Output::Send { packet, .. } => self.core(to).handle_datagram(now, source, &packet),
                    _ => drop(self.sync(from, to, false)),
                }
            }
        }
    }

    fn names(&self, port: u16, status: MemberStatus) -> String {
        let members = self.cores[&port].members();
        members.iter().filter(|m| m.status == status).map(|m| m.name.as_str()).collect::<Vec<_>>().join(" ")
    }

    #[track_caller]
    fn assert_alive(&self, ports: &[u16], names: &str) {
        for port in ports {
            assert_eq!(self.names(*port, MemberStatus::Alive), names, "at {port}");
        }
    }
}

#[test]
fn established_clusters_refuse_a_join_on_both_sides() {
    for (from, to) in [(1, 11), (2, 11), (1, 12), (2, 12)] {
        let mut net = Net::blue_and_green();
        let Err(StreamError::OtherCluster(refusal)) = net.sync(from, to, true) else { panic!("it joined") };
        assert_eq!((refusal.ours, refusal.theirs), (BLUE, GREEN));
        assert!(!net.core(from).follow(Duration::ZERO, &refusal));
        net.run(70);
        assert_eq!(net.refusals[&to], 1);
        net.assert_alive(&[1, 2, 3], "blue1 blue2 blue3");
        net.assert_alive(&[11, 12, 13], "green1 green2 green3");
        assert_eq!(net.cores[&2].members()[0].tags.len(), 2, "the cluster is no visible tag");
    }
}

#[test]
fn an_earlier_release_is_refused_by_the_servers_that_it_knows() {
    let mut net = Net::blue_and_green();
    net.start_as(4, "old", "dc1", "3", None);
    net.sync(4, 1, true).unwrap();
    assert!(net.core(4).claim.take().is_some());
    let tags = net.core(4).tags.clone();
    net.core(4).publish(tags, false).unwrap();
    let Err(StreamError::Refused(why)) = net.sync(4, 11, true) else { panic!("it joined") };
    assert!(why.contains("green1") && why.contains(&BLUE.to_string()), "{why}");
    net.assert_alive(&[11], "green1 green2 green3");
}

#[test]
fn a_new_member_that_joins_both_at_once_gets_into_one() {
    let mut net = Net::blue_and_green();
    net.start(20, "new", None);
    let (now, request) = (net.now, net.cores[&20].sync_request(net.now, true));
    let answers = [1, 11].map(|to| net.core(to).handle_request(now, &request).unwrap().body);
    assert_eq!(net.core(20).join_answered(now, &answers[0]), Err(StreamError::Repeat));
    net.sync(20, 1, true).unwrap();
    assert!(matches!(net.core(20).join_answered(now, &answers[1]), Err(StreamError::OtherCluster(_))));
    net.run(10);
    net.assert_alive(&[1, 20], "blue1 blue2 blue3 new");
    assert_eq!(net.cores[&11].members().len(), 3);
}

#[test]
fn members_that_met_before_choosing_different_clusters_do_not_bridge_them() {
    let mut net = Net::blue_and_green();
    net.start(20, "u", None);
    net.start(21, "v", None);
    net.sync(20, 21, true).unwrap();
    for (from, to) in [(20, 1), (21, 11)] {
        assert_eq!(net.exchange(from, to, true), Err(StreamError::Repeat));
    }
    for (from, to) in [(20, 1), (21, 11)] {
        net.sync(from, to, true).unwrap();
    }
    net.run(70);
    net.assert_alive(&[1, 2, 20], "blue1 blue2 blue3 u");
    net.assert_alive(&[11, 12, 21], "green1 green2 green3 v");
    assert!(net.cores[&1].members().iter().all(|m| !m.name.starts_with("green")));
}

#[test]
fn a_server_that_bootstraps_after_it_has_joined_parts_from_the_pool() {
    let mut net = Net::blue_and_green();
    net.start(4, "late", None);
    net.sync(4, 1, true).unwrap();
    net.run(5);
    let now = net.now;
    net.core(4).set_cluster(now, OTHER);
    net.run(70);
    net.assert_alive(&[1, 2, 3], "blue1 blue2 blue3");
    net.assert_alive(&[4], "late");
}

#[test]
fn a_member_that_left_is_not_contacted() {
    let mut net = Net::blue_and_green();
    let now = net.now;
    net.core(3).leave(now);
    net.run(10);
    assert_eq!(net.names(1, MemberStatus::Left), "blue3");
    net.contacted.clear();
    net.run(200);
    assert!(!net.contacted.contains(&3));
}

#[test]
fn the_address_of_a_failed_member_does_not_lead_into_another_cluster() {
    for name in ["green4", "blue3"] {
        let mut net = Net::blue_and_green();
        // A client stays in its cluster even after losing its server.
        net.cores.retain(|port, _| ![1, 3].contains(port));
        net.run(20);
        net.start(3, name, None);
        net.sync(3, 11, true).unwrap();
        net.run(200);
        net.assert_alive(&[2], "blue2");
        assert_eq!(net.cores[&2].cluster(), Some(BLUE));
        assert_eq!(net.cores[&11].members().len(), 4);
    }
}

#[test]
fn a_new_member_at_the_address_of_a_failed_one_is_left_alone() {
    let mut net = Net::blue_and_green();
    net.cores.remove(&3);
    net.run(20);
    net.start(3, "new", None);
    net.run(200);
    net.assert_alive(&[3], "new");
    net.start(3, "blue3", None);
    net.run(200);
    net.assert_alive(&[1, 3], "blue1 blue2 blue3");
}

#[test]
fn clients_follow_one_that_joins_the_servers_replacement() {
    let mut net = Net::blue_and_green();
    net.cores.remove(&1);
    net.run(20);
    net.start(5, "new", Some(OTHER));
    let Err(StreamError::OtherCluster(refusal)) = net.sync(2, 5, true) else { panic!("it moved by itself") };
    let now = net.now;
    assert!(net.core(2).follow(now, &refusal));
    net.sync(2, 5, true).unwrap();
    net.run(10);
    net.assert_alive(&[2, 3, 5], "blue2 blue3 new");
    assert_eq!(net.refusals.values().sum::<usize>(), 0);
}

#[test]
fn clients_follow_a_server_that_returns_as_a_new_cluster_or_joins_them() {
    for (port, name) in [(1, "blue1"), (5, "blue0")] {
        let mut net = Net::blue_and_green();
        net.cores.remove(&1);
        net.run(20);
        net.start(port, name, Some(OTHER));
        if port == 5 {
            net.sync(5, 2, true).unwrap();
        }
        net.run(100);
        net.assert_alive(&[2, 3, port], &format!("{name} blue2 blue3"));
        assert_eq!(net.cores[&3].cluster(), Some(OTHER));
    }
}

#[test]
fn a_running_pool_learns_the_cluster_from_its_server() {
    let mut net = Net::default();
    for port in 1..=3 {
        net.start(port, &format!("n{port}"), None);
    }
    (2..=3).for_each(|port| net.sync(port, 1, true).unwrap());
    net.run(5);
    let (now, version) = (net.now, net.cores[&2].version());
    net.core(1).set_cluster(now, BLUE);
    net.run(5);
    assert!(net.cores.values().all(|core| core.cluster() == Some(BLUE)));
    assert_eq!(net.cores[&2].version(), version, "no member changed");
}

#[test]
fn a_wan_pool_has_one_cluster_for_each_datacenter() {
    let mut net = Net::default();
    net.start_as(1, "blue.dc1", "dc1", "4", Some(BLUE));
    net.start_as(2, "green.dc1", "dc1", "4", Some(GREEN));
    net.start_as(3, "a.dc2", "dc2", "4", Some(OTHER));
    net.sync(1, 3, true).unwrap();
    for (from, to) in [(2, 3), (3, 2), (2, 1)] {
        assert!(matches!(net.sync(from, to, true), Err(StreamError::OtherCluster(_))), "{from} to {to}");
    }
    net.run(5);
    net.assert_alive(&[1, 3], "a.dc2 blue.dc1");
    net.cores.remove(&1);
    net.run(20);
    net.sync(2, 3, true).unwrap();
    net.assert_alive(&[2, 3], "a.dc2 green.dc1");
}

#[test]
fn a_prune_reaches_a_member_that_was_cut_off() {
    let mut net = Net::blue_and_green();
    net.cores.remove(&3);
    net.run(20);
    net.cut_off = Some(2);
    let now = net.now;
    assert!(net.core(1).force_leave(now, "blue3", true));
    net.run(20);
    assert!(net.names(2, MemberStatus::Failed).contains("blue3"));
    net.cut_off = None;
    net.run(100);
    net.assert_alive(&[1, 2], "blue1 blue2");
    assert_eq!(net.cores[&2].members().len(), 2);
}
