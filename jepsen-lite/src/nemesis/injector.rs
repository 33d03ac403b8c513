//! Injects and heals one kind of fault, and leaves the faults of other nemeses in place.

use super::{Nemesis, STEP, flood::Flood, processes::Processes, replay::Replay};
use crate::{
    client::{Client, Done, Reply},
    cluster::{Cluster, Server, TIMEOUT},
    net::Rules,
};
use anyhow::{Context, Result, ensure};
use rand::{RngExt, rngs::SmallRng, seq::SliceRandom};
use rustix::process::Signal;
use std::{
    collections::BTreeSet,
    ops::Range,
    time::{Duration, Instant},
};

/// The state of one running nemesis.
pub(super) struct Injector<'a> {
    pub(super) kind: Nemesis,
    pub(super) rng: SmallRng,
    /// The round number, which selects the variant of the fault.
    round: usize,
    cluster: &'a Cluster,
    processes: &'a Processes<'a>,
    replay: &'a Replay<'a>,
    /// The servers of the datacenter that this round's fault hits.
    datacenter: Range<usize>,
    /// The servers that this nemesis has killed, paused or made leave.
    claimed: Vec<usize>,
    /// The server whose file descriptor limit was lowered, with its process epoch (see `Server::epoch`) and its previous limit.
    limited: Option<(usize, u32, u64)>,
    flood: Option<Flood>,
}

impl<'a> Injector<'a> {
    pub(super) fn new(
        kind: Nemesis,
        processes: &'a Processes<'a>,
        replay: &'a Replay<'a>,
        rng: SmallRng,
        round: usize,
    ) -> Self {
        let (cluster, claimed) = (processes.cluster, Vec::new());
        Self {
            kind,
            rng,
            round,
            cluster,
            processes,
            replay,
            datacenter: 0..0,
            claimed,
            limited: None,
            flood: None,
        }
    }

    /// Injects the next fault and returns its description. `None` if the target servers are down or claimed by other nemeses.
    pub(super) fn inject(&mut self) -> Result<Option<String>> {
        let cluster = self.cluster;
        let mut datacenters = cluster.datacenter_ranges();
        self.datacenter = datacenters.swap_remove(self.rng.random_range(0..datacenters.len()));
        Ok(Some(match self.kind {
            Nemesis::None => return Ok(None),
            Nemesis::Kill => {
                // Skip ahead so that the first round kills all servers. Only data on disk survives that.
                self.round += usize::from(self.round == 0) * 3;
                self.claimed = self.victims(4);
                self.claimed.retain(|n| self.processes.claim_to_stop(*n));
                self.claimed.iter().for_each(|n| cluster.servers[*n].kill());
                return Ok(self.describe_claimed("kill"));
            }
            Nemesis::Pause => {
                self.round += usize::from(self.round == 0);
                self.claimed = self.victims(3);
                self.claimed.retain(|n| self.processes.claim(*n));
                self.claimed.iter().try_for_each(|n| cluster.servers[*n].signal(Signal::STOP))?;
                return Ok(self.describe_claimed("pause"));
            }
            Nemesis::Partition => self.partition()?,
            Nemesis::Delay => {
                let ms = self.rng.random_range(20..=120);
                self.rules(|rules| {
                    rules.delay = Duration::from_millis(ms);
                    rules.jitter = Duration::from_millis(ms);
                })?;
                format!("delay of {ms} to {} ms", 2 * ms)
            }
            Nemesis::Loss => {
                let loss = self.rng.random_range(0.05..0.3);
                self.rules(|rules| rules.loss = loss)?;
                format!("loss of {:.0} %", loss * 100.0)
            }
            Nemesis::Clock => {
                let victim = self.leader_or_any();
                let jumps = [3600, -3600, 86_400, -30, 15];
                let seconds = jumps[self.round % jumps.len()];
                cluster.servers[victim].clock()?.set(seconds)?;
                if self.round == 0 {
                    self.verify_clock_offset(victim, seconds)?;
                }
                format!("clock of {} by {seconds} s", self.names(&[victim]))
            }
            Nemesis::DiskFull => {
                let victim = self.leader_or_any();
                let server = &cluster.servers[victim];
                let Some(_epoch) = serving(server) else { return Ok(None) };
                server.disk()?.fill()?;
                format!("full disk of {}", server.name)
            }
            Nemesis::Membership => return self.leave(),
            Nemesis::Replay => format!("{} old gossip packets", self.replay.resend()?),
            Nemesis::SlowDisk => self.slow_disk()?,
            Nemesis::Bandwidth => {
                let (victim, megabits) = (self.leader_or_any(), self.rng.random_range(1..=8));
                self.rules(|rules| rules.bandwidth = Some((victim, megabits * 1_000_000)))?;
                format!("{megabits} Mbit/s for {}", self.names(&[victim]))
            }
            Nemesis::Descriptors => return Ok(self.limit_descriptors()),
            Nemesis::Overload => {
                let server = &cluster.servers[self.leader_or_any()];
                self.flood = Some(Flood::start(server.http()));
                format!("flood of {}", server.name)
            }
        }))
    }

    /// Heals this nemesis's fault, and restarts stopped servers unless another nemesis has claimed them.
    pub(super) fn heal(&mut self) -> Result<()> {
        let servers = &self.cluster.servers;
        let healed = match self.kind {
            Nemesis::None | Nemesis::Kill | Nemesis::Membership | Nemesis::Replay => Ok(()),
            Nemesis::Pause => self.claimed.iter().try_for_each(|n| servers[*n].signal(Signal::CONT)),
            Nemesis::Partition => self.rules(|rules| rules.cut.clear()),
            Nemesis::Delay => self.rules(|rules| (rules.delay, rules.jitter) = Default::default()),
            Nemesis::Loss => self.rules(|rules| rules.loss = 0.0),
            Nemesis::Bandwidth => self.rules(|rules| rules.bandwidth = None),
            Nemesis::Clock => servers.iter().try_for_each(|server| server.clock()?.set(0)),
            Nemesis::DiskFull => servers.iter().try_for_each(|server| server.disk().map(|disk| disk.free())),
            Nemesis::SlowDisk => servers.iter().try_for_each(|server| server.syncs()?.delay(Duration::ZERO)),
            Nemesis::Overload => self.flood.take().map_or(Ok(()), Flood::end),
            Nemesis::Descriptors => {
                if let Some((n, epoch, limit)) = self.limited.take() {
                    servers[n].limit_descriptors(epoch, limit);
                }
                Ok(())
            }
        };
        self.round += 1;
        self.processes.release(&std::mem::take(&mut self.claimed));
        healed.and(self.processes.restart())
    }

    fn any(&mut self) -> usize {
        self.rng.random_range(self.datacenter.clone())
    }

    /// Returns the leader, or any server if there is none.
    fn leader(&mut self) -> usize {
        self.cluster.leader_among(self.datacenter.clone()).unwrap_or_else(|| self.any())
    }

    fn leader_or_any(&mut self) -> usize {
        if self.round.is_multiple_of(2) { self.leader() } else { self.any() }
    }

    /// The servers of the targeted datacenter, in random order.
    fn shuffled(&mut self) -> Vec<usize> {
        let mut all: Vec<_> = self.datacenter.clone().collect();
        all.shuffle(&mut self.rng);
        all
    }

    /// Picks the victims. Successive rounds cycle through the first `kinds` of these: any one server, the leader, a majority, all servers.
    fn victims(&mut self, kinds: usize) -> Vec<usize> {
        match self.round % kinds {
            0 => vec![self.any()],
            1 => vec![self.leader()],
            2 => {
                let most = self.datacenter.len() / 2 + 1;
                self.shuffled().into_iter().take(most).collect()
            }
            _ => self.shuffled(),
        }
    }

    fn names(&self, servers: &[usize]) -> String {
        servers.iter().map(|n| self.cluster.servers[*n].name.as_str()).collect::<Vec<_>>().join(", ")
    }

    fn describe_claimed(&self, verb: &str) -> Option<String> {
        (!self.claimed.is_empty()).then(|| format!("{verb} {}", self.names(&self.claimed)))
    }

    fn rules(&self, change: impl FnOnce(&mut Rules)) -> Result<()> {
        self.cluster.net.as_ref().context("no switch between the servers")?.switch.set(change);
        Ok(())
    }

    fn partition(&mut self) -> Result<String> {
        let (all, leader) = (self.shuffled(), self.leader());
        let others: Vec<_> = all.iter().copied().filter(|n| *n != leader).collect();
        let mut cut = BTreeSet::new();
        let mut apart = |a: &[usize], b: &[usize], both: bool| {
            for (from, to) in a.iter().flat_map(|a| b.iter().map(move |b| (*a, *b))) {
                cut.insert((from, to));
                if both {
                    cut.insert((to, from));
                }
            }
        };
        let what = match self.round % 5 {
            _ if self.cluster.setup().federated && self.rng.random_bool(0.4) => {
                let remote: Vec<_> = (0..self.cluster.servers.len()).filter(|n| !all.contains(n)).collect();
                apart(&all, &remote, true);
                "partition between the datacenters".to_owned()
            }
            0 => {
                apart(&[leader], &others, true);
                format!("{} (leads) alone", self.names(&[leader]))
            }
            1 => {
                let (few, most) = all.split_at(all.len() / 2);
                apart(few, most, true);
                format!("{} without {}", self.names(few), self.names(most))
            }
            2 if others.len() > 1 => {
                // Bridge partition: every server reaches `others[0]`, and the leader reaches no other server.
                apart(&[leader], &others[1..], true);
                format!("{} sees {} alone", self.names(&[leader]), self.names(&others[..1]))
            }
            3 => {
                apart(&[leader], &others, false);
                format!("{} can receive but not send", self.names(&[leader]))
            }
            _ => {
                apart(&others, &[leader], false);
                format!("{} can send but not receive", self.names(&[leader]))
            }
        };
        self.rules(|rules| rules.cut = cut)?;
        Ok(what)
    }

    /// Verifies from the `Date` header that the server sees the clock offset. This works only for a forward jump, because a server
    /// refreshes its cached `Date` only when its clock has advanced by a second.
    fn verify_clock_offset(&self, victim: usize, seconds: i64) -> Result<()> {
        let mut client = Client::new(self.cluster.servers[victim].http(), Duration::from_secs(3));
        let date = |client: &mut Client| match client.send("GET", "/v1/status/leader", "") {
            Reply::Response { date, .. } => seconds_of(&date),
            _ => None,
        };
        let begin = Instant::now();
        let shown = loop {
            let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?.as_secs();
            let shown = date(&mut client).map(|d| d - i64::try_from(now).unwrap_or(0) % 86_400);
            // Allow a few seconds of error, because the HTTP `Date` header is refreshed only once per second.
            let wanted = |d: i64| (d - seconds).rem_euclid(86_400).min((seconds - d).rem_euclid(86_400)) < 5;
            if shown.is_some_and(wanted) || begin.elapsed() > Duration::from_secs(5) {
                break shown.map(|d| (d - seconds).rem_euclid(86_400).min((seconds - d).rem_euclid(86_400)));
            }
            std::thread::sleep(STEP * 5);
        };
        // A missing response is not an error: another fault may affect the server.
        ensure!(
            shown.is_none_or(|off| off < 5),
            "the server ignores the clock setting: its offset is {shown:?} s"
        );
        Ok(())
    }

    fn slow_disk(&mut self) -> Result<String> {
        let slow = Duration::from_millis(self.rng.random_range(100..=2000));
        let (victims, delay) = match self.round % 4 {
            0 => (self.shuffled(), slow),
            1 => (vec![self.leader()], slow),
            2 => (vec![self.leader()], Duration::MAX),
            _ => (vec![self.any()], slow),
        };
        for n in &victims {
            let syncs = self.cluster.servers[*n].syncs()?;
            // Every server syncs at its first start, so a count of zero means that the library is not intercepting syncs.
            ensure!(syncs.count()? > 0, "the server's syncs bypass the preloaded library");
            syncs.delay(delay)?;
        }
        let effect = if delay == slow { format!("take {} ms", slow.as_millis()) } else { "hang".to_owned() };
        Ok(format!("syncs of {} {effect}", self.names(&victims)))
    }

    fn limit_descriptors(&mut self) -> Option<String> {
        let victim = self.leader_or_any();
        let server = &self.cluster.servers[victim];
        let (epoch, open) = (serving(server)?, server.usage().ok()?.descriptors);
        // `RLIMIT_NOFILE` bounds the highest descriptor number. With a limit of 3, the server cannot open anything, even after it closes a
        // descriptor.
        let limit = if self.round % 4 < 2 { 3 } else { open + 2 };
        self.limited = Some((victim, epoch, server.limit_descriptors(epoch, limit)?));
        Some(format!("limit of {limit} descriptors for {}, which has {open} open", server.name))
    }

    fn leave(&mut self) -> Result<Option<String>> {
        let preferred = if self.round.is_multiple_of(2) { self.any() } else { self.leader() };
        let mut candidates = [preferred].into_iter().chain(self.shuffled());
        let Some(victim) = candidates.find(|n| self.processes.claim_to_stop(*n)) else { return Ok(None) };
        self.claimed = vec![victim];
        let server = &self.cluster.servers[victim];
        if serving(server).is_none() {
            return Ok(None);
        }
        Client::new(server.http(), Duration::from_secs(20)).send("PUT", "/v1/agent/leave", "");
        let wrong = match server.wait_end(TIMEOUT) {
            Some(status) => (!status.success()).then(|| format!("failed: {status}")),
            None => {
                // Make sure that the server has stopped before its data is wiped.
                server.kill();
                Some(format!("did not exit within {} s", TIMEOUT.as_secs()))
            }
        };
        if let Some(what) = wrong {
            self.processes.report(format!("{} was asked to leave and {what}", server.name));
        }
        // Wipe the server's data only if it has left the Raft configuration.
        // If another fault prevented that, the quorum may still need the data.
        let empty = self.round % 2 == 1 && self.is_removed(victim);
        if empty {
            server.wipe()?;
        }
        Ok(Some(format!("{} left{}", server.name, if empty { ", its data is gone" } else { "" })))
    }

    /// Whether a Raft configuration without this server is committed.
    fn is_removed(&self, victim: usize) -> bool {
        let name = &self.cluster.servers[victim].name;
        self.datacenter.clone().filter(|n| *n != victim).any(|n| {
            let mut client = Client::new(self.cluster.servers[n].http(), Duration::from_secs(2));
            let is_absent = |client: &mut Client| {
                let read = client.send("GET", "/v1/operator/raft/configuration", "").read();
                let Ok((Some(configuration), _)) = read else { return false };
                configuration["Servers"].as_array().is_some_and(|all| all.iter().all(|s| s["Node"] != **name))
            };
            // The server's removal from the Raft configuration may not be committed yet. A successful write proves that it is, so write a
            // key and check again.
            is_absent(&mut client)
                && matches!(client.send("PUT", "/v1/kv/jepsen/left", name).done(), Done::Yes(_))
                && is_absent(&mut client)
        })
    }
}

/// Returns the ID (epoch) of the server's current process, if it responds over HTTP. A server that is still starting may exit if it lacks
/// resources.
fn serving(server: &Server) -> Option<u32> {
    let epoch = server.epoch()?;
    let reply = Client::new(server.http(), Duration::from_secs(1)).send("GET", "/v1/status/leader", "");
    matches!(reply, Reply::Response { .. }).then_some(epoch)
}

/// Seconds of the day in a header such as `Sun, 22 Nov 2026 00:10:42 GMT`.
fn seconds_of(date: &str) -> Option<i64> {
    let mut parts = date.split(' ').nth(4)?.split(':').map(str::parse::<i64>);
    let mut next = || parts.next().and_then(Result::ok);
    Some(next()? * 3600 + next()? * 60 + next()?)
}
